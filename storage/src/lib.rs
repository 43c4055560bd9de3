//! The registry of the name server: its entries, the rules by which they change, and the store that holds them.
//!
//! [`Registry`] owns the rules of the name space; a [`Store`] holds its data. Every query and every change is a
//! value: [`Query`] → [`Answer`], [`Command`] → [`Reply`]. This crate knows no Raft and no Pyro frames. It
//! keeps a log of opaque entries ([`Log`]) for the replication layer, in the same database as the registry,
//! so that one sync covers both.

pub mod change;
pub mod command;
pub mod conformance;
mod crash;
pub mod durations;
mod earlier;
pub mod edit;
pub mod entries;
pub mod error;
pub mod find;
pub mod format;
pub mod health;
pub mod history;
pub mod lease;
pub mod list;
mod name_set;
pub mod pattern;
mod prepared;
pub mod query;
pub mod registry;
pub mod removal;
pub mod removed;
pub mod rules;
pub mod snapshot;
pub mod space;
pub mod store;
pub mod summary;

pub use change::Change;
pub use command::{Command, IfTaken, Refusal, Reply};
pub use durations::{DURATION_BOUNDS, DurationCounts, Durations, Histogram};
pub use edit::{Action, Edit, Term};
pub use entries::Entries;
pub use error::StoreError;
pub use find::{FoundPage, Selection};
pub use health::{HealthMark, HealthMarks};
pub use hearth_records::model;
pub use history::{Event, EventId, EventKind, Events, History, NewEvents};
pub use lease::{Lease, LeaseCommand, LeaseId, LeaseIdError, LeaseLimit};
pub use list::Bounds;
pub use model::{Entry, Extras, Name, Revision, RevisionError, Tags};
pub use name_set::NameSet;
pub use pattern::{Pattern, PatternError, Steps};
pub use prepared::RemovalPart;
pub use query::{Answer, Filter, ListRefusal, Query};
pub use registry::Registry;
pub use removal::Removal;
pub use rules::{ORDER_RULES, RULES, START_RULES};
pub use snapshot::{ChunkCursor, Installation, SnapshotHeader, StateSnapshot};
pub use space::{DiskSpace, Reserve};
pub use store::file::{
    EntryFile, FileChanges, FileStore, FileVisitor, Room, SqliteFile, WriteCost, open_dbm,
};
pub use store::rocks::{
    DataFiles, EntryJudge, Findings, FolderCopy, Location, RocksOptions, RocksStore,
};
pub use store::{
    Batch, EngineStats, EntryChange, EntryCursor, Home, Install, Log, LogHome, LogStats,
    NameCursor, Store, StoreWithLog, StoredEntry, SyncDone, View,
};
pub use summary::{StateHash, Summary};
