//! A member in the status of a cluster: its name in messages, and the rules, keys and certificates that it has in force.

use std::collections::BTreeSet;

use hearth_admin::proof::fingerprint;
use hearth_cli::{ClusterStatus, MemberStatus};
use serde::Deserialize;

/// What a member has in force. The fingerprints are there only for a caller that has proved the cluster key.
#[derive(Deserialize)]
pub(crate) struct Enforced {
    /// The digest of its access rules.
    pub(crate) access: String,
    keys: Vec<String>,
    /// The fingerprint of its HMAC key; empty without one.
    pub(crate) hmac_key: Option<String>,
    /// In the form of RFC 3339.
    pub(crate) certificate_expires: Option<String>,
}

impl Enforced {
    pub(crate) fn of(member: &MemberStatus) -> Option<Self> {
        Self::deserialize(member.more.get("enforces")?).ok()
    }

    /// Returns true if it uses the first of the `keys`, and accepts exactly these.
    pub(crate) fn has_keys(&self, keys: &[Vec<u8>], status: &ClusterStatus) -> bool {
        let cluster_id = status.cluster_id.as_deref().unwrap_or_default();
        let expected = &Vec::from_iter(keys.iter().map(|key| fingerprint(key, cluster_id)));
        self.keys.first() == expected.first()
            && BTreeSet::from_iter(&self.keys) == BTreeSet::from_iter(expected)
    }
}

/// Names a member in a message: `node 3 (gamma)`.
pub(crate) fn label(member: &MemberStatus) -> String {
    match member.peer_addr.as_deref().map(hearth_net::host_of) {
        None | Some("") => format!("node {}", member.id),
        Some(host) => format!("node {} ({host})", member.id),
    }
}
