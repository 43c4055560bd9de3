//! Changes of the membership and of the leadership.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::choice::{leader, running};
use super::{Attempt, Nemesis, Outcome, Target, partition, skip};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::error::Result;
use crate::net::Cut;

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    vec![
        Box::new(TransferLeader),
        Box::new(JoinLeave::default()),
        Box::new(CutLearner::default()),
    ]
}

/// Hands the leadership to another node.
#[derive(Debug)]
struct TransferLeader;

impl Nemesis for TransferLeader {
    fn name(&self) -> &'static str {
        "transfer-leader"
    }

    fn about(&self) -> &'static str {
        "leadership is transferred to another node"
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async { transfer(cluster, random).await.into() })
    }

    fn heal<'a>(&'a mut self, _: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async { Outcome::nothing_to_heal() })
    }
}

async fn transfer(cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
    let mut nodes = running(cluster, random)?;
    let from = leader(cluster).await?;
    nodes.retain(|&node| node != from);
    let to = *nodes.choose(random).ok_or_else(|| skip("no other node"))?;
    let id = cluster.id_at(to).await;
    let id = id.map_err(|error| skip(format!("node {to} does not answer: {error}")))?;
    let args = ["cluster", "transfer-leader", &id.to_string()];
    let ran = cluster.nsctl(from, &args).await?;
    Ok(match ran.code {
        Some(0) => Outcome::Installed(format!("from {from} to {to}")),
        _ => Outcome::Indeterminate(format!("from {from} to {to}: {}", ran.errors.trim())),
    })
}

/// Adds a node, a learner in one of three cases, and removes it.
#[derive(Debug, Default)]
struct JoinLeave {
    guest: Guest,
}

impl Nemesis for JoinLeave {
    fn name(&self) -> &'static str {
        "join-leave"
    }

    fn about(&self) -> &'static str {
        "a node joins as a voter or as a learner for a while, and is removed"
    }

    fn target(&self) -> Target {
        Target::Membership
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move {
            let is_learner = random.random_ratio(1, 3);
            let joined = match running(cluster, random) {
                Ok(_) => self.guest.join(cluster, is_learner).await,
                Err(error) => Err(error),
            };
            joined.map(Outcome::Installed).into()
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move { self.guest.leave(cluster).await.into() })
    }
}

/// Partitions a new learner from the voters, in one or both directions. The learner must catch up after the
/// partition is healed.
#[derive(Debug, Default)]
struct CutLearner {
    guest: Guest,
}

impl Nemesis for CutLearner {
    fn name(&self) -> &'static str {
        "cut-learner"
    }

    fn about(&self) -> &'static str {
        "a learner joins, is partitioned from the voters in one or both directions, catches up, and is removed"
    }

    fn target(&self) -> Target {
        Target::Membership
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.cut(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.guest.place.into_iter().collect()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move { self.reconnect(cluster).await.into() })
    }
}

impl CutLearner {
    async fn cut(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        // Nothing joins where nothing can be partitioned.
        partition::network(cluster)?;
        let voters = running(cluster, random)?;
        let between: fn(u64, u64) -> Cut = match random.random_range(0..3) {
            0 => |learner, voter| Cut::halves(&[learner], &[voter]),
            1 => Cut::one_way,
            _ => |learner, voter| Cut::one_way(voter, learner),
        };
        let joined = self.guest.join(cluster, true).await?;
        let learner = self.guest.place.unwrap_or_default();
        let cuts = voters.iter().map(|&voter| between(learner, voter));
        let cut = cuts.reduce(Cut::and).unwrap_or_default();
        partition::network(cluster)?.cut(&cut)?;
        Ok(Outcome::Installed(format!("{joined}; {cut}")))
    }

    async fn reconnect(&mut self, cluster: &mut Cluster) -> Result<Outcome> {
        let healed = partition::heal(cluster);
        let Some(learner) = self.guest.place else {
            return healed;
        };
        let caught_up = cluster.wait_for_member(learner, |member| {
            member.is_some_and(|member| member.reachable && member.ready)
        });
        if let Err(error) = caught_up.await {
            return Ok(Outcome::Broken(format!(
                "the learner does not catch up: {error}"
            )));
        }
        self.guest.leave(cluster).await
    }
}

/// A node that is a member for the duration of a fault.
#[derive(Debug, Default)]
struct Guest {
    /// The place of the node, from the beginning of its start.
    place: Option<u64>,
}

impl Guest {
    /// Starts a node that joins the cluster, and waits until it has its role.
    async fn join(&mut self, cluster: &mut Cluster, is_learner: bool) -> Result<String> {
        let place = cluster.numbers().last().copied().unwrap_or(0) + 1;
        self.place = Some(place);
        cluster.join(place, None, is_learner).await?;
        let member = cluster.wait_for_member(place, |member| {
            member.is_some_and(|member| member.voter != is_learner && member.ready)
        });
        Ok(format!(
            "node {} at place {place} is a {}",
            member.await?.map_or(0, |member| member.id),
            if is_learner { "learner" } else { "voter" }
        ))
    }

    /// Removes the node from the cluster, and deletes its data.
    async fn leave(&mut self, cluster: &mut Cluster) -> Result<Outcome> {
        let Some(place) = self.place.take() else {
            return Ok(Outcome::Skipped("no node has joined".into()));
        };
        let left = remove(cluster, place).await;
        if let Some(mut node) = cluster.take(place) {
            node.kill();
            node.wipe()?;
        }
        left.map(Outcome::Installed)
    }
}

/// Removes the node at `place` from the cluster, and waits until its process has exited by itself.
async fn remove(cluster: &mut Cluster, place: u64) -> Result<String> {
    let Some(id) = cluster.remove_member(place).await? else {
        return Ok(format!("the node at place {place} was no member"));
    };
    let status = cluster.node(place).wait_for_end(RECOVERY_TIMEOUT).await?;
    Ok(format!("node {id} is removed and ended with {status}"))
}
