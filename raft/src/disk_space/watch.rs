//! The task that watches the disk: it tells the members the leader's decision, hands over, and shortens the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use hearth_storage::Home;

use super::decision::decide;
use super::disk::Disk;
use crate::config::{StorageLocation, Tuning};
use crate::environment::spawn_blocking;
use crate::node::{Node, SUCCESSOR_PATIENCE};
use crate::rpc::message::{DiskNews, Level, Verdict};
use crate::types::TypeConfig;

/// Interval, in looks, at which a leader asks the other members while all disks are fine.
const CALM_LOOKS: u32 = 4;

/// The longest time that a leader whose disk is low looks for another leader before it refuses writes, and the
/// shortest time between two attempts to hand over.
const HAND_OVER_DURATION_MAX: Duration = Duration::from_secs(3);

/// Timeout of the request for a member's disk status.
const DISK_NEWS_DURATION_MAX: Duration = Duration::from_secs(1);

/// Interval at which the log is shortened while the disk is not fine.
const RELIEF_INTERVAL: Duration = Duration::from_secs(10);

/// Limit on the wait for the snapshot that allows the log to be purged.
const SNAPSHOT_DURATION_MAX: Duration = Duration::from_secs(1);

/// Number of bytes of log, approximately, that are kept for members that lag behind while the disk is not fine.
const KEPT_LOG_LEN: u64 = 16 << 20;

/// Maximum number of log entries that are kept for these members.
const KEPT_LOG_ENTRIES: u64 = 1000;

/// Opens the disk of a replica and starts to watch it.
pub(crate) fn start(
    storage: &StorageLocation,
    tuning: &Tuning,
    node: Node,
    store: Arc<dyn Home>,
    tasks: &mut JoinSet<()>,
) -> Arc<Disk> {
    let disk = Disk::open_for(Some(&store), storage, tuning.disk.clone());
    let watch = Watch {
        disk: Arc::clone(&disk),
        node,
        store,
        flush_len: tuning.rocks.write_buffer_len as u64,
    };
    tasks.spawn(watch.run());
    disk
}

/// The task that looks at the disk while the replica runs, and acts on the result.
struct Watch {
    disk: Arc<Disk>,
    node: Node,
    store: Arc<dyn Home>,
    /// Maximum number of bytes of the memtables.
    flush_len: u64,
}

/// The state of the watch between two looks.
#[derive(Default)]
struct Memory {
    looks: u32,
    others: BTreeMap<u64, DiskNews>,
    /// The time since which the disk of this leader has not been fine.
    low_since: Option<Instant>,
    handed_over_at: Option<Instant>,
    relieved_at: Option<Instant>,
}

impl Watch {
    /// Runs the watch. Never returns.
    async fn run(self) {
        let mut memory = Memory::default();
        let mut roles = self.node.roles.clone();
        loop {
            self.disk.look();
            self.speak(&mut memory).await;
            if self.disk.level() > Level::Fine {
                self.relieve(&mut memory).await;
            }
            tokio::select! {
                () = tokio::time::sleep(self.disk.limits.look_interval) => {}
                // A new leader broadcasts its decision at once.
                changed = roles.changed() => if changed.is_err() {
                    // Raft has ended, and its own watcher acts on that.
                    return std::future::pending().await;
                }
            }
        }
    }

    /// As leader, decides about all disks, tells the other members, and asks for the state of theirs. On any
    /// other node, follows the leader's decision.
    async fn speak(&self, memory: &mut Memory) {
        let metrics = self.node.metrics();
        let (term, membership) = (metrics.current_term, metrics.membership_config.membership());
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let members: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
        let disk = &self.disk;
        if metrics.current_leader != Some(self.node.id()) {
            *memory = Memory {
                relieved_at: memory.relieved_at,
                ..Memory::default()
            };
            disk.follow();
            return;
        }
        // A leader has all that is committed.
        disk.is_stalled.store(false, Ordering::Release);
        let now = Instant::now();
        memory.low_since = match disk.level() {
            Level::Fine => None,
            _ => memory.low_since.or(Some(now)),
        };
        let patient = memory
            .low_since
            .is_none_or(|since| now.duration_since(since) < HAND_OVER_DURATION_MAX);
        memory.others.retain(|id, _| members.contains(id));
        let own = disk.news(term, None);
        let decision = decide(self.node.id(), &own, &voters, &memory.others, patient);
        self.enact(&decision.verdict);

        let calm = decision.verdict == Verdict::Open && own.level == Level::Fine;
        memory.looks = memory.looks.wrapping_add(1);
        if !calm || memory.looks.is_multiple_of(CALM_LOOKS) || memory.others.is_empty() {
            let news = DiskNews {
                verdict: Some(decision.verdict.clone()),
                ..own.clone()
            };
            let others = members.iter().filter(|&&id| id != self.node.id());
            let asked = others.map(|&id| {
                let asked = self
                    .node
                    .peers
                    .call(id, news.clone(), DISK_NEWS_DURATION_MAX);
                async move { (id, asked.await) }
            });
            for (id, answer) in futures::future::join_all(asked).await {
                match answer {
                    Ok(answer) => memory.others.insert(id, answer),
                    Err(_) => memory.others.remove(&id),
                };
            }
            let decision = decide(self.node.id(), &own, &voters, &memory.others, patient);
            self.enact(&decision.verdict);
            self.hand_over(decision.eligible, memory).await;
        }
    }

    fn enact(&self, verdict: &Verdict) {
        let mut shared = self.disk.shared.lock();
        shared.heard = None;
        self.disk.put_in_force(&mut shared, verdict.clone());
    }

    /// Hands leadership over to one of the eligible voters.
    async fn hand_over(&self, eligible: Vec<u64>, memory: &mut Memory) {
        let is_recent = |at: Instant| at.elapsed() < HAND_OVER_DURATION_MAX;
        if eligible.is_empty() || memory.handed_over_at.is_some_and(is_recent) {
            return;
        }
        let Some(successor) = self.node.successor(eligible, DISK_NEWS_DURATION_MAX).await else {
            return;
        };
        tracing::warn!(successor, "disk nearly full: transferring leadership");
        let term = self.node.metrics().current_term;
        let next = self.node.hand_over_to(successor, term);
        // Nothing is proposed meanwhile. The next look finds out who leads.
        let _ = tokio::time::timeout(SUCCESSOR_PATIENCE, next).await;
        memory.handed_over_at = Some(Instant::now());
    }

    /// Shortens the log, and frees the disk space that only the purged entries needed.
    async fn relieve(&self, memory: &mut Memory) {
        let now = Instant::now();
        if memory
            .relieved_at
            .is_some_and(|at| now.duration_since(at) < RELIEF_INTERVAL)
        {
            return;
        }
        memory.relieved_at = Some(now);
        let stats = self.store.log().stats();
        let entry_len = stats.entry_len / stats.entry_count.max(1);
        let kept = (KEPT_LOG_LEN / entry_len.max(1)).clamp(16, KEPT_LOG_ENTRIES);
        let metrics = self.node.metrics();
        let applied = metrics.last_applied.map_or(0, |id| id.index);
        let snapshot = metrics.snapshot.map_or(0, |id| id.index);
        let upto = applied.saturating_sub(kept);
        // A snapshot costs nothing here, and the log cannot be purged without one. If it is still missing after
        // the wait, the next round finds it.
        if snapshot < upto && self.node.raft.trigger().snapshot().await.is_ok() {
            let built = |metrics: &openraft::RaftMetrics<TypeConfig>| {
                metrics.snapshot.is_some_and(|id| id.index >= upto)
            };
            let wait = self.node.raft.wait(Some(SNAPSHOT_DURATION_MAX));
            let _ = wait
                .metrics(built, "a snapshot to purge the log up to")
                .await;
        }
        if upto > 0 {
            let _ = self.node.raft.trigger().purge_log(upto).await;
        }
        // `free_logs` takes room before it frees any. A new log that finds no room to preallocate, as the old
        // one did, is worse than an old log that stays.
        let room = self.disk.free().unwrap_or(0);
        if room < self.flush_len.saturating_mul(4) {
            return;
        }
        let store = Arc::clone(&self.store);
        let freed = spawn_blocking(move || store.free_logs(room / 2)).await;
        if let Ok(Err(error)) = freed {
            tracing::warn!(%error, "cannot flush the memtables");
        }
    }
}
