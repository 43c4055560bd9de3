//! The client: finds name servers, resolves names and calls objects. The crate's root exports its items.

pub(crate) mod address;
pub(crate) mod broadcast;
mod bulk;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod error;
pub(crate) mod hosts;
pub(crate) mod locate;
mod members;
pub(crate) mod name_server;
mod named_host;
pub(crate) mod nodes;
pub(crate) mod object_ids;
pub(crate) mod record;
pub(crate) mod registry;
pub(crate) mod repr;
pub(crate) mod resolve;
pub(crate) mod status;
mod stream;
pub(crate) mod tls_fault;
pub(crate) mod tls_files;
pub(crate) mod undo;
pub(crate) mod watch;
