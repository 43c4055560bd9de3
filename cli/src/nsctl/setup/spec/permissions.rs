//! Finds keys in a cluster's directory that other users of the machine can read.

use std::path::Path;

use super::files::{ADMIN, CA_KEY_PEM, CLUSTER_KEY, NODE_KEY_PEM};
use super::hosts::Hosts;
use crate::nsctl::platform::open_mode;
use crate::nsctl::setup::shell::quote_path;

/// Returns a warning if other users can read the keys: in their files, as after `git clone`, or in git's copies of them.
pub(crate) fn readable_keys_warning(root: &Path, hosts: &Hosts) -> Option<String> {
    readable_key_file(root, hosts).or_else(|| readable_repository(root))
}

fn readable_key_file(root: &Path, hosts: &Hosts) -> Option<String> {
    let host_dirs = hosts.all.iter().map(|host| host.name.as_str());
    for dir in [ADMIN].into_iter().chain(host_dirs) {
        for name in [CLUSTER_KEY, CA_KEY_PEM, NODE_KEY_PEM] {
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

/// git stores the keys in files that follow the umask, so only a closed directory above them keeps them secret.
fn readable_repository(root: &Path) -> Option<String> {
    let repository = root.join(".git");
    open_mode(&repository.join("objects"))?;
    open_mode(&repository)?;
    let mode = open_mode(root)?;
    let repository = quote_path(&repository);
    let root = quote_path(root);
    Some(format!(
        "other users may be able to read the keys in {repository}: {root} has mode {mode:o}. Run chmod 700 {root}"
    ))
}
