//! Stage 2: computes the files of each host from the spec, validates them, and writes them into the cluster's directory.
//!
//! `new_cluster` does that for `cluster init`, and `update` for the commands that change existing directories. Both produce a
//! `HostDir` for each host, with which the later stages work. Nothing here contacts a host.

mod admin_files;
pub(crate) mod expected_files;
mod expiry;
pub(crate) mod host_dir;
pub(crate) mod keepalived;
pub(crate) mod key_rotation;
pub(crate) mod new_cluster;
mod new_dirs;
mod peer_tls;
mod settings;
pub(crate) mod transaction;
pub(crate) mod update;
mod validation;
