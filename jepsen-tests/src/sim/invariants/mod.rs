//! Raft's invariants, checked after every change of a simulated disk.
//!
//! The names are those of the paper (Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", figure 3). The checks see the changes in the order in which the nodes make them: each append,
//! truncation and purge of a log, each vote, each step of a state machine, and each crash with what it left.
//! That is finer than the steps of the scheduler, and costs a few comparisons for each entry.
//!
//! A term here is openraft's pair of term and node ([`RaftLeader`]): two nodes may lead in one numbered term,
//! one after the other, and the pairs are ordered as the paper's terms are.

mod election_safety;
mod leader_completeness;
mod log_matching;
mod state_machine_safety;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hasher;

use hearth_raft::inspect::{self, LeaderId, LogId, Voters};
use hearth_storage::StoreError;
use siphasher::sip::SipHasher13;

use self::election_safety::ElectionSafety;
use self::leader_completeness::LeaderCompleteness;
use self::log_matching::LogMatching;
use self::state_machine_safety::StateMachineSafety;
use super::disk::Change;

/// A disk of a simulated host. A host whose data was wiped has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DiskId {
    /// The number of the host.
    pub(super) host: u64,
    /// The number of disks that the host had before.
    pub(super) wipe_count: u64,
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.host)?;
        match self.wipe_count {
            0 => Ok(()),
            count => write!(f, " (wiped {count} times)"),
        }
    }
}

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Violation {
    invariant: &'static str,
    /// The two nodes that contradict each other. Both are the same if one node contradicts its own history.
    nodes: (DiskId, DiskId),
    reason: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (one, other) = self.nodes;
        write!(
            f,
            "{}: nodes {one} and {other}: {}",
            self.invariant, self.reason
        )
    }
}

/// An entry of a log, as far as the invariants need it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LogEntry {
    id: LogId,
    /// A hash of the entry's bytes.
    digest: u64,
    /// The voters, if this is a membership entry.
    voters: Option<Voters>,
}

/// A log: the entries behind the last purged one.
#[derive(Debug, Clone, Default)]
struct Log {
    purged: Option<LogId>,
    entries: BTreeMap<u64, LogEntry>,
}

impl Log {
    /// Returns the id of the entry with this index, if it is known.
    fn id(&self, index: u64) -> Option<LogId> {
        let purged = self.purged.filter(|purged| purged.index == index);
        purged.or_else(|| self.entries.get(&index).map(|entry| entry.id))
    }

    /// Returns true if the log has this entry, or had it before it was purged.
    fn contains(&self, id: LogId) -> bool {
        // Only applied entries are purged, and state machine safety covers those.
        let is_purged = self.purged.is_some_and(|purged| purged.index > id.index);
        is_purged || self.id(id.index) == Some(id)
    }

    fn purge(&mut self, upto: LogId) {
        self.purged = Some(upto);
        self.entries = self.entries.split_off(&(upto.index + 1));
    }
}

/// The state of a node, according to its disk.
#[derive(Debug, Clone, Default)]
struct Node {
    /// The node id, once it has one.
    id: Option<u64>,
    log: Log,
    /// The vote, and true if the node knows that this leader was elected.
    vote: Option<(LeaderId, bool)>,
    applied: Option<LogId>,
    /// The voters of the applied membership.
    voters: Voters,
}

impl Node {
    /// Returns the voters of the last membership in the log, which is the one in force.
    fn effective_voters(&self) -> &Voters {
        let mut entries = self.log.entries.values().rev();
        let last = entries.find_map(|entry| entry.voters.as_ref());
        last.unwrap_or(&self.voters)
    }
}

/// The invariants of one simulated cluster, and the state of its nodes.
#[derive(Debug, Default)]
pub(super) struct Invariants {
    nodes: BTreeMap<DiskId, Node>,
    election_safety: ElectionSafety,
    log_matching: LogMatching,
    leader_completeness: LeaderCompleteness,
    state_machine_safety: StateMachineSafety,
}

impl Invariants {
    /// Takes note of a change of a disk, and checks what it can break. Returns a description of each violation.
    pub(super) fn observe(&mut self, disk: DiskId, change: &Change<'_>) -> Vec<String> {
        let mut violations = Vec::new();
        let result = self.check(disk, change, &mut violations);
        let mut texts: Vec<String> = violations.iter().map(Violation::to_string).collect();
        if let Err(error) = result {
            texts.push(format!("node {disk} has an unreadable record: {error}"));
        }
        texts
    }

    /// Returns true if the entry that was committed at `index` is in the state or in the log on `disk`.
    pub(super) fn has_committed(&self, disk: DiskId, index: u64) -> bool {
        self.nodes.get(&disk).is_some_and(|node| {
            let committed = self.state_machine_safety.entry(index);
            node.applied.is_some_and(|applied| applied.index >= index)
                || committed.is_some_and(|id| node.log.contains(id))
        })
    }

    /// Returns true if the log on `disk` goes further than its state.
    pub(super) fn has_unapplied(&self, disk: DiskId) -> bool {
        self.nodes.get(&disk).is_some_and(|node| {
            let last = node.log.entries.values().next_back();
            last.map(|entry| entry.id) > node.applied
        })
    }

    /// Forgets the cluster but for the content of one disk, from which a new one is made. That one may use the terms
    /// and indexes that the disk does not know for other entries.
    pub(super) fn begin_anew(&mut self, survivor: DiskId) {
        let mut old = std::mem::take(self);
        self.nodes.extend(old.nodes.remove_entry(&survivor));
        self.election_safety.check_count = old.election_safety.check_count;
        self.log_matching.check_count = old.log_matching.check_count;
        self.leader_completeness.check_count = old.leader_completeness.check_count;
        self.state_machine_safety.check_count = old.state_machine_safety.check_count;
    }

    /// Returns the number of checks of each invariant, by its name.
    pub(super) fn check_counts(&self) -> BTreeMap<String, u64> {
        [
            (election_safety::NAME, self.election_safety.check_count),
            (log_matching::NAME, self.log_matching.check_count),
            (
                leader_completeness::NAME,
                self.leader_completeness.check_count,
            ),
            (
                state_machine_safety::NAME,
                self.state_machine_safety.check_count,
            ),
        ]
        .into_iter()
        .map(|(name, count)| (name.to_owned(), count))
        .collect()
    }

    fn check(
        &mut self,
        disk: DiskId,
        change: &Change<'_>,
        violations: &mut Vec<Violation>,
    ) -> Result<(), StoreError> {
        let node = self.nodes.entry(disk).or_default();
        match *change {
            Change::Owner(bytes) => node.id = inspect::owner(bytes)?,
            Change::Appended(entries) => {
                for (index, bytes) in entries {
                    let entry = log_entry(*index, bytes)?;
                    let previous = index.checked_sub(1).and_then(|index| node.log.id(index));
                    let checked = self.log_matching.appended(disk, &entry, previous);
                    violations.extend(checked.err());
                    node.log.entries.insert(*index, entry);
                }
            }
            Change::Truncated(from) => drop(node.log.entries.split_off(&from)),
            Change::Purged(record) => node.log.purge(inspect::log_id(record)?),
            Change::Vote(bytes) => self.voted(disk, inspect::vote(bytes)?, violations),
            Change::State {
                meta,
                summary,
                is_installed,
                ..
            } => {
                let (applied, voters) = inspect::applied(meta)?;
                node.voters = voters;
                if let Some(last) = applied {
                    self.applied(disk, last, is_installed, violations);
                    let checked = self.state_machine_safety.reached(disk, last, &summary);
                    violations.extend(checked.err());
                }
            }
            Change::Crashed {
                log,
                purged,
                vote,
                meta,
            } => {
                let (applied, voters) = inspect::applied(meta)?;
                let entries = log
                    .iter()
                    .map(|(&index, bytes)| Ok((index, log_entry(index, bytes)?)));
                *node = Node {
                    id: node.id,
                    log: Log {
                        purged: purged.map(inspect::log_id).transpose()?,
                        entries: entries.collect::<Result<_, StoreError>>()?,
                    },
                    vote: vote.map(inspect::vote).transpose()?,
                    applied,
                    voters,
                };
            }
        }
        Ok(())
    }

    fn voted(&mut self, disk: DiskId, vote: (LeaderId, bool), violations: &mut Vec<Violation>) {
        let Some(node) = self.nodes.get_mut(&disk) else {
            return;
        };
        let is_news = node.vote != Some(vote);
        node.vote = Some(vote);
        let (leader, is_elected) = vote;
        let Some(id) = node.id.filter(|_| is_news) else {
            return;
        };
        if !is_elected {
            self.election_safety.voted(id, leader);
        } else if leader.node == id {
            let voters = node.effective_voters();
            let checked = self.election_safety.elected(disk, leader, voters);
            violations.extend(checked.err());
            let checked = self.leader_completeness.elected(disk, leader, &node.log);
            violations.extend(checked.err());
        }
    }

    /// Checks the entries that a node has applied up to `last`. A node with an installed state has applied none
    /// of its own: the log may still have others in their places.
    fn applied(
        &mut self,
        disk: DiskId,
        last: LogId,
        is_installed: bool,
        violations: &mut Vec<Violation>,
    ) {
        let Some(node) = self.nodes.get_mut(&disk) else {
            return;
        };
        let first = match node.applied.replace(last) {
            _ if is_installed => last.index + 1,
            Some(before) => before.index + 1,
            None => 0,
        };
        for entry in node.log.entries.range(first..).map(|(_, entry)| entry) {
            if entry.id.index > last.index {
                break;
            }
            let checked = self.state_machine_safety.applied(disk, entry);
            violations.extend(checked.err());
        }
        if let Some((leader, _)) = node.vote {
            let checked = self.leader_completeness.committed(disk, last, leader);
            violations.extend(checked.err());
        }
    }
}

fn log_entry(index: u64, bytes: &[u8]) -> Result<LogEntry, StoreError> {
    let (id, voters) = inspect::log_entry(index, bytes)?;
    let mut hasher = SipHasher13::new();
    hasher.write(bytes);
    Ok(LogEntry {
        id,
        digest: hasher.finish(),
        voters,
    })
}

/// Returns a short text for a leader.
fn term(leader: LeaderId) -> String {
    format!("term {} of node {}", leader.term, leader.node)
}

#[cfg(test)]
mod fixtures {
    use super::*;

    pub(super) const ONE: DiskId = disk(1);
    pub(super) const TWO: DiskId = disk(2);

    const fn disk(host: u64) -> DiskId {
        DiskId {
            host,
            wipe_count: 0,
        }
    }

    pub(super) fn leader(term: u64, node: u64) -> LeaderId {
        LeaderId { term, node }
    }

    /// Returns an entry that node 1 created in `term`.
    pub(super) fn entry(term: u64, index: u64) -> LogEntry {
        LogEntry {
            id: LogId {
                leader: leader(term, 1),
                index,
            },
            digest: 7,
            voters: None,
        }
    }

    /// Returns a log with one entry for each of `terms`, from index 1 on.
    pub(super) fn log(terms: &[u64]) -> Log {
        let entries = (1..).zip(terms);
        Log {
            purged: None,
            entries: entries
                .map(|(index, &term)| (index, entry(term, index)))
                .collect(),
        }
    }
}
