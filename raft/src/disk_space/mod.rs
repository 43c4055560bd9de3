//! The watch over free disk space, which reacts before the disk is full.
//!
//! A failed write is the end of a node, because nothing that follows it could be trusted. A node must therefore
//! not run into the end of its disk. It looks at the free space several times a second, and after many bytes
//! were written. There are three levels, each with hysteresis:
//!
//! | level | condition | effect |
//! |---|---|---|
//! | fine | | none |
//! | low | free < min(512 MiB, 10 %) | an alarm, and the log is shortened |
//! | full | free < half the reserve | no commands of its clients are taken, and on a follower no log entries |
//!
//! A leader whose disk is low hands over to a voter whose disk is fine. If it finds no other leader in time, or
//! if no majority of the voters is fine, it accepts only removals from clients. If no majority has room for more
//! log entries, nothing is taken. Each level ends by itself when there is room again.
//!
//! Reads need no room. But a follower that has refused log entries is *stalled*: it lacks writes that the others have
//! acknowledged, so it cannot answer linearizable reads, and is not ready.
//!
//! A store that writes its file anew for each batch needs room for that copy: its disk is full below one copy, and low
//! below two. On all stores over files, each write must also fit by itself (see [`claims`]).
//!
//! The *reserve* is a preallocated file beside the database. It is released when another program fills the disk
//! to the last byte, so that there is room for removals then, and taken back when there is room again.
//!
//! The leader decides what the cluster takes from clients; a follower's disk matters only if no majority has
//! room. It tells all members, so that each refuses its own clients at once.

mod claims;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use hearth_storage::{Command, DiskSpace, Home, Reserve, WriteCost};

use self::claims::{Claim, Claims};
use crate::config::{DiskLimits, StorageLocation, Tuning};
use crate::environment::spawn_blocking;
use crate::error::ReadError;
use crate::node::Node;
use crate::rpc::message::{DiskNews, Level, Verdict};
use crate::time::Moment;
use crate::types::{NumberedCommand, TypeConfig};

/// Maximum age of the last look at the disk when a write arrives. A write after that triggers another look,
/// because a disk may be filled within a moment.
const LOOK_AGE_MAX: Duration = Duration::from_millis(10);

/// Maximum number of bytes that may be written between two looks.
const UNSEEN_LEN_MAX: u64 = 1 << 20;

/// Interval, in looks, at which a leader asks the other members while all disks are fine.
const CALM_LOOKS: u32 = 4;

/// The longest time that a leader's verdict stays in force on another node without being repeated.
const VERDICT_DURATION_MAX: Duration = Duration::from_secs(5);

/// The longest time that a leader whose disk is low looks for another leader before it refuses writes, and the
/// shortest time between two attempts to hand over.
const HAND_OVER_DURATION_MAX: Duration = Duration::from_secs(3);

/// Timeout of the request for a member's disk status.
const DISK_NEWS_DURATION_MAX: Duration = Duration::from_secs(1);

/// The longest time that a read waits on a stalled node. It succeeds only if the refused entries were not committed.
const STALLED_READ_DURATION_MAX: Duration = Duration::from_millis(500);

/// Interval at which the log is shortened while the disk is not fine.
const RELIEF_INTERVAL: Duration = Duration::from_secs(10);

/// Limit on the wait for the snapshot that allows the log to be purged.
const SNAPSHOT_DURATION_MAX: Duration = Duration::from_secs(1);

/// Number of bytes of log, approximately, that are kept for members that lag behind while the disk is not fine.
const KEPT_LOG_LEN: u64 = 16 << 20;

/// Maximum number of log entries that are kept for these members.
const KEPT_LOG_ENTRIES: u64 = 1000;

impl DiskLimits {
    fn low(&self, total: u64) -> u64 {
        let share = u128::from(total) * u128::from(self.low_percent) / 100;
        u64::try_from(share).map_or(self.low_len_max, |share| share.min(self.low_len_max))
    }

    fn reserve(&self, total: u64) -> u64 {
        self.reserve_len_max.min(self.low(total) / 4)
    }

    fn full(&self, total: u64) -> u64 {
        self.reserve(total) / 2
    }

    /// Returns the level of a disk that was at `before`. `missing` is the number of bytes of the reserve that
    /// will be taken when there is room. They do not count as free.
    fn level(&self, before: Level, space: DiskSpace, missing: u64) -> Level {
        // Leaving a level takes a quarter more free bytes than entering it.
        let below = |limit: u64, inside: bool| {
            if inside {
                limit.saturating_add(limit / 4)
            } else {
                limit
            }
        };
        let full = below(self.full(space.total), before == Level::Full);
        let low = below(self.low(space.total), before != Level::Fine);
        if space.free < full {
            Level::Full
        } else if space.free.saturating_sub(missing) < low {
            Level::Low
        } else {
            Level::Fine
        }
    }
}

impl Level {
    /// Returns the level of a disk on which each write takes `write_len` bytes.
    fn for_writes(write_len: u64, free: u64) -> Self {
        match free.checked_div(write_len) {
            Some(0) => Self::Full,
            Some(1) => Self::Low,
            _ => Self::Fine,
        }
    }

    fn of(number: u8) -> Self {
        match number {
            0 => Self::Fine,
            1 => Self::Low,
            _ => Self::Full,
        }
    }
}

impl Verdict {
    fn admits(&self, command: &Command) -> Result<(), String> {
        match self {
            Self::Open => Ok(()),
            Self::RemovalsOnly(_) if command.is_removal() => Ok(()),
            Self::RemovalsOnly(reason) | Self::Nothing(reason) => Err(reason.clone()),
        }
    }
}

/// This node's disk, and the cluster's decision that follows from all disks.
pub(crate) struct Disk {
    limits: DiskLimits,
    /// The data directory, or the folder of the file with the names. `None` for a store in memory.
    data_dir: Option<PathBuf>,
    /// The store, if it is one over a file. The disk outlives it, and must not keep the file open.
    file_store: Option<Weak<dyn Home>>,
    claims: Claims,
    /// True if log entries were refused that the others may have committed, and the disk has been full since.
    is_stalled: AtomicBool,
    /// The same as [`Local::level`], readable without the lock.
    level: AtomicU8,
    /// True if [`Shared::verdict`] is not open.
    refuses: AtomicBool,
    /// Number of bytes that were admitted since the last look.
    unseen_len: AtomicU64,
    /// The last look.
    looked: Moment,
    local: Mutex<Local>,
    shared: Mutex<Shared>,
}

#[derive(Debug)]
struct Local {
    level: Level,
    space: Option<DiskSpace>,
    /// The cost of the next write to a store over a file.
    cost: Option<WriteCost>,
    reserve: Option<Reserve>,
    /// True if the last look failed, which has been logged.
    blind: bool,
}

impl Local {
    /// Returns the bytes that every write takes while it lasts.
    fn write_len(&self) -> u64 {
        self.cost.as_ref().map_or(0, |cost| cost.write_len)
    }
}

#[derive(Debug, Default)]
struct Shared {
    /// The verdict in force on this node.
    verdict: Verdict,
    /// The term, the verdict and the arrival of the leader's last message.
    heard: Option<(u64, Verdict, Instant)>,
}

impl Disk {
    /// Opens the disk of a store that needs no particular room.
    #[cfg(test)]
    pub(crate) fn open(storage: &StorageLocation, limits: DiskLimits) -> Arc<Self> {
        Self::open_for(None, storage, limits)
    }

    /// Opens the disk of a replica whose storage is open. Looks once.
    fn open_for(
        store: Option<&Arc<dyn Home>>,
        storage: &StorageLocation,
        limits: DiskLimits,
    ) -> Arc<Self> {
        let room = store.and_then(|store| store.room());
        let file_store = store.filter(|_| room.is_some()).map(Arc::downgrade);
        let data_dir = match storage {
            StorageLocation::Memory | StorageLocation::Custom(_) => None,
            StorageLocation::Rocks(data_dir) => Some(data_dir.clone()),
            StorageLocation::Sql(file) | StorageLocation::Dbm(file) => {
                let folder = file
                    .parent()
                    .filter(|folder| !folder.as_os_str().is_empty());
                Some(folder.unwrap_or(Path::new(".")).to_owned())
            }
        };
        // A link may lead to another disk.
        let data_dir = room.map(|room| room.cost.folder.to_path_buf()).or(data_dir);
        // Only a data directory is a place for a file that nobody asked for.
        let reserve = storage.data_dir().map(Reserve::new);
        let disk = Self {
            limits,
            data_dir,
            file_store,
            claims: Claims::default(),
            is_stalled: AtomicBool::new(false),
            level: AtomicU8::new(Level::Fine as u8),
            refuses: AtomicBool::new(false),
            unseen_len: AtomicU64::new(0),
            looked: Moment::default(),
            local: Mutex::new(Local {
                level: Level::Fine,
                space: None,
                cost: None,
                reserve,
                blind: false,
            }),
            shared: Mutex::default(),
        };
        disk.look();
        Arc::new(disk)
    }

    /// Returns an empty claim to room. A writer holds it until its commands are applied.
    pub(crate) fn claim(&self) -> Claim<'_> {
        self.claims.begin()
    }

    /// Checks that a command of one of this node's clients may be proposed, and adds the room for it to `claim`.
    ///
    /// # Errors
    /// The reason for the refusal, for operators.
    pub(crate) fn admits_within(
        &self,
        command: &Command,
        claim: &mut Claim<'_>,
    ) -> Result<(), String> {
        self.admits(command)?;
        if self.file_store.is_none() {
            return Ok(());
        }
        let local = self.local.lock();
        let (Some(cost), Some(space)) = (&local.cost, local.space) else {
            return Ok(());
        };
        claim.add(command, cost, space.free).map_err(|needed| {
            let smaller = if command.is_removal() && cost.len_for(1) <= space.free {
                ", or remove the names one at a time"
            } else {
                ""
            };
            format!(
                "{} has {} free, and the writes in progress may need {} for a journal or a copy of the file; free \
                 some space there or enlarge the file system{smaller}",
                self.place(),
                bytes(space.free),
                bytes(needed),
            )
        })
    }

    /// Checks a command against the verdict in force.
    fn admits(&self, command: &Command) -> Result<(), String> {
        self.count(len_of(command));
        if !self.refuses.load(Ordering::Acquire) {
            return Ok(());
        }
        self.shared.lock().verdict.admits(command)
    }

    /// Checks that a leader may propose the whole of this list from another node. A list that is proposed
    /// `again`, and may be in a log, passes unless nothing is taken from clients: its sender cannot give it up,
    /// and it would hold back removals behind it.
    ///
    /// # Errors
    /// The reason for the refusal, for operators.
    pub(crate) fn admits_all(&self, list: &[NumberedCommand], again: bool) -> Result<(), String> {
        self.count(list.iter().map(|numbered| len_of(&numbered.command)).sum());
        if !self.refuses.load(Ordering::Acquire) {
            return Ok(());
        }
        let shared = self.shared.lock();
        if again && matches!(shared.verdict, Verdict::RemovalsOnly(_)) {
            return Ok(());
        }
        list.iter()
            .try_for_each(|numbered| shared.verdict.admits(&numbered.command))
    }

    /// Checks that this node can take log entries of `len` bytes from its leader.
    ///
    /// # Errors
    /// The reason for the refusal, for operators.
    pub(crate) fn takes_entries(&self, len: u64) -> Result<(), String> {
        self.count(len);
        if self.level() < Level::Full {
            return Ok(());
        }
        // While no majority has room, nothing is committed without this node.
        if !matches!(self.shared.lock().heard, Some((_, Verdict::Nothing(_), _))) {
            self.is_stalled.store(true, Ordering::Release);
        }
        Err(self.alarm())
    }

    /// Returns true if this node lacks log entries because its disk is full.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Acquire)
    }

    /// Returns how much of `timeout` a read should wait. On a stalled node its client had better ask another one.
    pub(crate) fn patience(&self, timeout: Duration) -> Duration {
        if self.is_stalled() {
            timeout.min(STALLED_READ_DURATION_MAX)
        } else {
            timeout
        }
    }

    /// Names this disk as the reason for a read that has failed on a stalled node.
    pub(crate) fn explain(&self, error: ReadError) -> ReadError {
        match error {
            ReadError::NoQuorum(_) if self.is_stalled() => ReadError::NoQuorum(self.alarm()),
            error => error,
        }
    }

    /// Checks that there is room for `len` bytes at once, such as those of a snapshot. Looks at the disk.
    ///
    /// # Errors
    /// The reason for the refusal, for operators.
    pub(crate) fn has_room_for(&self, len: u64) -> Result<(), String> {
        let space = self.look();
        let Some(space) = space else { return Ok(()) };
        // Compaction of the new data needs as much room again.
        let needed = len
            .saturating_mul(2)
            .saturating_add(self.limits.full(space.total));
        if space.free >= needed {
            return Ok(());
        }
        Err(format!(
            "{} has {} free, a snapshot needs {}; free some space there",
            self.place(),
            bytes(space.free),
            bytes(needed),
        ))
    }

    /// Returns the level of this node's disk.
    pub(crate) fn level(&self) -> Level {
        Level::of(self.level.load(Ordering::Acquire))
    }

    /// Returns the free bytes on the disk with the data at the last look. `None` for a store in memory.
    pub(crate) fn free(&self) -> Option<u64> {
        self.local.lock().space.map(|space| space.free)
    }

    /// Returns the condition that needs an operator's attention: that of this node's disk, or else a refusal of
    /// writes because of other disks. Each of those is an alarm of its own node as well.
    pub(crate) fn alarms(&self) -> Vec<String> {
        if self.level() > Level::Fine {
            return vec![self.alarm()];
        }
        match &self.shared.lock().verdict {
            Verdict::Open => Vec::new(),
            Verdict::RemovalsOnly(reason) | Verdict::Nothing(reason) => vec![reason.clone()],
        }
    }

    /// Records the leader's message, and returns the state of this node's disk. `term` is this node's term.
    pub(crate) fn heard(&self, news: DiskNews, term: u64) -> DiskNews {
        if let Some(verdict) = news.verdict {
            let mut shared = self.shared.lock();
            let known = shared.heard.as_ref().map_or(0, |(term, ..)| *term);
            if news.term >= known.max(term) {
                shared.heard = Some((news.term, verdict, Instant::now()));
                drop(shared);
                self.follow();
            }
        }
        self.news(term, None)
    }

    /// Returns the message of this node to others.
    fn news(&self, term: u64, verdict: Option<Verdict>) -> DiskNews {
        let level = self.level();
        let alarm = if level > Level::Fine {
            self.alarm()
        } else {
            String::new()
        };
        DiskNews {
            term,
            level,
            alarm,
            verdict,
        }
    }

    fn count(&self, len: u64) {
        if self.data_dir.is_none() {
            return;
        }
        let unseen = self.unseen_len.fetch_add(len, Ordering::Relaxed) + len;
        let age = self.looked.age();
        if unseen > UNSEEN_LEN_MAX || age.is_none_or(|age| age >= LOOK_AGE_MAX) {
            self.look();
        }
    }

    /// Looks at the disk now, with one or two system calls. `None` for a store in memory, or if the free space
    /// was never known.
    fn look(&self) -> Option<DiskSpace> {
        let data_dir = self.data_dir.as_deref()?;
        self.unseen_len.store(0, Ordering::Relaxed);
        self.looked.set();
        let file_store = self.file_store.as_ref().and_then(Weak::upgrade);
        let mut local = self.local.lock();
        let found = match file_store.as_ref().and_then(|store| store.room()) {
            Some(room) => {
                local.cost = Some(room.cost);
                Ok(room.space)
            }
            None => DiskSpace::of(data_dir),
        };
        let mut space = match found {
            Ok(space) => space,
            Err(error) => {
                if !local.blind {
                    tracing::warn!(
                        data_dir = %data_dir.display(), %error,
                        "cannot read the free disk space"
                    );
                }
                local.blind = true;
                return local.space;
            }
        };
        local.blind = false;
        let wanted = self.limits.reserve(space.total);
        let mut held = local.reserve.as_ref().map_or(wanted, Reserve::len);
        if space.free < self.limits.full(space.total)
            && held > 0
            && let Some(reserve) = &local.reserve
        {
            match reserve.release() {
                Ok(()) => {
                    held = 0;
                    space = DiskSpace::of(data_dir).unwrap_or(space);
                }
                Err(error) => tracing::warn!(%error, "cannot release the disk reserve"),
            }
        }
        let before = local.level;
        let level = self
            .limits
            .level(before, space, wanted.saturating_sub(held))
            .max(Level::for_writes(local.write_len(), space.free));
        local.level = level;
        local.space = Some(space);
        if level == Level::Fine && held != wanted {
            Self::take_reserve(&mut local, wanted);
        }
        drop(local);
        self.level.store(level as u8, Ordering::Release);
        if level < Level::Full {
            self.is_stalled.store(false, Ordering::Release);
        }
        if level > before {
            tracing::error!("{}", self.alarm());
        } else if level == Level::Fine && before > Level::Fine {
            tracing::warn!(free = space.free, "{} has room again", self.place());
        }
        if level == Level::Full && before < Level::Full {
            self.follow();
        }
        Some(space)
    }

    fn take_reserve(local: &mut Local, len: u64) {
        let Some(reserve) = &local.reserve else {
            return;
        };
        let reason = match reserve.hold(len) {
            Ok(true) => return,
            Ok(false) => "the file system does not support preallocated files".to_owned(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(
            reason,
            "no disk reserve: if the disk fills up completely, even removals will fail"
        );
        local.reserve = None;
    }

    /// Puts the verdict in force that follows from the leader's last message and this node's own disk.
    fn follow(&self) {
        let mut shared = self.shared.lock();
        let heard = shared
            .heard
            .as_ref()
            .filter(|(_, _, at)| at.elapsed() < VERDICT_DURATION_MAX)
            .map(|(_, verdict, _)| verdict.clone());
        let verdict = if self.level() == Level::Full {
            // The log of this node stands still, so it would never learn the outcome of a write.
            Verdict::Nothing(self.alarm())
        } else {
            heard.unwrap_or_default()
        };
        self.put_in_force(&mut shared, verdict);
    }

    fn put_in_force(&self, shared: &mut Shared, verdict: Verdict) {
        self.refuses
            .store(verdict != Verdict::Open, Ordering::Release);
        if std::mem::discriminant(&shared.verdict) != std::mem::discriminant(&verdict) {
            match &verdict {
                Verdict::Open => tracing::info!("accepting writes again"),
                Verdict::RemovalsOnly(reason) => {
                    tracing::warn!(reason, "accepting only removals from clients");
                }
                Verdict::Nothing(reason) => {
                    tracing::warn!(reason, "accepting no writes from clients");
                }
            }
        }
        shared.verdict = verdict;
    }

    fn place(&self) -> String {
        match &self.data_dir {
            Some(data_dir) => format!("the disk of {}", data_dir.display()),
            None => "the memory".to_owned(),
        }
    }

    /// Returns a sentence with the problem of this node's disk and the remedy.
    fn alarm(&self) -> String {
        let local = self.local.lock();
        let Some(space) = local.space else {
            return format!("{} is full", self.place());
        };
        let write_len = local.write_len();
        let (what, limit) = match local.level {
            Level::Full => ("full", self.limits.full(space.total).max(write_len)),
            _ => (
                "nearly full",
                self.limits.low(space.total).max(2 * write_len),
            ),
        };
        let until = match local.level {
            Level::Full if self.is_stalled() => {
                "until then this node lacks the latest writes and cannot answer linearizable lookups: ask another node"
            }
            Level::Full => "until then nothing is written",
            _ if local.cost.is_some() => {
                "until then names can be looked up, and removed as far as there is room for that"
            }
            _ => "until then names can be looked up and removed",
        };
        format!(
            "{} is {what}: {} of {} are free, the limit is {}; free some space there or enlarge \
             the file system, {until}",
            self.place(),
            bytes(space.free),
            bytes(space.total),
            bytes(limit),
        )
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk")
            .field("folder", &self.data_dir)
            .field("level", &self.level())
            .finish_non_exhaustive()
    }
}

/// Returns the number of bytes that a command takes on disk, approximately.
fn len_of(command: &Command) -> u64 {
    let (name, uri, tags) = match (command, command.registration()) {
        (_, Some((name, uri, tags))) => (name, uri, Some(tags)),
        (
            Command::SetMetadata { name, tags } | Command::SetOwnMetadata { name, tags, .. },
            None,
        ) => (name.as_str(), "", Some(tags)),
        _ => ("", "", None),
    };
    let len = name.len() + uri.len() + tags.into_iter().flatten().map(String::len).sum::<usize>();
    // A command takes room in the log, the state and the index.
    3 * len as u64 + 256
}

/// Formats a number of bytes for operators.
fn bytes(len: u64) -> String {
    match len {
        0..10_000 => format!("{len} bytes"),
        10_000..10_000_000 => format!("{} kB", len / 1000),
        10_000_000..10_000_000_000 => format!("{} MB", len / 1_000_000),
        _ => format!("{} GB", len / 1_000_000_000),
    }
}

/// The leader's decision about all disks.
#[derive(Debug, PartialEq, Eq)]
struct Decision {
    verdict: Verdict,
    /// The eligible voters: those that could lead in place of this node. Empty if this node's disk is fine.
    eligible: Vec<u64>,
}

/// Decides as the leader. `others` are the messages of the members that have answered; only those of voters
/// count. `patient` is true while this node may still find another leader.
fn decide(
    me: u64,
    own: &DiskNews,
    voters: &BTreeSet<u64>,
    others: &BTreeMap<u64, DiskNews>,
    patient: bool,
) -> Decision {
    let of = |id: u64| if id == me { Some(own) } else { others.get(&id) };
    let known = || voters.iter().filter_map(|&id| Some((id, of(id)?)));
    let alarmed: Vec<_> = known()
        .filter(|(_, news)| news.level > Level::Fine)
        .collect();
    if alarmed.is_empty() {
        return Decision {
            verdict: Verdict::Open,
            eligible: Vec::new(),
        };
    }
    let majority = voters.len() / 2 + 1;
    let fine: Vec<u64> = known()
        .filter(|(_, news)| news.level == Level::Fine)
        .map(|(id, _)| id)
        .collect();
    let writable = known().filter(|(_, news)| news.level < Level::Full).count();
    let reason = || {
        let each = alarmed
            .iter()
            .map(|(id, news)| format!("node {id}: {}", news.alarm));
        format!("disk full: {}", each.collect::<Vec<_>>().join("; "))
    };
    let verdict = if writable < majority || own.level == Level::Full {
        Verdict::Nothing(reason())
    } else if fine.len() < majority || (own.level > Level::Fine && !patient) {
        Verdict::RemovalsOnly(reason())
    } else {
        Verdict::Open
    };
    let eligible = if own.level > Level::Fine {
        fine
    } else {
        Vec::new()
    };
    Decision { verdict, eligible }
}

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
        let mut server = self.node.raft.server_metrics();
        loop {
            self.disk.look();
            self.speak(&mut memory).await;
            if self.disk.level() > Level::Fine {
                self.relieve(&mut memory).await;
            }
            tokio::select! {
                () = tokio::time::sleep(self.disk.limits.look_interval) => {}
                // A new leader broadcasts its decision at once.
                changed = server.changed() => if changed.is_err() {
                    // Raft has ended, and its own watcher acts on that.
                    return std::future::pending().await;
                }
            }
        }
    }

    /// As leader, decides about all disks, tells the other members, and asks for the state of theirs. On any
    /// other node, follows the leader's decision.
    async fn speak(&self, memory: &mut Memory) {
        let (term, leads, voters, members, matched) = {
            let metrics = self.node.metrics();
            let membership = metrics.membership_config.membership();
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            let members: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
            let matched: BTreeMap<u64, u64> = metrics
                .replication
                .iter()
                .flatten()
                .map(|(id, log_id)| (*id, log_id.as_ref().map_or(0, |log_id| log_id.index)))
                .collect();
            let leads = metrics.current_leader == Some(self.node.id());
            (metrics.current_term, leads, voters, members, matched)
        };
        let disk = &self.disk;
        if !leads {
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
            self.hand_over(&decision.eligible, &matched, memory).await;
        }
    }

    fn enact(&self, verdict: &Verdict) {
        let mut shared = self.disk.shared.lock();
        shared.heard = None;
        self.disk.put_in_force(&mut shared, verdict.clone());
    }

    /// Hands leadership over to the eligible voter that has the most of the log.
    async fn hand_over(&self, eligible: &[u64], matched: &BTreeMap<u64, u64>, memory: &mut Memory) {
        let now = Instant::now();
        let lately = memory
            .handed_over_at
            .is_some_and(|at| now.duration_since(at) < HAND_OVER_DURATION_MAX);
        let successor = eligible
            .iter()
            .max_by_key(|&&id| matched.get(&id).copied().unwrap_or(0));
        let Some(&successor) = successor.filter(|_| !lately) else {
            return;
        };
        memory.handed_over_at = Some(now);
        tracing::warn!(successor, "disk nearly full: transferring leadership");
        // An error means that Raft has stopped, which is noticed elsewhere.
        let _ = self.node.raft.trigger().transfer_leader(successor).await;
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

#[cfg(test)]
#[path = "disk_space_test.rs"]
mod tests;
