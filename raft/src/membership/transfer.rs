//! Hands the leadership to another voter.

use super::{Admin, RETRY_DELAY, Stop, check_member};
use crate::node::SUCCESSOR_PATIENCE;
use crate::status::{ClusterChange, ClusterError};
use crate::types::LogId;
use futures::future::join_all;
use tokio::time::Instant;

/// Maximum number of entries that the next leader may lack. It must have them all before it asks for votes.
const TRANSFER_LAG_MAX: u64 = 10_000;

impl Admin {
    /// Hands leadership over if this node leads and another voter is eligible. Returns when another leader no longer
    /// needs this node, or at the deadline.
    pub(crate) async fn hand_over(&self, deadline: Instant) {
        while self.node.leads() {
            let metrics = self.node.metrics();
            let mut voters = metrics.membership_config.membership().voter_ids();
            if voters.all(|id| id == self.node.id()) {
                return;
            }
            let change = ClusterChange::TransferLeader { to: None };
            match tokio::time::timeout_at(deadline, self.lead(&change, deadline)).await {
                Ok(Ok(_)) => {
                    let _ = tokio::time::timeout_at(deadline, self.others_follow()).await;
                    return;
                }
                Ok(Err(stop)) => tracing::info!(?stop, "leadership is not transferred yet"),
                Err(_) => {
                    tracing::warn!("leadership was not transferred in time");
                    return;
                }
            }
            if Instant::now() + RETRY_DELAY >= deadline {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Waits until the other voters have applied the new leader's first entry. If this node's quick vote has decided the
    /// election, they may still be syncing theirs, and the leader would lose its majority with this node.
    async fn others_follow(&self) {
        let term = self.node.metrics().current_term;
        let is_new = |id: LogId| id.leader_id.term >= term;
        let mut first = None;
        loop {
            let applied = self.node.metrics().last_applied;
            first = first.or(applied.filter(|id| is_new(*id)));
            let others = self
                .node
                .raft
                .voter_ids()
                .filter(|&id| id != self.node.id());
            let reports = join_all(others.map(|id| self.report(id))).await;
            let sound = reports.iter().flatten().filter(|it| !it.1.needs_repair());
            let done = sound
                .clone()
                .filter(|it| first.is_some_and(|id| it.0.last_applied >= id.index));
            if done.count() >= sound.count().min(reports.len().div_ceil(2) + 1) {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Hands leadership to `to`, or to the best successor, and waits for the next leader.
    /// Returns its id.
    pub(super) async fn transfer(&self, to: Option<u64>, deadline: Instant) -> Result<u64, Stop> {
        let me = self.node.id();
        let (metrics, voters) = self.present()?;
        if metrics.current_leader != Some(me) {
            return Err(Stop::TryAgain(self.not_the_leader()));
        }
        let candidates = match to {
            Some(to) if to == me => return Ok(me),
            Some(to) => {
                check_member(&metrics, to)?;
                if !voters.contains(&to) {
                    return Err(Stop::refused(format!(
                        "node {to} is a learner, and only a voter can lead; promote it first"
                    )));
                }
                vec![to]
            }
            None => Vec::from_iter(voters),
        };
        let Some(target) = self.node.successor(candidates, self.silence_max).await else {
            return Err(Stop::refused(match to {
                Some(to) => format!(
                    "node {to} cannot be reached, or cannot take writes; see `nsctl cluster health`"
                ),
                None => "no other voter can lead: none is reachable and can take writes".to_owned(),
            }));
        };
        self.require_caught_up(target, TRANSFER_LAG_MAX).await?;
        let until = deadline.min(Instant::now() + SUCCESSOR_PATIENCE + self.silence_max * 4);
        let next = self.node.hand_over_to(target, metrics.current_term);
        match tokio::time::timeout_at(until, next).await {
            Ok(Some(next)) if next == me => Err(Stop::refused(format!(
                "node {target} was not elected; node {me} still leads. Check the disk and the link of node {target}, \
                 or name another voter"
            ))),
            Ok(Some(next)) if to.is_none_or(|to| to == next) => Ok(next),
            Ok(Some(next)) => Err(Stop::refused(format!(
                "node {target} was not elected; node {next} leads now"
            ))),
            Ok(None) => Err(Stop::TryAgain("this node is stopping".to_owned())),
            Err(_) => Err(Stop::Failed(ClusterError::Unknown(format!(
                "node {target} was told to take over, and no new leader is known yet"
            )))),
        }
    }
}
