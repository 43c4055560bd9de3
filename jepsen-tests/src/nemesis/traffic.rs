//! Impaired links between nodes: packets are delayed, lost, duplicated or reordered.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::choice::running;
use super::{Attempt, Nemesis, Outcome, Target, skip};
use crate::cluster::Cluster;
use crate::error::Result;
use crate::shaper::{Shape, Shaper};

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    let traffic = |kind| -> Box<dyn Nemesis> { Box::new(Traffic { kind, shaper: None }) };
    [Kind::Slow, Kind::Lossy, Kind::Duplicated, Kind::Reordered]
        .map(traffic)
        .into()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Slow,
    Lossy,
    Duplicated,
    Reordered,
}

impl Kind {
    /// Draws the severity of the impairment.
    fn shape(self, random: &mut SmallRng) -> Shape {
        let mut one_of = |values: [f64; 3]| values.choose(random).copied().unwrap_or(0.0);
        let mut shape = Shape::UNIMPAIRED;
        match self {
            Self::Slow => {
                let min = one_of([5.0, 30.0, 100.0]);
                shape.delay_ms = (min, min * 3.0);
            }
            Self::Lossy => shape.lost = one_of([0.01, 0.05, 0.2]),
            Self::Duplicated => shape.duplicated = one_of([0.05, 0.3, 1.0]),
            Self::Reordered => shape.reordered = one_of([0.05, 0.2, 0.5]),
        }
        shape
    }
}

#[derive(Debug)]
struct Traffic {
    kind: Kind,
    shaper: Option<Shaper>,
}

impl Nemesis for Traffic {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::Slow => "slow",
            Kind::Lossy => "lossy",
            Kind::Duplicated => "duplicated",
            Kind::Reordered => "reordered",
        }
    }

    fn about(&self) -> &'static str {
        match self.kind {
            Kind::Slow => "packets between some nodes are delayed",
            Kind::Lossy => "some packets between some nodes are lost",
            Kind::Duplicated => "some packets between some nodes are duplicated",
            Kind::Reordered => "some packets between some nodes are reordered",
        }
    }

    fn target(&self) -> Target {
        Target::Network
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.impair(cluster, random).await.into() })
    }

    fn heal<'a>(&'a mut self, _: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move {
            match self.shaper.take() {
                Some(shaper) => stop(shaper).await.into(),
                None => Outcome::nothing_to_heal(),
            }
        })
    }
}

impl Traffic {
    async fn impair(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        let Some(net) = cluster.shared_net() else {
            return Err(skip(
                "packets between loopback addresses cannot be impaired",
            ));
        };
        let nodes = running(cluster, random)?;
        let one = nodes[0];
        let pairs = nodes
            .iter()
            .flat_map(|&from| nodes.iter().map(move |&to| (from, to)));
        let mut links: Vec<(u64, u64)> = pairs.filter(|(from, to)| from != to).collect();
        let between = match random.random_range(0..3) {
            0 => format!("all of {nodes:?}"),
            1 => {
                links.retain(|&(from, to)| from == one || to == one);
                format!("{one} and all others")
            }
            _ => {
                links.retain(|&(from, _)| from == one);
                format!("{one} and all others, one way")
            }
        };
        let shape = self.kind.shape(random);
        let shaper = Shaper::start(cluster.run(), &net, &links, shape, random.random()).await?;
        self.shaper = Some(shaper);
        Ok(Outcome::Installed(format!("{shape} between {between}")))
    }
}

async fn stop(shaper: Shaper) -> Result<Outcome> {
    let counts = shaper.end().await?;
    if counts.passed == 0 {
        return Ok(Outcome::Indeterminate("no packet was affected".into()));
    }
    Ok(Outcome::Installed(format!(
        "of {} packets {} were lost, {} duplicated, {} reordered",
        counts.passed, counts.lost, counts.duplicated, counts.reordered
    )))
}
