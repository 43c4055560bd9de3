//! Nodes whose processes end: killed, without power, or restarted one after the other.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::choice::{Victims, running};
use super::{Attempt, Nemesis, Outcome};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::error::Result;

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    let kill = |name, about, victims| -> Box<dyn Nemesis> {
        Box::new(Kill {
            name,
            about,
            victims,
            loses_power: name == POWER_ALL,
            killed: Vec::new(),
        })
    };
    vec![
        kill("kill-one", "one node is killed with SIGKILL", Victims::One),
        kill(
            "kill-leader",
            "the leader is killed with SIGKILL",
            Victims::Leader,
        ),
        kill(
            "kill-minority",
            "as many nodes are killed as a majority can do without",
            Victims::Minority,
        ),
        kill(
            "kill-majority",
            "a majority is killed at the same time",
            Victims::Majority,
        ),
        kill(
            "kill-all",
            "all nodes are killed at the same time",
            Victims::All,
        ),
        kill(
            POWER_ALL,
            "all nodes are killed at the same time and lose their unsynced data, or some pages of it",
            Victims::All,
        ),
        Box::new(Restart::default()),
    ]
}

const POWER_ALL: &str = "power-all";

#[derive(Debug)]
struct Kill {
    name: &'static str,
    about: &'static str,
    victims: Victims,
    /// Removes unsynced data from the killed nodes.
    loses_power: bool,
    killed: Vec<u64>,
}

impl Nemesis for Kill {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.kill(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.killed.clone()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move {
            let nodes = std::mem::take(&mut self.killed);
            let started = cluster.start(&nodes);
            let outcome = |()| Outcome::Installed(format!("nodes {nodes:?} started"));
            started.map(outcome).into()
        })
    }
}

impl Kill {
    async fn kill(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        self.killed = self.victims.draw(cluster, random).await?;
        cluster.kill(&self.killed);
        if !self.loses_power {
            return Ok(Outcome::Installed(format!("nodes {:?}", self.killed)));
        }
        let (mut lost_len, mut hole_count) = (0, 0);
        for &node in &self.killed {
            let node = cluster.node(node);
            let lost = match random.random() {
                true => node.lose_pages(random)?,
                false => node.lose_unsynced()?,
            };
            lost_len += lost.cut_len;
            hole_count += lost.hole_count;
        }
        Ok(Outcome::Installed(format!(
            "nodes {:?}, {lost_len} bytes lost, {hole_count} pages of them before pages that were kept",
            self.killed
        )))
    }
}

/// Restarts all nodes in order with SIGTERM.
#[derive(Debug, Default)]
struct Restart {
    restarted: Vec<u64>,
}

impl Nemesis for Restart {
    fn name(&self) -> &'static str {
        "restart"
    }

    fn about(&self) -> &'static str {
        "all nodes are restarted with SIGTERM, one after the other"
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.restart(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.restarted.clone()
    }

    fn heal<'a>(&'a mut self, _: &'a mut Cluster) -> Attempt<'a> {
        self.restarted.clear();
        Box::pin(async { Outcome::nothing_to_heal() })
    }
}

impl Restart {
    async fn restart(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        self.restarted = running(cluster, random)?;
        for &node in &self.restarted {
            cluster.node(node).restart(RECOVERY_TIMEOUT).await?;
        }
        Ok(Outcome::Installed(format!(
            "nodes {:?}, one after the other",
            self.restarted
        )))
    }
}
