//! One Hearth node: the library behind `hearthd`, for programs that run a name server of their own.
//!
//! [`start_ns`] runs a node on the program's tokio runtime; `examples/own_event_loop.rs` runs one beside other work,
//! and stops it. [`start_ns_loop`] runs a node on its own runtime until a signal stops it.
//!
//! # Configuration
//!
//! [`config::NodeConfig`] holds the settings of a node, and [`config::load`] reads them from a command line. Later
//! releases add fields, so start from the defaults:
//!
//! ```
//! use hearth_node::config::{Bind, ListenConfig, NodeConfig};
//!
//! let config = NodeConfig {
//!     listen: ListenConfig { bind: Bind::tcp("localhost", 0), ..Default::default() },
//!     ..Default::default()
//! };
//! ```
//!
//! To keep the names in your own store, use [`config::CustomStore`], as `examples/own_store.rs` does.

// The rest of `hearthd`, and what tests drive without a process. It changes freely.
#[doc(hidden)]
pub mod legacy;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod offline;
#[doc(hidden)]
pub mod pyro;

mod autoclean;
mod backups;
mod credentials;
mod discovery;
mod error;
mod health;
mod http;
mod metrics;
mod network;
mod node;
mod platform;
mod probe;
mod process;
mod service;
mod settings;

pub use credentials::access::AccessRules;
pub use error::NodeError;
pub use node::{RunningNs, start_ns, start_ns_loop};
pub use process::prepare_process;
pub use settings::config;
