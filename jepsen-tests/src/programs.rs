//! The programs under test.
//!
//! `HEARTH_BIN_DIR` names their directory. Without it, `scripts/test/find.sh` brings them up to date, so that no test
//! judges an old build. If cargo did not start this program and they lie beside it, they are used as they are: root may
//! have no cargo.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::error::{Result, RigError};

/// The environment variable with the directory of the programs under test.
pub const BIN_DIR: &str = "HEARTH_BIN_DIR";

/// Returns the directory that contains `hearthd` and `nsctl`.
///
/// # Errors
/// [`RigError::Command`] if the programs cannot be found or built.
pub fn folder() -> Result<&'static Path> {
    static FOLDER: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    match FOLDER.get_or_init(find) {
        Ok(folder) => Ok(folder),
        Err(reason) => Err(RigError::Command {
            command: "scripts/test/find.sh programs".into(),
            status: "no programs to test".into(),
            stderr: reason.clone(),
        }),
    }
}

/// Returns the Python interpreter that has the real Pyro4 and Pyro5: the one that `HEARTH_TEST_PYTHON` names,
/// or the one that `scripts/setup.sh test` installs (`HEARTH_VENV`).
///
/// # Errors
/// The reason as text, with the way out.
pub fn python() -> std::result::Result<&'static Path, String> {
    static PYTHON: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    PYTHON
        .get_or_init(|| hearth_test_support::try_python().map(PathBuf::from))
        .as_deref()
        .map_err(Clone::clone)
}

fn find() -> std::result::Result<PathBuf, String> {
    let is_set = |name| std::env::var_os(name).is_some();
    let own = std::env::current_exe().unwrap_or_default();
    let has_programs = |folder: &Path| {
        ["hearthd", "nsctl"]
            .iter()
            .all(|name| folder.join(name).exists())
    };
    match own.parent() {
        Some(folder) if !is_set(BIN_DIR) && !is_set("CARGO") && has_programs(folder) => {
            Ok(folder.to_owned())
        }
        _ => hearth_test_support::try_programs(),
    }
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
