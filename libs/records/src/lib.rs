//! The bytes that hold a registry: entries, snapshots, and the sqlite and dbm files of Pyro.
//!
//! The stores of `hearth-storage` write them, and `nsctl import` reads them too. This crate opens no store and links no
//! database.

pub mod dbm;
pub mod format;
pub mod lease;
pub mod model;
pub mod snapshot;
pub mod sqlite;
pub mod sums;
