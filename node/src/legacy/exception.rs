//! The exceptions with which the originals end: scripts look for the last line of their tracebacks.

use std::io;

use hearth_originals::{Configuration, Parsed, Stop};
use hearth_wire::{Family, Value};

use crate::NodeError;

/// The serializers that Pyro4 can have.
const SERIALIZERS: [&str; 7] = [
    "serpent",
    "marshal",
    "json",
    "msgpack",
    "pickle",
    "cloudpickle",
    "dill",
];

/// Refuses what the original refuses after it has read its command line, with its exceptions and in its order.
pub(super) fn check(
    family: Family,
    options: &Parsed,
    configuration: &Configuration,
) -> Result<(), Stop> {
    let raise = |exception: String| Err(Stop::Traceback(exception));
    let storage = options.text("--storage").unwrap_or_default();
    let is_known = match storage.split_once(':') {
        None => matches!(storage, "" | "memory"),
        Some(("sql", ":memory:")) => {
            return raise(
                "ValueError: We don't support the sqlite :memory: database type. \
                 Just use the default volatile in-memory store."
                    .to_owned(),
            );
        }
        Some(("dbm", file)) => family == Family::Pyro4 && !file.is_empty(),
        // The last one is ours.
        Some(("sql" | "rocksdb", file)) => !file.is_empty(),
        Some(_) => false,
    };
    if !is_known {
        return raise(format!("ValueError: invalid storage type '{storage}'"));
    }
    let value = |item| configuration.value(item).unwrap_or(&Value::None);
    let nathost = options.text("--nathost").or(value("NATHOST").as_str());
    let has_socket = options
        .text("--unixsocket")
        .is_some_and(|path| !path.is_empty());
    if has_socket && nathost.is_some_and(|host| !host.is_empty()) {
        return raise("ValueError: cannot use nathost together with unixsocket".to_owned());
    }
    let has_natport = options.has("--natport") || *value("NATPORT") != Value::Int(0);
    if has_natport && nathost.is_none() {
        return raise("ValueError: must provide natport with nathost".to_owned());
    }
    let server_type = value("SERVERTYPE").as_str().unwrap_or_default();
    if !matches!(server_type, "thread" | "multiplex") {
        return raise(format!(
            "{family}.errors.PyroError: invalid server type '{server_type}'"
        ));
    }
    let port = options.int("--port").map(Value::Int);
    let port = port.as_ref().unwrap_or_else(|| value("NS_PORT"));
    if !has_socket && !matches!(port, Value::Int(0..=0xffff)) {
        return raise("OverflowError: bind(): port must be 0-65535.".to_owned());
    }
    if let Value::Set(accepted) = value("SERIALIZERS_ACCEPTED")
        && let Some(name) = accepted
            .iter()
            .filter_map(Value::as_str)
            .find(|name| !SERIALIZERS.contains(name))
    {
        return raise(format!(
            "Pyro4.errors.SerializeError: serializer '{name}' is unknown or not available"
        ));
    }
    match value("NS_AUTOCLEAN") {
        Value::Float(period) if *period > 0.0 && *period < 3.0 => {
            raise("ValueError: NS_AUTOCLEAN cannot be smaller than 3".to_owned())
        }
        _ => Ok(()),
    }
}

/// Returns the end for an error of a node: what it means here, and then the line that the original ends with.
pub(super) fn of(error: &NodeError) -> Stop {
    let exception = match error {
        NodeError::Resolve { reason, .. } => address_error(reason),
        NodeError::InUse { .. } => os_error(&rustix::io::Errno::ADDRINUSE.into()),
        NodeError::Listen { source, .. } => os_error(source),
        other => return Stop::Traceback(format!("RuntimeError: {other}")),
    };
    Stop::Traceback(format!("  {error}\n{exception}"))
}

/// Returns Python's text of an error of the operating system.
fn os_error(error: &io::Error) -> String {
    let class = match error.kind() {
        io::ErrorKind::PermissionDenied => "PermissionError",
        io::ErrorKind::NotFound => "FileNotFoundError",
        _ => "OSError",
    };
    match error.raw_os_error() {
        Some(number) => {
            let text = error.to_string();
            let end = format!(" (os error {number})");
            let text = text.trim_suffix(&end);
            format!("{class}: [Errno {number}] {text}")
        }
        None => format!("{class}: {error}"),
    }
}

/// Returns Python's text of an error of the resolver.
fn address_error(reason: &str) -> String {
    let text = reason.rsplit(": ").next().unwrap_or(reason);
    let number = match text {
        "Temporary failure in name resolution" => crate::platform::EAI_AGAIN,
        _ if text.starts_with("No address associated with") => crate::platform::EAI_NODATA,
        _ => crate::platform::EAI_NONAME,
    };
    format!("socket.gaierror: [Errno {number}] {text}")
}
