//! The types of the settings' values. `hearth_node::config` exports most of them.

use std::path::PathBuf;

use hearth_wire::Serializer;

/// The location of the names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Storage {
    /// `memory`.
    Memory,
    /// `rocksdb:DIR`.
    Rocks(PathBuf),
    /// `sql:FILE`.
    Sql(PathBuf),
    /// `dbm:FILE`.
    Dbm(PathBuf),
}

/// The address that clients connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bind {
    /// A TCP socket.
    Tcp {
        /// Host name or address, IPv6 without brackets; empty for all interfaces (IPv4).
        host: String,
        /// The port, 0 for a free one.
        port: u16,
    },
    /// A unix socket at this path, which has no colons.
    Unix(String),
}

impl Bind {
    /// Returns the address of a TCP socket.
    pub fn tcp(host: impl Into<String>, port: u16) -> Self {
        let host = host.into();
        Self::Tcp { host, port }
    }
}

/// The address of a name server outside of its NAT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nat {
    /// Host name or address.
    pub host: String,
    /// The port. `None`: the port of the socket.
    pub port: Option<u16>,
}

/// `PREFER_IP_VERSION`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpPreference {
    /// IPv4 if the host has such an address, otherwise IPv6.
    V4,
    /// IPv6 only.
    V6,
    /// The address of [`Self::V4`], where Pyro4 programs look, and the first one that the system's resolver
    /// returns, where Pyro5 programs look.
    Any,
}

/// The address of the HTTP server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpAddress {
    /// Host name or address, IPv6 without brackets; empty for all interfaces. `None`: the host that clients of the name
    /// server connect to.
    pub host: Option<String>,
    /// The port, 0 for a free one.
    pub port: u16,
}

/// The kind of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum HealthCheck {
    /// Connects to the daemon.
    Tcp,
    /// Also shakes hands in the daemon's protocol, and asks for its objects.
    Pyro,
}

impl HealthCheck {
    /// Returns the value of `--health-check`.
    pub const fn word(check: Option<Self>) -> &'static str {
        match check {
            None => "off",
            Some(Self::Tcp) => "tcp",
            Some(Self::Pyro) => "pyro",
        }
    }
}

/// Format of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Text for operators.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// `SERVERTYPE`. It affects only the text of `info()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ServerType {
    /// `thread`.
    #[default]
    Thread,
    /// `multiplex`.
    Multiplex,
}

/// The consistency of lookups, counts and lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadMode {
    /// A read sees every write that was acknowledged anywhere before the read began. A node that is cut off
    /// from the majority answers with an error.
    #[default]
    Linearizable,
    /// Like `Linearizable`, but a node that is cut off answers from its own copy.
    Available,
    /// A read is answered from the node's own copy at once. It never goes back in time, but may be stale.
    Stale,
}

impl ReadMode {
    /// Returns the value of `--reads`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Linearizable => "linearizable",
            Self::Available => "available",
            Self::Stale => "stale",
        }
    }
}

/// All serializers, in the order of their variants.
pub const SERIALIZERS: [Serializer; 7] = [
    Serializer::Serpent,
    Serializer::Json,
    Serializer::Marshal,
    Serializer::Msgpack,
    Serializer::Pickle,
    Serializer::Dill,
    Serializer::Cloudpickle,
];

/// Returns the serializer with this name in Pyro's settings.
pub fn serializer_named(name: &str) -> Option<Serializer> {
    SERIALIZERS.into_iter().find(|it| it.name() == name)
}

/// A set of serializers that clients may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SerializerSet(u8);

impl SerializerSet {
    /// No serializer.
    pub const EMPTY: Self = Self(0);
    /// All serializers, pickles included.
    pub const ALL: Self = Self((1 << SERIALIZERS.len()) - 1);

    /// Returns this set with `serializer` added.
    #[must_use]
    pub const fn with(self, serializer: Serializer) -> Self {
        Self(self.0 | Self::bit(serializer))
    }

    /// Returns true if `serializer` is in the set.
    pub const fn contains(self, serializer: Serializer) -> bool {
        self.0 & Self::bit(serializer) != 0
    }

    const fn bit(serializer: Serializer) -> u8 {
        1 << serializer as u8
    }
}
