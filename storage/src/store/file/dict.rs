//! The format `dbm.sqlite3` of Python 3.13: one table in a sqlite file.

use std::path::Path;

use hearth_records::sqlite::{DICT, NAMES};
use rusqlite::{Connection, TransactionBehavior};

use super::dbm::pass_to;
use super::sqlite::{FileError, LockedFile, has_only};
use super::{EntryFile, FileChanges, FileVisitor, WriteCost};
use crate::error::StoreError;

const SCHEMA: &str =
    "CREATE TABLE IF NOT EXISTS Dict (key BLOB UNIQUE NOT NULL, value BLOB NOT NULL)";

/// Python looks for BLOBs only. Another key, which some program has stored as text, would stay when its name is
/// removed. Where both exist, the BLOB is the one that Python reads.
const KEYS_TO_BLOBS: &str = "
    UPDATE OR IGNORE Dict SET key = CAST(key AS BLOB) WHERE typeof(key) <> 'blob';
    DELETE FROM Dict WHERE typeof(key) <> 'blob';";

/// An open file.
#[derive(Debug)]
pub(super) struct DictFile(LockedFile);

impl DictFile {
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let check = |file: &Connection| {
            if !has_only(file, NAMES, DICT)? {
                return Ok(());
            }
            let option = format!("-s sql:{}", path.display());
            let reason = format!("this is a sqlite file of pyro4-ns or pyro5-ns; use {option}");
            Err(StoreError::file(path, reason).into())
        };
        let opened = LockedFile::open(path, check, |transaction| {
            transaction.execute_batch(SCHEMA)?;
            transaction.execute_batch(KEYS_TO_BLOBS)
        });
        opened.map(Self)
    }
}

impl EntryFile for DictFile {
    fn load(&mut self, visit: &mut FileVisitor<'_>) -> Result<(), StoreError> {
        self.0.read(|connection| load(connection, visit))
    }

    fn write(&mut self, changes: &FileChanges<'_>) -> Result<(), StoreError> {
        self.0.write(|connection| write(connection, changes))
    }

    fn check(&self) -> Result<(), StoreError> {
        self.0.check()
    }

    fn cost(&self) -> Option<WriteCost> {
        Some(self.0.cost(0))
    }

    fn close(&mut self) -> Result<(), StoreError> {
        self.0.close()
    }
}

fn load(connection: &Connection, visit: &mut FileVisitor<'_>) -> Result<(), FileError> {
    let pairs = "SELECT key, CAST(value AS BLOB) FROM Dict ORDER BY rowid";
    let mut statement = connection.prepare(pairs)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        pass_to(visit, row.get(0)?, row.get(1)?).map_err(FileError::Content)?;
    }
    Ok(())
}

fn write(connection: &mut Connection, changes: &FileChanges<'_>) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    {
        let mut remove =
            transaction.prepare_cached("DELETE FROM Dict WHERE key = CAST(? AS BLOB)")?;
        for name in &changes.removed {
            remove.execute([name])?;
        }
        let mut put = transaction.prepare_cached(
            "INSERT INTO Dict(key, value) VALUES (CAST(? AS BLOB), CAST(? AS BLOB))
             ON CONFLICT(key) DO UPDATE SET value = excluded.value",
        )?;
        for (name, entry) in changes.put() {
            put.execute([name, &entry.uri])?;
        }
    }
    transaction.commit()
}
