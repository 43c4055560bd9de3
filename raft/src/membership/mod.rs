//! Membership changes: joins, promotions, removals and transfers of leadership, which the leader carries out or
//! refuses.
//!
//! Every change is one log entry, and there is one change at a time. The lock of this node keeps its own
//! requests apart. The entry is appended only if the membership is still the one that the decision was based on
//! ([`Precondition::LastMembershipLogId`]), if that is committed, and if the leader has committed an entry of
//! its own term. A change of leader in between therefore cannot turn one change into two. Since voters come and
//! go one by one, any majority before a change meets any majority after it (Ongaro's dissertation, 4.1).
//!
//! Any node accepts requests. It passes them on to the leader until there is an answer.

pub(crate) mod own_address;

mod distance;
mod joins;
mod learners;
mod promotion;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::RaftMetrics;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::node::Node;
use crate::rpc::CallError;
use crate::rpc::message::Report;
use crate::status::{ClusterChange, ClusterError, ClusterReply};
use crate::types::{Member, Membership, Payload, StoredMembership, TypeConfig};

/// Maximum number of voters. More would make every write slower and nothing safer.
pub const VOTER_COUNT_MAX: usize = 9;

/// The longest time that the same reason may delay a learner's promotion before it is logged as a warning.
const PROMOTION_PATIENCE: Duration = Duration::from_secs(10);

/// Delay before a request is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Limit on the leader's work on a request from another node.
const FORWARDED_DURATION_MAX: Duration = Duration::from_secs(10);

/// Limit on the wait for the answer to a request that was passed on.
const FORWARD_DURATION_MAX: Duration = Duration::from_secs(15);

/// Interval at which the leader looks for learners that have caught up.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(100);

const BUSY: &str = "another membership change is in progress; try again when it is done";

/// The reason why a request has no reply from this node.
#[derive(Debug)]
enum Stop {
    /// Nothing was done. The request may be tried again, here or at another leader.
    TryAgain(String),
    /// The request has failed with this error.
    Failed(ClusterError),
}

impl Stop {
    fn refused(reason: impl Into<String>) -> Self {
        Self::Failed(ClusterError::Refused(reason.into()))
    }
}

/// The storage of the voters' state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoterStorage {
    /// True if this node's state is on a disk.
    pub(crate) is_durable: bool,
    /// True if a voter may keep its state in memory.
    pub(crate) memory_may_vote: bool,
    /// True if this node would found a cluster by itself, were its storage empty.
    pub(crate) founds_alone: bool,
}

/// Changes the members, as the leader or through the leader.
#[derive(Debug)]
pub(crate) struct Admin {
    node: Node,
    /// The address at which the other nodes reach this one.
    peer_addr: String,
    /// The longest time without an answer before a member counts as unreachable.
    silence_max: Duration,
    storage: VoterStorage,
    /// Held while this node carries out a change.
    changing: Mutex<()>,
}

impl Admin {
    /// Creates the service of `node`.
    pub(crate) fn new(
        node: Node,
        peer_addr: String,
        silence_max: Duration,
        storage: VoterStorage,
    ) -> Self {
        Self {
            node,
            peer_addr,
            silence_max,
            storage,
            changing: Mutex::new(()),
        }
    }

    /// Starts to promote learners, and to forget those that stay away for `absence_max`. The cluster must have its first
    /// membership: while that is being written, any other one is refused.
    pub(crate) fn start(self: &Arc<Self>, absence_max: Duration, tasks: &mut JoinSet<()>) {
        tasks.spawn(Arc::clone(self).promote_learners());
        tasks.spawn(Arc::clone(self).forget_learners(absence_max));
    }

    /// Changes the cluster. May be called on any node. Tries again until `deadline` while nothing was done.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub(crate) async fn change(
        &self,
        change: ClusterChange,
        deadline: Instant,
    ) -> Result<ClusterReply, ClusterError> {
        loop {
            let leader = self.node.leader();
            let result = match leader {
                Some(leader) if leader == self.node.id() => self.lead(&change, deadline).await,
                Some(leader) => self.forward_change(leader, &change, deadline).await,
                None => Err(Stop::TryAgain("no leader is known".to_owned())),
            };
            let reason = match result {
                Ok(reply) => return Ok(reply),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::TryAgain(reason)) => reason,
            };
            if Instant::now() + RETRY_DELAY >= deadline {
                return Err(ClusterError::NoQuorum(reason));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Carries out a change that another node passed on, if this node leads.
    ///
    /// # Errors
    /// The reason why nothing was done; the other node may try again.
    pub(crate) async fn answer_change(
        &self,
        change: ClusterChange,
    ) -> Result<Result<ClusterReply, ClusterError>, String> {
        if !self.node.leads() {
            return Err(self.not_the_leader());
        }
        let deadline = Instant::now() + FORWARDED_DURATION_MAX;
        match self.lead(&change, deadline).await {
            Ok(reply) => Ok(Ok(reply)),
            Err(Stop::Failed(error)) => Ok(Err(error)),
            Err(Stop::TryAgain(reason)) => Err(reason),
        }
    }

    fn not_the_leader(&self) -> String {
        format!("node {} does not lead", self.node.id())
    }

    async fn forward_change(
        &self,
        leader: u64,
        change: &ClusterChange,
        deadline: Instant,
    ) -> Result<ClusterReply, Stop> {
        let left = deadline.saturating_duration_since(Instant::now());
        match self.node.peers.call(leader, change.clone(), left).await {
            Ok(result) => result.map_err(Stop::Failed),
            Err(CallError::Unavailable(reason) | CallError::Unreachable(reason)) => {
                Err(Stop::TryAgain(reason))
            }
            Err(error @ (CallError::Lost(_) | CallError::TimedOut(_))) => Err(Stop::Failed(
                ClusterError::Unknown(format!("the leader, node {leader}: {error}")),
            )),
        }
    }

    async fn lead(&self, change: &ClusterChange, deadline: Instant) -> Result<ClusterReply, Stop> {
        match *change {
            ClusterChange::Reserve { id } => {
                let id = self.take_id(id, None, deadline).await?;
                Ok(ClusterReply::Reserved(id))
            }
            ClusterChange::Promote { id } => {
                let _alone = self.begin()?;
                let next = self.promotion(id).await?;
                self.append(next, deadline).await?;
                Ok(ClusterReply::Done)
            }
            ClusterChange::Remove { id } => {
                let _alone = self.begin()?;
                let next = self.removal(id).await?;
                if id == self.node.id() {
                    let leader = self.transfer(None, deadline).await?;
                    return Err(Stop::TryAgain(format!("node {leader} leads now")));
                }
                self.append(next, deadline).await?;
                tracing::info!(node = id, "removed from the cluster");
                Ok(ClusterReply::Done)
            }
            ClusterChange::TransferLeader { to } => {
                let _alone = self.begin()?;
                let leader = self.transfer(to, deadline).await?;
                Ok(ClusterReply::LeaderIs(leader))
            }
        }
    }

    fn begin(&self) -> Result<MutexGuard<'_, ()>, Stop> {
        self.changing.try_lock().map_err(|_| Stop::refused(BUSY))
    }

    /// Returns the metrics and the voters to start from. The membership must be committed and not joint.
    ///
    /// # Errors
    /// [`Stop::Failed`] if another change is under way.
    fn present(&self) -> Result<(RaftMetrics<TypeConfig>, BTreeSet<u64>), Stop> {
        let metrics = self.node.metrics();
        let sets = metrics.membership_config.membership().get_joint_config();
        let (Some(voters), true) = (
            sets.first(),
            sets.len() == 1 && metrics.membership_config == metrics.committed_membership_config,
        ) else {
            return Err(Stop::refused(BUSY));
        };
        let voters = voters.clone();
        Ok((metrics, voters))
    }

    /// Refuses unless a majority of `voters` answers now. `what` opens the sentence of the refusal.
    async fn require_majority(&self, voters: &BTreeSet<u64>, what: &str) -> Result<(), Stop> {
        let needed = voters.len() / 2 + 1;
        let answers = join_all(voters.iter().map(|&id| self.answers(id))).await;
        let answers = voters.iter().zip(answers);
        let there: Vec<u64> = answers.filter_map(|(&id, is)| is.then_some(id)).collect();
        if there.len() >= needed {
            return Ok(());
        }
        Err(Stop::refused(format!(
            "{what}, writes need {needed} of the voters {}, and only {} can be reached; restart \
             another voter first",
            names(voters),
            names(&there)
        )))
    }

    /// Returns true if a member answers now. An earlier answer says little, because the member may have died
    /// since.
    async fn answers(&self, id: u64) -> bool {
        id == self.node.id() || self.report(id).await.is_some()
    }

    /// Returns the present report of another member. `None` if it does not answer.
    async fn report(&self, id: u64) -> Option<Report> {
        self.node.report_of(id, self.silence_max).await.ok()
    }

    async fn removal(&self, id: u64) -> Result<Next, Stop> {
        let (metrics, mut voters) = self.present()?;
        let mut nodes = nodes(&metrics.membership_config);
        if nodes.remove(&id).is_none() {
            return Err(Stop::Failed(ClusterError::UnknownMember(id)));
        }
        if voters.remove(&id) {
            if voters.is_empty() {
                return Err(Stop::refused(format!(
                    "node {id} is the only voter; promote another node first"
                )));
            }
            let what = format!("without node {id}");
            self.require_majority(&voters, &what).await?;
        }
        Next::new(&metrics, voters, nodes)
    }

    async fn append(&self, next: Next, deadline: Instant) -> Result<(), Stop> {
        let appended =
            self.node
                .raft
                .append_membership(next.membership, Payload::Blank, [next.precondition]);
        let appended = tokio::time::timeout_at(deadline, appended).await;
        appended.map_err(|_| not_in_time())?.map(drop).map_err(stop)
    }
}

/// The next membership, to be appended only if the present one is still that from which it was made.
struct Next {
    membership: Membership,
    precondition: Precondition<TypeConfig>,
}

impl Next {
    fn new(
        metrics: &RaftMetrics<TypeConfig>,
        voters: BTreeSet<u64>,
        nodes: BTreeMap<u64, Member>,
    ) -> Result<Self, Stop> {
        let membership = Membership::new(vec![voters], nodes)
            .map_err(|error| Stop::refused(error.to_string()))?;
        Ok(Self {
            membership,
            precondition: unchanged(metrics),
        })
    }
}

fn unchanged(metrics: &RaftMetrics<TypeConfig>) -> Precondition<TypeConfig> {
    Precondition::LastMembershipLogId {
        last_membership_log_id: *metrics.membership_config.log_id(),
    }
}

fn check_member(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Result<(), Stop> {
    match metrics.membership_config.membership().get_node(&id) {
        Some(_) => Ok(()),
        None => Err(Stop::Failed(ClusterError::UnknownMember(id))),
    }
}

fn nodes(present: &StoredMembership) -> BTreeMap<u64, Member> {
    let nodes = present.membership().nodes();
    nodes.map(|(&id, member)| (id, member.clone())).collect()
}

/// Returns the number of entries that `id` is not known to have. `None` if this node does not lead, or knows
/// nothing about that member's log.
pub(crate) fn lag(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Option<u64> {
    let last = metrics.last_log_index?;
    if id == metrics.id {
        return metrics.replication.as_ref().map(|_| 0);
    }
    let matched = (*metrics.replication.as_ref()?.get(&id)?)?;
    Some(last.saturating_sub(matched.index))
}

/// Formats ids as `1, 2 and 3`, or as `none`.
fn names<'a>(ids: impl IntoIterator<Item = &'a u64>) -> String {
    let ids: Vec<String> = ids.into_iter().map(u64::to_string).collect();
    match ids.split_last() {
        None => "none".to_owned(),
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

fn not_in_time() -> Stop {
    Stop::Failed(ClusterError::Unknown(
        "it was not committed within the deadline".to_owned(),
    ))
}

fn stop(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Stop {
    let error = match error {
        RaftError::APIError(error) => error,
        RaftError::Fatal(fatal) => {
            return Stop::Failed(ClusterError::Unknown(format!("Raft has stopped: {fatal}")));
        }
    };
    match error {
        ClientWriteError::ForwardToLeader(_) => {
            Stop::TryAgain("this node does not lead, or has lost its majority".to_owned())
        }
        ClientWriteError::LogEntryDiscarded(_) => Stop::Failed(ClusterError::Unknown(
            "another leader was elected meanwhile".to_owned(),
        )),
        ClientWriteError::PreconditionFailed(_) => {
            Stop::TryAgain("the members have changed meanwhile".to_owned())
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
            Stop::refused(BUSY)
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
            Stop::TryAgain("the leader was elected just now".to_owned())
        }
        ClientWriteError::ChangeMembershipError(error) => Stop::refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::joins::check_addr;
    use super::promotion::{Obstacle, check_voter_count};
    use super::*;

    #[test]
    fn ids_are_listed_as_in_a_sentence() {
        assert_eq!(names(&[]), "none");
        assert_eq!(names(&[1]), "1");
        assert_eq!(names(&[1, 2, 3]), "1, 2 and 3");
    }

    #[test]
    fn nine_nodes_vote_at_most() {
        assert_eq!(check_voter_count(8), Ok(()));
        let refused = check_voter_count(9).unwrap_err();
        assert!(refused.starts_with("9 nodes vote"), "{refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_obstacle_that_stays_is_told_once() {
        let mut obstacle = Obstacle::default();
        for reason in ["one", "other"] {
            assert!(!obstacle.lasts(reason));
            tokio::time::advance(PROMOTION_PATIENCE / 2).await;
            assert!(!obstacle.lasts(reason));
            tokio::time::advance(PROMOTION_PATIENCE / 2).await;
            assert!(obstacle.lasts(reason));
            assert!(!obstacle.lasts(reason));
        }
    }

    #[test]
    fn peer_addresses_have_a_host_and_a_port() {
        for good in ["h:1", "10.0.0.1:65535", "[::1]:9092"] {
            assert!(check_addr(good).is_ok(), "{good}");
        }
        for bad in ["", "h", ":1", "h:", "h:0", "h:65536", "h:x"] {
            assert!(check_addr(bad).is_err(), "{bad}");
        }
    }
}
