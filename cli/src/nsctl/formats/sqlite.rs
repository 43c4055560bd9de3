//! The sqlite files of `pyro4-ns -s sql:FILE` and `pyro5-ns -s sql:FILE`.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use hearth_cli::Listing;
use hearth_records::sqlite::{DICT, NAMES, SCHEMA};
use rusqlite::backup::Backup;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, OpenFlags, Row};

use super::entry::{Entry, STORED_LEN_MAX, Unreadable, shown};
use super::sink::{Sink, Stop};
use super::steady::steady;

/// One row for each tag, and one for a name without tags.
const ROWS: &str = "
    SELECT n.rowid, n.name, n.uri, m.metadata
    FROM pyro_names n LEFT JOIN pyro_metadata m ON m.object = n.rowid
    ORDER BY n.rowid";

/// The rows of a file from before Pyro had metadata.
const ROWS_WITHOUT_METADATA: &str = "SELECT rowid, name, uri, NULL FROM pyro_names ORDER BY rowid";

/// Time between two attempts to read a file that its server is writing.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// The endings of a file and of those beside it that belong to its content.
const PARTS: [&str; 3] = ["", "-journal", "-wal"];

/// The content of a file as of one moment.
#[derive(Debug)]
pub(super) enum Tables {
    /// Those of `-s sql:FILE`.
    Names(Names),
    /// That of `-s dbm:FILE` under Python 3.13.
    Dict(Copied),
}

/// An open copy of a file.
#[derive(Debug)]
pub(super) struct Copied {
    connection: Connection,
    /// Its directory, which Windows removes only after the connection has closed.
    _folder: Option<tempfile::TempDir>,
}

impl std::ops::Deref for Copied {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl Tables {
    /// Copies a file that a server may have open.
    pub(super) fn open(path: &Path) -> Result<Self, Stop> {
        let copy = copy_bytes(path).or_else(|_| copy_pages(path))?;
        if copy.table_exists(None, NAMES)? {
            let count = "SELECT count(*) FROM pyro_names";
            let count: i64 = copy.query_row(count, [], |row| row.get(0))?;
            return Ok(Self::Names(Names {
                has_metadata: copy.table_exists(None, "pyro_metadata")?,
                count: count.unsigned_abs(),
                copy,
            }));
        }
        if copy.column_exists(None, DICT, "key")? {
            return Ok(Self::Dict(copy));
        }
        let tables =
            "SELECT coalesce(group_concat(name, ', '), '') FROM sqlite_master WHERE type = 'table'";
        let tables: String = copy.query_row(tables, [], |row| row.get(0))?;
        Err(Stop::fault(
            format!(
                "this sqlite file is not a name server's: it has no table {NAMES}; its tables are {}",
                shown(&tables)
            ),
            "if it has names and URIs, export them: sqlite3 -header -csv FILE 'SELECT name, uri FROM TABLE'",
        ))
    }
}

/// Copies a file without a lock. What a killed server has left unfinished is undone in the copy.
fn copy_bytes(path: &Path) -> Result<Copied, Stop> {
    let parts = |path: &Path| {
        PARTS.map(|ending| {
            let mut part = path.as_os_str().to_owned();
            part.push(ending);
            part.into()
        })
    };
    let sources = parts(&hearth_platform::canonicalize(path)?);
    let mut folder = steady(&sources, || {
        let folder = tempfile::tempdir()?;
        hearth_platform::create_private_dir(&mut DirBuilder::new(), &folder.path().join("own"))?;
        for (source, target) in sources.iter().zip(parts(&folder.path().join("own/copy"))) {
            if source.is_file() {
                io::copy(&mut File::open(source)?, &mut File::create(target)?)?;
            }
        }
        Ok(folder)
    })?;
    let connection = Connection::open(folder.path().join("own/copy"))?;
    // After this, sqlite needs the open file only, and the directory can go where the system allows that.
    connection.pragma_update(None, "journal_mode", "OFF")?;
    let _ = fs::remove_dir_all(folder.path().join("own"));
    folder.disable_cleanup(fs::remove_dir(folder.path()).is_ok());
    Ok(Copied {
        connection,
        _folder: Some(folder),
    })
}

/// Copies a file that changes too often for [`copy_bytes`]. Its server waits for the copy, as for any reader.
fn copy_pages(path: &Path) -> rusqlite::Result<Copied> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let file = Connection::open_with_flags(path, flags)?;
    // This gives up after some seconds. The backup would wait for as long as a hearthd has the file open.
    file.table_exists(None, NAMES)?;
    // An empty name means a private file that sqlite removes.
    let mut copy = Connection::open("")?;
    Backup::new(&file, &mut copy)?.run_to_completion(i32::MAX, BUSY_PAUSE, None)?;
    Ok(Copied {
        connection: copy,
        _folder: None,
    })
}

impl From<rusqlite::Error> for Stop {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseBusy) => Self::fault(
                "another program has locked this file, and keeps changing it",
                "if that is a running name server, use pyro4://HOST:PORT or pyro5://HOST:PORT as the source",
            ),
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::fault(
                format!("this sqlite file is damaged: {error}"),
                "copy it again while its server is stopped, or use a backup",
            ),
            _ => Self::Io(io::Error::other(error)),
        }
    }
}

/// A copy of the names in a file.
#[derive(Debug)]
pub(super) struct Names {
    copy: Copied,
    has_metadata: bool,
    /// The number of names.
    pub(super) count: u64,
}

impl Names {
    pub(super) fn read(&self, sink: &mut Sink<'_>) -> Result<(), Stop> {
        let query = if self.has_metadata {
            ROWS
        } else {
            ROWS_WITHOUT_METADATA
        };
        let mut statement = self.copy.prepare(query)?;
        let mut rows = statement.query([])?;
        let mut current: Option<(i64, Result<Entry, Unreadable>)> = None;
        let mut room = 0;
        while let Some(row) = rows.next()? {
            let id = row.get(0)?;
            if current.as_ref().is_none_or(|(current, _)| *current != id) {
                room = STORED_LEN_MAX;
                if let Some((_, done)) = current.replace((id, entry(row, id, &mut room)?)) {
                    sink.put(done)?;
                }
            }
            if let Some((_, Ok(entry))) = &mut current {
                match text(row, 3, &mut room)? {
                    Some(Ok(tag)) => drop(entry.registration.metadata.insert(tag)),
                    Some(Err(reason)) => {
                        let place = entry.to_string();
                        current = Some((id, Err(Unreadable { place, reason })));
                    }
                    None => {}
                }
            }
        }
        current.map_or(Ok(()), |(_, last)| sink.put(last))
    }
}

/// Returns the entry of a row, without tags.
fn entry(row: &Row<'_>, id: i64, room: &mut usize) -> rusqlite::Result<Result<Entry, Unreadable>> {
    let name = text(row, 1, room)?.unwrap_or_else(|| Err("no name".into()));
    let uri = text(row, 2, room)?.unwrap_or_else(|| Err("no URI".into()));
    let entry = name.and_then(|name| Ok(Entry::new(name, uri?, BTreeSet::new(), None)));
    Ok(entry.map_err(|reason| Unreadable {
        place: format!("row {id}"),
        reason,
    }))
}

/// Returns the text in a column; `None` for NULL. The outer error is that of the file, the inner one that of the
/// value. `room` is the number of bytes that its entry may still take.
fn text(
    row: &Row<'_>,
    column: usize,
    room: &mut usize,
) -> rusqlite::Result<Option<Result<String, String>>> {
    Ok(match row.get_ref(column)? {
        ValueRef::Null => None,
        ValueRef::Text(bytes) if bytes.len() > *room => {
            Some(Err(format!("longer than {STORED_LEN_MAX} bytes")))
        }
        ValueRef::Text(bytes) => {
            *room -= bytes.len();
            Some(String::from_utf8(bytes.to_vec()).map_err(|_| "text that is not UTF-8".to_owned()))
        }
        other => Some(Err(format!("{} instead of text", other.data_type()))),
    })
}

/// Writes the entries to the empty file `path`. The servers of both families open it.
pub(crate) fn write(listing: &Listing, path: &Path) -> rusqlite::Result<()> {
    let mut file = Connection::open(path)?;
    // The file is not used before it is complete, so there is nothing to roll back.
    file.pragma_update(None, "journal_mode", "OFF")?;
    file.pragma_update(None, "synchronous", "OFF")?;
    file.execute_batch(SCHEMA)?;
    let transaction = file.transaction()?;
    {
        let mut add_name =
            transaction.prepare("INSERT INTO pyro_names(name, uri) VALUES (?, ?)")?;
        let mut add_tag =
            transaction.prepare("INSERT INTO pyro_metadata(object, metadata) VALUES (?, ?)")?;
        for (name, entry) in listing {
            let id = add_name.insert((name, &entry.uri))?;
            for tag in &entry.metadata {
                add_tag.execute((id, tag))?;
            }
        }
    }
    transaction.commit()?;
    file.close().map_err(|(_, error)| error)
}
