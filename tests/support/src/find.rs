//! Finds what tests need, through `scripts/test/find.sh`. What is missing fails the test, with the command that installs it.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

const FINDER: &str = "scripts/test/find.sh";

/// Returns the finder's answer to these arguments. It is asked once in each process.
fn ask(arguments: &[&str]) -> Result<String, String> {
    static ANSWERS: Mutex<BTreeMap<String, Result<String, String>>> = Mutex::new(BTreeMap::new());
    let mut answers = ANSWERS.lock().unwrap_or_else(PoisonError::into_inner);
    let answer = answers.entry(arguments.join(" ")).or_insert_with(|| {
        // This crate may have been compiled in another copy of the sources, such as that of the mutants.
        let running = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let places = [
            running,
            Some(env!("CARGO_MANIFEST_DIR").into()),
            env::current_exe().ok(),
        ];
        let folders = places.iter().flatten().flat_map(|place| place.ancestors());
        let finder = folders
            .map(|folder| folder.join(FINDER))
            .find(|path| path.exists());
        let output = Command::new(finder.unwrap_or_else(|| FINDER.into()))
            .args(arguments)
            .output();
        let output = output.map_err(|error| format!("cannot run {FINDER}: {error}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    });
    answer.clone()
}

#[track_caller]
fn required<T>(answer: Result<T, String>) -> T {
    match answer {
        Ok(found) => found,
        Err(reason) => panic!("{reason}"),
    }
}

/// Returns the path of a Python with Pyro4, Pyro5 and their serializers, or the reason why there is none.
pub fn try_python() -> Result<String, String> {
    ask(&["python"])
}

/// Returns the path of a Python with Pyro4, Pyro5 and their serializers.
#[track_caller]
pub fn python() -> String {
    required(try_python())
}

/// Returns the minor version of [`python`], such as 11.
#[track_caller]
pub fn python_minor() -> u32 {
    let program = "import sys; print(sys.version_info.minor, end='')";
    let output = Command::new(python()).args(["-c", program]).output();
    let printed = output.expect("Python runs").stdout;
    String::from_utf8_lossy(&printed).parse().expect("a number")
}

/// Returns [`python`] for a slow test that needs further modules.
#[track_caller]
pub fn python_with(modules: &[&str]) -> String {
    required(ask(&[&["python"], modules].concat()))
}

/// Returns the path of a program that `scripts/setup.sh PURPOSE` installs.
#[track_caller]
pub fn tool(purpose: &str, name: &str) -> PathBuf {
    required(ask(&["tool", purpose, name])).into()
}

/// Returns the directory of an up-to-date `hearthd` and `nsctl` in the caller's profile, or the reason why there is none.
pub fn try_programs() -> Result<PathBuf, String> {
    let own = env::current_exe().unwrap_or_default();
    let profile = match (is_release_build(&own), cfg!(debug_assertions)) {
        (true, true) => "test",
        (false, true) => "dev",
        (_, false) => "release",
    };
    ask(&["programs", profile]).map(PathBuf::from)
}

/// Returns true if cargo has built `program` with `--release`. A test lies deeper below the directory of its profile than a program.
fn is_release_build(program: &Path) -> bool {
    let mut names = program.iter().rev();
    let profile = names.find(|&name| name == "release" || name == "debug");
    profile.is_some_and(|name| name == "release")
}

/// Returns the directory of an up-to-date `hearthd` and `nsctl`.
#[track_caller]
pub fn programs() -> PathBuf {
    required(try_programs())
}

/// Returns the directory of the programs with injected bugs.
#[track_caller]
pub fn mutants() -> PathBuf {
    required(ask(&["mutants"])).into()
}

/// Returns the directory with the programs of the last release.
#[track_caller]
pub fn last_release() -> PathBuf {
    required(ask(&["release"])).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_profile_of_a_test_and_of_a_program_is_found() {
        for (program, expected) in [
            ("/hearth/target/release/hearth-jepsen-tests", true),
            ("/hearth/target/release/build/hearth-node/1/out/it-1", true),
            ("/release/target/debug/hearth-jepsen-tests", false),
            ("/release/target/debug/build/hearth-node/1/out/it-1", false),
        ] {
            assert_eq!(is_release_build(Path::new(program)), expected, "{program}");
        }
    }
}
