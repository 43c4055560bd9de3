//! Entries that are kept until their source has been read to its end and found sound.

use std::collections::HashSet;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};

use hearth_records::format::{Reader, write_bytes};
use hearth_records::model::Revision;
use tempfile::SpooledTempFile;

use super::entry::{Entry, Unreadable, shown};
use super::sink::{Sink, Stop};

/// Number of bytes that stay in memory. A container may have no directory for temporary files.
const MEMORY_LEN_MAX: usize = 16 << 20;

/// The entries, each as its name, URI and tags behind their lengths. Memory holds 32 bytes for each.
pub(super) struct Spool {
    file: BufWriter<SpooledTempFile>,
    len: u64,
    /// The rank of each entry, and its offset and length in the file.
    places: Vec<(Revision, u64, usize)>,
    /// The names that have a lease. A snapshot tells them after all entries.
    pub(super) leased: HashSet<String>,
}

impl Spool {
    pub(super) fn new() -> Self {
        Self {
            file: BufWriter::new(SpooledTempFile::new(MEMORY_LEN_MAX)),
            len: 0,
            places: Vec::new(),
            leased: HashSet::new(),
        }
    }

    /// Adds an entry: its name, its URI, and its tags.
    pub(super) fn push<'a>(
        &mut self,
        rank: Revision,
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), Stop> {
        let mut record = Vec::new();
        for part in parts {
            write_bytes(&mut record, part);
        }
        self.file.write_all(&record).map_err(no_room)?;
        self.places.push((rank, self.len, record.len()));
        self.len += record.len() as u64;
        Ok(())
    }

    pub(super) fn count(&self) -> u64 {
        self.places.len() as u64
    }

    /// Passes the entries on by their rank, and then in the order in which they were added.
    pub(super) fn read(mut self, sink: &mut Sink<'_>) -> Result<(), Stop> {
        self.file.flush().map_err(no_room)?;
        let file = self.file.get_mut();
        self.places.sort_unstable();
        let mut record = Vec::new();
        for (_, offset, len) in self.places {
            record.resize(len, 0);
            file.seek(SeekFrom::Start(offset))?;
            file.read_exact(&mut record)?;
            let entry = entry(&record).map(|entry| {
                let is_leased = self.leased.contains(&entry.name);
                entry.leased_if(is_leased)
            });
            sink.put(entry.map_err(|reason| {
                let name = Reader(&record).bytes().unwrap_or_default();
                let place = shown(&String::from_utf8_lossy(name));
                Unreadable { place, reason }
            }))?;
        }
        Ok(())
    }
}

fn entry(record: &[u8]) -> Result<Entry, String> {
    let mut reader = Reader(record);
    let (name, uri) = (reader.text()?, reader.text()?);
    let tags =
        std::iter::from_fn(|| (!reader.0.is_empty()).then(|| reader.text().map(str::to_owned)));
    Ok(Entry::new(
        name.into(),
        uri.into(),
        tags.collect::<Result<_, _>>()?,
        None,
    ))
}

/// Returns the fault that a temporary file cannot be written.
pub(super) fn no_room(error: io::Error) -> Stop {
    Stop::fault(
        format!(
            "cannot keep a copy in {}: {error}",
            std::env::temp_dir().display()
        ),
        format!(
            "set {} to a directory with room for a copy of the file",
            hearth_platform::TEMP_VARIABLE
        ),
    )
}
