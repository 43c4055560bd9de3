//! This node's disk: the looks at it, and what it admits.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use hearth_storage::{Command, DiskSpace, Home, Reserve, WriteCost};

use super::claims::{Claim, Claims, len_of};
use crate::config::{DiskLimits, StorageLocation};
use crate::error::ReadError;
use crate::rpc::message::{DiskNews, Level, Verdict};
use crate::time::Moment;
use crate::types::NumberedCommand;

/// Maximum age of the last look at the disk when a write arrives. A write after that triggers another look,
/// because a disk may be filled within a moment.
const LOOK_AGE_MAX: Duration = Duration::from_millis(10);

/// Maximum number of bytes that may be written between two looks.
const UNSEEN_LEN_MAX: u64 = 1 << 20;

/// The longest time that a leader's verdict stays in force on another node without being repeated.
pub(super) const VERDICT_DURATION_MAX: Duration = Duration::from_secs(5);

/// The longest time that a read waits on a stalled node. It succeeds only if the refused entries were not committed.
const STALLED_READ_DURATION_MAX: Duration = Duration::from_millis(500);

/// Free bytes below which not even leases expire.
const EXPIRY_FREE_MIN: u64 = 256 << 10;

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
    pub(super) limits: DiskLimits,
    /// The data directory, or the folder of the file with the names. `None` for a store in memory.
    data_dir: Option<PathBuf>,
    /// The store, if it is one over a file. The disk outlives it, and must not keep the file open.
    file_store: Option<Weak<dyn Home>>,
    claims: Claims,
    /// True if log entries were refused that the others may have committed, and the disk has been full since.
    pub(super) is_stalled: AtomicBool,
    /// The same as [`Local::level`], readable without the lock.
    level: AtomicU8,
    /// True if [`Shared::verdict`] is not open.
    refuses: AtomicBool,
    /// Number of bytes that were admitted since the last look.
    unseen_len: AtomicU64,
    /// The last look.
    looked: Moment,
    local: Mutex<Local>,
    pub(super) shared: Mutex<Shared>,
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
pub(super) struct Shared {
    /// The verdict in force on this node.
    verdict: Verdict,
    /// The term, the verdict and the arrival of the leader's last message.
    pub(super) heard: Option<(u64, Verdict, Instant)>,
}

impl Disk {
    /// Opens the disk of a store that needs no particular room.
    #[cfg(test)]
    pub(crate) fn open(storage: &StorageLocation, limits: DiskLimits) -> Arc<Self> {
        Self::open_for(None, storage, limits)
    }

    /// Opens the disk of a replica whose storage is open. Looks once.
    pub(super) fn open_for(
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
                let folder = file.parent().filter(|folder| !folder.is_empty());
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
        if self.file_store.is_none() {
            return self.admits(command);
        }
        // Such a store has no reserve, so even a look of a moment ago would admit a write that then stops this node.
        if claim.is_empty() {
            self.look();
        }
        self.admits(command)?;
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
    pub(super) fn admits(&self, command: &Command) -> Result<(), String> {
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

    /// Returns true if [`Self::takes_entries`] refuses entries.
    pub(crate) fn is_full(&self) -> bool {
        self.count(0);
        self.level() >= Level::Full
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

    /// Returns true unless the log entry of an expiry may fail for lack of room, which would stop this node. No verdict
    /// holds it back. A store over a file has neither its log nor leased names on the disk.
    pub(crate) fn has_room_for_expiry(&self) -> bool {
        let has_room = |space: DiskSpace| space.free >= EXPIRY_FREE_MIN;
        self.file_store.is_some() || self.look().is_none_or(has_room)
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
    pub(super) fn news(&self, term: u64, verdict: Option<Verdict>) -> DiskNews {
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
    pub(super) fn look(&self) -> Option<DiskSpace> {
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
    pub(super) fn follow(&self) {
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

    pub(super) fn put_in_force(&self, shared: &mut Shared, verdict: Verdict) {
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

    pub(super) fn place(&self) -> String {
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

/// Formats a number of bytes for operators.
fn bytes(len: u64) -> String {
    match len {
        0..10_000 => format!("{len} bytes"),
        10_000..10_000_000 => format!("{} kB", len / 1000),
        10_000_000..10_000_000_000 => format!("{} MB", len / 1_000_000),
        _ => format!("{} GB", len / 1_000_000_000),
    }
}
