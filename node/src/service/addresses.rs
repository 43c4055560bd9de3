//! The addresses in registered URIs that other machines cannot use.

/// What this node knows about such addresses.
#[derive(Debug, Default)]
pub(crate) struct Addresses {}
