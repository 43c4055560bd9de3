//! What the cluster takes from clients, given the disks of its voters.

use std::collections::{BTreeMap, BTreeSet};

use crate::rpc::message::{DiskNews, Level, Verdict};

/// The leader's decision about all disks.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) verdict: Verdict,
    /// The eligible voters: those that could lead in place of this node. Empty if this node's disk is fine.
    pub(super) eligible: Vec<u64>,
}

/// Decides as the leader. `others` are the messages of the members that have answered; only those of voters
/// count. `patient` is true while this node may still find another leader.
pub(super) fn decide(
    me: u64,
    own: &DiskNews,
    voters: &BTreeSet<u64>,
    others: &BTreeMap<u64, DiskNews>,
    patient: bool,
) -> Decision {
    let of = |id: u64| if id == me { Some(own) } else { others.get(&id) };
    let known = || voters.iter().filter_map(|&id| Some((id, of(id)?)));
    let alarmed: Vec<_> = known()
        .filter(|(_, news)| news.level > Level::Fine)
        .collect();
    if alarmed.is_empty() {
        return Decision {
            verdict: Verdict::Open,
            eligible: Vec::new(),
        };
    }
    let majority = voters.len() / 2 + 1;
    let fine: Vec<u64> = known()
        .filter(|(_, news)| news.level == Level::Fine)
        .map(|(id, _)| id)
        .collect();
    let writable = known().filter(|(_, news)| news.level < Level::Full).count();
    let reason = || {
        let each = alarmed
            .iter()
            .map(|(id, news)| format!("node {id}: {}", news.alarm));
        format!("disk full: {}", each.collect::<Vec<_>>().join("; "))
    };
    let verdict = if writable < majority || own.level == Level::Full {
        Verdict::Nothing(reason())
    } else if fine.len() < majority || (own.level > Level::Fine && !patient) {
        Verdict::RemovalsOnly(reason())
    } else {
        Verdict::Open
    };
    let eligible = if own.level > Level::Fine {
        fine
    } else {
        Vec::new()
    };
    Decision { verdict, eligible }
}
