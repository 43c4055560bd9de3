//! Tests that Hearth and Python's picklers read each other's pickles, with `pickles.py` as the Python side.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::support::{in_order, unhex};
use hearth_test_support::python;
use hearth_wire::uri::Location;
use hearth_wire::{Dialect, Exception, Family, Limits, PyroClass, Serializer, Uri, Value, repr};
use serde_json::{Value as Json, json};

/// Number of random values. Each is pickled in 18 ways.
const VALUE_COUNT: usize = 300;

/// Runs `pickles.py` with this input, and returns the JSON objects that it prints.
fn run(python: &str, arguments: &[&str], input: &[Json]) -> Vec<Json> {
    let mut child = Command::new(python)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pickles.py"))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python starts");
    let mut stdin = child.stdin.take().expect("it is a pipe");
    let input: String = input.iter().map(|line| format!("{line}\n")).collect();
    let writer = std::thread::spawn(move || stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().expect("Python ends");
    assert!(output.status.success(), "{arguments:?}: {}", output.status);
    writer
        .join()
        .expect("no panic")
        .expect("Python reads everything");
    output
        .stdout
        .split(|&byte| byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).expect("each line is JSON"))
        .collect()
}

fn text<'j>(line: &'j Json, key: &str) -> &'j str {
    line[key].as_str().expect("each line has this text")
}

fn serializer(name: &str) -> Serializer {
    [
        Serializer::Pickle,
        Serializer::Dill,
        Serializer::Cloudpickle,
    ]
    .into_iter()
    .find(|serializer| serializer.name() == name)
    .expect("only these write pickles")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns what `pickles.py read` is given for this value, or `None` if Hearth does not write it.
fn request(name: &str, pickle_protocol: u8, value: &Value) -> Option<Json> {
    let dialect = Dialect {
        pickle_protocol,
        ..Dialect::new(Family::Pyro4, serializer(name))
    };
    let mut payload = Vec::new();
    dialect.encode(value, &mut payload).ok()?;
    Some(json!({"by": name, "payload": hex(&payload)}))
}

#[test]
#[ignore = "slow"]
fn random_values_mean_the_same_to_python_and_hearth() {
    let python = python();
    let seed = hearth_test_support::seed();
    let arguments = ["write", &seed.to_string(), &VALUE_COUNT.to_string()];
    let written = run(&python, &arguments, &[]);
    assert_eq!(written.len(), VALUE_COUNT * 18);
    let (mut requests, mut expected) = (Vec::new(), Vec::new());
    for (index, line) in written.iter().enumerate() {
        let (name, protocol) = text(line, "by").split_once(' ').expect("name and protocol");
        let payload = unhex(text(line, "payload"));
        let value = Dialect::new(Family::Pyro4, serializer(name))
            .decode(&payload, &Limits::default())
            .unwrap_or_else(|error| panic!("seed {seed}: {error:?} for {line}"));
        let shown = repr::repr(&in_order(&value));
        assert_eq!(shown, text(line, "shown"), "seed {seed}, {name} {protocol}");
        let protocol = 2 + (index % 4) as u8;
        if let Some(request) = request(name, protocol, &value) {
            requests.push(request);
            expected.push(shown);
        }
    }
    assert!(requests.len() > written.len() / 2, "seed {seed}");
    let read = run(&python, &["read"], &requests);
    assert_eq!(read.len(), expected.len());
    for ((line, shown), request) in read.iter().zip(&expected).zip(&requests) {
        assert_eq!(text(line, "shown"), shown, "seed {seed}: {request}");
    }
}

#[test]
fn the_deepest_nesting_that_any_limit_allows_fits_the_smallest_usual_stack() {
    let limits = Limits {
        depth_max: usize::MAX,
        ..Limits::default()
    };
    let payload = [b"]".repeat(500), b"a".repeat(499), b".".to_vec()].concat();
    let dialect = Dialect::new(Family::Pyro4, Serializer::Pickle);
    let thread = std::thread::Builder::new().stack_size(1 << 20);
    let read = thread.spawn(move || dialect.decode(&payload, &limits).is_ok());
    assert!(read.expect("a thread").join().expect("no panic"));
}

/// The results of all methods of the name server, and its exceptions.
#[test]
fn python_reads_every_kind_of_result() {
    let python = python();
    let tags = || Value::List(vec!["t1".into(), "t2".into()]);
    let uri = || Value::Uri(Box::new(Uri::object("o", Location::tcp("h", 1))));
    let error = |class| Box::new(Exception::pyro(class, "unknown name: é"));
    let naming = || error(PyroClass::NamingError);
    let described = Value::Tuple(vec!["PYRO:o@h:1".into(), tags()]);
    let results = [
        Value::None,
        Value::Int(5),
        uri(),
        Value::Tuple(vec![uri(), tags()]),
        Value::Dict(vec![]),
        Value::Dict(vec![("n".into(), "PYRO:o@h:1".into())]),
        Value::Dict(vec![("n".into(), described)]),
        Value::Set(vec!["ping".into()]),
        Value::List(vec![Value::None, Value::ExceptionWrapper(naming())]),
        Value::Exception(naming()),
        Value::Exception(error(PyroClass::SerializeError)),
        Value::Exception(Box::new(Exception::type_error("x"))),
        Value::Exception(Box::new(Exception::builtin("RecursionError", "x"))),
    ];
    let (mut requests, mut expected) = (Vec::new(), Vec::new());
    for protocol in 2..=5 {
        for name in ["pickle", "dill", "cloudpickle"] {
            for value in &results {
                let request = request(name, protocol, value);
                requests.push(request.expect("Hearth writes its results"));
                expected.push((protocol, value));
            }
        }
    }
    let read = run(&python, &["read"], &requests);
    assert_eq!(read.len(), expected.len());
    for ((line, (protocol, value)), request) in read.iter().zip(expected).zip(&requests) {
        let mut shown = repr::repr(value);
        if protocol == 2 {
            // Python 2 has no such class.
            shown = shown.replace("RecursionError", "RuntimeError");
        }
        assert_eq!(text(line, "shown"), shown, "{request}");
        let traceback = match value {
            Value::Exception(exception) => json!(exception.traceback_lines(Family::Pyro4)),
            _ => Json::Null,
        };
        assert_eq!(line["traceback"], traceback, "{request}");
    }
}
