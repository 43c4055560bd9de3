//! What `hearthd` and `nsctl` share for administration: access rules, proofs of the cluster key, and snapshot files.

#![warn(clippy::indexing_slicing)]

pub mod access;
pub mod findings;
pub mod proof;
pub mod snapshot;
pub mod spaces;
