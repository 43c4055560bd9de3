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
