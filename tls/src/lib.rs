//! TLS as Pyro's programs configure it: certificates and keys from files, and rules about who is trusted.
//!
//! [`Identity`] is a certificate with its key, [`Roots`] the certificates that are trusted. [`server_config`] and
//! [`client_config`] turn them into the configurations of rustls, for TLS 1.2 and 1.3. [`Certificate`] describes a
//! certificate to people and to access rules. [`ServerStream`] is the connection of a client.
//!
//! Python's ssl module accepts a certificate that is itself among the trusted ones, even if it is marked as one of an
//! authority, and Pyro's own examples are made that way. rustls alone refuses it; `verify` accepts it.

mod certificate;
mod config;
mod error;
mod files;
mod identity;
mod roots;
mod stream;
mod verify;

pub use certificate::Certificate;
pub use config::{client_config, server_config, server_config_for_anonymous_clients};
pub use error::TlsError;
pub use identity::Identity;
pub use roots::Roots;
pub use rustls;
pub use stream::{ClientStream, Mode, NotTls, ServerStream};
