//! Reads and changes of names.

mod batch;
pub(super) mod changes;
pub(super) mod conditions;
pub(super) mod listing;
pub(super) mod pages;
pub(super) mod preparation;
pub(super) mod reader;
pub(super) mod reads;
pub(super) mod removal;
pub(super) mod revisions;
pub(super) mod search;
pub(super) mod undo;
pub(super) mod upkeep;
