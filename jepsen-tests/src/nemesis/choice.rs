//! Random choices that nemeses have in common: the nodes that a fault hits, and values that take turns.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::skip;
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::error::Result;

/// The nodes that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Victims {
    One,
    Leader,
    /// As many nodes as a majority can do without.
    Minority,
    Majority,
    All,
}

impl Victims {
    /// All choices that do not depend on the leader.
    pub(super) const ANY: [Self; 4] = [Self::One, Self::Minority, Self::Majority, Self::All];

    /// Draws the victims among the running nodes.
    ///
    /// # Errors
    /// See [`running`] and [`leader`].
    pub(super) async fn draw(
        self,
        cluster: &mut Cluster,
        random: &mut SmallRng,
    ) -> Result<Vec<u64>> {
        let mut nodes = running(cluster, random)?;
        let majority = nodes.len() / 2 + 1;
        let count = match self {
            Self::One => 1,
            Self::Leader => return Ok(vec![leader(cluster).await?]),
            Self::Minority => nodes.len() - majority,
            Self::Majority => majority,
            Self::All => nodes.len(),
        };
        nodes.truncate(count);
        Ok(nodes)
    }

    /// Draws one of `choices`, and then the victims.
    ///
    /// # Errors
    /// See [`Self::draw`].
    pub(super) async fn draw_one_of(
        choices: &[Self],
        cluster: &mut Cluster,
        random: &mut SmallRng,
    ) -> Result<Vec<u64>> {
        let choice = choices.choose(random).unwrap_or(&Self::One);
        choice.draw(cluster, random).await
    }
}

/// Returns the running nodes in random order.
///
/// # Errors
/// [`RigError::Refused`](crate::RigError::Refused) if fewer than three nodes run.
pub(super) fn running(cluster: &mut Cluster, random: &mut SmallRng) -> Result<Vec<u64>> {
    let mut nodes = cluster.running();
    if nodes.len() < 3 {
        return Err(skip(format!("only the nodes {nodes:?} run")));
    }
    nodes.shuffle(random);
    Ok(nodes)
}

/// Returns the place of the leader.
///
/// # Errors
/// [`RigError::Refused`](crate::RigError::Refused) if no leader is elected in time.
pub(super) async fn leader(cluster: &mut Cluster) -> Result<u64> {
    let found = cluster.leader_within(RECOVERY_TIMEOUT / 4).await;
    found.map_err(|error| skip(format!("there is no leader: {error}")))
}

/// Goes through a list of values from a random one on, so that a few injections already use different values.
#[derive(Debug, Default)]
pub(super) struct Rotation {
    next: Option<usize>,
}

impl Rotation {
    pub(super) fn next_of<T: Copy, const N: usize>(
        &mut self,
        values: [T; N],
        random: &mut SmallRng,
    ) -> T {
        let at = self.next.unwrap_or_else(|| random.random_range(0..N)) % N;
        self.next = Some(at + 1);
        values[at]
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_rotation_uses_every_value_once_before_it_repeats_one() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut rotation = Rotation::default();
        let mut drawn: Vec<u8> = (0..4)
            .map(|_| rotation.next_of([1, 2, 3, 4], &mut random))
            .collect();
        drawn.sort_unstable();
        assert_eq!(drawn, [1, 2, 3, 4]);
    }
}
