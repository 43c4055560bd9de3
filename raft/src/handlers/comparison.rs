//! Compares a leader's log with what this node has applied, before Raft sees the leader's request.
//!
//! Terms do not tell who has [diverged](crate::divergence): a majority that was restored from earlier copies elects its
//! leaders in terms that the other nodes have left behind. Nor does a difference alone, because the leader of those other
//! nodes may still run. The history that counts is the one in which a majority works. So a doubtful request is kept from
//! Raft, which would follow its sender or depose it, and the sender is asked for a read index. Only a leader whom a
//! majority still confirms can give one.
//!
//! A deposed leader that others cannot call learns of the later term only from Raft's response. So a request with an
//! earlier vote is not held back by a node whose own leader works, and by no node for long.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Services, text};
use crate::codec::{LogIdRecord, VoteRecord};
use crate::divergence::conflict;
use crate::rpc::message::{ReadIndexAnswer, ReadIndexAsk};
use crate::types::{LogEntry, LogId, Vote};

/// Limit on the wait for a doubtful leader's read index. Its next request is the next occasion to ask.
const INQUIRY_DURATION_MAX: Duration = Duration::from_secs(2);

/// The longest time for which the requests of one earlier vote are held back. A node that starts needs some of it to connect.
const DOUBT_DURATION_MAX: Duration = Duration::from_secs(5);

/// The state of the questions to doubtful leaders.
#[derive(Default)]
pub(crate) struct Inquiries {
    /// Locked while a leader is asked for its read index.
    turn: tokio::sync::Mutex<()>,
    /// The last earlier vote whose sender gave no index, and the first time that it did not.
    unanswered: Mutex<Option<(Vote, Instant)>>,
}

impl Inquiries {
    /// Records that the leader with this vote gave no index. Returns the time since the first such occasion.
    fn note_unanswered(&self, vote: Vote) -> Duration {
        let mut unanswered = self.unanswered.lock();
        unanswered.take_if(|(known, _)| *known != vote);
        let (_, since) = unanswered.get_or_insert_with(|| (vote, Instant::now()));
        since.elapsed()
    }
}

/// What a request shows of its leader's log.
pub(super) struct Excerpt<'a> {
    pub(super) vote: VoteRecord,
    /// An entry that the leader knows to be committed.
    pub(super) committed: Option<LogIdRecord>,
    /// The entry before `entries`.
    pub(super) previous: Option<LogIdRecord>,
    pub(super) entries: &'a [LogEntry],
}

impl Services {
    /// Fails if the request must not reach Raft: this node has diverged, or the leader is deposed or from another history.
    pub(super) async fn compare_logs(&self, excerpt: Excerpt<'_>) -> Result<(), String> {
        let divergence = &self.network.divergence;
        divergence.check()?;
        let Some(applied) = self.raft.metrics().borrow_watched().last_applied else {
            return Ok(());
        };
        let vote = Vote::from(excerpt.vote);
        let leader = vote.leader_id.node_id;
        // Unless a majority has forgotten its votes, an applied entry of a later leader means that this one is deposed.
        let is_superseded = vote.leader_id < applied.leader_id;
        if !is_superseded && !self.differs(&excerpt, applied).await? {
            return divergence.check();
        }

        let promised = self.log_store.promised_vote();
        let is_current = Some(vote) >= promised;
        // A deposed leader may lack what was committed after its time, but all that it has committed is in each later log.
        let committed = excerpt.committed.map(LogId::from);
        let contradicts = is_current || committed.is_some_and(|id| conflict(&id, &applied));
        if !contradicts && (!is_superseded || self.leadership.has_working_leader()) {
            return divergence.check();
        }

        // A node that works with no other leader has no majority to defend.
        let is_own_leader = promised.is_some_and(|own| own.leader_id == vote.leader_id);
        let has_diverged = if is_current && (is_own_leader || self.leadership.is_cut_off()) {
            true
        } else {
            // The sender may have won a later election since. Its read index then covers all that was applied here.
            let index = self.read_index_of(leader).await;
            index.is_some_and(|index| contradicts || index < applied.index)
        };
        if has_diverged {
            divergence.record(applied.index, leader);
        }
        divergence.check()?;
        if !is_current && self.inquiries.note_unanswered(vote) > DOUBT_DURATION_MAX {
            // Raft takes nothing from an earlier vote, and only answers with its own.
            return Ok(());
        }
        Err(format!(
            "it has applied log entry {}, and takes node {leader} for a deposed leader",
            applied.index
        ))
    }

    /// Returns true if no log can have both the excerpt and this node's entries up to `applied`.
    async fn differs(&self, excerpt: &Excerpt<'_>, applied: LogId) -> Result<bool, String> {
        let named = [excerpt.previous, excerpt.committed].into_iter().flatten();
        let sent = excerpt.entries.iter().map(|entry| entry.log_id);
        let mut ids = named.map(LogId::from).chain(sent);
        let first = excerpt.entries.first();
        if first.is_none_or(|entry| entry.log_id.index > applied.index) {
            return Ok(ids.any(|id| conflict(&id, &applied)));
        }
        // A restored node may lead in the same term a second time. Only the earlier entries then differ in their ids.
        let own = self.raft.with_raft_state(|raft| raft.log_ids.clone());
        let own = own.await.map_err(text)?;
        Ok(ids.any(|id| {
            let counterpart = own.get(id.index.min(applied.index));
            conflict(&id, &counterpart.unwrap_or(applied))
        }))
    }

    /// Returns the read index of `leader`, if a majority confirms that it leads. Requests that come while one is being
    /// asked for get `None`, so that a window of appends costs one question.
    async fn read_index_of(&self, leader: u64) -> Option<u64> {
        let _inquiry = self.inquiries.turn.try_lock().ok()?;
        let peers = &self.reporter.node.peers;
        let call = peers.call(leader, ReadIndexAsk(None), INQUIRY_DURATION_MAX);
        match call.await.ok()? {
            ReadIndexAnswer::Index(index) => Some(index),
            ReadIndexAnswer::NotLeader { .. } | ReadIndexAnswer::NoQuorum(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_without_an_index_is_counted_for_each_vote_anew() {
        let inquiries = Inquiries::default();
        for term in [1, 2] {
            let vote = Vote::new_committed(term, 3);
            assert_eq!(inquiries.note_unanswered(vote), Duration::ZERO);
            tokio::time::sleep(DOUBT_DURATION_MAX).await;
            assert_eq!(inquiries.note_unanswered(vote), DOUBT_DURATION_MAX);
        }
    }
}
