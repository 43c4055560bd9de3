//! Keeps other users of the machine from the keys in a cluster's directory. A copy by git or from a zip file has lost its modes.

use std::fs;
use std::path::{Path, PathBuf};

use hearth_platform::set_mode;

use super::files::{ADMIN, CA_KEY_PEM, CLUSTER_KEY, CLUSTER_TOML, HEARTHD_TOML, NODE_KEY_PEM};
use super::hosts::Hosts;
use crate::nsctl::output::error_line;
use crate::nsctl::platform::open_mode;
use crate::nsctl::setup::shell::quote_path;

const KEY_FILES: [&str; 3] = [CLUSTER_KEY, CA_KEY_PEM, NODE_KEY_PEM];

/// Closes the cluster's directory to other users, and says so if they could read a key.
///
/// If `root` has files that are not the cluster's, it stays open itself. [`readable_keys_warning`] finds what cannot be closed.
pub(crate) fn close_to_others(root: &Path) {
    if !root.join(ADMIN).join(CLUSTER_TOML).exists() {
        return;
    }
    let is_own = |path: &PathBuf| path.ends_with(ADMIN) || path.join(HEARTHD_TOML).exists();
    let is_hidden = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default();
        name.as_encoded_bytes().starts_with(b".")
    };
    let (own, other): (Vec<_>, Vec<_>) = entries(root).partition(is_own);
    let mut was_readable = false;
    for dir in own {
        let has_open_key = KEY_FILES.iter().any(|name| is_public(&dir.join(name)));
        if has_open_key {
            was_readable |= is_public(root) && is_public(&dir);
            // The settings may have secrets too.
            entries(&dir).for_each(|file| close(&file));
        }
        close(&dir);
    }
    // git keeps its copies of the keys in files that follow the umask.
    let closed = if other.iter().all(is_hidden) {
        root.to_owned()
    } else {
        root.join(".git")
    };
    close(&closed);
    if was_readable && !is_public(&root.join(ADMIN)) {
        error_line(&format!(
            "note: closed the keys in {}, which other users of this machine could read until now",
            quote_path(root)
        ));
    }
}

/// If all users have rights to a file or a directory, leaves them to its owner alone. Does nothing if that is not permitted.
pub(crate) fn close(path: &Path) {
    if is_public(path)
        && let Some(mode) = open_mode(path)
        && let Ok(file) = fs::File::open(path)
    {
        let _ = set_mode(&file, path, mode & 0o700);
    }
}

/// Returns true if all users have some right. The rights of a group alone are somebody's choice.
fn is_public(path: &Path) -> bool {
    open_mode(path).is_some_and(|mode| mode & 0o007 != 0)
}

/// Returns the files and directories in `dir`. What a symbolic link leads to is not the cluster's to change.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten();
    let plain = all.filter(|entry| {
        entry
            .file_type()
            .is_ok_and(|it| it.is_file() || it.is_dir())
    });
    plain.map(|entry| entry.path())
}

/// Returns a warning if other users can read a key file, for a command that changes nothing or could not close it.
pub(crate) fn readable_keys_warning(root: &Path, hosts: &Hosts) -> Option<String> {
    let host_dirs = hosts.all.iter().map(|host| host.name.as_str());
    for dir in [ADMIN].into_iter().chain(host_dirs) {
        for name in KEY_FILES {
            let path = root.join(dir).join(name);
            if let Some(mode) = open_mode(&path) {
                return Some(format!(
                    "other users may be able to read the keys: {} has mode {mode:o}. Run chmod -R go= {}",
                    quote_path(&path),
                    quote_path(root)
                ));
            }
        }
    }
    None
}
