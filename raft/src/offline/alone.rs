//! Making a node the only voter of a new cluster.
//!
//! The new cluster continues the log of the old one, and what an entry does depends on the entries before it and on
//! nothing else. So the new membership is one more entry, and the state gets it by applying the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use hearth_storage::{LogHome, Registry, StoreError};

use crate::codec::{self, Identity, OwnerRecord};
use crate::store::snapshot::Position;
use crate::store::sole_voter::FastPath;
use crate::store::state_machine::StateMachine;
use crate::types::{LeaderId, LogEntry, LogId, Member, Membership, Payload, Vote};

/// Bytes of log entries that are in memory at once while the log is read.
const READ_LEN_MAX: u64 = 2 << 20;

/// The reason why no node starts on a data directory on which [`stand_alone`] has not ended.
pub(super) const INTERRUPTED: &str = "a recovery of this data directory did not finish; run hearthd recover \
                                      --force-new-cluster on it again";

/// Hands the entries of the log that follow `applied` to `visit`, a part at a time.
fn visit_after(
    log: &LogHome,
    applied: Option<LogId>,
    mut visit: impl FnMut(Vec<LogEntry>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut next = applied.map_or(0, |applied| applied.index + 1);
    loop {
        let records = log.read_limited(next.., READ_LEN_MAX)?;
        let Some(&(last, _)) = records.last() else {
            return Ok(());
        };
        let entries = records
            .iter()
            .map(|(index, bytes)| codec::decode_log_entry(*index, bytes));
        visit(entries.collect::<Result<_, _>>()?)?;
        next = last + 1;
    }
}

/// The membership that is in force: the last one in the log, or else the applied one.
pub(crate) fn last_membership(
    log: &LogHome,
    position: &Position,
) -> Result<Membership, StoreError> {
    let mut found = position.membership.membership().clone();
    visit_after(log, position.last_applied, |entries| {
        for entry in entries {
            if let Payload::Membership(membership) = entry.payload {
                found = membership;
            }
        }
        Ok(())
    })?;
    Ok(found)
}

/// Returns the id of the last entry of the log, or else of the last that was purged.
pub(super) fn log_end(log: &LogHome) -> Result<Option<LogId>, StoreError> {
    Ok(match log.last_index() {
        Some(index) => match log.read(index..=index)?.pop() {
            Some((_, bytes)) => Some(codec::decode_log_entry(index, &bytes)?.log_id),
            None => None,
        },
        None => match log.last_purged()? {
            Some((_, record)) => Some(codec::decode_log_id(&record)?),
            None => None,
        },
    })
}

/// Makes `identity` the owner of the data directory, as the only member of its cluster, from now on.
///
/// The whole log is applied here, the new membership included: a node that did it at its start could find itself
/// among those that were removed on the way. No node starts between the first step and the last, and each step can be
/// repeated.
pub(crate) fn stand_alone(
    log: &LogHome,
    registry: &Registry,
    identity: &Identity,
    peer_addr: &str,
) -> Result<(), StoreError> {
    // Entries that the old cluster may never have committed are about to be applied, so this node must not meet it
    // again.
    bar(log, identity, INTERRUPTED)?;
    let fast_path = Arc::new(FastPath::new(identity.node_id));
    let mut state_machine =
        StateMachine::open(registry.clone(), fast_path, Arc::default(), Arc::default())?;
    let applied = state_machine.position().last_applied;
    begin_behind(log, applied)?;
    visit_after(log, applied, |entries| state_machine.replay(entries))?;
    let position = state_machine.position();
    let old = position.membership.membership();
    if let Some(applied) = position.last_applied
        && old.get_node(&identity.node_id).is_none()
    {
        // A node that joins would turn its leader away when it came to the leader's removal. It gets a snapshot.
        log.purge(applied.index, &codec::encode_log_id(&applied))?;
    }
    let entry = append(log, identity, sole_membership(identity, peer_addr)?)?;
    state_machine.replay(vec![entry])?;
    admit(log, identity)
}

/// Gives the data directory to `identity`, and keeps every node from starting on it, for `reason`, until [`admit`].
pub(super) fn bar(log: &LogHome, identity: &Identity, reason: &str) -> Result<(), StoreError> {
    log.save_identity(&codec::encode_owner(&OwnerRecord::Removed {
        identity: identity.clone(),
        reason: reason.to_owned(),
    }))
}

/// Lets the node `identity` start on the data directory.
pub(super) fn admit(log: &LogHome, identity: &Identity) -> Result<(), StoreError> {
    log.save_identity(&codec::encode_owner(&OwnerRecord::Member(identity.clone())))
}

/// Returns the membership that has `identity` alone.
pub(super) fn sole_membership(
    identity: &Identity,
    peer_addr: &str,
) -> Result<Membership, StoreError> {
    let member = Member {
        peer_addr: peer_addr.to_owned(),
        incarnation: identity.incarnation,
        promotes_itself: false,
    };
    let nodes: BTreeMap<u64, Member> = [(identity.node_id, member)].into();
    Membership::new(vec![[identity.node_id].into()], nodes)
        .map_err(|error| StoreError::corrupt("the new membership", error.to_string()))
}

/// Makes a log that is older than the state, as it is after a snapshot was installed, begin behind the state.
pub(super) fn begin_behind(log: &LogHome, applied: Option<LogId>) -> Result<(), StoreError> {
    let end = log_end(log)?;
    let Some(applied) = applied.filter(|&applied| Some(applied) > end) else {
        return Ok(());
    };
    // Entries of an earlier term may reach further than the state.
    log.truncate_after(Some(applied.index))?;
    log.purge(applied.index, &codec::encode_log_id(&applied))
}

/// Appends `membership` to the log, durably, in a new term of the node `identity`. Returns the entry.
pub(super) fn append(
    log: &LogHome,
    identity: &Identity,
    membership: Membership,
) -> Result<LogEntry, StoreError> {
    let last = log_end(log)?;
    let last_term = last.map_or(0, |last| last.leader_id.term);
    let voted_term = match log.vote()? {
        Some(bytes) => codec::decode_vote(&bytes)?.leader_id.term,
        None => 0,
    };
    // Above everything that the old cluster has written or promised.
    let (term, node_id) = (last_term.max(voted_term) + 1, identity.node_id);
    log.save_vote(&codec::encode_vote(&Vote::new(term, node_id)))?;
    let index = last.map_or(0, |last| last.index + 1);
    let entry = LogEntry {
        log_id: LogId::new(LeaderId { term, node_id }, index),
        payload: Payload::Membership(membership),
    };
    log.append([(index, codec::encode_log_entry(&entry))], Box::new(|_| ()))?;
    log.sync()?;
    Ok(entry)
}
