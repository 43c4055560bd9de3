//! The rules, keys and certificates of a member in the status of a cluster.

use std::collections::BTreeSet;

use hearth_admin::proof::fingerprint;
use hearth_cli::{ClusterStatus, MemberStatus};
use serde::Deserialize;

/// What a member has in force. The fingerprints are there only for a caller that has proved the cluster key.
#[derive(Deserialize)]
pub(super) struct Enforced {
    /// The digest of its access rules.
    pub(super) access: String,
    keys: Vec<String>,
    /// The fingerprint of its HMAC key; empty without one.
    pub(super) hmac_key: Option<String>,
    /// In the form of RFC 3339.
    pub(super) certificate_expires: Option<String>,
}

impl Enforced {
    pub(super) fn of(member: &MemberStatus) -> Option<Self> {
        Self::deserialize(member.more.get("enforces")?).ok()
    }

    /// Returns true if it uses the first of the `keys`, and accepts exactly these.
    pub(super) fn has_keys(&self, keys: &[Vec<u8>], status: &ClusterStatus) -> bool {
        let cluster_id = status.cluster_id.as_deref().unwrap_or_default();
        let expected = &Vec::from_iter(keys.iter().map(|key| fingerprint(key, cluster_id)));
        self.keys.first() == expected.first()
            && BTreeSet::from_iter(&self.keys) == BTreeSet::from_iter(expected)
    }
}
