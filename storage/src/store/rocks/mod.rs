//! RocksDB: log and state in one database, with one write-ahead log (WAL).
//!
//! | column family | key → value (each a sealed record, see [`crate::format`]) |
//! |---|---|
//! | `raft_log` | index u64, big-endian → log entry |
//! | `raft_meta` | `vote`, `identity`; `purged` → index u64, big-endian, then its record |
//! | `sm_meta` | `generation` → u64; `summary`; `meta/` + key → meta record; `removal/` + revision → a large removal that is not erased yet |
//! | `sm_events` | events of the latest changes, only if they are kept, see `history.rs` |
//! | `state_gN` | name → entry |
//! | `idx_gN` | tag, 0xFF, name → empty, not sealed; no UTF-8 text contains 0xFF, so no two pairs share a key |
//! | `created_gN` | revision of creation (index u64, position u32, big-endian), name → empty, not sealed |
//! | `extra_gN` | key → extra record |
//!
//! One WAL for all column families makes recovery simple: a crash leaves a prefix of all writes, so the state
//! is never ahead of the log. No write uses RocksDB's own `sync` option, which would stall the writers behind
//! it. One thread syncs for all writers, or a writer that is alone syncs itself (`sync.rs`).
//!
//! `N` is the generation. A snapshot is installed into the next generation, beside the present one; the switch
//! is one synced write. If a crash leaves an unfinished generation, the next start removes it.
//!
//! [`Location::Memory`] is the same code over RocksDB's in-memory environment. Only syncing is left out.

mod cache;
mod compactions;
mod data_dir;
mod data_files;
mod database;
mod engine;
mod erase;
mod folder_copy;
mod generation;
mod health;
mod history;
mod install;
mod log;
pub mod lost_writes;
mod newest_wal;
mod options;
mod record_check;
mod removals;
mod scan;
mod state;
mod sync;
mod synced;
mod tail;
mod tuning;
mod verify;
mod view;
mod wal;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use rocksdb::{ErrorKind, WriteBatch};

pub use self::data_files::DataFiles;
pub use self::folder_copy::FolderCopy;
pub use self::options::{Location, RocksOptions};
pub use self::verify::{EntryJudge, Findings};

use self::cache::EntryCache;
use self::data_dir::DataDir;
use self::database::{Database, EVENTS, Fixed, FixedFamilies, LOG, LOG_META, STATE_META};
use self::erase::{Context, Current, Eraser};
use self::history::Kept;
use self::log::{LogEnds, RocksLog};
use self::removals::Removals;
use self::sync::Syncer;
use self::synced::ForLog;
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::store::{Home, LogHome};

/// The path of a database in memory. The `rocksdb` crate creates this directory on the disk although nothing is
/// written there. It must therefore exist on every system, because most users may not create one. RocksDB
/// would not find its files again below a path that ends in a slash.
const MEMORY_PATH: &str = "/.";

/// A key of `raft_meta` that has no record, so that deleting it changes nothing.
const NO_RECORD: &[u8] = b"none";

/// A registry's data and a log in one RocksDB database. Clones are cheap and share the database.
#[derive(Clone)]
pub struct RocksStore {
    shared: Arc<Shared>,
}

/// Data shared by the clones of a store and its log.
struct Shared {
    fixed: Arc<Fixed>,
    /// Visible entries of the present generation; none that a large removal hides.
    cache: Arc<EntryCache>,
    /// Read-locked by every lookup in the database; write-locked while a snapshot takes over, or a large removal begins or
    /// ends.
    current: Arc<RwLock<Current>>,
    /// Number of the next generation that an install may use.
    next_generation: AtomicU64,
    /// Held while the state is written.
    state_writer: Arc<Mutex<()>>,
    /// The events beside the state; `None` if none are kept.
    kept: Option<Kept>,
    /// Held while the log is written, so that writes and their syncs have the same order.
    log_ends: Mutex<LogEnds>,
    appended: log::Appended,
    /// The note of the last sync, which the next append writes into the log.
    for_log: ForLog,
    syncer: Syncer,
    /// See [`RocksOptions::syncs_on_caller`].
    syncs_on_caller: bool,
    eraser: Eraser,
}

impl RocksStore {
    /// Opens a database, or creates it if there is none.
    ///
    /// # Errors
    /// [`StoreError`]: the data directory is in use, was written by a later version or is damaged, or the
    /// system reports an error.
    pub fn open(location: &Location, options: &RocksOptions) -> Result<Self, StoreError> {
        let (path, data_dir) = match location {
            Location::Memory => (PathBuf::from(MEMORY_PATH), None),
            Location::Directory(path) => {
                let path = hearth_platform::simplified(path);
                (path.to_owned(), Some(DataDir::open(path)?))
            }
        };
        let database = Arc::new(Database::open(path, data_dir, options)?);
        if !options.keeps_events && database.opened.contains(EVENTS) {
            // They would lack the changes from now on.
            database.written(database.db.drop_cf(EVENTS))?;
        }
        let fixed = Arc::new(Fixed::try_new(database, |database| {
            let events = options.keeps_events.then(|| database.family(EVENTS));
            Ok::<_, StoreError>(FixedFamilies {
                log: database.family(LOG)?,
                log_meta: database.family(LOG_META)?,
                state_meta: database.family(STATE_META)?,
                events: events.transpose()?,
            })
        })?);
        crash_point("open-recovered");
        let generation = generation::open_generation(&fixed)?;
        let next_generation = AtomicU64::new(generation.number() + 1);
        let log_ends = LogEnds::recover(&fixed)?;
        let for_log = ForLog::default();
        let record = options.sync_record.clone();
        let syncer = Syncer::start(Arc::clone(&fixed), record, for_log.clone())?;
        let removals = match Removals::load(&fixed) {
            Err(error) if options.salvages => {
                tracing::warn!(%error, "names that were removed may be shown again");
                Removals::default()
            }
            loaded => loaded?,
        };
        let kept = Kept::open(&fixed, location, options)?;
        let current = Arc::new(RwLock::new(Current {
            generation: Arc::new(generation),
            removals,
        }));
        let state_writer = Arc::new(Mutex::new(()));
        let eraser = Eraser::start(Context {
            fixed: Arc::clone(&fixed),
            current: Arc::clone(&current),
            writer: Arc::clone(&state_writer),
            pause: options.erase_pause,
        })?;
        Ok(Self {
            shared: Arc::new(Shared {
                fixed,
                cache: Arc::new(EntryCache::new(options.entry_cache_len())),
                current,
                next_generation,
                state_writer,
                kept,
                log_ends: Mutex::new(log_ends),
                appended: log::Appended::default(),
                for_log,
                syncer,
                syncs_on_caller: options.syncs_on_caller,
                eraser,
            }),
        })
    }

    /// Returns the log in the same database.
    pub fn log(&self) -> LogHome {
        Arc::new(RocksLog::new(Arc::clone(&self.shared)))
    }

    /// Registers a hook for failures, see [`Home::on_failure`].
    pub fn on_failure(&self, hook: impl FnOnce(&str) + Send + 'static) {
        self.shared.database().health.on_failure(Box::new(hook));
    }

    /// Closes the database: completes the queued jobs, syncs, writes the memtables to disk so that the next
    /// start is quick, and refuses all later writes. Blocks. The data directory is released once all clones,
    /// views and snapshots are dropped. Dropping all of them without `close` loses nothing either.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] if the store was closed before.
    pub fn close(&self) -> Result<(), StoreError> {
        let database = self.shared.database();
        database.health.check()?;
        self.shared.eraser.begin_to_stop();
        self.shared.syncer.stop();
        let flushed = self.flush_for_good();
        // This also interrupts a compaction of the eraser.
        database.db.cancel_all_background_work(true);
        self.shared.eraser.stop();
        crash_point("closed");
        flushed
    }

    fn flush_for_good(&self) -> Result<(), StoreError> {
        let database = self.shared.database();
        let _state_writer = self.shared.state_writer.lock();
        let _log_ends = self.shared.log_ends.lock();
        database.sync()?;
        let fixed = self.shared.families();
        let generation = Arc::clone(&self.shared.current().generation);
        let flushed = database
            .flush(&fixed.all())
            .and_then(|()| database.flush(&generation.families().all()));
        database.health.close();
        flushed
    }

    /// Writes the memtables to disk, so that the write-ahead logs that only they need can be deleted. For a
    /// disk that is nearly full. This takes room before it frees any: if it could take more than `len_max`
    /// bytes, nothing is done and false is returned. Blocks.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn free_logs(&self, len_max: u64) -> Result<bool, StoreError> {
        let database = self.shared.database();
        database.health.check()?;
        let generation = Arc::clone(&self.shared.current().generation);
        let fixed = self.shared.families();
        let mut len = 0;
        let families = generation.families().all().into_iter();
        for family in families.chain(fixed.all()) {
            let property = "rocksdb.cur-size-all-mem-tables";
            let found = database.db.property_int_value_cf(family, property);
            len += database.read(found)?.unwrap_or(0);
        }
        if len > len_max {
            return Ok(false);
        }
        let flush_all = || {
            for family in generation.families().all() {
                match database.db.flush_cf(family) {
                    // An install has just replaced this generation, so there is nothing to write.
                    Err(error) if error.kind() == ErrorKind::ColumnFamilyDropped => {}
                    flushed => database.written(flushed)?,
                }
            }
            database.flush(&fixed.all())
        };
        flush_all()?;
        // A column family that RocksDB was already flushing holds on to the log of that moment, although it needs
        // nothing from it. It lets go when the next log begins, which takes a write and its flush.
        let mut batch = WriteBatch::default();
        batch.delete_cf(&fixed.log_meta, NO_RECORD);
        database.write(batch)?;
        flush_all()?;
        // A deleted log takes room as long as the sync thread has it open.
        self.shared.syncer.sync()?;
        Ok(true)
    }

    /// Returns the number of large removals whose entries are hidden and not erased yet, see
    /// [`crate::removal`].
    pub fn hidden_removal_count(&self) -> usize {
        self.shared.current().removals.count()
    }

    /// Returns the bytes that the database's tables take on disk.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn table_len(&self) -> Result<u64, StoreError> {
        let database = self.shared.database();
        let files = database.read(database.db.live_files())?;
        Ok(files.iter().map(|file| file.size as u64).sum())
    }
}

impl Home for RocksStore {
    fn log(&self) -> LogHome {
        self.log()
    }

    fn on_failure(&self, hook: Box<dyn FnOnce(&str) + Send>) {
        self.on_failure(hook);
    }

    fn free_logs(&self, len_max: u64) -> Result<bool, StoreError> {
        self.free_logs(len_max)
    }
}

impl fmt::Debug for RocksStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocksStore")
            .field("path", &self.shared.database().path)
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn database(&self) -> &Arc<Database> {
        self.fixed.borrow_owner()
    }

    fn families(&self) -> &FixedFamilies<'_> {
        self.fixed.borrow_dependent()
    }

    /// Locks the present state for reading.
    fn current(&self) -> RwLockReadGuard<'_, Current> {
        self.current.read()
    }

    /// Returns the context in which a writer erases removals itself, without pauses.
    fn erase_context(&self) -> Context {
        Context {
            fixed: Arc::clone(&self.fixed),
            current: Arc::clone(&self.current),
            writer: Arc::clone(&self.state_writer),
            pause: Duration::ZERO,
        }
    }
}
