//! The open database: its column families, and reads and writes whose failures stop the store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::{BoundColumnFamily, ColumnFamilyDescriptor, DBWithThreadMode, MultiThreaded};
use rocksdb::{ErrorKind, ReadOptions, WriteBatch, WriteOptions};
use self_cell::self_cell;

use super::compactions::{Compactions, clock};
use super::data_dir::{self, DataDir};
use super::health::Health;
use super::options::RocksOptions;
use super::tail::{Cut, Tail};
use super::tuning::Tuning;
use super::{record_check, synced};
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::format;

pub(super) type Db = DBWithThreadMode<MultiThreaded>;

/// A column family's handle, which borrows the database.
pub(super) type Family<'a> = Arc<BoundColumnFamily<'a>>;

/// The open database, and everything that must live as long as it does.
pub(super) struct Database {
    pub(super) db: Db,
    pub(super) path: PathBuf,
    pub(super) tuning: Tuning,
    pub(super) health: Health,
    pub(super) compactions: Compactions,
    pub(super) read_options: ReadOptions,
    /// The column families that existed, or were created, when the database was opened.
    pub(super) opened: BTreeSet<String>,
    /// Released after `db` is closed, because fields are dropped in this order.
    _folder: Option<DataDir>,
}

/// The column families that exist once, and not in each generation.
pub(super) struct FixedFamilies<'a> {
    pub(super) log: Family<'a>,
    pub(super) log_meta: Family<'a>,
    pub(super) state_meta: Family<'a>,
    /// `None` if no events are kept.
    pub(super) events: Option<Family<'a>>,
}

impl<'a> FixedFamilies<'a> {
    pub(super) fn all(&self) -> Vec<&Family<'a>> {
        let always = [&self.log, &self.log_meta, &self.state_meta];
        always.into_iter().chain(&self.events).collect()
    }
}

self_cell!(
    /// The database with the handles of its fixed column families.
    pub(super) struct Fixed {
        owner: Arc<Database>,
        #[covariant]
        dependent: FixedFamilies,
    }
);

// The names of the fixed column families.
pub(super) const LOG: &str = "raft_log";
pub(super) const LOG_META: &str = "raft_meta";
pub(super) const STATE_META: &str = "sm_meta";
pub(super) const EVENTS: &str = "sm_events";

/// The names of a generation's column families, without its number.
pub(super) const KINDS: [&str; 4] = ["state_g", "idx_g", "created_g", "extra_g"];

/// Returns the names of the column families of generation `number`.
pub(super) fn generation_families(number: u64) -> [String; 4] {
    KINDS.map(|kind| format!("{kind}{number}"))
}

/// Returns the generation that a column family belongs to, by its name.
fn generation_in(name: &str) -> Option<u64> {
    let number = KINDS.iter().find_map(|kind| name.strip_prefix(kind))?;
    number.parse().ok()
}

impl Database {
    pub(super) fn open(
        path: PathBuf,
        data_dir: Option<DataDir>,
        options: &RocksOptions,
    ) -> Result<Self, StoreError> {
        let tuning =
            Tuning::new(options, data_dir.is_none()).map_err(|source| StoreError::Rocks {
                path: path.clone(),
                source,
            })?;
        let database_path = match &data_dir {
            Some(data_dir) => data_dir.database(),
            None => path.clone(),
        };
        let mut cut = Cut::default();
        if options.salvages {
            cut = Tail::read(&database_path)?.cut(&path)?;
        } else if data_dir.is_some() {
            record_check::check_manifest(&database_path)?;
            match synced::read(&path)? {
                Some(known) => {
                    let tail = Tail::read(&database_path)?.without_deleted(known.synced);
                    tail.check(known)?;
                    cut = tail.cut(&path)?;
                }
                None => record_check::check_logs(&database_path)?,
            }
        }
        let open = || {
            let names = families_to_open(&tuning, &database_path, data_dir.as_ref(), options)?;
            let descriptors = names
                .iter()
                .map(|name| ColumnFamilyDescriptor::new(name, tuning.family(name)));
            let db = Db::open_cf_descriptors(&tuning.database()?, &database_path, descriptors)?;
            Ok((names, db))
        };
        let (names, db) = open().map_err(|error| {
            cut.put_back();
            opening(&database_path, error)
        })?;
        Ok(Self {
            db,
            path,
            tuning,
            health: Health::default(),
            compactions: Compactions::new(options),
            read_options: ReadOptions::default(),
            opened: names,
            _folder: data_dir,
        })
    }

    pub(super) fn in_memory(&self) -> bool {
        self._folder.is_none()
    }

    /// Returns the handle of an open column family.
    pub(super) fn family(&self, name: &str) -> Result<Family<'_>, StoreError> {
        self.db.cf_handle(name).ok_or_else(|| StoreError::Damaged {
            path: self.path.clone(),
            reason: format!("its column family {name} is missing"),
        })
    }

    /// Converts the result of a read. Corrupt data stops the store: the other data is no more trustworthy.
    pub(super) fn read<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, StoreError> {
        result.map_err(|source| {
            let corrupt = source.kind() == ErrorKind::Corruption;
            let error = self.error(source);
            if corrupt {
                self.health.fail(&error.to_string());
            }
            error
        })
    }

    /// Passes on the result of decoding. Corrupt data stops the store.
    pub(super) fn decoded<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error @ StoreError::Corrupt { .. }) = &result {
            self.health.fail(&error.to_string());
        }
        result
    }

    /// Converts the result of a write. Any error stops the store.
    pub(super) fn written<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, StoreError> {
        result.map_err(|source| {
            let error = self.error(source);
            self.health.fail(&error.to_string());
            error
        })
    }

    pub(super) fn error(&self, source: rocksdb::Error) -> StoreError {
        StoreError::Rocks {
            path: self.path.clone(),
            source,
        }
    }

    /// Writes `batch` to the WAL and to the memtables. Readers see it when this returns.
    pub(super) fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        self.health.check()?;
        let mut options = WriteOptions::default();
        // A database in memory is never opened again, so nobody would read its WAL.
        options.disable_wal(self.in_memory());
        self.written(self.db.write_opt(batch, &options))
    }

    /// Makes all earlier writes durable.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.health.check()?;
        if self.in_memory() {
            // Files in memory cannot be synced from a second thread, and there is nothing to sync.
            return Ok(());
        }
        let began = clock();
        let synced = self.db.flush_wal(true);
        self.compactions.note_sync(began.elapsed());
        self.written(synced)
    }

    /// Returns the payload of the sealed record under `key`.
    pub(super) fn record(
        &self,
        family: &Family<'_>,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.db.get_pinned_cf_opt(family, key, &self.read_options);
        let Some(record) = self.read(found)? else {
            return Ok(None);
        };
        let payload = format::unseal_named(&record, || record_name(key));
        self.decoded(payload).map(|payload| Some(payload.to_vec()))
    }

    /// Creates a column family.
    pub(super) fn create_family(&self, name: &str) -> Result<(), StoreError> {
        self.health.check()?;
        self.written(self.db.create_cf(name, &self.tuning.family(name)))?;
        crash_point("family-made");
        Ok(())
    }

    /// Writes the memtables of these column families to disk.
    pub(super) fn flush(&self, families: &[&Family<'_>]) -> Result<(), StoreError> {
        self.health.check()?;
        for family in families {
            self.written(self.db.flush_cf(*family))?;
            crash_point("flushed");
        }
        Ok(())
    }
}

/// Returns the description of a record in errors.
pub(super) fn record_name(key: &[u8]) -> String {
    format!("the record {}", key.escape_ascii())
}

/// Returns the column families to open: those that exist, and those that must exist.
fn families_to_open(
    tuning: &Tuning,
    path: &Path,
    data_dir: Option<&DataDir>,
    options: &RocksOptions,
) -> Result<BTreeSet<String>, rocksdb::Error> {
    let mut names: BTreeSet<String> = match data_dir {
        Some(data_dir) if data_dir.has_database() => Db::list_cf(&tuning.database()?, path)?
            .into_iter()
            .collect(),
        _ => generation_families(1).into(),
    };
    names.extend(["default", LOG, LOG_META, STATE_META].map(str::to_owned));
    if options.keeps_events {
        names.insert(EVENTS.to_owned());
    }
    if options.salvages {
        // A repaired database has forgotten the column families that were empty.
        let generations = names.iter().filter_map(|name| generation_in(name));
        let generations: BTreeSet<u64> = generations.collect();
        names.extend(generations.into_iter().flat_map(generation_families));
    }
    Ok(names)
}

/// Converts the error of a database that does not open. Corruption and missing files are
/// [`StoreError::Damaged`], with the file that RocksDB names, or else the newest log.
fn opening(path: &Path, source: rocksdb::Error) -> StoreError {
    let text = source.to_string();
    let missing = text.contains("No such file or directory");
    if source.kind() != ErrorKind::Corruption && !missing {
        return StoreError::Rocks {
            path: path.to_owned(),
            source,
        };
    }
    let named = text
        .split(|c: char| c.is_whitespace() || matches!(c, '\'' | '"' | ',' | ';' | '(' | ')'))
        .map(|word| word.trim_end_matches([':', '.']))
        .find(|word| {
            Path::new(word)
                .extension()
                .is_some_and(|e| e == "sst" || e == "log")
                || word.contains("MANIFEST-")
        })
        .map(|word| path.join(word.trim_start_matches('/')))
        .filter(|file| file.exists());
    let file = named.or_else(|| data_dir::newest_wal(path));
    StoreError::Damaged {
        path: file.unwrap_or_else(|| path.to_owned()),
        reason: text,
    }
}
