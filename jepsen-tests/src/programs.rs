//! The programs under test.
//!
//! `HEARTH_BIN_DIR` names their directory. Without it, the tests use the cargo target directory that contains
//! the test program, and bring the programs up to date with `cargo build` once, so that they never judge an old
//! build. If cargo did not start the test program and the programs exist, they are used as they are: root may
//! have no cargo.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::error::{Result, RigError};

/// The environment variable with the directory of the programs under test.
pub const BIN_DIR: &str = "HEARTH_BIN_DIR";

/// The environment variable with the directories of earlier builds, separated by colons, for tests of upgrades.
pub const PREVIOUS_BIN_DIR: &str = "HEARTH_PREVIOUS_BIN_DIR";

/// Returns the directory of the programs with injected bugs, which `HEARTH_MUTANT_BIN_DIR` names.
///
/// # Errors
/// The reason if there is none.
pub fn mutants() -> std::result::Result<PathBuf, &'static str> {
    let folder = std::env::var_os("HEARTH_MUTANT_BIN_DIR").map(PathBuf::from);
    folder.ok_or("HEARTH_MUTANT_BIN_DIR is not set: scripts/test/mutants.sh builds the programs")
}

/// Returns the directory that contains `hearthd` and `nsctl`.
///
/// # Errors
/// [`RigError::Command`] if the programs cannot be found or built.
pub fn folder() -> Result<&'static Path> {
    static FOLDER: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    match FOLDER.get_or_init(|| find().map_err(|error| error.to_string())) {
        Ok(folder) => Ok(folder),
        Err(reason) => Err(RigError::Command {
            command: "cargo build".into(),
            status: "no programs to test".into(),
            stderr: reason.clone(),
        }),
    }
}

/// Returns the directory of an earlier build, if one is set.
pub fn previous_folder() -> Option<PathBuf> {
    previous_folders().pop()
}

/// Returns the directories of all earlier builds that are set.
pub fn previous_folders() -> Vec<PathBuf> {
    let folders = std::env::var_os(PREVIOUS_BIN_DIR).unwrap_or_default();
    let folders = std::env::split_paths(&folders);
    folders.filter(|one| !one.as_os_str().is_empty()).collect()
}

/// Returns the Python interpreter that has the real Pyro4 and Pyro5: the one that `HEARTH_TEST_PYTHON` names,
/// or the one that `scripts/setup.sh test` installs (`HEARTH_VENV`).
///
/// # Errors
/// The reason as text, with the way out.
pub fn python() -> std::result::Result<&'static Path, String> {
    static PYTHON: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    PYTHON
        .get_or_init(find_python)
        .as_deref()
        .map_err(Clone::clone)
}

fn find_python() -> std::result::Result<PathBuf, String> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let cache = || {
        let home = || variable("HOME").map(|home| home.join(".cache"));
        Some(
            variable("XDG_CACHE_HOME")
                .or_else(home)?
                .join("hearth/venv"),
        )
    };
    let python = variable("HEARTH_TEST_PYTHON")
        .or_else(|| Some(variable("HEARTH_VENV").or_else(cache)?.join("bin/python")))
        .ok_or("neither HEARTH_TEST_PYTHON nor HOME is set")?;
    let hint = "scripts/setup.sh test installs one, HEARTH_TEST_PYTHON names another";
    let mut command = Command::new(&python);
    clear_environment(&mut command);
    match command.args(["-c", "import Pyro4, Pyro5"]).output() {
        Ok(output) if output.status.success() => Ok(python),
        Ok(output) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            let last = errors.lines().last().unwrap_or_default();
            Err(format!("{}: {last} ({hint})", python.display()))
        }
        Err(error) => Err(format!("{}: {error} ({hint})", python.display())),
    }
}

fn find() -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os(BIN_DIR) {
        let folder = PathBuf::from(folder);
        for program in ["hearthd", "nsctl"] {
            let path = folder.join(program);
            std::fs::metadata(&path)
                .map_err(RigError::system(format!("{BIN_DIR}: {}", path.display())))?;
        }
        return Ok(folder);
    }
    let own = std::env::current_exe().map_err(RigError::system("the path of this program"))?;
    // target/PROFILE/deps/test-1234, target/PROFILE/examples/x or target/PROFILE/program.
    let is_inner = |name: &std::ffi::OsStr| name == "deps" || name == "examples";
    let folder = match own.parent() {
        Some(folder) if folder.file_name().is_some_and(is_inner) => folder.parent(),
        other => other,
    };
    let folder = folder.unwrap_or(Path::new(".")).to_owned();
    let has_cargo = std::env::var_os("CARGO").is_some();
    if has_cargo || !folder.join("hearthd").exists() || !folder.join("nsctl").exists() {
        build(&folder)?;
    }
    Ok(folder)
}

fn build(folder: &Path) -> Result<()> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command
        .args(["build", "--quiet", "--package", "hearth-node"])
        .args(["--package", "hearth-cli", "--bins"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    if folder.file_name().is_some_and(|name| name == "release") {
        command.arg("--release");
    }
    if let Some(target) = folder.parent() {
        command.arg("--target-dir").arg(target);
    }
    run(&mut command).map(drop)
}

/// Removes the variables of Hearth and of Pyro from the environment of a command, and keeps `nsctl` from reading the
/// configuration file of the user.
pub fn clear_environment(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["PYRO_", "HEARTH_", "NSCTL_"]
            .iter()
            .any(|prefix| text.starts_with(prefix))
        {
            command.env_remove(&name);
        }
    }
    command.env("NSCTL_CONFIG", "");
}

/// Runs a command to its end. Returns its standard output.
///
/// # Errors
/// [`RigError::System`] if it cannot be started, [`RigError::Command`] if its exit code is not 0.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let text = format!("{command:?}");
    let output = command
        .output()
        .map_err(RigError::system(format!("cannot run {text}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(RigError::Command {
        command: text,
        status: output.status.to_string(),
        stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}
