//! The integration tests of the crate, as one program, because linking takes longer than most tests.

#[path = "../support/mod.rs"]
mod support;

mod cluster;
mod cluster_writes;
mod conditions;
mod crash;
mod full_disk;
mod learners;
mod leases;
mod recovery;
mod replica;
mod snapshot_transfer;
mod strangers;
