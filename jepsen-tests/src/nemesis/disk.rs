//! Faults of a node's disk: no space left, and calls that fail with an I/O error.
//!
//! | nemesis | guarantee that is checked |
//! |---|---|
//! | `disk-full` | the node raises an alarm and goes on reading; it clears the alarm once there is space again |
//! | `failed-sync`, `failed-write` | the node stops and reports the error, because written data may be lost |

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::choice::{Rotation, Victims};
use super::{Attempt, Needs, Nemesis, Outcome, skip};
use crate::cluster::{Cluster, RECOVERY_TIMEOUT, until};
use crate::error::Result;
use crate::shim::Calls;
use crate::volume::Volume;

/// The longest wait for a node to make the call that is to fail.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Limit on the time until a node has ended after a failed call. It only ends a hang.
const EXIT_TIMEOUT: Duration = crate::cluster::RECOVERY_TIMEOUT;

/// The free space that a full disk has left, in bytes. On the 512 MB of a run's volumes, a node reports less than
/// 45 MB as low and less than 5 MB as full.
const FREE_LENS: [u64; 4] = [30 << 20, 15 << 20, 3 << 20, 0];

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    let failed = |name, about, calls| -> Box<dyn Nemesis> {
        Box::new(FailedCall {
            name,
            about,
            calls,
            failed: None,
        })
    };
    vec![
        Box::new(DiskFull::default()),
        failed(
            "failed-sync",
            "a sync of a node's files fails; the node must stop, and loses its unsynced data",
            Calls::Sync,
        ),
        failed(
            "failed-write",
            "a write to a node's files fails; the node must stop, and loses its unsynced data",
            Calls::Write,
        ),
    ]
}

/// Fills the file systems of some nodes.
#[derive(Debug, Default)]
struct DiskFull {
    free_lens: Rotation,
    filled: Vec<u64>,
}

impl Nemesis for DiskFull {
    fn name(&self) -> &'static str {
        "disk-full"
    }

    fn about(&self) -> &'static str {
        "another program fills the disks of some nodes"
    }

    fn needs(&self) -> Needs {
        Needs {
            volumes: true,
            ..Needs::default()
        }
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.fill(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.filled.clone()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move {
            let filled = std::mem::take(&mut self.filled);
            clear(cluster, &filled).await.into()
        })
    }
}

impl DiskFull {
    async fn fill(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        let free_len = self.free_lens.next_of(FREE_LENS, random);
        for place in Victims::draw_one_of(&Victims::ANY, cluster, random).await? {
            let Some(volume) = cluster.node(place).volume() else {
                let reason = Volume::why_not();
                return Err(skip(reason.unwrap_or_else(|| {
                    "the nodes of this run have no file systems of their own".into()
                })));
            };
            self.filled.push(place);
            volume.fill(free_len)?;
        }
        let mut ended = Vec::new();
        for &place in &self.filled {
            let raised = until("an alarm", crate::cluster::RECOVERY_TIMEOUT, || async {
                if !crate::node::is_alive(cluster.run(), place) {
                    return Ok(false);
                }
                let alarms = alarms(cluster, place).await?;
                let is_raised = !alarms.is_empty();
                is_raised
                    .then_some(true)
                    .ok_or_else(|| "no alarm".to_owned())
            });
            let error = match raised.await {
                Ok(true) => continue,
                Ok(false) => "it has exited".to_owned(),
                Err(error) => error.to_string(),
            };
            let node = cluster.node(place);
            if node.is_running() {
                return Ok(Outcome::Broken(format!(
                    "node {place} raises no alarm with {free_len} bytes free: {error}"
                )));
            }
            // The disk filled up faster than the node checks it. The node must report that when it ends.
            if !node.log_tail(5).contains("No space left on device") {
                return Ok(Outcome::Broken(format!(
                    "node {place} ended with {free_len} bytes free without reporting why: {}",
                    node.log_tail(5)
                )));
            }
            ended.push(place);
        }
        let mut text = format!("nodes {:?} with {free_len} bytes free", self.filled);
        if !ended.is_empty() {
            text += &format!("; {ended:?} stopped because of it");
        }
        Ok(Outcome::Installed(text))
    }
}

/// Returns the alarms that a node raises for itself.
///
/// # Errors
/// The reason as text, if the node does not answer.
async fn alarms(cluster: &Cluster, place: u64) -> std::result::Result<Vec<String>, String> {
    let status = cluster.status_at(place).await;
    let status = status.map_err(|error| error.to_string())?;
    let is_own = |id: u64| Some(id) == status.answered_by;
    let own = status.members.iter().find(|member| is_own(member.id));
    let own = own.ok_or("it is not a member")?;
    Ok(own.alarms.clone())
}

/// Frees the space again, starts the nodes that have stopped, and waits until no node raises an alarm.
async fn clear(cluster: &mut Cluster, places: &[u64]) -> Result<Outcome> {
    for &place in places {
        if let Some(volume) = cluster.node(place).volume() {
            volume.clear()?;
        }
    }
    cluster.start(places)?;
    for &place in places {
        let cleared = until("the end of the alarm", RECOVERY_TIMEOUT, || async {
            let alarms = alarms(cluster, place).await?;
            let is_cleared = alarms.is_empty();
            is_cleared.then_some(()).ok_or_else(|| alarms.join("; "))
        });
        if let Err(error) = cleared.await {
            return Ok(Outcome::Broken(format!("node {place}: {error}")));
        }
    }
    Ok(Outcome::Installed(
        "there is space again, and the alarms are cleared".into(),
    ))
}

/// Makes one call on a node's files fail.
#[derive(Debug)]
struct FailedCall {
    name: &'static str,
    about: &'static str,
    calls: Calls,
    failed: Option<u64>,
}

impl Nemesis for FailedCall {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn needs(&self) -> Needs {
        Needs {
            shims: true,
            ..Needs::default()
        }
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a> {
        Box::pin(async move { self.fail(cluster, random).await.into() })
    }

    fn nodes(&self) -> Vec<u64> {
        self.failed.into_iter().collect()
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async move {
            let Some(place) = self.failed.take() else {
                return Outcome::nothing_to_heal();
            };
            let started = cluster.start(&[place]);
            let outcome = |()| Outcome::Installed(format!("node {place} started"));
            started.map(outcome).into()
        })
    }
}

impl FailedCall {
    async fn fail(&mut self, cluster: &mut Cluster, random: &mut SmallRng) -> Result<Outcome> {
        let running = cluster.running();
        let &place = running.choose(random).ok_or_else(|| skip("no node runs"))?;
        let node = cluster.node(place);
        if let Some(reason) = node.why_no_shims() {
            return Err(skip(reason));
        }
        let failed_before = node.failed_calls().len();
        let log_len = node.log_len();
        node.fail_once(self.calls)?;
        self.failed = Some(place);
        let failed = until("a call that fails", DETECTION_TIMEOUT, || async {
            let failed = node.failed_calls().split_off(failed_before);
            (!failed.is_empty()).then_some(failed).ok_or(String::new())
        });
        let Ok(failed) = failed.await else {
            // The node may have had nothing to write, or may write at this moment.
            node.fail_no_more();
            return Ok(Outcome::Indeterminate(format!(
                "node {place} made no such call for {} s",
                DETECTION_TIMEOUT.as_secs()
            )));
        };
        let ended = node.wait_for_end(EXIT_TIMEOUT).await;
        node.fail_no_more();
        let status = match ended {
            Ok(status) => status,
            Err(error) => {
                return Ok(Outcome::Broken(format!(
                    "node {place} goes on after {failed:?}: {error}"
                )));
            }
        };
        let log = node.log_since(log_len);
        if status.success() || !log.contains("Input/output error") || log.contains("panicked") {
            return Ok(Outcome::Broken(format!(
                "node {place} ended with {status} after {failed:?} without reporting why: {}",
                node.log_tail(5)
            )));
        }
        let lost = node.lose_unsynced()?;
        Ok(Outcome::Installed(format!(
            "node {place} ended with {status} after {failed:?}; {} bytes lost",
            lost.cut_len
        )))
    }
}
