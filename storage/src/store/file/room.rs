//! The room that a write to a file takes on its disk while it lasts. Even a removal takes some: for a journal, or for
//! the next version of the file.

use std::path::Path;
use std::sync::Arc;

use crate::space::DiskSpace;

/// Bytes for what a file system needs to record a write, and for the rest of the last block.
const MARGIN_LEN: u64 = 32 << 10;

/// Upper estimates of the bytes that a write takes on the disk, besides what it adds to the file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteCost {
    /// The directory in which the room is taken.
    pub folder: Arc<Path>,
    /// Bytes that each write takes.
    pub write_len: u64,
    /// Further bytes for each name that it changes.
    pub name_len: u64,
    /// Maximum of these further bytes, however many names it changes.
    pub names_len_max: u64,
}

impl WriteCost {
    /// Returns the cost of a store that writes a file of `len` bytes anew for each batch.
    pub(super) fn of_copy(folder: &Path, len: u64) -> Self {
        Self {
            folder: folder.into(),
            write_len: len.saturating_add(MARGIN_LEN),
            name_len: 0,
            names_len_max: 0,
        }
    }

    /// Returns the cost of a store that saves each page of a file of `len` bytes in a journal before it changes it.
    pub(super) fn of_journal(folder: &Path, len: u64, name_len: u64) -> Self {
        Self {
            folder: folder.into(),
            write_len: MARGIN_LEN,
            name_len,
            // A page of at least 512 bytes takes 8 more there, and each part of the journal has a header.
            names_len_max: len.saturating_add(len / 32),
        }
    }

    /// Returns the bytes for a write that changes `name_count` names.
    pub fn len_for(&self, name_count: u64) -> u64 {
        let names_len = self.name_len.saturating_mul(name_count);
        self.write_len
            .saturating_add(names_len.min(self.names_len_max))
    }
}

/// The room that a store needs and has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Room {
    /// The cost of its next write.
    pub cost: WriteCost,
    /// The space on its disk. What a write in progress has taken counts as free.
    pub space: DiskSpace,
}

/// The cost of the next write, and the space before a write that is in progress.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    cost: Option<WriteCost>,
    before_write: Option<DiskSpace>,
}

impl Gauge {
    /// Returns the room; `None` if the cost or the space is unknown.
    pub(super) fn room(&self) -> Option<Room> {
        let cost = self.cost.clone()?;
        let now = || DiskSpace::of(&cost.folder).ok();
        let space = self.before_write.or_else(now)?;
        Some(Room { cost, space })
    }

    pub(super) fn begin_write(&mut self) {
        self.before_write = self.room().map(|room| room.space);
    }

    /// Records that no write is in progress, and the cost of the next one.
    pub(super) fn rest(&mut self, cost: Option<WriteCost>) {
        self.cost = cost;
        self.before_write = None;
    }
}
