//! Host names and TCP connections, for nodes, health checks and clients.
//!
//! A name may have several addresses, any of which may be dead, and the system's resolver may take a minute. A
//! [`Resolver`] keeps slow names from delaying others, [`connect`] tries each address, and [`Listeners`] listen at each.

pub mod platform;

mod address;
mod connect;
mod datagram;
mod floating;
mod listen;
mod own;
mod readiness;
mod resolver;

pub use address::{host_of, is_loopback_host, is_wildcard, split};
pub use connect::{connect, first_success, system_text, within};
pub use datagram::DatagramBuffer;
pub use floating::{floating_address, interface_name};
pub use listen::Listeners;
pub use own::{is_absent, is_own, source_towards};
pub use readiness::ask_readiness;
pub use resolver::{Policy, Resolved, Resolver, resolve_blocking};
