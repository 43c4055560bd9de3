//! Carries openraft's messages to the other members: appends, votes and snapshots.

pub(crate) mod commits;
pub(crate) mod network;
mod pipeline;
mod portion;
pub(crate) mod retention;
pub(crate) mod reversions;
pub(crate) mod rivals;
pub(crate) mod snapshot_receive;
pub(crate) mod snapshot_send;

#[cfg(test)]
#[path = "../tests/openraft.rs"]
mod openraft_test;
