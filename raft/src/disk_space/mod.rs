//! The watch over free disk space, which reacts before the disk is full.
//!
//! A failed write is the end of a node, because nothing that follows it could be trusted. A node must therefore
//! not run into the end of its disk. It looks at the free space several times a second, and after many bytes
//! were written. There are three levels, each with hysteresis:
//!
//! | level | condition | effect |
//! |---|---|---|
//! | fine | | none |
//! | low | free < min(512 MiB, 10 %) | an alarm, and the log is shortened |
//! | full | free < half the reserve | no commands of its clients are taken, and on a follower no log entries |
//!
//! A leader whose disk is low hands over to a voter whose disk is fine. If it finds no other leader in time, or
//! if no majority of the voters is fine, it accepts only removals from clients. If no majority has room for more
//! log entries, nothing is taken. Each level ends by itself when there is room again.
//!
//! Reads need no room. But a follower that has refused log entries is *stalled*: it lacks writes that the others have
//! acknowledged, so it cannot answer linearizable reads, and is not ready.
//!
//! A store that writes its file anew for each batch needs room for that copy: its disk is full below one copy, and low
//! below two. On all stores over files, each write must also fit by itself (see [`claims`]).
//!
//! The *reserve* is a preallocated file beside the database. It is released when another program fills the disk
//! to the last byte, so that there is room for removals then, and taken back when there is room again.
//!
//! The leader decides what the cluster takes from clients; a follower's disk matters only if no majority has
//! room. It tells all members, so that each refuses its own clients at once.

mod claims;
mod decision;
mod disk;
mod levels;
mod watch;

pub(crate) use claims::Claim;
pub(crate) use disk::Disk;
pub(crate) use watch::start;

#[cfg(test)]
#[path = "disk_space_test.rs"]
mod tests;
