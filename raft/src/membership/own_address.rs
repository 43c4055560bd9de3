//! Keeps this node's peer address in the membership, and keeps a copy of its data directory from taking its place.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Admin, FORWARD_DURATION_MAX, PROMOTION_INTERVAL};
use crate::leader::tracker::Leadership;
use crate::rpc::message::{JoinAnswer, JoinAsk};
use crate::rpc::refusal::RefusalCode;
use crate::rpc::{Met, Peers};

/// Interval of the requests of a node that only wonders why no leader calls it.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a refusal must last. A node that was removed is refused too, and learns of that sooner.
const REFUSAL_DURATION_MIN: Duration = Duration::from_secs(3);

/// The longest time until this node has noticed a call from itself.
const OWN_CALL_DELAY: Duration = Duration::from_millis(200);

/// Returns true if another process with this node's data directory answers at `addr`. This node must already listen,
/// because `addr` may be another name of its own address.
pub(crate) async fn has_twin_at(peers: &Peers, addr: &str) -> bool {
    let own_call_count = peers.callers().own_call_count();
    match peers.strangers().patient().meet(addr).await {
        Met::Refusal { refusal, .. } if refusal.code == RefusalCode::Itself => {
            sleep(OWN_CALL_DELAY).await;
            peers.callers().own_call_count() == own_call_count
        }
        _ => false,
    }
}

/// Returns the text for a node whose id is in use at `addr`.
pub(crate) fn runs_twice(id: u64, addr: &str) -> String {
    format!(
        "node {id} already runs at {addr}, so this data directory is a copy or was left behind. To add a node, empty \
         the directory and start it with --join and without --node-id; to move node {id}, stop it at {addr} first"
    )
}

impl Admin {
    /// Has this node's address and incarnation written into the membership whenever they are not there: in a single-node
    /// cluster that had none, or after this node has moved. A node that no leader calls asks as well, also at `seeds`:
    /// the address in its own log may be out of date, or its log empty. Returns only when the cluster refuses the
    /// address, with the reason.
    pub(crate) async fn keep_address(
        self: Arc<Self>,
        seeds: Vec<String>,
        leadership: Leadership,
    ) -> String {
        let me = &self.node.me;
        let ask = JoinAsk {
            cluster_name: me.cluster_name.clone(),
            node_id: Some(me.node_id),
            incarnation: me.incarnation,
            peer_addr: self.peer_addr.clone(),
            learner: true,
        };
        let mut refused = None;
        let mut may_wonder = false;
        loop {
            let metrics = self.node.metrics();
            let member = metrics.membership_config.membership().get_node(&me.node_id);
            let differs = member.is_some_and(|member| {
                member.peer_addr != ask.peer_addr || member.incarnation != ask.incarnation
            });
            let answer = match differs || may_wonder && leadership.is_cut_off() {
                true => self.ask_for(&ask, &seeds).await,
                false => None,
            };
            match answer {
                Some(JoinAnswer::Refused(reason)) => {
                    if refused.get_or_insert_with(Instant::now).elapsed() >= REFUSAL_DURATION_MIN {
                        return format!(
                            "the cluster refuses this node's peer address {}: {reason}",
                            ask.peer_addr
                        );
                    }
                }
                _ => refused = None,
            }
            may_wonder = !differs;
            sleep(if differs {
                PROMOTION_INTERVAL
            } else {
                INTERVAL
            })
            .await;
        }
    }

    /// Returns the first answer of a leader, if there is one.
    async fn ask_for(&self, ask: &JoinAsk, seeds: &[String]) -> Option<JoinAnswer> {
        let is_final = |answer: &JoinAnswer| !matches!(answer, JoinAnswer::Later(_));
        if self.node.leads()
            && let Some(answer) = Some(self.answer_join(ask.clone(), true).await).filter(is_final)
        {
            return Some(answer);
        }
        // The leader may not reach this node at its old address, so this node may not know the leader.
        let (peers, me) = (&self.node.peers, self.node.id());
        let voters: Vec<u64> = self.node.raft.voter_ids().filter(|&id| id != me).collect();
        for &id in &voters {
            let answer = peers.call(id, ask.clone(), FORWARD_DURATION_MAX).await;
            if let Some(answer) = answer.ok().filter(is_final) {
                return Some(answer);
            }
        }
        for seed in seeds.iter().filter(|_| voters.is_empty()) {
            let strangers = peers.strangers();
            let answer = strangers.call(seed, ask.clone(), FORWARD_DURATION_MAX);
            if let Some(answer) = answer.await.ok().filter(is_final) {
                return Some(answer);
            }
        }
        None
    }

    /// Checks, on the leader, that member `id` has left `addr`, from which it is to move. Returns the answer for the
    /// node that asks if it has not.
    pub(super) async fn obstacle_to_move(&self, id: u64, addr: &str) -> Option<JoinAnswer> {
        if id == self.node.id() {
            return Some(JoinAnswer::Refused(runs_twice(id, &self.peer_addr)));
        }
        let callers = self.node.peers.callers();
        // With one connection, it is one process that has two names for its address.
        if callers.connection_count(id) < 2 || !self.answers(id).await {
            return None;
        }
        Some(match callers.twins().contains_key(&id) {
            true => JoinAnswer::Refused(runs_twice(id, addr)),
            false => JoinAnswer::Later(format!("node {id} still answers at {addr}")),
        })
    }
}
