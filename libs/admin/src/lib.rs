//! What `hearthd` and `nsctl` share for administration: access rules, proofs of the cluster key, and snapshot files.

#![warn(clippy::indexing_slicing)]

pub mod access;
#[doc(hidden)]
pub mod findings;
pub mod proof;
pub mod snapshot;
// Only for Hearth's own readers of TOML.
#[doc(hidden)]
pub mod spaces;
