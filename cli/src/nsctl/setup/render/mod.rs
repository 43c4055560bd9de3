//! The stage `render` of a change.

pub(crate) mod contents;
pub(crate) mod expiry;
pub(crate) mod keepalived;
pub(crate) mod peer_tls;
pub(crate) mod settings;
pub(crate) mod transaction;
pub(crate) mod update;
pub(crate) mod validation;
