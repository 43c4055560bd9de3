//! The health of names, as clients see it.

/// What this node knows about the health of names.
#[derive(Debug, Default)]
pub(crate) struct Board {}
