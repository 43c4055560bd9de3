//! The `PYRO_*` variables of this environment, judged as Pyro4 and Pyro5 read them.
//!
//! Pyro5 does not start if there is a variable that it does not know. Pyro4 ignores it. Both end with an exception for a
//! value of the wrong type.

use hearth_cli::{is_pickle, python_int, serializer};
use hearth_wire::{Family, Value};

use super::finding::{Finding, some_of};

/// The families whose programs run in this environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Programs {
    /// Both, as far as is known.
    Both,
    /// Pyro4 only: there is an HMAC key, no server serves Pyro5, or the user says so.
    Pyro4,
    /// Pyro5 only, because the user says so.
    Pyro5,
}

impl Programs {
    fn include_pyro5(self) -> bool {
        self != Self::Pyro4
    }

    fn include_pyro4(self) -> bool {
        self != Self::Pyro5
    }
}

/// The type that Pyro converts a value to, and the values that it accepts later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    Number,
    Port,
    Seconds,
    Boolean,
    Serializer,
    ServerType,
    IpVersion,
    LogLevel,
}

impl Kind {
    fn of(item: &str) -> Self {
        match (item, hearth_originals::default(item)) {
            ("NS_PORT" | "NS_BCPORT" | "NATPORT", _) => Self::Port,
            ("SERIALIZER", _) => Self::Serializer,
            ("SERVERTYPE", _) => Self::ServerType,
            ("PREFER_IP_VERSION", _) => Self::IpVersion,
            ("LOGLEVEL", _) => Self::LogLevel,
            (_, Some(Value::Bool(_))) => Self::Boolean,
            (_, Some(Value::Int(_))) => Self::Number,
            (_, Some(Value::Float(_))) => Self::Seconds,
            _ => Self::Text,
        }
    }
}

/// Returns the variables that a family reads, without the prefix `PYRO_`.
fn items(family: Family) -> impl Iterator<Item = &'static str> {
    // No configuration item, but `pyro4-ns` and `pyro4-nsc` read it.
    let key = (family == Family::Pyro4).then_some("HMAC_KEY");
    hearth_originals::items(family).chain(key)
}

const PYRO4_ONLY: &str = "If only Pyro4 programs run in this environment, `nsctl doctor --protocol pyro4` does not complain.";

/// Judges the variables, given as names and values.
pub(super) fn findings(variables: &[(String, String)], programs: Programs) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (mut pyro4_only, mut unknown) = (Vec::new(), Vec::new());
    for (variable, value) in variables {
        let Some(item) = variable.strip_prefix("PYRO_") else {
            continue;
        };
        let [in_pyro4, in_pyro5] =
            [Family::Pyro4, Family::Pyro5].map(|family| items(family).any(|it| it == item));
        match (in_pyro4, in_pyro5) {
            (false, false) => unknown.push(variable.as_str()),
            (true, false) => pyro4_only.push(variable.as_str()),
            (_, true) => {}
        }
        let is_read = in_pyro4 && programs.include_pyro4() || in_pyro5 && programs.include_pyro5();
        if is_read {
            findings.extend(judge(variable, value, Kind::of(item), programs));
        }
    }
    if !unknown.is_empty() {
        findings.push(of_unknown(&unknown, programs));
    }
    if !pyro4_only.is_empty() && programs.include_pyro5() {
        findings.push(Finding::problem(
            "environment",
            format!(
                "Pyro5 programs do not start in this environment: Pyro5 refuses variables that only Pyro4 has ({}).",
                some_of(&pyro4_only, 8)
            ),
            format!("Set them for Pyro4 programs only, for example in their start scripts. {PYRO4_ONLY}"),
        ));
    } else if !pyro4_only.is_empty() {
        findings.push(Finding::note(
            "environment",
            format!(
                "Pyro5 programs do not start in this environment, because only Pyro4 knows {}.",
                some_of(&pyro4_only, 8)
            ),
            "No action is needed as long as only Pyro4 programs run here.",
        ));
    }
    findings
}

fn of_unknown(unknown: &[&str], programs: Programs) -> Finding {
    let guesses: Vec<String> = unknown.iter().filter_map(|name| guess(name)).collect();
    let guesses = match guesses.is_empty() {
        true => String::new(),
        false => format!(" Did you mean {}?", guesses.join(", ")),
    };
    let names = some_of(unknown, 8);
    if programs.include_pyro5() {
        Finding::problem(
            "environment",
            format!(
                "Pyro5 programs do not start in this environment: neither Pyro5 nor Pyro4 knows {names}, and Pyro5 \
                 refuses unknown variables that begin with PYRO_."
            ),
            format!("Unset or rename the variable.{guesses}"),
        )
    } else {
        Finding::note(
            "environment",
            format!("Pyro4 does not know {names} and ignores unknown variables."),
            format!("Unset or correct the variable.{guesses}"),
        )
    }
}

/// Returns the variable that differs from `variable` by underscores or case only.
fn guess(variable: &str) -> Option<String> {
    let letters = |text: &str| text.replace('_', "").to_uppercase();
    let wanted = letters(variable);
    let names = items(Family::Pyro4)
        .chain(items(Family::Pyro5))
        .map(|name| format!("PYRO_{name}"));
    names.into_iter().find(|name| letters(name) == wanted)
}

/// Judges the value of a variable that programs read.
fn judge(variable: &str, value: &str, kind: Kind, programs: Programs) -> Option<Finding> {
    if kind == Kind::Serializer && is_pickle(value) {
        return programs.include_pyro5().then(|| {
            Finding::problem(
                "environment",
                format!(
                    "{variable}={value} breaks Pyro5 programs: Pyro5 has no {value} serializer."
                ),
                format!("Set it for Pyro4 programs only. {PYRO4_ONLY}"),
            )
        });
    }
    let number = python_int(value);
    let is_one_of = |values: &[&str]| values.contains(&value);
    let (is_valid, expected) = match kind {
        Kind::Text => return None,
        Kind::Number => (number.is_some(), "a whole number"),
        Kind::Port => (
            number.is_some_and(|port| (0..=65535).contains(&port)),
            "a port from 0 to 65535",
        ),
        Kind::Seconds => (
            value
                .trim()
                .parse::<f64>()
                .is_ok_and(|seconds| seconds >= 0.0),
            "a number of seconds",
        ),
        Kind::Boolean => (hearth_settings::parse::truth(value).is_ok(), "yes or no"),
        Kind::Serializer => (
            serializer(value).is_some(),
            "serpent, json, marshal or msgpack",
        ),
        Kind::ServerType => (is_one_of(&["thread", "multiplex"]), "thread or multiplex"),
        Kind::IpVersion => (matches!(number, Some(0 | 4 | 6)), "4, 6 or 0"),
        Kind::LogLevel => (
            is_one_of(&[
                "", "CRITICAL", "FATAL", "ERROR", "WARNING", "WARN", "INFO", "DEBUG", "NOTSET",
            ]),
            "DEBUG, INFO, WARNING, ERROR or CRITICAL",
        ),
    };
    (!is_valid).then(|| {
        Finding::problem(
            "environment",
            format!("Pyro programs fail with {variable}={value}: the value is not valid."),
            format!("Set {variable} to {expected}, or unset it."),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    fn of(variable: &str, value: &str, programs: Programs) -> Option<(Severity, String)> {
        let mut findings = findings(&[(variable.into(), value.into())], programs);
        assert!(findings.len() <= 1, "{findings:?}");
        let finding = findings.pop()?;
        Some((
            finding.severity,
            format!("{} {}", finding.text, finding.fix),
        ))
    }

    #[test]
    fn variables_that_both_families_read_are_fine() {
        for (variable, value) in [
            ("PYRO_NS_HOST", "neptune"),
            ("PYRO_NS_PORT", " 9_090 "),
            ("PYRO_COMMTIMEOUT", "2.5"),
            ("PYRO_COMPRESSION", "On"),
            ("PYRO_LOGLEVEL", "DEBUG"),
            ("PYRO_SERIALIZER", "json"),
            ("PYRO_NS_LOOKUP_DELAY", "1"),
            ("HOME", "/root"),
        ] {
            assert_eq!(of(variable, value, Programs::Both), None, "{variable}");
        }
    }

    #[test]
    fn what_breaks_a_family_is_named_with_the_way_out() {
        let problem = Severity::Problem;
        for (variable, value, parts) in [
            (
                "PYRO_SERIALIZERS_ACCEPTED",
                "pickle",
                ["Pyro5 programs do not start", "--protocol pyro4"],
            ),
            (
                "PYRO_NSHOST",
                "neptune",
                ["neither Pyro5 nor Pyro4 knows PYRO_NSHOST", "PYRO_NS_HOST"],
            ),
            ("PYRO_NS_PORT", "abc", ["PYRO_NS_PORT=abc", "0 to 65535"]),
            (
                "PYRO_NS_PORT",
                "90900",
                ["PYRO_NS_PORT=90900", "0 to 65535"],
            ),
            ("PYRO_SSL", "maybe", ["PYRO_SSL=maybe", "yes or no"]),
            (
                "PYRO_SERIALIZER",
                "yaml",
                ["PYRO_SERIALIZER=yaml", "serpent"],
            ),
            (
                "PYRO_SERIALIZER",
                "pickle",
                ["breaks Pyro5", "--protocol pyro4"],
            ),
            ("PYRO_PREFER_IP_VERSION", "5", ["VERSION=5", "4, 6 or 0"]),
        ] {
            let (severity, text) = of(variable, value, Programs::Both).expect(variable);
            assert_eq!(severity, problem, "{text}");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        }
    }

    #[test]
    fn a_family_that_does_not_run_here_has_no_problems() {
        let note = Severity::Note;
        let found = of("PYRO_HMAC_KEY", "secret", Programs::Pyro4).expect("a note");
        assert!(found.0 == note && !found.1.contains("secret"), "{found:?}");
        assert_eq!(of("PYRO_SERIALIZER", "dill", Programs::Pyro4), None);
        assert_eq!(of("PYRO_NS_LOOKUP_DELAY", "x", Programs::Pyro4), None);
        let (severity, _) = of("PYRO_NSHOST", "x", Programs::Pyro4).expect("a note");
        assert_eq!(severity, note);
    }
}
