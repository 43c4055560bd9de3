//! The digests of the files that a host should have. `apply` compares these with the digests that the host reports.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::host_dir::HostDir;
use super::update::RenderedCluster;
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::spec::files::{CLUSTER_KEY, KEEPALIVED_CONF};

/// What a host has once its rendered directory is applied.
pub(crate) struct ExpectedFiles {
    /// The digest of each file in `/etc/hearth`, by its name.
    pub(crate) digests: BTreeMap<String, String>,
    /// The digests of the single cluster keys. The first is that of the key in use.
    pub(crate) key_digests: Vec<String>,
    /// The content of `keepalived.conf`, if the floating address can move to the host.
    pub(crate) keepalived_conf: Option<Vec<u8>>,
}

impl ExpectedFiles {
    pub(crate) fn of(rendered: &RenderedCluster, dir: &HostDir) -> Result<Self, Failure> {
        let mut digests = BTreeMap::new();
        for name in &dir.node_files {
            let content = rendered.content(&dir.host, name)?;
            digests.insert(name.clone(), digest(&content));
        }
        // Split the file exactly as `key_digests` in `host_facts.py` does.
        let key_digests = rendered
            .content(&dir.host, CLUSTER_KEY)?
            .split(|byte| *byte == b'\n')
            .map(<[u8]>::trim_ascii)
            .filter(|line| !line.is_empty() && !line.starts_with(b"#"))
            .map(digest)
            .collect();
        let mut keepalived_conf = None;
        if dir.has_keepalived {
            keepalived_conf = Some(rendered.content(&dir.host, KEEPALIVED_CONF)?);
        }
        Ok(Self {
            digests,
            key_digests,
            keepalived_conf,
        })
    }

    pub(crate) fn keepalived_digest(&self) -> Option<String> {
        self.keepalived_conf.as_deref().map(digest)
    }
}

/// Returns the SHA-256 in hexadecimal, as `host_facts.py` computes it.
pub(crate) fn digest(bytes: &[u8]) -> String {
    hearth_text::hex(&Sha256::digest(bytes))
}
