//! A member that is down, while a process without the key answers at its address.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::{Attempt, Nemesis, Outcome, skip};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::error::Result;
use crate::node::socket_addr;
use crate::stranger::Impostor;

/// Replaces a killed node by an [`Impostor`].
#[derive(Debug, Default)]
pub(super) struct Impersonation {
    impostor: Option<Impostor>,
    killed: Option<u64>,
}

impl Nemesis for Impersonation {
    fn name(&self) -> &'static str {
        "impostor"
    }

    fn about(&self) -> &'static str {
        "a node is killed, and a process without the key answers and connects from its address"
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.impersonate(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.killed.into_iter().collect()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move { self.restore(cluster).into() })
    }
}

impl Impersonation {
    async fn impersonate(
        &mut self,
        cluster: &mut Cluster,
        random: &mut SmallRng,
    ) -> Result<Outcome> {
        let Some(net) = cluster.shared_net() else {
            return Err(skip("the nodes need addresses of their own"));
        };
        let running = cluster.running();
        if running.len() < cluster.numbers().len() {
            return Err(skip(format!("only the nodes {running:?} run")));
        }
        let &any = running.choose(random).ok_or_else(|| skip("no node runs"))?;
        let place = match random.random() {
            true => cluster
                .leader_within(RECOVERY_TIMEOUT / 4)
                .await
                .unwrap_or(any),
            false => any,
        };
        let peer_addr = |place| socket_addr(&cluster.peer_addr_of(place));
        let own = peer_addr(place)?;
        let others = running.iter().filter(|&&other| other != place);
        let others = others
            .map(|&other| peer_addr(other))
            .collect::<Result<_>>()?;
        cluster.node(place).kill();
        self.killed = Some(place);
        self.impostor = Some(Impostor::start(&net, place, own, others, random.random())?);
        Ok(Outcome::Installed(format!(
            "at the address of node {place}"
        )))
    }

    /// Stops the impostor and starts the node again. No other node may have ended meanwhile.
    fn restore(&mut self, cluster: &mut Cluster) -> Result<Outcome> {
        let called = self.impostor.take().map_or(0, |impostor| impostor.called());
        let Some(place) = self.killed.take() else {
            return Ok(Outcome::nothing_to_heal());
        };
        let running = cluster.running();
        let mut ended = cluster.numbers();
        ended.retain(|number| *number != place && !running.contains(number));
        cluster.node(place).start()?;
        if let Some(&first) = ended.first() {
            let tail = cluster.node(first).log_tail(3);
            return Ok(Outcome::Broken(format!(
                "nodes {ended:?} have ended: {tail}"
            )));
        }
        Ok(match called {
            0 => Outcome::Indeterminate("no node connected to it".into()),
            _ => Outcome::Installed(format!("nodes connected to it {called} times")),
        })
    }
}
