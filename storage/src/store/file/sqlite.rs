//! The sqlite files of `pyro4-ns -s sql:FILE` and `pyro5-ns -s sql:FILE`.
//!
//! Hearth holds sqlite's exclusive lock for as long as it has the file open, so no other user of sqlite can change it,
//! and none can delay a commit. A Pyro server on the same file gets "database is locked".

use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_records::dbm::is_dumb_or_gnu;
use hearth_records::sqlite::{DICT, NAMES, SCHEMA};
use rusqlite::types::ValueRef;
use rusqlite::{
    Connection, ErrorCode, OpenFlags, OptionalExtension, Row, Transaction, TransactionBehavior,
};

use super::held::Held;
use super::{EntryFile, FileChanges, FileVisitor, OWN_NAME, WriteCost};
use crate::error::StoreError;
use crate::model::Tags;

/// The upgrade of a file from before Pyro had metadata, which both families make as well.
const RENAME_OLD: &str = "ALTER TABLE pyro_names RENAME TO pyro_names_old;";
const COPY_OLD: &str = "
    INSERT INTO pyro_names(name, uri) SELECT name, uri FROM pyro_names_old ORDER BY rowid;
    DROP TABLE pyro_names_old;";

/// Without this index, each change of a name with tags reads all tags. It serves Pyro's own queries too.
const INDEX: &str = "CREATE INDEX IF NOT EXISTS pyro_metadata_object ON pyro_metadata(object);";

/// One row for each tag, and one for a name without tags. Tags can be BLOBs: Pyro stores what its clients send, and
/// some serializers have `bytes`. A name is not converted, because a BLOB and a text are two names to sqlite.
const ROWS: &str = "
    SELECT n.id, n.name, CAST(n.uri AS TEXT), CAST(m.metadata AS TEXT)
    FROM pyro_names n LEFT JOIN pyro_metadata m ON m.object = n.id
    ORDER BY n.id";

/// A number in the file that its programs may set. Pyro does not use it.
const USER_VERSION: &str = "user_version";

/// The longest time that an operation of another program may hold the file at the start, as in Pyro.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of odd values in a file that are logged one by one.
const NOTICE_COUNT_MAX: u64 = 20;

/// Length in bytes to which the journal is cut after a larger transaction.
const JOURNAL_LEN_MAX: u32 = 1 << 20;

/// Number of pages that the change of one name rewrites, generously: a leaf, its siblings and their parents, in each
/// table and each index.
const NAME_PAGE_COUNT: u64 = 32;

/// Bytes that the rows of a tag take in its table and its index, besides its text.
const TAG_OVERHEAD: u64 = 32;

/// An open sqlite file with the tables of Pyro.
#[derive(Debug)]
pub struct SqliteFile {
    file: LockedFile,
    /// Bytes of the tags of the name that has had the most.
    tags_len_max: u64,
}

impl SqliteFile {
    /// Opens a file, or creates it if there is none, and locks out other programs. Creates missing tables.
    ///
    /// # Errors
    /// [`StoreError::Locked`] if another program uses the file for five seconds; [`StoreError::File`], also for a file
    /// that [`open_dbm`](super::open_dbm) opens, or that cannot be written.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let is_dbm = || {
            let option = format!("-s dbm:{}", path.display());
            StoreError::file(
                path,
                format!("this is a dbm file of pyro4-ns; use {option}"),
            )
        };
        if is_dumb_or_gnu(path) {
            return Err(is_dbm());
        }
        let check = |file: &Connection| match has_only(file, DICT, NAMES)? {
            true => Err(is_dbm().into()),
            false => Ok(()),
        };
        let file = LockedFile::open(path, check, |transaction| {
            if !transaction.table_exists(None, NAMES)? {
                transaction.execute_batch(SCHEMA)?;
            } else if !transaction.table_exists(None, "pyro_metadata")? {
                transaction.execute_batch(RENAME_OLD)?;
                transaction.execute_batch(SCHEMA)?;
                transaction.execute_batch(COPY_OLD)?;
            }
            transaction.execute_batch(INDEX)
        })?;
        Ok(Self {
            file,
            tags_len_max: 0,
        })
    }
}

impl EntryFile for SqliteFile {
    fn load(&mut self, visit: &mut FileVisitor<'_>) -> Result<(), StoreError> {
        let len_max = &mut self.tags_len_max;
        self.file.read(|connection| {
            load(connection, &mut |name, uri, tags| {
                *len_max = tags_len(&tags).max(*len_max);
                visit(name, uri, tags)
            })
        })
    }

    fn write(&mut self, changes: &FileChanges<'_>) -> Result<(), StoreError> {
        let lens = changes.put().map(|(_, entry)| tags_len(&entry.tags));
        self.tags_len_max = lens.fold(self.tags_len_max, u64::max);
        self.file.write(|connection| write(connection, changes))
    }

    fn check(&self) -> Result<(), StoreError> {
        self.file.check()
    }

    fn cost(&self) -> Option<WriteCost> {
        // Pages may be half empty.
        Some(self.file.cost(2 * self.tags_len_max))
    }

    fn close(&mut self) -> Result<(), StoreError> {
        self.file.close()
    }
}

fn tags_len(tags: &Tags) -> u64 {
    tags.iter().map(|tag| tag.len() as u64 + TAG_OVERHEAD).sum()
}

/// A sqlite file with any tables, under an exclusive lock that lasts until it is closed.
#[derive(Debug)]
pub(super) struct LockedFile {
    path: PathBuf,
    held: Held,
    page_len: u32,
    /// `None` once it is closed.
    connection: Option<Connection>,
}

impl LockedFile {
    /// Opens a file and prepares its tables. If `check` refuses the file, nothing is changed. Fails if the file cannot
    /// be written.
    pub(super) fn open(
        path: &Path,
        check: impl FnOnce(&Connection) -> Result<(), FileError>,
        prepare: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<()>,
    ) -> Result<Self, StoreError> {
        let connection = open_locked(path, check, prepare).map_err(|error| error.at(path))?;
        let page_len = connection.pragma_query_value(None, "page_size", |row| row.get(0));
        Ok(Self {
            path: path.to_owned(),
            held: Held::new(path).map_err(|error| StoreError::file(path, error))?,
            page_len: page_len.map_err(|error| failed(path, &error))?,
            connection: Some(connection),
        })
    }

    pub(super) fn read(
        &mut self,
        read: impl FnOnce(&Connection) -> Result<(), FileError>,
    ) -> Result<(), StoreError> {
        read(self.connection()?).map_err(|error| error.at(&self.path))
    }

    /// Runs a transaction. Fails if the path does not name the file before or after it.
    pub(super) fn write(
        &mut self,
        write: impl FnOnce(&mut Connection) -> rusqlite::Result<()>,
    ) -> Result<(), StoreError> {
        self.check()?;
        write(self.connection()?).map_err(|error| failed(&self.path, &error))?;
        let written = self.held.written();
        written.map_err(|error| StoreError::file(&self.path, error))
    }

    pub(super) fn check(&self) -> Result<(), StoreError> {
        let checked = self.held.check();
        checked.map_err(|error| StoreError::file(&self.path, error))
    }

    /// Returns the cost of a write, if a name has up to `rows_len` bytes in further rows.
    pub(super) fn cost(&self, rows_len: u64) -> WriteCost {
        let name_len = NAME_PAGE_COUNT * u64::from(self.page_len) + rows_len;
        WriteCost::of_journal(self.held.folder(), self.held.len(), name_len)
    }

    pub(super) fn close(&mut self) -> Result<(), StoreError> {
        let closed = self.connection.take().map_or(Ok(()), close_locked);
        closed.map_err(|error| failed(&self.path, &error))
    }

    fn connection(&mut self) -> Result<&mut Connection, StoreError> {
        self.connection.as_mut().ok_or_else(|| StoreError::Stopped {
            reason: "the sqlite file is closed".into(),
        })
    }
}

/// Returns true if a file has the table `other` and not `own`.
pub(super) fn has_only(file: &Connection, other: &str, own: &str) -> rusqlite::Result<bool> {
    Ok(file.table_exists(None, other)? && !file.table_exists(None, own)?)
}

fn open_locked(
    path: &Path,
    check: impl FnOnce(&Connection) -> Result<(), FileError>,
    prepare: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<()>,
) -> Result<Connection, FileError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_CREATE
        | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut connection = Connection::open_with_flags(path, flags)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    // On macOS, a plain sync leaves the data in the drive's cache. The first read may already sync, after a crash.
    connection.pragma_update(None, "fullfsync", true)?;
    check(&connection)?;
    connection.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
    // The end of a commit is a synced write to the journal. Where the journal is deleted instead, it could come
    // back after a power failure and undo the commit.
    connection.pragma_update(None, "journal_mode", "PERSIST")?;
    connection.pragma_update(None, "synchronous", "FULL")?;
    connection.pragma_update(None, "journal_size_limit", JOURNAL_LEN_MAX)?;
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Exclusive)?;
    prepare(&transaction)?;
    // Without a write, neither a write-protected file nor a folder that takes no journal is noticed.
    let version: i64 = transaction.pragma_query_value(None, USER_VERSION, |row| row.get(0))?;
    transaction.pragma_update(None, USER_VERSION, version)?;
    transaction.commit()?;
    Ok(connection)
}

/// Closes a file and deletes its empty journal.
fn close_locked(connection: Connection) -> rusqlite::Result<()> {
    connection.pragma_update(None, "locking_mode", "NORMAL")?;
    connection.pragma_update(None, "journal_mode", "DELETE")?;
    connection.close().map_err(|(_, error)| error)
}

fn failed(path: &Path, error: &rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => StoreError::Locked {
            path: path.to_owned(),
        },
        Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen) => StoreError::file(
            path,
            format!(
                "{error}; this user must be able to write the file, and to create others in its directory"
            ),
        ),
        _ => StoreError::file(path, error),
    }
}

/// An error while a file is opened or read: one of sqlite, or one of what it has.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) enum FileError {
    Sqlite(#[from] rusqlite::Error),
    Content(#[from] StoreError),
}

impl FileError {
    fn at(self, path: &Path) -> StoreError {
        match self {
            Self::Sqlite(error) => failed(path, &error),
            Self::Content(error) => error,
        }
    }
}

fn load(connection: &Connection, visit: &mut FileVisitor<'_>) -> Result<(), FileError> {
    let mut statement = connection.prepare(ROWS)?;
    let mut rows = statement.query([])?;
    let mut notices = Notices::default();
    let mut current: Option<Loaded> = None;
    while let Some(row) = rows.next()? {
        let id = row.get(0)?;
        if current.as_ref().is_none_or(|loaded| loaded.id != id) {
            let next = Loaded {
                id,
                content: text(row, 1)
                    .and_then(|name| Ok((name, text(row, 2)?)))
                    .map(|(name, uri)| (name, uri, Tags::new())),
            };
            if let Some(loaded) = current.replace(next) {
                loaded.pass_to(visit, &mut notices)?;
            }
        }
        let has_tag = !matches!(row.get_ref(3)?, ValueRef::Null);
        if let Some(loaded) = current.as_mut().filter(|_| has_tag)
            && let Ok((_, _, tags)) = &mut loaded.content
        {
            match text(row, 3) {
                Ok(tag) => drop(tags.insert(tag)),
                Err(reason) => notices.add(id, reason, "a tag in pyro_metadata is left out"),
            }
        }
    }
    if let Some(loaded) = current {
        loaded.pass_to(visit, &mut notices)?;
    }
    notices.end();
    Ok(())
}

/// A row of `pyro_names` with its tags, or the reason why it is not an entry.
struct Loaded {
    id: i64,
    content: Result<(String, String, Tags), &'static str>,
}

impl Loaded {
    /// Passes the entry on. A row that no Pyro server can read either is not served. It stays in the file until its
    /// name is registered.
    fn pass_to(self, visit: &mut FileVisitor<'_>, notices: &mut Notices) -> Result<(), FileError> {
        match self.content {
            Ok((name, _, _)) if name == OWN_NAME => Ok(()),
            Ok((name, uri, tags)) => visit(name, uri, tags).map_err(FileError::Content),
            Err(reason) => {
                notices.add(self.id, reason, "a row of pyro_names cannot be served");
                Ok(())
            }
        }
    }
}

/// The log lines about values that are not served. One client of a Pyro server can have stored any number of them.
#[derive(Default)]
struct Notices {
    count: u64,
}

impl Notices {
    fn add(&mut self, id: i64, reason: &str, effect: &str) {
        self.count += 1;
        if self.count <= NOTICE_COUNT_MAX {
            tracing::warn!(id, reason, "{effect}");
        }
    }

    fn end(&self) {
        if self.count > NOTICE_COUNT_MAX {
            tracing::warn!(count = self.count, "the sqlite file has more such values");
        }
    }
}

/// Returns the text in a column, or the problem with its value.
fn text(row: &Row<'_>, column: usize) -> Result<String, &'static str> {
    match row.get_ref(column) {
        Ok(ValueRef::Text(bytes)) => {
            String::from_utf8(bytes.to_vec()).map_err(|_| "it has text that is not UTF-8")
        }
        _ => Err("it has a value that is not text"),
    }
}

/// Writes the changes. No content of the file makes this fail: it can have rows for names that are not served, and tags
/// of rows that do not exist.
fn write(connection: &mut Connection, changes: &FileChanges<'_>) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    {
        let mut remove_tags = transaction.prepare_cached(
            "DELETE FROM pyro_metadata WHERE object IN (SELECT id FROM pyro_names WHERE name = ?)",
        )?;
        let mut remove_name =
            transaction.prepare_cached("DELETE FROM pyro_names WHERE name = ?")?;
        let created = changes.created.iter().map(|&(name, _)| name);
        for name in changes.removed.iter().map(String::as_str).chain(created) {
            remove_tags.execute([name])?;
            remove_name.execute([name])?;
        }
        let mut update = transaction
            .prepare_cached("UPDATE pyro_names SET uri = ? WHERE name = ? RETURNING id")?;
        let mut create =
            transaction.prepare_cached("INSERT INTO pyro_names(uri, name) VALUES (?, ?)")?;
        for (name, entry) in changes.put() {
            let row = [entry.uri.as_str(), name];
            let updated = update.query_row(row, |row| row.get(0)).optional()?;
            let id = updated.map_or_else(|| create.insert(row), Ok)?;
            replace_tags(&transaction, id, &entry.tags)?;
        }
    }
    transaction.commit()
}

fn replace_tags(transaction: &Transaction<'_>, id: i64, tags: &Tags) -> rusqlite::Result<()> {
    let mut remove = transaction.prepare_cached("DELETE FROM pyro_metadata WHERE object = ?")?;
    remove.execute([id])?;
    let mut add =
        transaction.prepare_cached("INSERT INTO pyro_metadata(object, metadata) VALUES (?, ?)")?;
    for tag in tags {
        add.execute((id, tag))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_empty_the_drives_cache_from_the_first_read_on() {
        let folder = tempfile::tempdir().unwrap();
        let is_full = |file: &Connection| {
            file.pragma_query_value(None, "fullfsync", |row| row.get::<_, bool>(0))
        };
        let check = |file: &Connection| {
            assert!(is_full(file).unwrap());
            Ok(())
        };
        let mut file = LockedFile::open(&folder.path().join("names"), check, |_| Ok(())).unwrap();
        file.read(check).unwrap();
    }
}
