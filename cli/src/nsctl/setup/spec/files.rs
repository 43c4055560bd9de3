//! The names and modes of the files in a cluster's directory, and readers for those that are not settings.

use std::path::{Component, Path};

use hearth_admin::access::Access;
use hearth_admin::proof::KEY_COUNT_MAX;
use hearth_text::{Secrets, TextFile};

use crate::nsctl::failure::{Failure, failed};

/// The administrator's directory, which is beside those of the hosts.
pub(crate) const ADMIN: &str = "admin";

// In the administrator's directory.
pub(crate) const CLUSTER_TOML: &str = "cluster.toml";
pub(crate) const NSCTL_TOML: &str = "nsctl.toml";
/// `nsctl.toml` before its last change. `nsctl` needs it for the nodes that have not got that change yet.
pub(crate) const OLD_NSCTL_TOML: &str = "nsctl.toml.old";
pub(crate) const CA_KEY_PEM: &str = "ca-key.pem";

// In each host's directory.
pub(crate) const HEARTHD_TOML: &str = "hearthd.toml";
pub(crate) const NODE_PEM: &str = "node.pem";
pub(crate) const NODE_KEY_PEM: &str = "node-key.pem";
pub(crate) const KEEPALIVED_CONF: &str = "keepalived.conf";

// In all directories; see `SharedFiles`.
pub(crate) const ACCESS_TOML: &str = "access.toml";
pub(crate) const CA_PEM: &str = "ca.pem";
pub(crate) const CLUSTER_KEY: &str = "cluster.key";

/// The mode of a file that only its owner may read.
pub(crate) const SECRET_MODE: u32 = 0o600;

/// The mode of all other files.
pub(crate) const PUBLIC_MODE: u32 = 0o644;

/// Maximum length of any of these files, in bytes.
pub(crate) const FILE_LEN_MAX: u64 = 2 << 20;

/// The contents of the files that are the same in every directory. The administrator's directory has the originals.
pub(crate) struct SharedFiles {
    pub(crate) cluster_key: Vec<u8>,
    pub(crate) ca: Vec<u8>,
    pub(crate) access: Vec<u8>,
}

impl SharedFiles {
    pub(crate) fn read(root: &Path) -> Result<Self, Failure> {
        let admin = root.join(ADMIN);
        let hint = format!("every node has this file: copy it to {}", admin.display());
        let read = |name| read_bytes(&admin.join(name)).map_err(|reason| failed(reason, &hint));
        Ok(Self {
            cluster_key: read(CLUSTER_KEY)?,
            ca: read(CA_PEM)?,
            access: read(ACCESS_TOML)?,
        })
    }

    /// Returns the cluster keys. Nodes use the first one, and accept all.
    pub(crate) fn keys(&self) -> Result<Vec<Vec<u8>>, Failure> {
        match Secrets::parse(&self.cluster_key, KEY_COUNT_MAX) {
            Ok(secrets) => Ok(secrets.listed),
            Err(error) => Err(failed(
                format!("{ADMIN}/{CLUSTER_KEY} {error}"),
                "copy the file back from a node",
            )),
        }
    }
}

/// Reads a file of at most [`FILE_LEN_MAX`] bytes. The error names the file.
pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    match TextFile::new(path, FILE_LEN_MAX).read_bytes() {
        Ok((bytes, _)) => Ok(bytes),
        Err(error) => Err(error.to_string()),
    }
}

/// Reads a file of access rules, and reports all its mistakes at once.
pub(crate) fn read_access_rules(path: &Path) -> Result<Access, Failure> {
    let invalid = |reason| failed(reason, "correct the access file; nothing was changed");
    let text = TextFile::new(path, FILE_LEN_MAX)
        .read()
        .map_err(|error| invalid(error.to_string()))?;
    Access::parse(&text).map_err(|mistakes| {
        let mistakes: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        invalid(format!("{}: {}", path.display(), mistakes.join("; ")))
    })
}

/// Returns the file's name if `path`, a value in `hearthd.toml`, names a file directly beside `hearthd.toml`.
pub(crate) fn sibling_name(path: &str) -> Option<&str> {
    let mut components = Path::new(path)
        .components()
        .filter(|component| *component != Component::CurDir);
    let Component::Normal(name) = components.next()? else {
        return None;
    };
    if components.next().is_some() {
        return None;
    }
    name.to_str()
}
