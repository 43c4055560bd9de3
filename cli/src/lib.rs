//! The client library of Hearth: finds a Pyro name server, resolves names and calls objects, in both wire
//! protocols.
//!
//! It works with every Pyro4 and Pyro5 server. It has typed methods for a name server ([`NameServer`]), and for
//! the cluster and the registry of Hearth ([`Cluster`], [`Registry`]). Calls return the server's exceptions as values
//! and distinguish them from errors of the connection ([`ClientError`]). Nothing in this library repeats a call by
//! itself. A program that must outlast a node uses [`Nodes`].
//!
//! ```no_run
//! use hearth_cli::{Config, Connection, locate_ns, resolve};
//! use hearth_wire::Value;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let config = Config::default();
//! let mut name_server = locate_ns(None, None, &config).await?;
//! println!("{} names at {}", name_server.count().await?, name_server.uri());
//!
//! let uri = resolve("PYRONAME:example.greeter", &config).await?;
//! let mut greeter = Connection::connect_uri(&uri, &config.connect).await?;
//! let object = greeter.object().to_owned();
//! let reply = greeter.call(&object, "greet", vec![Value::from("Ada")], vec![]).await?;
//! println!("{}", hearth_wire::repr::text(&reply));
//! # Ok(())
//! # }
//! ```

// The load of `nsctl bench` and `make compare`. It changes freely.
#[doc(hidden)]
pub mod bench;
mod client;

/// Certificates, keys and trust, for [`ConnectOptions::tls`].
pub use hearth_tls as tls;
/// The types of call arguments and results: values, families, serializers, frames.
pub use hearth_wire as wire;

pub use client::address::{Address, AddressError};
pub use client::broadcast::{BroadcastAnswer, broadcast_answers};
pub use client::cluster::{Cluster, SnapshotAbout, SnapshotBegun};
pub use client::config::{
    Config, ConfigError, ConnectOptions, Expected, IpVersion, NS_BCPORT, NS_PORT, Protocol,
    hmac_key, is_pickle, python_int, serializer, variable,
};
pub use client::connection::{BatchCall, Connection, ObjectMetadata};
pub use client::error::{Attempt, ClientError};
pub use client::hosts::resolve_host;
pub use client::locate::{
    locate_member, locate_ns, locate_ns_as_pyro, locate_ns_at_port, own_name_address,
};
pub use client::name_server::{Filter, IfTaken, Listing, NameServer, Registration, Removal};
pub use client::nodes::Nodes;
pub use client::object_ids::{CLUSTER, NAME_SERVER, REGISTRY};
pub use client::record::{ABSENT, NameHealth, NameQuery, Record, RecordPage};
pub use client::registry::{Changes, Lease, Registry};
pub use client::repr::{list_repr, set_repr};
pub use client::resolve::{resolve, resolve_at};
pub use client::status::{
    ClusterStatus, Enforced, FloatingAddress, Health, Member, MemberStatus, NameHealthSummary, Role,
};
pub use client::tls_fault::TlsFault;
pub use client::tls_files::TlsFiles;
pub use client::undo::{PastChange, RestoredName, SkippedName, Undone};
pub use client::watch::{Change, Watch};
