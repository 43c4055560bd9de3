//! Compares `Configuration` with the real Pyro4 and Pyro5 in many environments (`configuration.py`).

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use hearth_originals::{Configuration, items};
use hearth_wire::Family;
use serde_json::Value;

/// Returns the lines of a report from the protocol version on. The places before it are those of Python. Sets are
/// sorted, because Python's have no order.
fn lines(report: &str) -> Vec<String> {
    let sorted = |line: &str| match line.split_once(" = {") {
        Some((item, set)) => {
            let texts: BTreeSet<&str> = set.trim_end_matches('}').split(", ").collect();
            format!("{item} = {texts:?}")
        }
        None => line.to_owned(),
    };
    // A password is hidden here.
    let shown = |line: &&str| !line.contains("KEYPASSWD = ");
    report.lines().skip(3).filter(shown).map(sorted).collect()
}

#[test]
fn every_item_is_read_and_reported_as_by_pyro() {
    let python = hearth_test_support::python();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/configuration.py");
    let mut command = Command::new(python);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("PYRO_") {
            command.env_remove(name);
        }
    }
    let output = command.arg(script).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let cases = String::from_utf8(output.stdout).unwrap();
    assert!(cases.lines().count() > 500, "{cases}");
    for case in cases.lines() {
        let case: Value = serde_json::from_str(case).unwrap();
        let family = match case["family"].as_u64() {
            Some(4) => Family::Pyro4,
            _ => Family::Pyro5,
        };
        let names: BTreeSet<&str> = case["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|name| name.as_str().unwrap())
            .collect();
        let ours: BTreeSet<&str> = items(family).collect();
        // Pyro4 shows these two among its items.
        let extra: BTreeSet<&str> = ours.difference(&names).copied().collect();
        assert!(
            names.is_subset(&ours) && extra.is_subset(&BTreeSet::from(["LOGFILE", "LOGLEVEL"])),
            "{family}: {names:?} {extra:?}"
        );
        let environment: Vec<(String, String)> = case["environment"]
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()))
            .collect();
        let expected = case["outcome"].as_str().unwrap();
        match Configuration::read(family, &environment) {
            Ok(found) => assert_eq!(
                lines(&found.report("", "")),
                lines(expected),
                "{family} {environment:?}"
            ),
            Err(error) => assert_eq!(error, expected, "{family} {environment:?}"),
        }
    }
}
