//! Makes learners voters.

use super::{
    Admin, FORWARDED_DURATION_MAX, Next, PROMOTION_INTERVAL, PROMOTION_PATIENCE, RETRY_DELAY, Stop,
    VOTER_COUNT_MAX, check_member, lag, nodes,
};
use crate::status::{ClusterChange, ClusterError, ClusterReply};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of entries that a learner may lack when it becomes a voter. They arrive within a heartbeat or
/// two, so that the new majority does not wait for the learner.
const PROMOTION_LAG_MAX: u64 = 1000;

impl Admin {
    /// Promotes the learners that want to become voters and have caught up, while this node leads. Never
    /// returns.
    pub(super) async fn promote_learners(self: Arc<Self>) {
        let mut obstacles: BTreeMap<u64, Obstacle> = BTreeMap::new();
        let mut roles = self.node.roles.clone();
        loop {
            let stored = Arc::clone(&roles.borrow_and_update().members);
            let members = stored.membership();
            if !members
                .non_write_voter_ids()
                .any(|id| members.get_node(&id).is_some_and(|it| it.promotes_itself))
            {
                // An error means that Raft has stopped, and this task is about to be dropped.
                let _ = roles.changed().await;
            }
            tokio::time::sleep(PROMOTION_INTERVAL).await;
            let metrics = self.node.metrics();
            if metrics.current_leader != Some(self.node.id()) {
                continue;
            }
            let membership = metrics.membership_config.membership();
            let wants = |id: &u64| {
                let node = membership.get_node(id);
                node.is_some_and(|node| node.promotes_itself)
                    && lag(&metrics, *id).is_some_and(|lag| lag <= PROMOTION_LAG_MAX)
            };
            let candidates: Vec<u64> = membership.non_write_voter_ids().filter(wants).collect();
            obstacles.retain(|id, _| candidates.contains(id));
            for id in candidates {
                match self.promote(id).await {
                    Ok(_) => {
                        tracing::info!(node = id, "promoted a learner that has caught up");
                        break;
                    }
                    Err(stop) => {
                        tracing::debug!(node = id, ?stop, "a learner is not promoted yet");
                        let obstacle = obstacles.entry(id).or_default();
                        if let Stop::Failed(ClusterError::Refused(reason)) = stop
                            && obstacle.lasts(&reason)
                        {
                            tracing::warn!(node = id, "the learner is not promoted: {reason}");
                        }
                    }
                }
            }
        }
    }

    async fn promote(&self, id: u64) -> Result<ClusterReply, Stop> {
        // This check takes no lock, so that a learner that has to wait does not block other changes.
        self.promotion(id).await?;
        let deadline = Instant::now() + FORWARDED_DURATION_MAX;
        self.lead(&ClusterChange::Promote { id }, deadline).await
    }

    pub(super) async fn promotion(&self, id: u64) -> Result<Next, Stop> {
        let (metrics, mut voters) = self.present()?;
        if voters.contains(&id) {
            return Err(Stop::refused(format!("node {id} is already a voter")));
        }
        check_member(&metrics, id)?;
        check_voter_count(voters.len()).map_err(Stop::refused)?;
        self.require_caught_up(id, PROMOTION_LAG_MAX).await?;
        self.require_durable(id).await?;
        self.require_all(&voters).await?;
        self.require_no_sole_founder(&voters)?;
        voters.insert(id);
        let nodes = nodes(&metrics.membership_config);
        Next::new(&metrics, voters, nodes)
    }

    /// Refuses a second voter while this node's settings would found a second registry beside it, after the loss of a disk.
    fn require_no_sole_founder(&self, voters: &BTreeSet<u64>) -> Result<(), Stop> {
        if voters.len() > 1 || !self.storage.founds_alone || !self.storage.is_durable {
            return Ok(());
        }
        Err(Stop::refused(format!(
            "node {} is the only founder in its --initial-cluster, and would found a second registry if it lost its \
             data; restart it with --peer-addr {} in place of that option, or follow nsctl cluster update",
            self.node.id(),
            self.peer_addr
        )))
    }

    /// Refuses unless every voter answers, has caught up and is durable. While a voter is away, the majority
    /// would have to rely on the new one, and each voter that joins and fails enlarges the majority but not the
    /// number of nodes that answer.
    async fn require_all(&self, voters: &BTreeSet<u64>) -> Result<(), Stop> {
        let checks = voters.iter().map(|&id| async move {
            self.require_caught_up(id, PROMOTION_LAG_MAX).await?;
            self.require_durable(id).await
        });
        let checks = join_all(checks).await;
        let mut checks = checks.into_iter().zip(voters);
        let missed = checks.find_map(|(check, &id)| Some((id, check.err()?)));
        match missed {
            None => Ok(()),
            Some((id, Stop::Failed(ClusterError::Refused(reason)))) => Err(Stop::refused(format!(
                "{reason}; no learner is promoted while voter {id} is away: restart it, or remove \
                 it with nsctl cluster remove {id}"
            ))),
            Some((_, stop)) => Err(stop),
        }
    }

    /// Refuses a member that keeps its state in memory only. It would lose its promises with its process, and
    /// return as another node.
    async fn require_durable(&self, id: u64) -> Result<(), Stop> {
        let is_durable = if id == self.node.id() {
            self.storage.is_durable
        } else {
            // Only nodes with a disk report free space.
            let report = self.report(id).await;
            report.is_some_and(|report| report.0.disk_free.is_some())
        };
        if is_durable || self.storage.memory_may_vote {
            return Ok(());
        }
        Err(Stop::refused(format!(
            "node {id} keeps its state in memory only, and could not return after a restart"
        )))
    }

    /// Refuses a member that does not answer, or that lacks more than `lag_max` entries. A leader that was just
    /// elected does not know yet what the others have, so this waits for up to `silence_max`.
    pub(super) async fn require_caught_up(&self, id: u64, lag_max: u64) -> Result<(), Stop> {
        if !self.answers(id).await {
            return Err(Stop::refused(format!("node {id} cannot be reached")));
        }
        let until = Instant::now() + self.silence_max;
        loop {
            let lag = lag(&self.node.metrics(), id);
            if lag.is_some_and(|lag| lag <= lag_max) {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(Stop::refused(format!(
                    "node {id} lags by {} log entries, limit {lag_max}; wait until it has caught \
                     up",
                    lag.map_or("an unknown number of".to_owned(), |lag| lag.to_string())
                )));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// The reason that delays a learner's promotion, its first occurrence, and true once it was logged.
#[derive(Debug, Default)]
pub(super) struct Obstacle(Option<(String, Instant, bool)>);

impl Obstacle {
    /// Records `reason`. Returns true, once, if it has been the same for [`PROMOTION_PATIENCE`].
    pub(super) fn lasts(&mut self, reason: &str) -> bool {
        match &mut self.0 {
            Some((known, since, told)) if known == reason => {
                let is_due = !*told && since.elapsed() >= PROMOTION_PATIENCE;
                *told |= is_due;
                is_due
            }
            other => {
                *other = Some((reason.to_owned(), Instant::now(), false));
                false
            }
        }
    }
}

/// Checks that one more node may vote beside `count` others.
pub(super) fn check_voter_count(count: usize) -> Result<(), String> {
    if count < VOTER_COUNT_MAX {
        return Ok(());
    }
    Err(format!(
        "{count} nodes vote already, limit {VOTER_COUNT_MAX}: more would only slow down writes; \
         remove a voter first"
    ))
}
