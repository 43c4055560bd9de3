//! The sqlite files of `pyro4-ns -s sql:FILE` and `pyro5-ns -s sql:FILE`.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use hearth_cli::{Listing, Registration};
use hearth_records::sqlite::SCHEMA;
use rusqlite::backup::Backup;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OpenFlags, Row};

use super::entry::{Entry, Unreadable};

/// One row for each tag, and one for a name without tags.
const ROWS: &str = "
    SELECT n.rowid, n.name, n.uri, m.metadata
    FROM pyro_names n LEFT JOIN pyro_metadata m ON m.object = n.rowid
    ORDER BY n.rowid";

/// The rows of a file from before Pyro had metadata.
const ROWS_WITHOUT_METADATA: &str = "SELECT rowid, name, uri, NULL FROM pyro_names ORDER BY rowid";

/// Time between two attempts to read a file that its server is writing.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// A copy of the names in a file, as of one moment.
#[derive(Debug)]
pub(crate) struct Names {
    copy: Connection,
    has_metadata: bool,
}

impl Names {
    /// Copies the content of a file, which a server may have open, to a temporary file. The server cannot write
    /// while a file is read, so it is not read for as long as the import takes.
    pub(crate) fn open(path: &Path) -> rusqlite::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let file = Connection::open_with_flags(path, flags)?;
        // This gives up after some seconds. The backup would wait for as long as a hearthd has the file open.
        file.table_exists(None, "pyro_names")?;
        // An empty name means a private file that sqlite removes.
        let mut copy = Connection::open("")?;
        Backup::new(&file, &mut copy)?.run_to_completion(i32::MAX, BUSY_PAUSE, None)?;
        let has_metadata = copy.table_exists(None, "pyro_metadata")?;
        Ok(Self { copy, has_metadata })
    }

    /// The number of names.
    pub(crate) fn count(&self) -> rusqlite::Result<u64> {
        let count = "SELECT count(*) FROM pyro_names";
        let count: i64 = self.copy.query_row(count, [], |row| row.get(0))?;
        Ok(count.unsigned_abs())
    }

    /// Passes each entry to `take`, until it breaks.
    pub(crate) fn read(
        &self,
        take: &mut dyn FnMut(Result<Entry, Unreadable>) -> ControlFlow<()>,
    ) -> rusqlite::Result<()> {
        let query = if self.has_metadata {
            ROWS
        } else {
            ROWS_WITHOUT_METADATA
        };
        let mut statement = self.copy.prepare(query)?;
        let mut rows = statement.query([])?;
        let mut current: Option<(i64, Result<Entry, Unreadable>)> = None;
        while let Some(row) = rows.next()? {
            let id = row.get(0)?;
            if current.as_ref().is_none_or(|(current, _)| *current != id) {
                let next = (id, entry(row, id)?);
                if let Some((_, done)) = current.replace(next)
                    && take(done).is_break()
                {
                    return Ok(());
                }
            }
            let tag = text(row, 3)?;
            if let Some((_, Ok(entry))) = &mut current {
                match tag {
                    Some(Ok(tag)) => drop(entry.registration.metadata.insert(tag)),
                    Some(Err(reason)) => {
                        let place = entry.to_string();
                        current = Some((id, Err(Unreadable { place, reason })));
                    }
                    None => {}
                }
            }
        }
        if let Some((_, last)) = current {
            let _ = take(last);
        }
        Ok(())
    }
}

/// Returns the entry of a row, without tags.
fn entry(row: &Row<'_>, id: i64) -> rusqlite::Result<Result<Entry, Unreadable>> {
    let name = text(row, 1)?.unwrap_or_else(|| Err("no name".into()));
    let uri = text(row, 2)?.unwrap_or_else(|| Err("no URI".into()));
    let entry = name.and_then(|name| {
        Ok(Entry {
            name,
            registration: Registration {
                uri: uri?,
                metadata: BTreeSet::new(),
            },
            line: None,
        })
    });
    Ok(entry.map_err(|reason| Unreadable {
        place: format!("row {id}"),
        reason,
    }))
}

/// Returns the text in a column; `None` for NULL. The outer error is that of the file, the inner one that of the
/// value.
fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<Option<Result<String, String>>> {
    Ok(match row.get_ref(column)? {
        ValueRef::Null => None,
        ValueRef::Text(bytes) => {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_real_servers_are_read() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/tests/compat/pyro");
        for file in ["pyro4.sqlite", "pyro5.sqlite"] {
            let names = Names::open(&folder.join(file)).expect("a sqlite file");
            assert_eq!(names.count().ok(), Some(5));
            let mut found = Vec::new();
            let read = names.read(&mut |entry| {
                let Entry {
                    name, registration, ..
                } = entry.expect("readable");
                found.push((name, registration.metadata.into_iter().collect::<Vec<_>>()));
                ControlFlow::Continue(())
            });
            read.expect("the tables of Pyro");
            let (own, others) = found.split_first().expect("five names");
            assert_eq!(own.0, "Pyro.NameServer");
            let expected: [(&str, &[&str]); 4] = [
                ("sensor.2", &["fast", "indoor"]),
                ("sensor.1", &[]),
                ("naïve 日本 🐍", &["été"]),
                ("quote'\"\\ \n", &[]),
            ];
            let expected = expected.map(|(name, tags)| {
                let tags: Vec<String> = tags.iter().map(|&tag| tag.to_owned()).collect();
                (name.to_owned(), tags)
            });
            assert_eq!(others, expected);
        }
    }
}
