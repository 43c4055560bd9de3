//! The checked configuration of a node: [`NodeConfig`] and its groups.
//!
//! Each field has the value of a setting, and its default is that setting's default.
//! [`load`](super::load) fills a configuration from a command line; other programs start from
//! [`NodeConfig::default`] and change fields.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use hearth_admin::access::Entrances;
use hearth_raft::Tuning;
pub use hearth_raft::{Bootstrap, ClusterKeys, CustomStore, StorageLocation};
use hearth_settings::Sources;
use hearth_settings::parse::{HEALTH_TIMEOUT_MAX, HEALTH_TIMEOUT_MIN};
pub use hearth_settings::protection::Protection;
use hearth_settings::table::*;
pub use hearth_settings::values::{
    Bind, HealthCheck, HttpAddress, IpPreference, LogFormat, Nat, ReadMode, SerializerSet,
    ServerType,
};
pub use hearth_tls::Mode as TlsMode;
pub use hearth_wire::Family;
use hearth_wire::Limits;

use super::checks;
use super::provenance::Provenance;
pub use super::{ConfigError, Request, load};
use crate::credentials::access::AccessRules;
use crate::credentials::admission::Admission;
pub use crate::credentials::tls::{Tls, TlsFiles};

/// Declares groups of settings. A field is declared as `name: type = value`, where the value is read from the
/// sources of the settings. `read` evaluates the values in the order of the fields; `Default` does so without
/// any source.
macro_rules! groups {
    ($sources:ident: $(
        $(#[$group_attribute:meta])*
        pub struct $group:ident {
            $($(#[$attribute:meta])* pub $field:ident: $type:ty = $value:expr,)*
        }
    )*) => {$(
        $(#[$group_attribute])*
        pub struct $group {
            $($(#[$attribute])* pub $field: $type,)*
        }

        impl $group {
            pub(super) fn read($sources: &mut Sources) -> Self {
                Self { $($field: $value,)* }
            }
        }

        impl Default for $group {
            fn default() -> Self {
                Self::read(&mut Sources::default())
            }
        }
    )*};
}

groups! { sources:
    /// The configuration of a node. The default is that of `hearthd` without arguments: a volatile name server on
    /// `localhost:9090`.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use hearth_node::config::{Bind, NodeConfig, StorageLocation};
    ///
    /// let mut config = NodeConfig::default();
    /// config.listen.bind = Bind::tcp("localhost", 0);
    /// config.storage.location = StorageLocation::Rocks("/var/lib/hearth".into());
    /// config.clients.call_timeout = Duration::from_secs(3);
    /// ```
    #[derive(Debug, Clone)]
    pub struct NodeConfig {
        /// The socket for clients.
        pub listen: ListenConfig = ListenConfig::read(sources),
        /// The rights and limits of clients.
        pub clients: ClientConfig = ClientConfig::read(sources),
        /// The responder for broadcasts. `None`: broadcasts stay unanswered.
        pub discovery: Option<Broadcast> = checks::broadcast(sources),
        /// The location of the names, and the length of their log.
        pub storage: StorageConfig = StorageConfig::read(sources),
        /// The identity of the node, and its part in a cluster.
        pub cluster: ClusterConfig = ClusterConfig::read(sources),
        /// Removal of entries whose objects are gone. `None`: entries stay until they are removed.
        pub autoclean: Option<AutocleanConfig> = checks::autoclean(sources),
        /// Health checks of the daemons behind the names.
        pub health: HealthConfig = HealthConfig::read(sources),
        /// The web page, the HTTP API, metrics and probes.
        pub http: HttpConfig = HttpConfig::read(sources),
        /// Snapshots on a schedule. `None`: there are none.
        pub backups: Option<BackupConfig> = checks::backups(sources),
        /// The log of changes that clients ask for. `None`: there is none.
        pub audit: Option<AuditConfig> = checks::audit(sources),
        /// True if [`start_ns_loop`](crate::start_ns_loop) also stops when standard input ends.
        pub exits_with_stdin: bool = sources.get(&EXIT_WITH_STDIN),
        /// The log of `hearthd`. [`start_ns`](crate::start_ns) leaves logging to its caller.
        pub logging: LogConfig = LogConfig::read(sources),
        /// The original whose lines [`start_ns_loop`](crate::start_ns_loop) prints. That of Pyro5 has no HMAC keys,
        /// and does not warn that there is none.
        pub banner: Family = Family::Pyro4,
        /// True if the lines are those of `hearthd`: with the URL of the web page, and with a warning only if other
        /// machines can change names without any check.
        pub has_own_banner: bool = false,
        /// The sources of these settings, for `nsctl cluster verify`.
        pub provenance: Provenance = Provenance::of(sources),
    }

    /// The socket for clients.
    #[derive(Debug, Clone)]
    pub struct ListenConfig {
        /// The address that clients connect to.
        pub bind: Bind = sources.bind(),
        /// True if a socket at a network address gets a second one at localhost. A node of a cluster that is bound to a
        /// host name has that in any case.
        pub also_at_localhost: bool = sources.get(&LISTEN_LOCALHOST),
        /// An address that keepalived moves between the voters of the cluster. The node listens there too, on the same port,
        /// whether or not its machine holds the address.
        pub floating_address: Option<IpAddr> = sources.given(&FLOATING_ADDRESS),
        /// The interface to which keepalived adds that address. `None`: it is not checked.
        pub floating_interface: Option<String> = sources.given(&FLOATING_INTERFACE),
        /// The peer addresses of the nodes that will join a sole founder, which tell it its network.
        pub expected_voters: Vec<String> = sources.given(&EXPECTED_VOTERS).unwrap_or_default(),
        /// The file mode of a unix socket. `None`: the umask of the process decides.
        pub unixsocket_mode: Option<u32> = sources.given(&UNIXSOCKET_MODE),
        /// The address that clients outside of a NAT connect to.
        pub nat: Option<Nat> = sources.nat(),
        /// The addresses of a host name that are bound.
        pub prefer_ip_version: IpPreference = sources.get(&PREFER_IP_VERSION),
        /// True if an address in the state `TIME_WAIT` can be bound.
        pub sock_reuse: bool = sources.get(&SOCK_REUSE),
    }

    /// The rights and limits of clients.
    #[derive(Clone)]
    pub struct ClientConfig {
        /// The HMAC key. If it is set, a client must sign with it (Pyro4), send the token (HTTP) or have a certificate,
        /// unless an access rule has `without_key`.
        pub hmac_key: Option<Box<[u8]>> = checks::hmac_key(sources),
        /// The rules about who may do what.
        pub access: AccessRules = checks::access(sources),
        /// The file of [`Self::access`], which is read again on SIGHUP.
        pub access_file: Option<String> = sources.file(&ACCESS),
        /// The protections that this node does without on purpose. A member that lacks any other protection of its
        /// cluster's voters serves only the cluster key.
        pub protections_off: BTreeSet<Protection> = sources.protections_off(),
        /// TLS over TCP. `None`: clients connect without it. Unix sockets never have it.
        pub tls: Option<Tls> = super::tls::clients(sources),
        /// The consistency of lookups, counts and lists.
        pub reads: ReadMode = sources.get(&READS),
        /// The longest time that a call waits for the cluster, for a permit or for memory before its client gets an
        /// error.
        pub call_timeout: Duration = sources.get(&CALL_TIMEOUT),
        /// The longest time that a message may take to arrive, from its first byte. For the first message it is
        /// measured from the accept.
        pub header_timeout: Duration = sources.get(&HEADER_TIMEOUT),
        /// `COMMTIMEOUT`: a connection is closed after this long without data from the client. `None`: never.
        pub idle_timeout: Option<Duration> = checks::comm_timeout(sources),
        /// Limits on the content of one message, which has at most 64 MiB.
        pub limits: Limits = sources.message_limits(),
        /// Maximum length of the name, URI and tags of a registration together, in bytes.
        pub registration_len_max: usize = sources.registration_len_max(),
        /// Maximum number of connections. When all are in use, the longest idle one is closed for a new client.
        pub connection_count_max: usize = sources.get(&MAX_CONNECTIONS),
        /// Maximum number of connections from one address, addresses of this host included. `None`: a quarter of
        /// [`Self::connection_count_max`], but at least 64, and no limit for clients on this host.
        pub connection_count_per_address_max: Option<usize> = sources.given(&MAX_CONNECTIONS_PER_ADDRESS),
        /// Maximum number of new connections per second from one address. `None`: no limit.
        pub connections_per_second_max: Option<NonZeroU32> = sources.given(&LIMIT_CONNECTIONS),
        /// Maximum number of calls per second from one address, each call of a batch counted. `None`: no limit.
        pub calls_per_second_max: Option<NonZeroU32> = sources.given(&LIMIT_CALLS),
        /// Maximum number of leases in the cluster.
        pub lease_count_max: usize = sources.get(&MAX_LEASES),
        /// Maximum number of leases of one client.
        pub lease_share_max: usize = sources.get(&MAX_LEASES_PER_CLIENT),
        /// The longest time that a lookup waits for an unknown name to be registered.
        pub lookup_wait: Duration = sources.get(&LOOKUP_WAIT),
        /// True if the host `0.0.0.0` or `::` in a registered URI is replaced by the address of the client.
        pub repairs_addresses: bool = sources.get(&REPAIR_ADDRESSES),
        /// A call that takes longer than this is logged. `None`: no call is.
        pub slow_call: Option<Duration> = sources.given(&LOG_SLOW),
        /// `COMPRESSION`: true if replies are compressed.
        pub compression: bool = sources.get(&COMPRESSION),
        /// `LOGWIRE`: true if each message is logged, at level debug.
        pub log_wire: bool = sources.get(&LOGWIRE),
        /// `SERIALIZERS_ACCEPTED`: the serializers of Pyro4 clients, and the pickles of clients that use a fork of
        /// Pyro5 with pickles. Pickles are read as plain data: nothing in them is imported or called.
        pub pyro4_serializers: SerializerSet = sources.get(&SERIALIZERS_ACCEPTED),
        /// `PICKLE_PROTOCOL_VERSION`: the highest protocol of replies as pickle and cloudpickle, 2 to 5. A client gets
        /// none that is newer than that of its request.
        pub pickle_protocol: u8 = sources.get(&PICKLE_PROTOCOL_VERSION),
        /// `DILL_PROTOCOL_VERSION`: the same for dill.
        pub dill_protocol: u8 = sources.get(&DILL_PROTOCOL_VERSION),
        /// The server type that `info()` reports.
        pub server_type: ServerType = sources.get(&SERVERTYPE),
        /// `NS_PORT`: the port of `PYRONAME:` and `PYROMETA:` URIs whose location has none.
        pub ns_port: u16 = checks::ns_port(sources),
    }

    /// Health checks of the daemons behind the names.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct HealthConfig {
        /// The kind of check. `None`: nothing is checked, and the health of all names is unknown.
        pub check: Option<HealthCheck> = sources.health_check(),
        /// Time between two checks of a daemon.
        pub interval: Duration = sources.get(&HEALTH_INTERVAL),
        /// Time that a daemon has for each step of a check. `None`: it follows from the interval.
        pub timeout: Option<Duration> = sources.get(&HEALTH_TIMEOUT),
        /// True if no names turn unhealthy while this node may be the one that is cut off.
        pub has_guard: bool = sources.get(&AUTOCLEAN_GUARD),
    }

    /// The web page, the HTTP API, metrics and probes.
    #[derive(Debug, Clone)]
    pub struct HttpConfig {
        /// The address of the HTTP server. `None`: there is no such server.
        pub bind: Option<HttpAddress> = sources.given(&HTTP),
        /// Names by which browsers reach it, besides IP addresses, `localhost`, and the names of this server.
        pub hosts: Vec<String> = sources.given(&HTTP_HOST).unwrap_or_default(),
        /// The file of the bearer token.
        pub token_file: Option<PathBuf> = sources.given(&HTTP_TOKEN_FILE),
    }

    /// The location of the names, and the length of their log.
    #[derive(Debug, Clone)]
    pub struct StorageConfig {
        /// The location of the names.
        pub location: StorageLocation = checks::storage(sources),
        /// True if the missing parents of the data directory and of the directory of snapshots are created.
        pub creates_parents: bool = sources.get(&CREATE_PARENTS),
        /// Length of the replicated log in bytes beyond which it is shortened to half of it. A node that was away
        /// for longer gets a snapshot.
        pub log_len_max: u64 = sources.given(&LOG_SIZE_MAX).unwrap_or(Tuning::default().log_len_max),
        /// For tests of power failures: the file that records after each sync of the disk what is durable. See
        /// [`hearth_storage::store::rocks::lost_writes`].
        pub sync_record: Option<PathBuf> = sources.given(&SYNC_RECORD).filter(|path| !path.is_empty()),
    }

    /// The identity of the node, and its part in a cluster.
    #[derive(Debug, Clone)]
    pub struct ClusterConfig {
        /// This node's id, 1 and up. `None` takes the id from the data directory. In a new directory that is 1 for a
        /// single-node cluster, the id of its peer address for a founder, and the id that the cluster assigns for a node that
        /// joins one.
        pub node_id: Option<u64> = sources.given(&NODE_ID),
        /// The name of the cluster, part of its identity.
        pub name: String = sources.get(&CLUSTER_NAME),
        /// The connection to the other nodes. `None` for a single-node cluster, which has no peer port.
        pub peers: Option<PeerConfig> = super::cluster::peers(sources),
        /// The time of silence after which a follower campaigns: minimum and maximum. With the default, a leader that
        /// gives no sign of life at all is replaced sooner.
        pub election_timeout: (Duration, Duration) = sources.election_timeout(),
        /// True to wait for the whole `election_timeout` even if it has its default value.
        pub has_fixed_timeout: bool = sources.get(&ELECTION_TIMEOUT).is_some(),
        /// Interval of the leader's heartbeats.
        pub heartbeat_interval: Duration = sources.get(&HEARTBEAT_INTERVAL),
    }

    /// The log: filter, format and destination.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct LogConfig {
        /// Checked directives of `tracing_subscriber`'s `EnvFilter`.
        pub filter: String = sources.get(&LOG_LEVEL),
        /// The option or the variable that gives `filter`. `None`: the file of settings, or nothing.
        pub filter_origin: Option<String> = checks::log_filter_origin(sources),
        /// The file of settings, whose filter is read again on SIGHUP.
        pub config_file: Option<String> = sources.given(&CONFIG).filter(|file| !file.is_empty()),
        /// Format of a line.
        pub format: LogFormat = sources.get(&LOG_FORMAT),
        /// The file that lines are appended to. `None`: standard error.
        pub file: Option<PathBuf> = checks::log_file(sources),
        /// True if the log goes to standard error when `file` cannot be opened, as with Pyro's own settings.
        pub may_fall_back: bool = checks::log_may_fall_back(sources),
    }
}

impl NodeConfig {
    /// Returns the settings that decide who is admitted.
    pub(crate) fn admission(&self) -> Admission {
        let (clients, peers) = (&self.clients, self.cluster.peers.as_ref());
        let (has_http, has_token_file) = (self.http.bind.is_some(), self.http.token_file.is_some());
        let mut entrances = Entrances::default();
        entrances.has_unix_socket = matches!(self.listen.bind, Bind::Unix(_));
        entrances.has_tcp = has_http || !entrances.has_unix_socket;
        entrances.has_hmac_key = clients.hmac_key.is_some();
        entrances.is_hmac_key_off = clients.protections_off.contains(&Protection::HmacKey);
        entrances.has_token = has_http && has_token_file;
        entrances.has_client_ca = clients.tls.as_ref().is_some_and(Tls::demands_certificate);
        entrances.has_cluster_key = peers.is_some_and(|peers| !peers.keys.is_empty());
        Admission {
            rules: clients.access.clone(),
            file: clients.access_file.clone(),
            entrances,
            has_http,
            has_token_file,
        }
    }

    /// Returns TLS towards clients and towards peers, as far as they are configured.
    pub(crate) fn certificates(&self) -> Vec<Tls> {
        let peers = self.cluster.peers.as_ref();
        let peers = peers.and_then(|peers| peers.tls.as_ref());
        let clients = self.clients.tls.iter().cloned();
        clients.chain(peers.map(Tls::for_peers)).collect()
    }
}

/// Hides the key, because a configuration may end up in a log.
impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientConfig")
            .field("hmac_key", &self.hmac_key.as_ref().map(|_| "set"))
            .field("reads", &self.reads)
            .field("call_timeout", &self.call_timeout)
            .field("limits", &self.limits)
            .field("connection_count_max", &self.connection_count_max)
            .finish_non_exhaustive()
    }
}

/// The socket of the broadcast responder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broadcast {
    /// Host name or address, empty for all interfaces.
    pub host: String,
    /// The port, 0 for a free one.
    pub port: u16,
}

/// The connection of a node to the other nodes of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// `HOST:PORT` at which the other nodes reach this one. `None` with [`Bootstrap::Join`]: the address that routes
    /// to the others, and port 9092; otherwise the address in the data directory.
    pub addr: Option<String>,
    /// The action for a data directory without a cluster: bootstrap or join.
    pub bootstrap: Bootstrap,
    /// The secrets that peers and administrators prove. A node proves the first one and accepts each of them. If
    /// there are none, anyone who reaches the peer port can take part.
    pub keys: ClusterKeys,
    /// The file of the keys, which is read again on SIGHUP.
    pub key_file: Option<String>,
    /// TLS between the nodes.
    pub tls: Option<Tls>,
}

/// Snapshots on a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The directory of the snapshots.
    pub dir: PathBuf,
    /// Time between two snapshots.
    pub every: Duration,
    /// Number of snapshots that are kept.
    pub keep_count: usize,
}

/// The log of changes that clients ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditConfig {
    /// The file.
    pub file: PathBuf,
    /// Length in bytes at which the file is renamed and a new one begins.
    pub len_max: u64,
    /// Number of renamed files that are kept.
    pub keep_count: usize,
}

/// The rounds of autoclean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutocleanConfig {
    /// Time between two rounds.
    pub period: Duration,
    /// The longest time that one connection may take: `COMMTIMEOUT`, or 5 seconds as in Pyro.
    pub probe_timeout: Duration,
    /// The time for which an object must be unreachable before its entry is removed: 20 seconds in Pyro.
    pub grace: Duration,
    /// The same time while most objects are unreachable, which may be a fault of this node. `None`: no difference is
    /// made.
    pub guard: Option<Duration>,
}

impl HealthConfig {
    /// Bounds of the timeout of a check.
    pub(crate) const TIMEOUT_MIN: Duration = HEALTH_TIMEOUT_MIN;
    pub(crate) const TIMEOUT_MAX: Duration = HEALTH_TIMEOUT_MAX;

    /// Returns the timeout of a check.
    pub(crate) fn patience(&self) -> Duration {
        let derived = (self.interval / 2).clamp(Self::TIMEOUT_MIN, Self::TIMEOUT_MAX);
        self.timeout.unwrap_or(derived)
    }
}
