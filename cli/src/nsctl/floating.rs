//! The floating address in the status of a cluster.

use std::net::IpAddr;

use hearth_cli::{ClusterStatus, MemberStatus};
use serde::Deserialize;

/// What a voter tells about its floating address.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct Floating {
    pub(crate) address: IpAddr,
    /// True if its machine has the address.
    pub(crate) held: bool,
    /// True if keepalived checks it, so that the address can move there.
    pub(crate) checked: bool,
}

/// Returns the members that have a floating address.
pub(crate) fn members(status: &ClusterStatus) -> impl Iterator<Item = (&MemberStatus, Floating)> {
    status.members.iter().filter_map(|member| {
        let floating = Floating::deserialize(member.more.get("floating")?).ok()?;
        Some((member, floating))
    })
}

/// Returns the digest of the `keepalived.conf` that checks a member, if that tells it. It is empty for a file of 0.5.0.
pub(crate) fn file_digest(member: &MemberStatus) -> Option<&str> {
    member.more.get("floating")?.get("file")?.as_str()
}
