//! Damage to the synced part of a node's write-ahead log while the node is down.
//!
//! One bit is flipped, or one sector holds data that was never written. When the node starts, it must detect the
//! damage, name the file and stop: without its vote and a part of its log it must not take part under its old
//! node id. To heal the fault, the nemesis does what an operator would do: it removes the node from the cluster,
//! deletes its data, and lets it join as a new node.
//!
//! The last bytes that were synced are never damaged. Damage there looks like a write that a power failure
//! interrupted, and no program can tell the two apart.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};

use super::{Attempt, Nemesis, Outcome, Target, skip};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::disk::SyncedLog;
use crate::error::{Result, RigError};

/// The smallest unit that disks write, in bytes.
const SECTOR_LEN: u64 = 512;

/// The number of bytes at the end of the synced part that are never damaged. It exceeds one record in the log of a
/// quiet node.
const SPARED_LEN: u64 = 4_096;

/// Limit on the time until a node has ended because of the damage.
const EXIT_TIMEOUT: Duration = crate::cluster::RECOVERY_TIMEOUT;

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    let damage = |kind| -> Box<dyn Nemesis> {
        Box::new(LogDamage {
            kind,
            damaged: None,
        })
    };
    [Kind::Flip, Kind::Torn].map(damage).into()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Flip,
    Torn,
}

#[derive(Debug)]
struct LogDamage {
    kind: Kind,
    damaged: Option<u64>,
}

impl Nemesis for LogDamage {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::Flip => "log-flip",
            Kind::Torn => "log-torn",
        }
    }

    fn about(&self) -> &'static str {
        match self.kind {
            Kind::Flip => {
                "one bit in the synced log of a node is flipped; the node must stop, and joins as a new one"
            }
            Kind::Torn => {
                "one sector in the synced log of a node is torn; the node must stop, and joins as a new one"
            }
        }
    }

    fn target(&self) -> Target {
        Target::Membership
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.damage(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.damaged.into_iter().collect()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move {
            let Some(place) = self.damaged.take() else {
                return Outcome::nothing_to_heal();
            };
            replace(cluster, place).await.into()
        })
    }
}

impl LogDamage {
    async fn damage(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        let place = victim(cluster, random).await?;
        let node = cluster.node(place);
        node.kill();
        self.damaged = Some(place);
        let log = node.synced_log()?;
        let Some(log) = log.filter(|log| log.synced_len >= 2 * SPARED_LEN) else {
            node.start()?;
            self.damaged = None;
            return Err(skip(format!("the log of node {place} is too short")));
        };
        let damage = match self.kind {
            Kind::Flip => flip(&log, random)?,
            Kind::Torn => tear(&log, random)?,
        };
        let log_len = node.log_len();
        node.start()?;
        let status = match node.wait_for_end(EXIT_TIMEOUT).await {
            Ok(status) => status,
            Err(error) => {
                return Ok(Outcome::Broken(format!(
                    "node {place} goes on although {damage}: {error}"
                )));
            }
        };
        let said = node.log_since(log_len);
        if status.success() || !said.contains(log.name()) || said.contains("panicked") {
            return Ok(Outcome::Broken(format!(
                "node {place} ended with {status} without naming the damaged file, although {damage}; its log: {said}"
            )));
        }
        Ok(Outcome::Installed(format!(
            "node {place}: {damage}; it ended with {status} and named the file"
        )))
    }
}

/// Draws a node to be damaged.
///
/// # Errors
/// [`RigError::Refused`] if not all nodes serve: the others must be able to replace the damaged node.
async fn victim(cluster: &mut Cluster, random: &mut SmallRng) -> Result<u64> {
    let running = cluster.running();
    if running.len() < 3 || running.len() < cluster.numbers().len() {
        return Err(skip(format!("only the nodes {running:?} run")));
    }
    let healthy = cluster.wait_until_healthy(running[0], RECOVERY_TIMEOUT / 4);
    if let Err(error) = healthy.await {
        return Err(skip(format!("not all nodes serve: {error}")));
    }
    // Stale reads are monotonic only as long as the node keeps its data.
    let usable: Vec<u64> = cluster
        .nodes()
        .filter(|node| !node.settings.stale_reads)
        .map(|node| node.number())
        .collect();
    let victim = usable.choose(random).copied();
    victim.ok_or_else(|| skip("no node can be replaced"))
}

fn flip(log: &SyncedLog, random: &mut SmallRng) -> Result<String> {
    let at = random.random_range(0..log.synced_len - SPARED_LEN);
    let bit = random.random_range(0..8);
    let mut byte = [0];
    edit(log, |file| {
        file.read_exact_at(&mut byte, at)?;
        byte[0] ^= 1 << bit;
        file.write_all_at(&byte, at)
    })?;
    Ok(format!(
        "bit {bit} of byte {at} of {} is flipped",
        log.name()
    ))
}

fn tear(log: &SyncedLog, random: &mut SmallRng) -> Result<String> {
    let last = (log.synced_len - SPARED_LEN - 1) / SECTOR_LEN;
    let at = random.random_range(0..=last) * SECTOR_LEN;
    let mut sector = [0; SECTOR_LEN as usize];
    random.fill_bytes(&mut sector);
    edit(log, |file| file.write_all_at(&sector, at))?;
    Ok(format!(
        "{SECTOR_LEN} bytes of {} from byte {at} are random",
        log.name()
    ))
}

fn edit(log: &SyncedLog, change: impl FnOnce(File) -> std::io::Result<()>) -> Result<()> {
    let file = File::options().read(true).write(true).open(&log.path);
    file.and_then(change)
        .map_err(RigError::system(log.path.display().to_string()))
}

/// Removes the node from the cluster, and lets a new one join at its place.
async fn replace(cluster: &mut Cluster, place: u64) -> Result<Outcome> {
    cluster.node(place).kill();
    let old = cluster.remove_member(place).await?;
    let settings = cluster.node(place).settings.clone();
    cluster.node(place).wipe()?;
    // The new node must not be among the nodes through which it joins.
    drop(cluster.take(place));
    let node = cluster.add_joining(place, None, false)?;
    node.settings = settings;
    node.start()?;
    node.wait_until_it_serves(RECOVERY_TIMEOUT).await?;
    let member = cluster.wait_for_member(place, |member| {
        member.is_some_and(|member| member.voter && member.ready)
    });
    Ok(Outcome::Installed(format!(
        "node {} joined at the place of node {}",
        member.await?.map_or(0, |member| member.id),
        old.unwrap_or(0)
    )))
}
