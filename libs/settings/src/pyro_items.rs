//! Pyro's configuration items in the environment: those whose values are written differently here, and those
//! that are no settings of this server.

use hearth_originals::python_float;
use hearth_wire::Value;
use hearth_wire::uri::python_int;

use super::parse::truth;

/// Items without effect here: the name, the value that describes what this server does, and the reason that the log
/// gives for any other value.
const WITHOUT_EFFECT: &[(&str, &str, &str)] = &[
    (
        "THREADPOOL_SIZE",
        "",
        "there is no thread pool; --max-connections limits the number of connections",
    ),
    ("THREADPOOL_SIZE_MIN", "", "there is no thread pool"),
    (
        "DETAILED_TRACEBACK",
        "false",
        "there are no Python frames to show",
    ),
    ("POLLTIMEOUT", "", "nothing is polled"),
    ("SOCK_NODELAY", "true", "Nagle's algorithm is always off"),
    (
        "ONEWAY_THREADED",
        "false",
        "oneway calls run in the order of their connection",
    ),
    ("METADATA", "true", "metadata is always offered"),
    (
        "REQUIRE_EXPOSE",
        "true",
        "the methods of the name server are fixed",
    ),
    ("AUTOPROXY", "", "the name server returns no objects"),
    ("FLAME_ENABLED", "false", "there is no Python to run"),
    ("USE_MSG_WAITALL", "", "there is no Python to run"),
    ("JSON_MODULE", "json", "there is no Python to run"),
    ("SERPENT_BYTES_REPR", "false", "no reply contains bytes"),
    (
        "ITER_STREAMING",
        "true",
        "only Hearth.Registry.watch returns a stream, and it always does",
    ),
    (
        "ITER_STREAM_LIFETIME",
        "0",
        "a stream lasts as long as its connection",
    ),
    (
        "ITER_STREAM_LINGER",
        "0",
        "a stream ends with its connection; watch(since=...) resumes it",
    ),
];

/// Returns the text that the value of a variable stands for in the table of settings. `None` if it means "not
/// set".
///
/// # Errors
/// The reason for which the value is not valid.
pub(super) fn translate(variable: &str, value: &str) -> Result<Option<String>, String> {
    let text = match variable {
        "PYRO_LOGLEVEL" => {
            // The levels of Python's logging module. openraft logs in more detail than operators of a name server
            // need.
            let level = match value {
                "" => return Ok(None),
                "CRITICAL" | "FATAL" | "ERROR" => return Ok(Some("error".to_owned())),
                "WARNING" | "WARN" => "warn",
                "INFO" => "info",
                "DEBUG" => "debug",
                "NOTSET" => "trace",
                _ => {
                    return Err(format!(
                        "invalid log level '{value}': expected DEBUG, INFO, WARNING, ERROR or CRITICAL"
                    ));
                }
            };
            format!("{level},openraft=error")
        }
        "PYRO_SSL" => if truth(value)? { "required" } else { "off" }.to_owned(),
        // Empty means "none", as in Pyro.
        _ if variable.starts_with("PYRO_SSL_") && value.is_empty() => return Ok(None),
        // Empty means standard error, as in Pyro.
        "PYRO_LOGFILE" if value == "{stderr}" => String::new(),
        "HEARTH_LOG" | "HEARTH_LOG_FILE" | "HEARTH_LOG_FORMAT" if value.is_empty() => {
            return Ok(None);
        }
        _ => value.to_owned(),
    };
    Ok(Some(text))
}

/// The meaning of a variable that is no setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The log must say this about it.
    Notice(String),
    /// It describes what the server does anyway, or is for other programs: the reason.
    Remark(String),
}

/// Returns the meaning of a variable that is no setting.
///
/// # Errors
/// The mistake, if the server must not start with this variable.
pub(super) fn judge(variable: &str, value: &str) -> Result<Meaning, String> {
    if variable == "HEARTH_BIN_DIR" {
        let remark = format!("{variable} is for the Python package");
        return Ok(Meaning::Remark(remark));
    }
    let Some(item) = variable.strip_prefix("PYRO_") else {
        let notice = format!("{variable} is set, but there is no such setting");
        return Ok(Meaning::Notice(notice));
    };
    let Some(default) = hearth_originals::default(item) else {
        return Ok(Meaning::Notice(format!(
            "{variable} is set, but neither Pyro4 nor Pyro5 has such a configuration item"
        )));
    };
    // Pyro would not start with such a value either.
    check(&default, value).map_err(|reason| format!("{variable}: {reason}"))?;
    let Some((_, fact, reason)) = WITHOUT_EFFECT.iter().find(|(known, ..)| *known == item) else {
        return Ok(Meaning::Remark(if item == "SSL_REQUIRECLIENTCERT" {
            format!("{variable}: with true, clients must present a certificate of PYRO_SSL_CACERTS")
        } else {
            format!("{variable} is for clients")
        }));
    };
    let is_fact = *fact == value || truth(fact).is_ok_and(|fact| truth(value) == Ok(fact));
    Ok(if is_fact {
        Meaning::Remark(format!("{variable} is what this server does: {reason}"))
    } else {
        Meaning::Notice(format!("{variable} has no effect: {reason}"))
    })
}

/// Checks that `text` is a value of the type that the item's default has.
fn check(default: &Value, text: &str) -> Result<(), String> {
    match default {
        Value::Bool(_) => truth(text).map(drop),
        Value::Int(_) if python_int(text).is_none() => {
            Err(format!("invalid number '{text}': expected a whole number"))
        }
        Value::Float(_) if python_float(text).is_none() => {
            Err(format!("invalid number '{text}': expected seconds"))
        }
        _ => Ok(()),
    }
}
