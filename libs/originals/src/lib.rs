//! The command lines and configuration items of Pyro's own programs, as their users know them.
//!
//! `hearthd` and `nsctl` behave as these programs when they are started under their names, down to the texts of
//! errors, because scripts depend on them. [`CommandLine`] reads arguments by the rules of Python's `optparse` or
//! `argparse`, and [`Configuration`] reads `PYRO_*` variables by those of Pyro. What the programs do with them is
//! the business of their callers.

mod argparse;
mod command_line;
mod configuration;
mod optparse;
mod stop;

pub use command_line::{Argument, CommandLine, Given, Opt, Parsed, Parser};
pub use configuration::{Configuration, default, items, python_float};
pub use stop::Stop;

use std::ffi::OsStr;
use std::path::Path;

use hearth_wire::Family;

/// Pyro4's warning about a key on the command line, without the place in its source.
pub const KEY_WARNING: &str = "UserWarning: using -k to supply HMAC key on the command line is a security problem \
                               and is deprecated since Pyro 4.72. See the documentation for an alternative.";

/// Pyro4's refusal of two keys, whichever they are.
pub const TWO_KEYS: &str = "error: don't use -k and PYRO_HMAC_KEY at the same time";

/// The name under which a program was started, if it is one of Pyro's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramName {
    /// The generation of Pyro that the program belongs to.
    pub family: Family,
    /// The name as errors and help texts show it: the last part of the path.
    pub text: String,
}

impl ProgramName {
    /// Returns the name in the first word of a command line if it is that of `program` (`ns`, `nsc` or
    /// `check-config`). Distributions and `pip` add a version or an extension: `pyro4-ns3`, `pyro4-ns-3.11` and
    /// `pyro4-ns.py` are `pyro4-ns` as well, `pyro4-nsc` is not.
    pub fn of(word: &OsStr, program: &str) -> Option<Self> {
        let text = Path::new(word).file_name()?.to_str()?;
        [Family::Pyro4, Family::Pyro5]
            .into_iter()
            .find(|family| {
                let start = format!("{}-{program}", family.name().to_lowercase());
                text.strip_prefix(&start).is_some_and(is_addition)
            })
            .map(|family| Self {
                family,
                text: text.to_owned(),
            })
    }

    /// Makes this the name by which `pgrep` and `killall` find the process, if the system has `/proc`. Otherwise that is
    /// the name of the file, which differs when a script of `hearth-ns link` runs it.
    pub fn name_process(&self) {
        let _ = std::fs::write("/proc/self/comm", &self.text);
    }
}

/// Returns true for what may follow the name of a program: nothing, a version, or an extension.
fn is_addition(rest: &str) -> bool {
    let version = rest.trim_start_matches('-');
    rest.is_empty() || rest.starts_with('.') || version.starts_with(|c: char| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn family(word: &str, program: &str) -> Option<Family> {
        ProgramName::of(word.as_ref(), program).map(|name| name.family)
    }

    #[test]
    fn names_may_have_a_path_and_a_version() {
        for word in [
            "pyro4-ns",
            "/usr/bin/pyro4-ns",
            "./pyro4-ns3",
            "pyro4-ns-3.11",
            "pyro4-ns.py",
        ] {
            assert_eq!(family(word, "ns"), Some(Family::Pyro4), "{word}");
        }
        assert_eq!(family("bin/pyro5-ns", "ns"), Some(Family::Pyro5));
        assert_eq!(
            family("pyro5-check-config", "check-config"),
            Some(Family::Pyro5)
        );
        for word in [
            "",
            "/",
            "hearthd",
            "pyro4-nsc",
            "pyro-ns",
            "my-pyro4-ns",
            "pyro4-ns-wrapper",
        ] {
            assert_eq!(family(word, "ns"), None, "{word}");
        }
    }
}
