//! Wrong clocks of some nodes. Hearth must not depend on clocks for its guarantees, so the checkers judge the
//! effect.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::choice::{Rotation, Victims};
use super::{Attempt, Needs, Nemesis, Outcome, skip};
use crate::cluster::Cluster;
use crate::error::Result;
use crate::shim::RIGHT_RATE;

/// The distances by which a wall clock jumps, in seconds.
const JUMPS_S: [i64; 4] = [5, 120, 3_600, 400 * 86_400];

/// The rates at which clocks run, in millionths of the real rate.
const RATES: [i64; 5] = [500_000, 800_000, 1_250_000, 2_000_000, 3_000_000];

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    let clock = |kind| -> Box<dyn Nemesis> {
        Box::new(Clock {
            kind,
            values: Rotation::default(),
            wrong: Vec::new(),
        })
    };
    [Kind::Jump, Kind::Rate].map(clock).into()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Jump,
    Rate,
}

#[derive(Debug)]
struct Clock {
    kind: Kind,
    values: Rotation,
    /// The nodes whose clocks are wrong.
    wrong: Vec<u64>,
}

impl Nemesis for Clock {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::Jump => "clock-jump",
            Kind::Rate => "clock-rate",
        }
    }

    fn about(&self) -> &'static str {
        match self.kind {
            Kind::Jump => "the wall clocks of some nodes jump, and jump back",
            Kind::Rate => "all clocks of some nodes run slow or fast",
        }
    }

    fn needs(&self) -> Needs {
        Needs {
            shims: true,
            ..Needs::default()
        }
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.set(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.wrong.clone()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move {
            let nodes = std::mem::take(&mut self.wrong);
            let mut corrected = nodes
                .iter()
                .map(|&node| cluster.node(node).set_clocks(RIGHT_RATE, 0));
            let corrected = corrected.try_for_each(|result| result);
            let outcome =
                |()| Outcome::Installed(format!("the clocks of nodes {nodes:?} are right"));
            corrected.map(outcome).into()
        })
    }
}

impl Clock {
    async fn set(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        let (rate, shift, what) = match self.kind {
            Kind::Jump => {
                let distance = self.values.next_of(JUMPS_S, random);
                let seconds = if random.random() { distance } else { -distance };
                let what = format!("are {seconds} s off");
                (RIGHT_RATE, seconds * 1_000_000_000, what)
            }
            Kind::Rate => {
                let rate = self.values.next_of(RATES, random);
                let factor = rate as f64 / RIGHT_RATE as f64;
                (rate, 0, format!("run {factor} times as fast"))
            }
        };
        let victims: &[Victims] = match self.kind {
            Kind::Jump => &Victims::ANY,
            Kind::Rate => &[Victims::One, Victims::Minority],
        };
        let nodes = Victims::draw_one_of(victims, cluster, random).await?;
        for &node in &nodes {
            if let Some(reason) = cluster.node(node).why_no_shims() {
                return Err(skip(reason));
            }
        }
        for node in nodes {
            cluster.node(node).set_clocks(rate, shift)?;
            self.wrong.push(node);
        }
        Ok(Outcome::Installed(format!(
            "the clocks of nodes {:?} {what}",
            self.wrong
        )))
    }
}
