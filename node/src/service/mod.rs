//! What the front ends share.

pub(crate) mod audit;
pub(crate) mod revisions;
pub(crate) mod snapshot_file;
pub(crate) mod timeline;
