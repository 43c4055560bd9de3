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

mod autoclean;
mod backups;
mod credentials;
mod deprecated;
mod error;
mod http;
mod metrics;
mod network;
mod node;
mod process;
mod service;
mod settings;

pub use credentials::access::AccessRules;
pub use error::NodeError;
pub use node::{RunningNs, start_ns, start_ns_loop};
pub use process::prepare_process;
pub use settings::config;
