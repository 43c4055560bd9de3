//! One Hearth node: the library behind `hearthd`, for programs that run a name server of their own.
//!
//! [`start_ns`] runs a node inside a tokio program. [`start_ns_loop`] runs a node until a signal ends it.
//! [`config::NodeConfig`] holds the settings of a node, and [`config::load`] reads them from a command line.
//! [`config::CustomStore`] holds a store of the program's own; `examples/own_store.rs` has one.

#[path = "deprecated/args.rs"]
pub mod args;
pub mod discovery;
pub mod legacy;
pub mod logging;
pub mod offline;
pub mod pyro;

mod access;
mod announce;
mod audit;
mod autoclean;
mod backups;
mod cluster_keys;
mod deprecated;
mod error;
mod http;
mod line_queue;
mod listen;
mod log_file;
mod metrics;
mod node;
mod open_files;
mod own_address;
mod peer_sockets;
mod process;
mod reload;
mod revisions;
mod service_manager;
mod settings;
mod snapshot_file;
mod timeline;
mod tls;
mod whereabouts;

pub use access::AccessRules;
pub use error::NodeError;
pub use node::{RunningNs, start_ns, start_ns_loop};
pub use process::prepare_process;
pub use settings::config;
