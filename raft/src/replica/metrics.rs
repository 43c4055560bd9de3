//! The numbers of a replica for metrics.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;

use hearth_storage::{Answer, DurationCounts, EngineStats, Histogram, Query};

use super::{Replica, Status};
use crate::error::WriteError;
use crate::membership::lag;
use crate::report;
use crate::status::Role;

/// The numbers of a replica at one moment. Counts begin with its start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaMetrics {
    /// The state of this node.
    pub status: Status,
    /// The present role of this node.
    pub role: Role,
    /// True if linearizable reads and writes can be served now.
    pub is_ready: bool,
    /// Number of registered names. `None` if the storage cannot be read.
    pub name_count: Option<u64>,
    /// Number of times that this node learned of another leader, or of the same one after a time without.
    pub leader_change_count: u64,
    /// Index of the last entry that this node knows as committed.
    pub committed_index: u64,
    /// Number of entries in the log.
    pub log_entry_count: u64,
    /// Number of log entries that each other member is not known to have, by its node id. Empty unless this node
    /// leads.
    pub lags: Vec<(u64, u64)>,
    /// Log entries with commands of this node's clients that this node proposed as the leader. Repetitions count.
    pub local_proposal_count: u64,
    /// Log entries with commands of this node's clients that were sent to another leader. Repetitions count.
    pub forwarded_proposal_count: u64,
    /// Writes that ended with an error.
    pub failed_writes: FailedWriteCounts,
    /// Reads that a majority confirmed. Reads that need no confirmation do not count.
    pub confirmed_read_count: u64,
    /// Reads that no majority confirmed in time.
    pub failed_read_count: u64,
    /// The times from an append to the log until it was durable.
    pub syncs: DurationCounts,
    /// The durations of the snapshots that this node has sent to other members.
    pub sent_snapshots: DurationCounts,
    /// The state of the database. `None` if it cannot be read.
    pub engine: Option<EngineStats>,
    /// Number of conditions that need an operator's attention, by their source.
    pub alarm_counts: Vec<(&'static str, u64)>,
}

/// The numbers of writes that ended with each error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FailedWriteCounts {
    /// See [`WriteError::NotProposed`].
    pub not_proposed: u64,
    /// See [`WriteError::NoQuorum`].
    pub no_quorum: u64,
    /// See [`WriteError::DiskFull`].
    pub disk_full: u64,
    /// See [`WriteError::Unknown`].
    pub unknown: u64,
}

/// Counts failed writes.
#[derive(Debug, Default)]
pub(super) struct FailedWrites(Mutex<FailedWriteCounts>);

impl FailedWrites {
    pub(super) fn add(&self, error: &WriteError) {
        let mut counts = self.0.lock();
        match error {
            WriteError::NotProposed(_) => counts.not_proposed += 1,
            WriteError::NoQuorum(_) => counts.no_quorum += 1,
            WriteError::DiskFull(_) => counts.disk_full += 1,
            WriteError::Unknown(_) => counts.unknown += 1,
        }
    }
}

impl Replica {
    /// Returns the time without a sign of life from its leader after which this node asks for a new leader, at present.
    /// `None` after [`Self::shutdown`].
    pub fn leader_timeout(&self) -> Option<Duration> {
        Some(self.shared.open()?.reporter.leadership.timeout())
    }

    /// Returns [`ReplicaMetrics::syncs`] with all buckets.
    pub fn sync_durations(&self) -> Histogram {
        self.shared.services.syncs.durations.histogram()
    }

    /// Returns [`ReplicaMetrics::sent_snapshots`] with all buckets.
    pub fn sent_snapshot_durations(&self) -> Histogram {
        self.shared.services.outgoing.durations()
    }

    /// Returns the numbers for metrics. Reads a little from the disk; the cost does not depend on the number of names.
    pub fn metrics(&self) -> ReplicaMetrics {
        let status = self.status();
        let shared = &self.shared;
        let services = &shared.services;
        let raft = shared.metrics.borrow_watched().clone();
        let open = shared.open();
        let count = self.answer(&Query::Count);
        let ends = open.as_ref().and_then(|open| {
            let first = open.log.first_index()?;
            Some((first, open.log.last_index()?))
        });
        let members = raft.membership_config.membership().nodes();
        let lags = members
            .filter(|(id, _)| **id != shared.node_id)
            .filter_map(|(&id, _)| Some((id, lag(&raft, id)?)))
            .collect();
        let (local_proposal_count, forwarded_proposal_count) = services.writer.proposal_counts();
        let (confirmed_read_count, failed_read_count) = services.reads.read_counts();
        let failed_writes = *shared.failed_writes.0.lock();
        ReplicaMetrics {
            role: report::role(&raft),
            is_ready: self.conditions().serves_clients(false),
            name_count: match count {
                Ok(Answer::Count(count)) => Some(count),
                _ => None,
            },
            leader_change_count: open
                .as_ref()
                .map_or(0, |open| open.reporter.leadership.change_count()),
            committed_index: raft.local_committed.map_or(0, |id| id.index),
            log_entry_count: ends.map_or(0, |(first, last)| last.saturating_sub(first) + 1),
            lags,
            local_proposal_count,
            forwarded_proposal_count,
            failed_writes,
            confirmed_read_count,
            failed_read_count,
            syncs: services.syncs.durations.counts(),
            sent_snapshots: services.outgoing.durations().into(),
            engine: open.as_ref().and_then(|open| open.log.engine_stats()),
            alarm_counts: open.map_or_else(Vec::new, |open| open.reporter.alarm_counts()),
            status,
        }
    }
}
