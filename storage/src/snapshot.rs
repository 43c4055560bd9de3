//! Snapshots of the state, to be sent to another node or to a file: a header, and chunks of records in order.
//!
//! [`hearth_records::snapshot`] draws their layouts. This module does not transport the bytes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use hearth_records::snapshot::{self, Chunk, Progress};

use crate::error::StoreError;
use crate::format;
use crate::model::Name;
use crate::registry::Registry;
use crate::store::{Install, View};
use crate::summary::Summary;

/// The description of a snapshot, which the installed state must match.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SnapshotHeader {
    /// Counts and hash of the state.
    pub summary: Summary,
    /// All meta records of the state.
    pub meta: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl SnapshotHeader {
    /// Encodes the header.
    pub fn encode(&self) -> Vec<u8> {
        snapshot::encode_header(self.summary.sums(), &self.meta)
    }

    /// Decodes a header.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`].
    pub fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let (sums, meta) = snapshot::decode_header(bytes).map_err(StoreError::snapshot)?;
        let summary = Summary::from_sums(sums);
        Ok(Self { summary, meta })
    }
}

impl Registry {
    /// Returns a snapshot of the committed state, to be sent elsewhere. Takes milliseconds, whatever its size.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn snapshot(&self) -> Result<StateSnapshot, StoreError> {
        StateSnapshot::new(self.store().view()?)
    }

    /// Begins to replace the state, the extra records and the meta records by those of a snapshot. The present
    /// state stays, and can be read, until [`Installation::finish`].
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn begin_install(&self, header: SnapshotHeader) -> Result<Installation, StoreError> {
        let install = self.store().begin_install()?;
        Ok(Installation::new(self.clone(), header, install))
    }

    /// Installs a snapshot from its chunks.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`] if it is incomplete or altered, and errors of `chunks` and of the store. The
    /// state is then unchanged.
    pub fn install(
        &self,
        header: SnapshotHeader,
        chunks: impl IntoIterator<Item = Result<Vec<u8>, StoreError>>,
    ) -> Result<(), StoreError> {
        let mut installation = self.begin_install(header)?;
        for chunk in chunks {
            installation.chunk(&chunk?)?;
        }
        installation.finish()
    }
}

/// A snapshot of the state at one moment. It holds its room on disk until it is dropped; the registry continues
/// to change.
pub struct StateSnapshot {
    view: Box<dyn View>,
    header: SnapshotHeader,
}

impl StateSnapshot {
    pub(crate) fn new(view: Box<dyn View>) -> Result<Self, StoreError> {
        let summary = view.summary()?;
        let mut meta = BTreeMap::new();
        view.metas(&mut |key, value| {
            meta.insert(key.to_vec(), value.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
        let header = SnapshotHeader { summary, meta };
        Ok(Self { view, header })
    }

    /// Returns the header: the meta records and the summary of exactly this state.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the chunks from the beginning. A chunk ends after the record with which it reaches `chunk_len`
    /// bytes, or after the last entry. One chunk is in memory at a time. Several iterators may be in use at
    /// once.
    pub fn chunks(&self, chunk_len: usize) -> Chunks<'_> {
        Chunks {
            snapshot: self,
            chunk_len,
            next: ChunkCursor::default(),
        }
    }

    /// Returns the chunk that begins at `cursor`, and the cursor of the next one; `None` behind the last one.
    /// The same cursor and length give the same bytes, so that a chunk that was lost in transit can be read
    /// again.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn chunk(
        &self,
        cursor: &ChunkCursor,
        chunk_len: usize,
    ) -> Result<Option<(Vec<u8>, ChunkCursor)>, StoreError> {
        let mut records = Vec::new();
        let mut next = match &cursor.0 {
            Next::Entry(from) => self.entries(from, chunk_len, &mut records)?,
            Next::Extra(from) => self.extras(from, chunk_len, &mut records)?,
            Next::End => return Ok(None),
        };
        while records.is_empty() {
            next = match next {
                Next::Entry(from) => self.entries(&from, chunk_len, &mut records)?,
                Next::Extra(from) => self.extras(&from, chunk_len, &mut records)?,
                Next::End => return Ok(None),
            };
        }
        Ok(Some((format::seal(&records), ChunkCursor(next))))
    }

    /// Appends entries from `from` on, and returns the beginning of the next chunk.
    fn entries(&self, from: &str, chunk_len: usize, out: &mut Vec<u8>) -> Result<Next, StoreError> {
        let mut next = Next::Extra(Vec::new());
        self.view.entries("", from, &mut |name, entry| {
            if out.len() >= chunk_len && !out.is_empty() {
                next = Next::Entry(name.to_owned());
                return Ok(ControlFlow::Break(()));
            }
            snapshot::write_entry(out, name, &entry.read()?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(next)
    }

    fn extras(&self, from: &[u8], chunk_len: usize, out: &mut Vec<u8>) -> Result<Next, StoreError> {
        let mut next = Next::End;
        self.view.extras(&[], from, &mut |key, value| {
            if out.len() >= chunk_len && !out.is_empty() {
                next = Next::Extra(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            snapshot::write_extra(out, key, value);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(next)
    }
}

impl std::fmt::Debug for StateSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateSnapshot")
            .field("header", &self.header)
            .finish_non_exhaustive()
    }
}

/// The beginning of a chunk in a snapshot; by default, of the first one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChunkCursor(Next);

/// The chunks of a snapshot in order; see [`StateSnapshot::chunks`].
pub struct Chunks<'a> {
    snapshot: &'a StateSnapshot,
    chunk_len: usize,
    next: ChunkCursor,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Next {
    /// Entries from this name on.
    Entry(Name),
    /// Extra records from this key on.
    Extra(Vec<u8>),
    End,
}

impl Default for Next {
    fn default() -> Self {
        Self::Entry(Name::new())
    }
}

impl Iterator for Chunks<'_> {
    type Item = Result<Vec<u8>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.snapshot.chunk(&self.next, self.chunk_len) {
            Ok(Some((chunk, next))) => {
                self.next = next;
                Some(Ok(chunk))
            }
            Ok(None) => None,
            Err(error) => {
                self.next = ChunkCursor(Next::End);
                Some(Err(error))
            }
        }
    }
}

/// A snapshot that is being installed. Dropped before [`Self::finish`], it changes nothing.
pub struct Installation {
    registry: Registry,
    header: SnapshotHeader,
    install: Box<dyn Install>,
    progress: Progress,
}

impl Installation {
    pub(crate) fn new(
        registry: Registry,
        header: SnapshotHeader,
        install: Box<dyn Install>,
    ) -> Self {
        Self {
            registry,
            header,
            install,
            progress: Progress::default(),
        }
    }

    /// Returns the header of the snapshot.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Takes the next chunk.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`] if the chunk is altered or does not belong here. It is then ignored, and the
    /// right one can still be taken. After an error of the store no further chunk can be taken.
    pub fn chunk(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        let mut progress = self.progress.clone();
        let Chunk { entries, extras } = progress.read(chunk).map_err(StoreError::snapshot)?;
        if !entries.is_empty() {
            self.install.put_entries(&entries)?;
        }
        if !extras.is_empty() {
            self.install.put_extras(&extras)?;
        }
        self.progress = progress;
        Ok(())
    }

    /// Checks that everything has come, and does the long part of [`Self::finish`] in advance.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`] if something is missing, and errors of the store.
    pub fn prepare(&mut self) -> Result<(), StoreError> {
        self.check()?;
        self.install.prepare()
    }

    fn check(&self) -> Result<(), StoreError> {
        let checked = self.progress.check(self.header.summary.sums());
        checked.map_err(StoreError::snapshot)
    }

    /// Checks that everything has come, and makes it the state.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`] if something is missing, and errors of the store. The state is then unchanged.
    pub fn finish(self) -> Result<(), StoreError> {
        self.check()?;
        let (install, header) = (self.install, self.header);
        self.registry
            .write_alone(|| install.finish(header.meta, header.summary))
    }
}

impl std::fmt::Debug for Installation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Installation")
            .field("header", &self.header)
            .field("progress", &self.progress)
            .finish_non_exhaustive()
    }
}
