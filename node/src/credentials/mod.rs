//! Keys, tokens, certificates and access rules: read from their files, and replaceable while a node runs.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod cluster_keys;
pub(crate) mod followed;
pub(crate) mod tls;
pub(crate) mod tokens;
