//! Clients that wait for changes.

/// The subscribers of this node.
#[derive(Debug, Default)]
pub(crate) struct Hub {}
