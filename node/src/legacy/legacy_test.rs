//! The command lines, compared with the real programs (`node/tests/originals/command_lines.py`), and the settings that
//! they become.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::*;
use crate::config::Bind;

/// Number of generated command lines for each program.
const COUNT: usize = 3000;

fn program(family: Family) -> ProgramName {
    let text = command_lines::of(family).program.to_owned();
    ProgramName { family, text }
}

/// Returns what the original has for this command line: settings, or texts and exit code.
fn outcome(family: Family, words: &[String]) -> (Value, Value) {
    let options = match command_lines::of(family).parse(&program(family).text, words) {
        Ok(options) => options,
        Err(stop) => return (Value::Null, json!(stop.parts())),
    };
    let text = |name| json!(options.text(name));
    let settings = json!({
        "host": text("--host"),
        "port": options.int("--port"),
        "unixsocket": text("--unixsocket"),
        "storage": options.text("--storage").unwrap_or("memory"),
        "bchost": text("--bchost"),
        "bcport": options.int("--bcport"),
        "nathost": text("--nathost"),
        "natport": options.int("--natport"),
        "nobc": options.has("--nobc"),
        "key": text("--key"),
    });
    (settings, json!(["", "", 0]))
}

#[test]
#[ignore = "slow"]
fn generated_command_lines_are_read_as_by_the_originals() {
    let python = hearth_test_support::python();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/originals/command_lines.py");
    let seed = hearth_test_support::seed().to_string();
    for (family, digit) in [(Family::Pyro4, "4"), (Family::Pyro5, "5")] {
        if family == Family::Pyro5 && hearth_test_support::python_minor() != 11 {
            return hearth_test_support::skipped(
                "the link pyro5-ns reads options as Python 3.11 does",
            );
        }
        let output = Command::new(&python)
            .arg(&script)
            .args([digit, &seed, &COUNT.to_string()])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let cases = String::from_utf8(output.stdout).unwrap();
        assert_eq!(cases.lines().count(), COUNT);
        for case in cases.lines() {
            let case: Value = serde_json::from_str(case).unwrap();
            let words: Vec<String> = serde_json::from_value(case["words"].clone()).unwrap();
            let expected = (case["settings"].clone(), case["ended"].clone());
            assert_eq!(outcome(family, &words), expected, "{family}: {words:?}");
        }
    }
}

fn loaded(family: Family, words: &[&str], environment: &[(&str, &str)]) -> Result<Loaded, Stop> {
    let owned = |text: &&str| (*text).to_owned();
    let arguments: Vec<String> = words.iter().map(owned).collect();
    let environment = environment
        .iter()
        .map(|(name, value)| (owned(name), owned(value)));
    load(&program(family), &arguments, environment.collect())
}

#[test]
fn options_and_variables_become_settings() {
    let environment = [
        ("PYRO_NS_PORT", " 1_0 "),
        ("PYRO_UNHEARD_OF", "1"),
        ("PYRO_THREADPOOL_SIZE", "7"),
        ("PYRO_HMAC_KEY", "k"),
        ("HEARTH_STORAGE", "rocksdb:/data"),
    ];
    let words = ["-n", "first", "-n", "", "-k", "", "-x", "ignored"];
    let Loaded {
        config,
        warnings,
        notices,
    } = loaded(Family::Pyro4, &words, &environment).unwrap();
    assert_eq!(config.listen.bind, Bind::tcp("", 10));
    assert_eq!(config.clients.hmac_key.as_deref(), Some(&b"k"[..]));
    assert_eq!(
        config.storage.location,
        crate::config::StorageLocation::Rocks("/data".into())
    );
    assert!(config.discovery.is_none());
    assert_eq!((warnings.len(), notices.len()), (0, 2), "{notices:?}");
}

#[test]
fn pyro5_logs_to_its_own_file() {
    let file = |environment: &[(&str, &str)]| {
        let config = loaded(Family::Pyro5, &[], environment).unwrap().config;
        config.logging.file
    };
    assert_eq!(file(&[]), None);
    assert_eq!(file(&[("PYRO_LOGLEVEL", "")]), None);
    let level = ("PYRO_LOGLEVEL", "INFO");
    assert_eq!(file(&[level]), Some("pyro5.log".into()));
    assert_eq!(file(&[level, ("PYRO_LOGFILE", "{stderr}")]), None);
}

#[test]
fn a_key_is_given_once() {
    let key = [("PYRO_HMAC_KEY", "")];
    let two = loaded(Family::Pyro4, &["-k", "a"], &key).unwrap_err();
    assert!(two.parts().1.ends_with(&format!("\n{TWO_KEYS}\n")));
    let one = loaded(Family::Pyro4, &["-k", "a"], &[]).unwrap();
    assert!(one.warnings[0].starts_with("pyro4-ns: UserWarning: using -k"));
    assert!(loaded(Family::Pyro5, &[], &key).is_err());
}
