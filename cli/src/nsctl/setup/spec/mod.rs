//! Stage 1: reads what the administrator wants from the cluster's directory. It writes nothing, and contacts no host.

pub(crate) mod choices;
pub(crate) mod cluster_dir;
pub(crate) mod cluster_file;
pub(crate) mod document;
pub(crate) mod files;
pub(crate) mod floating;
pub(crate) mod host;
pub(crate) mod hosts;
pub(crate) mod new_host;
pub(crate) mod permissions;
pub(crate) mod service_paths;
mod shared_settings;
