//! TLS as Pyro's programs configure it: certificates and keys from files, and rules about who is trusted.
//!
//! [`Identity`] is a certificate with its key, [`Roots`] the certificates that are trusted. [`server_config`] and
//! [`client_config`] turn them into the configurations of rustls, for TLS 1.2 and 1.3. [`Certificate`] describes a
//! certificate to people and to access rules. [`ServerStream`] is the connection of a client.
//!
//! Certificates are judged as OpenSSL judges them for Python, so that the files of a lab work with both. A [`Refusal`]
//! says why one is not accepted, and [`Identity::concerns`] and [`Roots::concerns`] say so ahead of time.

mod certificate;
mod concerns;
mod config;
mod error;
mod files;
mod identity;
mod offer;
mod peer;
mod platform;
mod roots;
mod stream;
mod verify;

pub use certificate::Certificate;
pub use concerns::EXPIRY_NOTICE;
pub use config::{client_config, server_config, server_config_for_anonymous_clients};
pub use error::{Part, TlsError};
pub use identity::Identity;
pub use offer::{Offer, offer_unverified};
pub use peer::read_der;
pub use roots::Roots;
pub use rustls;
pub use stream::{ClientStream, Mode, NotTls, ServerStream};
pub use verify::{Purpose, Refusal};
