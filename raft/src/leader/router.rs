//! The routes by which this node's proposals and reads reach the leader, which may be this node.
//!
//! A request without an answer is given up as soon as another leader is known. The outcome of a proposal is
//! then unknown; the new leader can answer for the old one.

use std::time::Duration;

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{
    ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError,
};
use tokio::task::coop::unconstrained;

use crate::divergence::Divergence;
use crate::leader::proposals::{Proposals, Proposed};
use crate::leader::tracker::Leadership;
use crate::node::Node;
use crate::rpc::message::{ProposalRecord, ProposeAnswer, ReadIndexAnswer, ReadIndexAsk};
use crate::rpc::{CallError, Peers};
use crate::store::Raft;
use crate::store::log_store::LogStore;
use crate::types::{Outcome, Proposal, TypeConfig};

/// Limit on the wait for one proposal. After that it is sent again, under the same numbers.
pub(crate) const PROPOSAL_DURATION_MAX: Duration = Duration::from_secs(5);

/// Limit on the wait for a leader's confirmation that it still leads.
const READ_INDEX_DURATION_MAX: Duration = Duration::from_secs(2);

/// Brings this node's proposals to the leader.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) leadership: Leadership,
    pub(crate) proposals: Proposals,
    pub(crate) peers: Peers,
}

impl Route {
    /// Proposes through this node's own Raft. `done` is called exactly once, on the task that gets the answer,
    /// and with `None` if Raft has stopped and there will never be an answer.
    pub(crate) fn propose_here(
        &self,
        proposal: Proposal,
        done: impl FnOnce(Option<ProposeAnswer>) + Send + 'static,
    ) {
        self.proposals.submit(proposal, done);
    }

    /// Proposes through the leader `to`. Proposals are sent in the order of these calls. `done` gets the outcome.
    pub(crate) fn propose_at(
        &self,
        to: u64,
        record: ProposalRecord,
        done: impl FnOnce(ProposeAnswer) + Send + 'static,
    ) {
        let route = self.clone();
        let mut asking = Box::pin(unconstrained(async move {
            done(route.ask(to, record).await);
        }));
        // Started here, because tasks may overtake each other.
        if (&mut asking).now_or_never().is_none() {
            tokio::spawn(asking);
        }
    }

    async fn ask(&self, to: u64, record: ProposalRecord) -> ProposeAnswer {
        let called = tokio::select! {
            biased;
            called = self.peers.call(to, record, PROPOSAL_DURATION_MAX) => called,
            next = self.leadership.passes_from(to) => {
                return ProposeAnswer::Unknown(format!("node {next} leads in place of node {to}"));
            }
        };
        match called {
            Ok(answer) => answer,
            Err(CallError::Unavailable(reason) | CallError::Unreachable(reason)) => {
                ProposeAnswer::NotProposed(format!("the leader, node {to}: {reason}"))
            }
            Err(error @ (CallError::Lost(_) | CallError::TimedOut(_))) => {
                ProposeAnswer::Unknown(format!("the leader, node {to}: {error}"))
            }
        }
    }
}

/// Asks the leader for the read index.
#[derive(Clone)]
pub(crate) struct ReadRoute {
    pub(crate) leadership: Leadership,
    pub(crate) node: Node,
    pub(crate) log_store: LogStore,
    pub(crate) divergence: Divergence,
}

impl ReadRoute {
    /// Returns the index that must be applied here before a read that began before this call may be answered.
    ///
    /// # Errors
    /// The reason why no leader could confirm an index.
    pub(crate) async fn read_index(&self) -> Result<u64, String> {
        let to = match self.leadership.leader() {
            Some(id) if id == self.leadership.node_id() => {
                return own_read_index(&self.node.raft).await;
            }
            Some(id) => id,
            None => return Err(NO_LEADER.to_owned()),
        };
        let applied = self.node.raft.metrics().borrow_watched().last_applied;
        // The vote is read after the reads of this round began, as `Acknowledgement` requires.
        let vote = self.log_store.promised_vote();
        let request = ReadIndexAsk(vote.as_ref().map(Into::into));
        let call = self.node.peers.call(to, request, READ_INDEX_DURATION_MAX);
        let called = tokio::select! {
            biased;
            called = call => called,
            next = self.leadership.passes_from(to) => {
                return Err(format!("node {next} leads in place of node {to}"));
            }
        };
        match called {
            Ok(ReadIndexAnswer::Index(index)) => {
                // A read index covers all that was committed before the round began.
                if let Some(applied) = applied.filter(|id| id.index > index) {
                    self.divergence.record(applied.index, to);
                }
                self.divergence.check().map(|()| index)
            }
            Ok(ReadIndexAnswer::NotLeader { .. }) => Err(format!("node {to} no longer leads")),
            Ok(ReadIndexAnswer::NoQuorum(reason)) => Err(reason),
            Err(error) => Err(format!("the leader, node {to}: {error}")),
        }
    }
}

/// The reason that is given when no leader is known.
pub(crate) const NO_LEADER: &str = "no leader is known";

/// Runs ReadIndex on the leader: returns its commit index after a majority has confirmed that it still leads.
///
/// # Errors
/// The reason why the leadership could not be confirmed.
async fn own_read_index(raft: &Raft) -> Result<u64, String> {
    let linearizer = raft
        .get_read_linearizer(openraft::ReadPolicy::ReadIndex)
        .await
        .map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                why_not_here(&forward)
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(quorum)) => {
                let got: Vec<String> = quorum.got.iter().map(u64::to_string).collect();
                format!("of the voters, only node {} answered", got.join(" and "))
            }
            RaftError::Fatal(fatal) => format!("Raft has stopped: {fatal}"),
        })?;
    Ok(linearizer.read_log_id().index())
}

fn why_not_here(forward: &ForwardToLeader<TypeConfig>) -> String {
    match (forward.reason, forward.leader_id) {
        (ForwardReason::LeaseExpired, _) => {
            "the leader has not heard from a majority for too long".to_owned()
        }
        (ForwardReason::LeadershipTransfer, _) => "leadership is being handed over".to_owned(),
        (ForwardReason::NotLeader, Some(leader)) => format!("node {leader} leads"),
        (ForwardReason::NotLeader, None) => NO_LEADER.to_owned(),
    }
}

/// Converts openraft's result of a proposal. `None` if Raft has stopped and there will never be a result.
pub(crate) fn propose_answer(proposed: Proposed) -> Option<ProposeAnswer> {
    Some(match proposed? {
        Ok(response) => {
            let index = response.log_id.index;
            match response.data {
                Outcome::Session(id) => ProposeAnswer::Session { index, id },
                Outcome::Replies(replies) => ProposeAnswer::Replies { index, replies },
                Outcome::Nothing | Outcome::Id(_) => {
                    ProposeAnswer::Unknown("the entry holds something else".to_owned())
                }
            }
        }
        // This error means that the entry was not appended and never will be.
        Err(ClientWriteError::ForwardToLeader(error)) => {
            ProposeAnswer::NotProposed(why_not_here(&error))
        }
        Err(error) => ProposeAnswer::Unknown(error.to_string()),
    })
}
