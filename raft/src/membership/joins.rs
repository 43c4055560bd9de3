//! Admits nodes that ask to join.

use super::{
    Admin, BUSY, FORWARD_DURATION_MAX, FORWARDED_DURATION_MAX, Next, Stop, nodes, not_in_time,
    stop, unchanged,
};
use crate::rpc::message::{JoinAnswer, JoinAsk};
use crate::rpc::server::{check_learner_room, peer_connection_count_max};
use crate::status::ClusterError;
use crate::types::{Member, Outcome, PEER_ADDR_LEN_MAX, Proposal, TypeConfig};
use openraft::{ChangeMembers, RaftMetrics};
use tokio::time::Instant;

impl Admin {
    /// Answers a node that wants to become a member, or a member that has moved. With `is_passed_on` the request
    /// came through another member, and is not passed on again.
    pub(crate) async fn answer_join(&self, ask: JoinAsk, is_passed_on: bool) -> JoinAnswer {
        let later = JoinAnswer::Later;
        match self.node.leader() {
            Some(leader) if leader == self.node.id() => {
                let welcome = |node_id| JoinAnswer::Welcome {
                    cluster_id: self.node.me.cluster_id,
                    node_id,
                };
                let members = nodes(&self.node.metrics().committed_membership_config);
                let known = members
                    .iter()
                    .find(|(_, it)| it.incarnation == ask.incarnation);
                if let Some((&id, member)) = known {
                    // No lock is needed for this, so it cannot hinder a change.
                    if member.peer_addr == ask.peer_addr && ask.node_id == Some(id) {
                        return welcome(id);
                    }
                    let is_own = id == leader && ask.peer_addr == self.peer_addr;
                    if !is_own
                        && member.peer_addr != ask.peer_addr
                        && let Some(answer) = self.obstacle_to_move(id, &member.peer_addr).await
                    {
                        return answer;
                    }
                }
                let deadline = Instant::now() + FORWARDED_DURATION_MAX;
                match self.admit(&ask, deadline).await {
                    Ok(node_id) => welcome(node_id),
                    Err(Stop::Failed(ClusterError::Refused(reason))) => JoinAnswer::Refused(reason),
                    Err(Stop::Failed(error)) => later(error.to_string()),
                    Err(Stop::TryAgain(reason)) => later(reason),
                }
            }
            Some(_) if is_passed_on => later(self.not_the_leader()),
            Some(leader) => {
                let answer = self
                    .node
                    .peers
                    .call(leader, ask, FORWARD_DURATION_MAX)
                    .await;
                answer.unwrap_or_else(|error| later(format!("the leader, node {leader}: {error}")))
            }
            None => later("the cluster has no leader at the moment".to_owned()),
        }
    }

    /// Admits a node, or records the new address of a member. Returns its node id.
    async fn admit(&self, ask: &JoinAsk, deadline: Instant) -> Result<u64, Stop> {
        if ask.cluster_name != self.node.me.cluster_name {
            return Err(Stop::refused(format!(
                "this is the cluster \"{}\", the node was started for \"{}\"",
                hearth_text::escaped(&self.node.me.cluster_name),
                hearth_text::escaped(&ask.cluster_name)
            )));
        }
        check_addr(&ask.peer_addr).map_err(Stop::refused)?;
        let Ok(_alone) = self.changing.try_lock() else {
            return Err(Stop::TryAgain(BUSY.to_owned()));
        };
        let (metrics, voters) = self
            .present()
            .map_err(|_| Stop::TryAgain(BUSY.to_owned()))?;
        let mut nodes = nodes(&metrics.membership_config);
        // The second case is this node itself, if its membership was written by a build without incarnations.
        let member = nodes.iter().find(|&(&id, member)| {
            member.incarnation == ask.incarnation
                || member.incarnation == 0
                    && id == self.node.id()
                    && ask.incarnation == self.node.me.incarnation
        });
        let member = member.map(|(&id, member)| (id, member.clone()));
        let holder = nodes.iter().find_map(|(&id, other)| {
            let same = other.peer_addr == ask.peer_addr;
            let itself = member.as_ref().is_some_and(|(member, _)| *member == id);
            (same && !itself).then_some(id)
        });
        if let Some(holder) = holder
            && (voters.contains(&holder) || member.is_some())
        {
            return Err(Stop::refused(format!(
                "node {holder} has the peer address {}; if it is permanently gone, remove it with \
                 nsctl cluster remove {holder}",
                ask.peer_addr
            )));
        }
        if let Some((id, known)) = member {
            if ask.node_id.is_some_and(|wanted| wanted != id) {
                return Err(Stop::refused(format!(
                    "this data directory belongs to node {id}; start it as that node, or empty it"
                )));
            }
            let moved = Member {
                peer_addr: ask.peer_addr.clone(),
                incarnation: ask.incarnation,
                ..known.clone()
            };
            if moved != known {
                self.set_node(&metrics, id, moved, deadline).await?;
                tracing::info!(node = id, peer_addr = ask.peer_addr, "a member has moved");
            }
            return Ok(id);
        }

        // The holder may be another machine that knows its own address by the same name, such as a container. A
        // holder that has ended has no connection any more.
        if let Some(holder) = holder
            && (self.node.peers.callers().connection_count(holder) > 0
                || self.answers(holder).await)
        {
            return Err(Stop::TryAgain(format!(
                "node {holder} is running with the peer address {}; give this node another address \
                 with --peer-addr",
                ask.peer_addr
            )));
        }
        if ask.learner {
            // As a member it would take another learner's place at a voter's next start.
            check_learner_room(&self.node.peers, peer_connection_count_max())
                .map_err(Stop::TryAgain)?;
        }
        let id = self
            .take_id(ask.node_id, Some(ask.incarnation), deadline)
            .await?;
        if let Some(replaced) = holder {
            nodes.remove(&replaced);
            tracing::info!(
                node = replaced,
                by = id,
                "a learner without its data is replaced"
            );
        }
        let member = Member {
            peer_addr: ask.peer_addr.clone(),
            incarnation: ask.incarnation,
            promotes_itself: !ask.learner,
        };
        nodes.insert(id, member);
        let next = Next::new(&metrics, voters, nodes)?;
        self.append(next, deadline).await?;
        tracing::info!(node = id, peer_addr = ask.peer_addr, "a node has joined");
        Ok(id)
    }

    pub(super) async fn take_id(
        &self,
        wanted: Option<u64>,
        holder: Option<u128>,
        deadline: Instant,
    ) -> Result<u64, Stop> {
        let proposal = Proposal::TakeId { wanted, holder };
        let written =
            tokio::time::timeout_at(deadline, self.node.raft.client_write(proposal)).await;
        match written.map_err(|_| not_in_time())? {
            Ok(response) => match response.data {
                Outcome::Id(Ok(id)) => Ok(id),
                Outcome::Id(Err(refusal)) => Err(Stop::refused(refusal.to_string())),
                other => Err(Stop::Failed(ClusterError::Unknown(format!(
                    "the state machine answers {other:?}"
                )))),
            },
            Err(error) => Err(stop(error)),
        }
    }

    /// Replaces what the membership says of a member. openraft refuses this in an appended membership.
    async fn set_node(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        id: u64,
        member: Member,
        deadline: Instant,
    ) -> Result<(), Stop> {
        let changes = ChangeMembers::SetNodes([(id, member)].into());
        let changed = self
            .node
            .raft
            .change_membership_if(changes, true, [unchanged(metrics)]);
        let changed = tokio::time::timeout_at(deadline, changed).await;
        changed.map_err(|_| not_in_time())?.map(drop).map_err(stop)
    }
}

/// Checks that `addr` has the form `HOST:PORT`, so that other nodes could connect to it.
pub(super) fn check_addr(addr: &str) -> Result<(), String> {
    match hearth_net::split(addr) {
        Ok((host, 1..)) if !host.is_empty() && addr.len() <= PEER_ADDR_LEN_MAX => Ok(()),
        _ => Err(format!("invalid peer address {addr:?}: expected HOST:PORT")),
    }
}
