//! Pyro's configuration items: their names, types and defaults, and their values in an environment.

use hearth_wire::repr::{str_repr, text};
use hearth_wire::uri::python_int;
use hearth_wire::{Family, Value};

/// The default of an item, which also decides its type.
#[derive(Debug, Clone, Copy)]
enum Default {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(&'static str),
    /// No value. A variable gives a text.
    Unset,
    /// Texts between commas, whose white space is dropped.
    List(&'static str),
    /// Texts between commas, as they are.
    Set(&'static str),
}

use self::Default::{Bool, Float, Int, List, Set, Text, Unset};

/// One item: its name, and its default in Pyro4 and in Pyro5 if it exists there.
type Row = (&'static str, Option<Default>, Option<Default>);

const fn both(name: &'static str, default: Default) -> Row {
    (name, Some(default), Some(default))
}

const fn pyro4(name: &'static str, default: Default) -> Row {
    (name, Some(default), None)
}

const fn pyro5(name: &'static str, default: Default) -> Row {
    (name, None, Some(default))
}

/// All items. Pyro4 reads its own in this order, and reports the first mistake.
const ITEMS: &[Row] = &[
    both("HOST", Text("localhost")),
    both("NS_HOST", Text("localhost")),
    both("NS_PORT", Int(9090)),
    both("NS_BCPORT", Int(9091)),
    both("NS_BCHOST", Unset),
    both("NS_AUTOCLEAN", Float(0.0)),
    both("COMPRESSION", Bool(false)),
    both("SERVERTYPE", Text("thread")),
    both("COMMTIMEOUT", Float(0.0)),
    both("POLLTIMEOUT", Float(2.0)),
    pyro4("ONEWAY_THREADED", Bool(true)),
    both("DETAILED_TRACEBACK", Bool(false)),
    both("SOCK_REUSE", Bool(true)),
    both("SOCK_NODELAY", Bool(false)),
    ("PREFER_IP_VERSION", Some(Int(4)), Some(Int(0))),
    ("THREADPOOL_SIZE", Some(Int(40)), Some(Int(80))),
    both("THREADPOOL_SIZE_MIN", Int(4)),
    pyro4("AUTOPROXY", Bool(true)),
    pyro4("PICKLE_PROTOCOL_VERSION", Int(5)),
    (
        "BROADCAST_ADDRS",
        Some(Text("<broadcast>, 0.0.0.0")),
        Some(List("<broadcast>,0.0.0.0")),
    ),
    both("NATHOST", Unset),
    both("NATPORT", Int(0)),
    ("MAX_MESSAGE_SIZE", Some(Int(0)), Some(Int(1 << 30))),
    pyro4("FLAME_ENABLED", Bool(false)),
    both("SERIALIZER", Text("serpent")),
    pyro4("SERIALIZERS_ACCEPTED", Set("serpent,marshal,json")),
    both("LOGWIRE", Bool(false)),
    pyro4("METADATA", Bool(true)),
    pyro4("REQUIRE_EXPOSE", Bool(true)),
    pyro4("USE_MSG_WAITALL", Bool(true)),
    pyro4("JSON_MODULE", Text("json")),
    both("MAX_RETRIES", Int(0)),
    // As with dill installed.
    pyro4("DILL_PROTOCOL_VERSION", Int(5)),
    both("ITER_STREAMING", Bool(true)),
    both("ITER_STREAM_LIFETIME", Float(0.0)),
    both("ITER_STREAM_LINGER", Float(30.0)),
    both("SSL", Bool(false)),
    both("SSL_REQUIRECLIENTCERT", Bool(false)),
    both("SSL_CACERTS", Text("")),
    both("SSL_SERVERCERT", Text("")),
    both("SSL_SERVERKEY", Text("")),
    both("SSL_SERVERKEYPASSWD", Text("")),
    both("SSL_CLIENTCERT", Text("")),
    both("SSL_CLIENTKEY", Text("")),
    both("SSL_CLIENTKEYPASSWD", Text("")),
    pyro5("NS_LOOKUP_DELAY", Float(0.0)),
    pyro5("SERPENT_BYTES_REPR", Bool(false)),
    // Pyro4 reads these two before its items, and shows them among them.
    ("LOGFILE", Some(Unset), Some(Text("pyro5.log"))),
    both("LOGLEVEL", Unset),
];

/// The levels of Python's `logging` module.
const LOG_LEVELS: [&str; 8] = [
    "CRITICAL", "FATAL", "ERROR", "WARNING", "WARN", "INFO", "DEBUG", "NOTSET",
];

/// The items that hold a password.
const SECRETS: [&str; 2] = ["SSL_SERVERKEYPASSWD", "SSL_CLIENTKEYPASSWD"];

/// Returns the names of all items of a family.
pub fn items(family: Family) -> impl Iterator<Item = &'static str> {
    let has = move |row: &&Row| default_in(family, row).is_some();
    ITEMS.iter().filter(has).map(|(name, ..)| *name)
}

/// Returns the default of an item, which has the type of its values. Where the families differ, it is that of Pyro4.
/// `None` if neither has the item.
pub fn default(item: &str) -> Option<Value> {
    let (_, pyro4, pyro5) = ITEMS.iter().find(|(name, ..)| *name == item)?;
    Some(value_of(pyro4.or(*pyro5)?))
}

/// The configuration that a program of Pyro has in an environment.
#[derive(Debug, Clone, PartialEq)]
pub struct Configuration {
    family: Family,
    values: Vec<(&'static str, Value)>,
}

impl Configuration {
    /// Reads all variables that begin with `PYRO_`, in the order of the environment.
    ///
    /// # Errors
    /// The last line of the traceback with which the program ends.
    pub fn read(family: Family, environment: &[(String, String)]) -> Result<Self, String> {
        let variables: Vec<(&str, &str)> = environment
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix("PYRO_")?, value.as_str())))
            .collect();
        let variable = |item: &str| variables.iter().find(|(name, _)| *name == item);
        if let Some((_, level)) = variable("LOGLEVEL").filter(|(_, level)| !level.is_empty())
            && !LOG_LEVELS.contains(level)
        {
            return Err(format!(
                "AttributeError: module 'logging' has no attribute {}",
                str_repr(level)
            ));
        }
        let mut values: Vec<(&'static str, Value)> = ITEMS
            .iter()
            .filter_map(|row| Some((row.0, value_of(default_in(family, row)?))))
            .collect();
        match family {
            Family::Pyro4 => {
                for (name, value) in &mut values {
                    if let Some((_, text)) = variable(name) {
                        *value = parse(family, name, text)?;
                    }
                }
            }
            Family::Pyro5 => {
                for (item, text) in &variables {
                    let known = values.iter_mut().find(|(name, _)| name == item);
                    let (name, value) = known.ok_or_else(|| {
                        format!("ValueError: invalid Pyro environment config variable: PYRO_{item}")
                    })?;
                    *value = parse(family, name, text)?;
                }
            }
        }
        values.sort_by_key(|(name, _)| *name);
        Ok(Self { family, values })
    }

    /// Returns the value of an item, `None` if the family does not have it.
    pub fn value(&self, item: &str) -> Option<&Value> {
        let found = self.values.iter().find(|(name, _)| *name == item);
        found.map(|(_, value)| value)
    }

    /// Returns all items and their values in alphabetical order.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.values.iter().map(|(name, value)| (*name, value))
    }

    /// Returns the lines of `pyro4-check-config` or `pyro5-check-config`, with passwords hidden. `program` and
    /// `place` stand where the original names Python and the folder of Pyro.
    pub fn report(&self, program: &str, place: &str) -> String {
        let (version, kind) = match self.family {
            Family::Pyro4 => ("4.82", "configuration"),
            Family::Pyro5 => ("5.17", "global configuration"),
        };
        let protocol = self.family.version();
        let mut report = format!(
            "Pyro version: {version}\nLoaded from: {place}\nPython version: {program}\n\
             Protocol version: {protocol}\nCurrently active {kind} settings:\n"
        );
        for (name, value) in self.values() {
            let value = match text(value) {
                password if SECRETS.contains(&name) && !password.is_empty() => "(hidden)".into(),
                shown => shown,
            };
            report.push_str(&format!("{name} = {value}\n"));
        }
        report
    }
}

fn default_in(family: Family, (_, pyro4, pyro5): &Row) -> Option<Default> {
    match family {
        Family::Pyro4 => *pyro4,
        Family::Pyro5 => *pyro5,
    }
}

fn value_of(default: Default) -> Value {
    match default {
        Bool(value) => Value::Bool(value),
        Int(value) => Value::Int(value),
        Float(value) => Value::Float(value),
        Text(text) => Value::Str(text.to_owned()),
        Unset => Value::None,
        List(texts) => Value::List(split(texts)),
        Set(texts) => Value::Set(split(texts)),
    }
}

fn split(texts: &str) -> Vec<Value> {
    let mut parts: Vec<&str> = Vec::new();
    for part in texts.split(',') {
        if !parts.contains(&part) {
            parts.push(part);
        }
    }
    parts
        .iter()
        .map(|text| Value::Str((*text).to_owned()))
        .collect()
}

/// Returns the value that a variable gives an item.
///
/// # Errors
/// The last line of the program's traceback.
fn parse(family: Family, item: &str, text: &str) -> Result<Value, String> {
    let row = ITEMS.iter().find(|(name, ..)| *name == item);
    let default = row.and_then(|row| default_in(family, row));
    let wrong = |pyro4: &str| match family {
        Family::Pyro4 => format!("ValueError: {pyro4}: {}", str_repr(text)),
        Family::Pyro5 => {
            format!("ValueError: invalid Pyro environment config value: PYRO_{item}={text}")
        }
    };
    match default {
        Some(Bool(_)) => match text.to_lowercase().as_str() {
            "0" | "off" | "no" | "false" => Ok(Value::Bool(false)),
            "1" | "yes" | "on" | "true" => Ok(Value::Bool(true)),
            other => Err(format!(
                "ValueError: invalid boolean value: PYRO_{item}={other}"
            )),
        },
        Some(Int(_)) => python_int(text)
            .map(Value::Int)
            .ok_or_else(|| wrong("invalid literal for int() with base 10")),
        Some(Float(_)) => python_float(text)
            .map(Value::Float)
            .ok_or_else(|| wrong("could not convert string to float")),
        Some(List(_)) => Ok(Value::List(
            text.split(',')
                .map(|part| Value::Str(part.trim().to_owned()))
                .collect(),
        )),
        Some(Set(_)) => Ok(Value::Set(split(text))),
        Some(Text(_) | Unset) | None => Ok(Value::Str(text.to_owned())),
    }
}

/// Python's `float(text)`. `None` if Python raises.
pub fn python_float(text: &str) -> Option<f64> {
    let text = text.trim();
    let is_digit = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_digit);
    let bytes = text.as_bytes();
    let separates = |(at, _): (usize, &str)| {
        let before = at.checked_sub(1).and_then(|at| bytes.get(at));
        is_digit(before) && is_digit(bytes.get(at + 1))
    };
    if !text.match_indices('_').all(separates) {
        return None;
    }
    text.replace('_', "").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(family: Family, variables: &[(&str, &str)]) -> Result<Configuration, String> {
        let variables: Vec<(String, String)> = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Configuration::read(family, &variables)
    }

    #[test]
    fn only_pyro5_refuses_items_that_it_does_not_know() {
        let variables = [("PYRO_HMAC_KEY", "k"), ("HOME", "/"), ("PYRO_X", "1")];
        assert!(read(Family::Pyro4, &variables).is_ok());
        assert_eq!(
            read(Family::Pyro5, &variables).unwrap_err(),
            "ValueError: invalid Pyro environment config variable: PYRO_HMAC_KEY"
        );
    }

    #[test]
    fn values_have_the_type_of_the_default() {
        let variables = [
            ("PYRO_NS_PORT", " 1_0 "),
            ("PYRO_COMMTIMEOUT", "1_0e1"),
            ("PYRO_COMPRESSION", "Yes"),
            ("PYRO_BROADCAST_ADDRS", "a , b"),
        ];
        let configuration = read(Family::Pyro5, &variables).expect("valid values");
        let value = |item| text(configuration.value(item).expect("a known item"));
        assert_eq!(value("NS_PORT"), "10");
        assert_eq!(value("COMMTIMEOUT"), "100.0");
        assert_eq!(value("COMPRESSION"), "True");
        assert_eq!(value("BROADCAST_ADDRS"), "['a', 'b']");
        assert_eq!(configuration.value("SERIALIZERS_ACCEPTED"), None);
    }

    #[test]
    fn passwords_are_not_reported() {
        let variables = [("PYRO_SSL_SERVERKEYPASSWD", "hunter2")];
        let configuration = read(Family::Pyro4, &variables).expect("valid values");
        let report = configuration.report("none", "/");
        assert!(report.contains("\nSSL_SERVERKEYPASSWD = (hidden)\nTHREADPOOL_SIZE = 40\n"));
    }

    #[test]
    fn floats_are_read_as_python_reads_them() {
        for (text, expected) in [
            (" 1.5\n", 1.5),
            ("1_0.0_1", 10.01),
            (".5", 0.5),
            ("1e3", 1000.0),
        ] {
            assert_eq!(python_float(text), Some(expected), "{text}");
        }
        for text in ["", "soon", "_1", "1_", "1__0", "1_.0", "0x10"] {
            assert_eq!(python_float(text), None, "{text}");
        }
    }
}
