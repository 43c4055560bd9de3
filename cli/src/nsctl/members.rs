//! A member in the status of a cluster: its name in messages, its state and address in tables, and the rules, keys and
//! certificates that it has in force.

use std::collections::BTreeSet;
use std::fmt;

use hearth_admin::proof::fingerprint;
use hearth_cli::{ClusterStatus, Enforced, MemberStatus};

/// Returns true if a member uses the first of the `keys`, and accepts exactly these.
pub(crate) fn has_keys(enforced: &Enforced, keys: &[Vec<u8>], status: &ClusterStatus) -> bool {
    let cluster_id = status.cluster_id.as_deref().unwrap_or_default();
    let expected = &Vec::from_iter(keys.iter().map(|key| fingerprint(key, cluster_id)));
    enforced.keys.first() == expected.first()
        && BTreeSet::from_iter(&enforced.keys) == BTreeSet::from_iter(expected)
}

/// Names a member in a message: `node 3 (gamma)`.
pub(crate) fn label(member: &MemberStatus) -> String {
    match member.peer_addr.as_deref().map(hearth_net::host_of) {
        None | Some("") => format!("node {}", member.id),
        Some(host) => format!("node {} ({host})", member.id),
    }
}

/// The state of a member, as the node that was asked sees it. The web page has the same rule in `nodes.js`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberState {
    Ready,
    NotReady,
    Unreachable,
}

impl MemberState {
    pub(crate) fn of(member: &MemberStatus) -> Self {
        // A member that catches up is alive, even if its link is too full for an answer.
        if member.received_bytes.is_some() {
            return Self::NotReady;
        }
        match (member.reachable, member.ready) {
            (false, _) => Self::Unreachable,
            (true, false) => Self::NotReady,
            (true, true) => Self::Ready,
        }
    }
}

impl fmt::Display for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "ready",
            Self::NotReady => "not ready",
            Self::Unreachable => "unreachable",
        })
    }
}

/// Returns a member's address for clients. A single server reports none, so it gets `asked`, the address at which it
/// has answered with `status`.
pub(crate) fn client_address<'a>(
    member: &'a MemberStatus,
    status: &ClusterStatus,
    asked: &'a str,
) -> Option<&'a str> {
    let reported = member.ns_addr.as_deref().filter(|it| !it.is_empty());
    let has_answered = status.answered_by == Some(member.id);
    reported.or(has_answered.then_some(asked))
}

/// Returns the cell of the column `ADDRESS`. An unreachable member does not report its port for clients, so it gets only
/// the host of its peer address.
pub(crate) fn address_cell<'a>(
    member: &'a MemberStatus,
    status: &ClusterStatus,
    asked: &'a str,
) -> Option<&'a str> {
    if let Some(address) = client_address(member, status, asked) {
        return Some(address);
    }
    let (host, _port) = member.peer_addr.as_deref()?.rsplit_once(':')?;
    Some(host)
}
