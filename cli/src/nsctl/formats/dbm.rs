//! The files of `pyro4-ns -s dbm:FILE`, which have no tags. They are not locked: Pyro's next call would fail.

use std::fmt::Display;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use gdbm_native::OpenOptions;
use hearth_records::dbm::{read_index_line, with_extension};
use hearth_records::model::Revision;
use rusqlite::Connection;

use super::entry::{STORED_LEN_MAX, TEXT_LEN_MAX, is_uri_like};
use super::foreign::FORMATS;
use super::sink::Stop;
use super::spool::Spool;
use super::steady::steady;

/// Returns `FILE` if `path` is `FILE.dat` or `FILE.dir` of the format `dbm.dumb`.
pub(super) fn dumb_base(path: &Path) -> Option<PathBuf> {
    path.extension()
        .filter(|ending| *ending == "dat" || *ending == "dir")?;
    let base = path.with_extension("");
    let [values, index] = ["dat", "dir"].map(|ending| with_extension(&base, ending));
    let values_len = values.metadata().ok()?.len();
    let mut index = BufReader::new(File::open(index).ok()?);
    let line = next_line(&mut index).ok()?;
    (read_index_line(line.trim_ascii()).is_some() || line.is_empty() && values_len == 0)
        .then_some(base)
}

pub(super) fn load_dumb(base: &Path) -> Result<Spool, Stop> {
    let files = ["dat", "dir"].map(|ending| with_extension(base, ending));
    steady(&files, || {
        let values = File::open(&files[0])?;
        let values_len = values.metadata()?.len();
        let mut index = BufReader::new(File::open(&files[1])?);
        let mut pairs = Pairs::new();
        for number in 1_u64.. {
            let line = next_line(&mut index)?;
            if line.is_empty() {
                break;
            } else if line.trim_ascii().is_empty() {
                continue;
            }
            let Some((name, (offset, len))) = read_index_line(line.trim_ascii()) else {
                return Err(damaged(format!(
                    "line {number} of its .dir file cannot be read"
                )));
            };
            if offset.saturating_add(len) > values_len {
                return Err(damaged("its .dat file is shorter than its .dir file says"));
            }
            let mut uri = vec![0; checked_len(len)?];
            hearth_platform::read_at(&values, &mut uri, offset)?;
            pairs.push(&name, &uri)?;
        }
        pairs.finish()
    })
}

fn next_line(index: &mut impl BufRead) -> Result<Vec<u8>, Stop> {
    let mut line = Vec::new();
    index
        .take(TEXT_LEN_MAX as u64)
        .read_until(b'\n', &mut line)?;
    Ok(line)
}

pub(super) fn load_gnu(path: &Path) -> Result<Spool, Stop> {
    steady(&[path.to_owned()], || {
        let file = OpenOptions::new().lock(false).open(path).map_err(damaged)?;
        let mut pairs = Pairs::new();
        for pair in file.iter::<Vec<u8>, Vec<u8>>() {
            let (name, uri) = pair.map_err(damaged)?;
            pairs.push(&name, &uri)?;
        }
        pairs.finish()
    })
}

/// Reads the table of the format `dbm.sqlite3`.
pub(super) fn load_dict(copy: &Connection) -> Result<Spool, Stop> {
    let mut statement =
        copy.prepare("SELECT CAST(key AS BLOB), CAST(value AS BLOB) FROM Dict ORDER BY rowid")?;
    let mut rows = statement.query([])?;
    let mut pairs = Pairs::new();
    while let Some(row) = rows.next()? {
        let (name, uri) = (row.get_ref(0)?, row.get_ref(1)?);
        pairs.push(
            name.as_blob().map_err(damaged)?,
            uri.as_blob().map_err(damaged)?,
        )?;
    }
    pairs.finish()
}

struct Pairs {
    spool: Spool,
    has_uri: bool,
}

impl Pairs {
    fn new() -> Self {
        Self {
            spool: Spool::new(),
            has_uri: false,
        }
    }

    fn push(&mut self, name: &[u8], uri: &[u8]) -> Result<(), Stop> {
        checked_len((name.len() + uri.len()) as u64)?;
        self.has_uri = self.has_uri || std::str::from_utf8(uri).is_ok_and(is_uri_like);
        self.spool.push(Revision::default(), [name, uri])
    }

    fn finish(self) -> Result<Spool, Stop> {
        if self.has_uri || self.spool.count() == 0 {
            return Ok(self.spool);
        }
        Err(Stop::fault(
            "this dbm file is not a name server's: none of its values is a Pyro URI",
            FORMATS,
        ))
    }
}

fn checked_len(len: u64) -> Result<usize, Stop> {
    let fitting = usize::try_from(len)
        .ok()
        .filter(|&len| len <= STORED_LEN_MAX);
    fitting.ok_or_else(|| {
        damaged(format!(
            "an entry has {len} bytes, and the limit is {STORED_LEN_MAX}"
        ))
    })
}

fn damaged(reason: impl Display) -> Stop {
    Stop::fault(
        format!("this dbm file is damaged: {reason}"),
        "nothing was imported; copy it again while its server is stopped, or use a backup",
    )
}
