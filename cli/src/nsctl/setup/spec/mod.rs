//! The stage `spec` of a change.

pub(crate) mod cluster_file;
pub(crate) mod document;
pub(crate) mod host;
pub(crate) mod hosts;
