//! Snapshot files: their bytes as a replica makes them, and their sections as a restore reads them.
//!
//! [`hearth_admin::snapshot`] defines the format. This module writes no files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use hearth_admin::snapshot::{Section, SnapshotError, SnapshotReader, SnapshotWriter};
use hearth_raft::offline::OfflineError;
use hearth_raft::{Replica, SavedState};
use hearth_storage::{ChunkCursor, StoreError};
use serde_json::{Map, Value};

/// The longest time that the node waits for confirmation that it has every acknowledged write.
const CONFIRMATION_DURATION_MAX: Duration = Duration::from_secs(5);

/// Number of bytes of a file per read.
const READ_LEN: usize = 1 << 20;
/// The same if only the description is wanted.
const HEAD_READ_LEN: usize = 4 << 10;

/// The reason why a replica cannot make the bytes of a snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveError {
    /// The storage cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state does not fit the format.
    #[error(transparent)]
    Format(#[from] SnapshotError),
}

/// The bytes of a snapshot of one moment, made as they are asked for. Pins the state on disk until it is dropped.
#[derive(Debug)]
pub(crate) struct SnapshotBytes {
    state: SavedState,
    /// `None` once the end is written.
    writer: Option<SnapshotWriter>,
    cursor: ChunkCursor,
    /// Bytes that are written and not yet returned.
    waiting: Vec<u8>,
}

impl SnapshotBytes {
    /// Begins a snapshot of the state of this moment. Also returns its description. If no majority confirms that this
    /// node is up to date, `confirmed` in the description is false.
    ///
    /// # Errors
    /// [`SaveError`].
    pub(crate) async fn begin(replica: &Replica) -> Result<(Self, Map<String, Value>), SaveError> {
        // Without a majority, this node's own copy is all that can be saved.
        let confirmation = replica.read_barrier(CONFIRMATION_DURATION_MAX).await;
        let state = replica.save_state()?;
        let about = about(&state, confirmation.is_ok());
        let mut writer = SnapshotWriter::default();
        let mut waiting = Vec::new();
        let json = Value::Object(about.clone()).to_string();
        for section in [
            Section::About(json.into_bytes()),
            Section::Header(state.header()),
        ] {
            writer.section(&section, &mut waiting)?;
        }
        let bytes = Self {
            state,
            writer: Some(writer),
            cursor: ChunkCursor::default(),
            waiting,
        };
        Ok((bytes, about))
    }

    /// Returns the next `len` bytes, fewer at the end, and none after it. Blocks on the disk.
    ///
    /// # Errors
    /// [`SaveError`].
    pub(crate) fn piece(&mut self, len: usize) -> Result<Vec<u8>, SaveError> {
        while self.waiting.len() < len {
            let Some(writer) = &mut self.writer else {
                break;
            };
            match self.state.chunk(&self.cursor)? {
                Some((chunk, cursor)) => {
                    writer.section(&Section::Chunk(chunk), &mut self.waiting)?;
                    self.cursor = cursor;
                }
                None => {
                    if let Some(writer) = self.writer.take() {
                        writer.end(&mut self.waiting);
                    }
                }
            }
        }
        let rest = self.waiting.split_off(len.min(self.waiting.len()));
        Ok(std::mem::replace(&mut self.waiting, rest))
    }
}

/// The description in the file, for operators and programs.
fn about(state: &SavedState, confirmed: bool) -> Map<String, Value> {
    let about = state.about();
    let mut items = Map::new();
    let mut put = |key: &str, value: Value| items.insert(key.to_owned(), value);
    put("cluster", about.cluster_name.into());
    put("cluster_id", about.cluster_id.into());
    put("node", about.node_id.into());
    put("members", about.members.into());
    put("term", about.term.into());
    put("last_applied", about.last_applied.into());
    put("names", about.name_count.into());
    put("records", about.record_count.into());
    put("state_hash", about.state_hash.into());
    put("confirmed", confirmed.into());
    put("version", env!("CARGO_PKG_VERSION").into());
    items
}

/// The sections of a snapshot file, in order, each with its checksum verified. As an iterator, yields the chunks after
/// the header. The hash over the whole file is verified at the end.
pub(crate) struct Sections<'a> {
    path: &'a Path,
    file: File,
    reader: SnapshotReader,
    piece: Vec<u8>,
    has_ended: bool,
}

impl<'a> Sections<'a> {
    /// Opens the file.
    ///
    /// # Errors
    /// [`OfflineError::Io`].
    pub(crate) fn open(path: &'a Path) -> Result<Self, OfflineError> {
        let file = File::open(path).map_err(|source| unreadable(path, source))?;
        Ok(Self::of(path, file))
    }

    /// Opens the file for its first section, and reads little more than that.
    ///
    /// # Errors
    /// [`OfflineError::Io`].
    pub(crate) fn open_head(path: &'a Path) -> Result<Self, OfflineError> {
        let mut sections = Self::open(path)?;
        sections.piece.truncate(HEAD_READ_LEN);
        Ok(sections)
    }

    /// Reads an open file or a pipe, which errors call `path`.
    pub(crate) fn of(path: &'a Path, file: File) -> Self {
        Self {
            path,
            file,
            reader: SnapshotReader::default(),
            piece: vec![0; READ_LEN],
            has_ended: false,
        }
    }

    fn read(&mut self) -> Result<Option<Section>, OfflineError> {
        let unfit = |error: SnapshotError| {
            OfflineError::Refused(format!("{}: {error}", self.path.display()))
        };
        loop {
            if let Some(section) = self.reader.next_section().map_err(unfit)? {
                return Ok(Some(section));
            }
            let len = match self.file.read(&mut self.piece) {
                Ok(len) => len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(source) => return Err(unreadable(self.path, source)),
            };
            if len == 0 {
                return self.reader.finish().map(|()| None).map_err(unfit);
            }
            self.reader.push(&self.piece[..len]);
        }
    }

    /// Returns the next section, which `what` names for operators.
    ///
    /// # Errors
    /// [`OfflineError`], also if the file has no further section.
    pub(crate) fn expect(&mut self, what: &str) -> Result<Section, OfflineError> {
        let path = self.path;
        self.read()?.ok_or_else(|| {
            OfflineError::Refused(format!("{}: the {what} is missing", path.display()))
        })
    }
}

impl Iterator for Sections<'_> {
    type Item = Result<Vec<u8>, OfflineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        match self.read() {
            Ok(Some(Section::Chunk(chunk))) => Some(Ok(chunk)),
            // The reader accepts only chunks after the header.
            last => {
                self.has_ended = true;
                last.err().map(Err)
            }
        }
    }
}

fn unreadable(path: &Path, source: io::Error) -> OfflineError {
    let what = path.display().to_string();
    OfflineError::Io { what, source }
}
