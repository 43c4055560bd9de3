//! The table of settings: one row for each, with its names, option, help, default and parser.
//!
//! The command line, the environment and the file are read by this table, and the fields of
//! [`NodeConfig`](super::config::NodeConfig) name its rows. A new setting is a row here and a field there.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use hearth_raft::{NODE_ID_MAX, StorageLocation};

use super::config::{
    HttpAddress, IpPreference, LogFormat, ReadMode, SerializerSet, ServerType, TlsMode,
};
use super::founders::{Founders, founders};
use super::parse::*;
pub(super) use super::setting::{AnySetting, Argument, Row, Setting};

/// The heading of the options of TLS in the help.
const TLS_HEADING: &str = "TLS";

/// The heading of the options of a cluster in the help.
const CLUSTER: &str = "Cluster";

/// The heading of the options for those who look after the server in the help.
const OPERATION: &str = "Operation";

/// Defines each setting as a static, and the table of all of them.
macro_rules! table {
    ($($name:ident: $type:ty = $setting:expr;)*) => {
        $(pub(crate) static $name: Setting<$type> = $setting;)*

        /// All settings, in the order of the help.
        pub(super) static TABLE: &[&dyn AnySetting] = &[$(&$name),*];
    };
}

use Argument::{File, Text};

table! {
    HOST: String = Setting::new("host", &["HEARTH_HOST", "PYRO_HOST"], host,
        "Hostname to bind server on (\"\" means all interfaces)")
        .option(Text("HOST")).short('n').default("localhost");
    PORT: u16 = Setting::new("port", &["HEARTH_PORT", "PYRO_NS_PORT"], port,
        "Port to bind server on (0=random)")
        .option(Text("PORT")).short('p').default("9090");
    UNIXSOCKET: PathBuf = Setting::new("unixsocket", &["HEARTH_UNIXSOCKET"], unix_path,
        "Unix domain socket name to bind server on")
        .option(Text("UNIXSOCKET")).short('u');
    UNIXSOCKET_MODE: u32 = Setting::new("unixsocket-mode", &["HEARTH_UNIXSOCKET_MODE"],
        |text| match u32::from_str_radix(text, 8) {
            Ok(mode @ 0..=0o777) => Ok(mode),
            _ => Err(format!("invalid file mode '{text}': expected an octal number from 0 to 777, such as 660")),
        },
        "File mode of the Unix domain socket, in octal: who may connect (default: as the umask allows)")
        .option(Text("MODE"));
    STORAGE: StorageLocation = Setting::new("storage", &["HEARTH_STORAGE"], storage,
        "Storage system to use (memory, rocksdb:DIR, sql:FILE, dbm:FILE)")
        .option(Text("STORAGE")).short('s').default("memory");
    BCHOST: String = Setting::new("bchost", &["HEARTH_BCHOST", "PYRO_NS_BCHOST"], host,
        "Hostname to bind broadcast server on (default is \"\")")
        .option(Text("BCHOST")).default("");
    BCPORT: u16 = Setting::new("bcport", &["HEARTH_BCPORT", "PYRO_NS_BCPORT"], port,
        "Port to bind broadcast server on (0=random)")
        .option(Text("BCPORT")).default("9091");
    NATHOST: String = Setting::new("nathost", &["HEARTH_NATHOST", "PYRO_NATHOST"], host,
        "External hostname in case of NAT")
        .option(Text("NATHOST"));
    NATPORT: u16 = Setting::new("natport", &["HEARTH_NATPORT", "PYRO_NATPORT"], port,
        "External port in case of NAT")
        .option(Text("NATPORT"));
    NOBC: bool = Setting::new("nobc", &["HEARTH_NOBC"], truth,
        "Don't start a broadcast server")
        .option(Argument::None).short('x').default("false");
    KEY: String = Setting::new("key", &["PYRO_HMAC_KEY"], text,
        "The HMAC key to use (deprecated: anyone on this machine can read it; set PYRO_HMAC_KEY)")
        .option(Text("KEY")).short('k').secret();
    EXIT_WITH_STDIN: bool = Setting::new("exit-with-stdin", &["HEARTH_EXIT_WITH_STDIN"], truth,
        "Stop when standard input ends. A program that starts hearthd with a pipe there takes it along, even if it \
         is killed")
        .option(Argument::None).default("false");
    CONFIG: String = Setting::new("config", &["HEARTH_CONFIG"], text,
        "Read settings from this TOML file; its keys are the long options, without the dashes")
        .option(File);
    PATHS_RELATIVE_TO: PathBase = Setting::new("paths-relative-to", &[], path_base,
        "What the relative paths in the configuration file are relative to: file (its directory) or working-directory");
    MAX_CONNECTIONS: usize = Setting::new("max-connections", &["HEARTH_MAX_CONNECTIONS"], count,
        "Maximum number of connections; when all are in use, the longest idle one is closed for a new client")
        .option(Text("COUNT")).default("10000");
    MAX_CONNECTIONS_PER_ADDRESS: usize = Setting::new(
        "max-connections-per-address", &["HEARTH_MAX_CONNECTIONS_PER_ADDRESS"], count,
        "Maximum number of connections from one address, those of this machine included (default: a quarter of \
         --max-connections for other machines, no limit for this one)")
        .option(Text("COUNT"));
    LIMIT_CONNECTIONS: NonZeroU32 = Setting::new("limit-connections", &["HEARTH_LIMIT_CONNECTIONS"], rate,
        "Maximum number of new connections per second from one address (default: no limit)")
        .option(Text("COUNT"));
    LIMIT_CALLS: NonZeroU32 = Setting::new("limit-calls", &["HEARTH_LIMIT_CALLS"], rate,
        "Maximum number of calls per second from one address (default: no limit)")
        .option(Text("COUNT"));
    MAX_REGISTRATION_SIZE: usize = Setting::new("max-registration-size", &["HEARTH_MAX_REGISTRATION_SIZE"], count,
        "Maximum size of the name, URI and metadata of a registration together")
        .option(Text("BYTES")).default("1048576");
    ACCESS: String = Setting::new("access", &["HEARTH_ACCESS"], text,
        "File of the access rules: which clients may read, change and administer (default: everybody may read and \
         change). SIGHUP reads it again")
        .option(File);
    TLS_CERT: PathBuf = Setting::new("tls-cert", &["HEARTH_TLS_CERT", "PYRO_SSL_SERVERCERT"], path,
        "Certificate of this server, in PEM format: clients connect with TLS. A new one in this file is used without a \
         restart")
        .option(File).heading(TLS_HEADING);
    TLS_KEY: PathBuf = Setting::new("tls-key", &["HEARTH_TLS_KEY", "PYRO_SSL_SERVERKEY"], path,
        "Private key of --tls-cert (default: in the same file)")
        .option(File).heading(TLS_HEADING);
    TLS_KEY_PASSWORD: String = Setting::new(
        "tls-key-password", &["HEARTH_TLS_KEY_PASSWORD", "PYRO_SSL_SERVERKEYPASSWD"], text,
        "Password of the private key")
        .secret();
    TLS_KEY_PASSWORD_FILE: PathBuf = Setting::new(
        "tls-key-password-file", &["HEARTH_TLS_KEY_PASSWORD_FILE"], path,
        "File of the password of the private key")
        .option(File).heading(TLS_HEADING);
    TLS_CLIENT_CA: PathBuf = Setting::new("tls-client-ca", &["HEARTH_TLS_CLIENT_CA", "PYRO_SSL_CACERTS"], path,
        "Authorities of clients, a file or directory: each client must present a certificate that one of them signed")
        .option(File).heading(TLS_HEADING);
    TLS: Option<TlsMode> = Setting::new("tls", &["HEARTH_TLS", "PYRO_SSL"], tls_mode,
        "required, optional (clients connect with or without TLS) or off (default: required with --tls-cert)")
        .option(Text("MODE")).heading(TLS_HEADING);
    LOG_LEVEL: String = Setting::new("log-level", &["HEARTH_LOG", "PYRO_LOGLEVEL"], log_filter,
        "Log level: error, warn, info, debug or trace, also for single modules, as in warn,hearth_raft=debug")
        .option(Text("FILTER")).default("warn");
    LOG_FORMAT: LogFormat = Setting::new("log-format", &["HEARTH_LOG_FORMAT"], log_format,
        "Log format: text or json (one object per line)")
        .option(Text("FORMAT")).default("text");
    // Below `log-level`, without which `PYRO_LOGFILE` has no effect.
    LOG_FILE: PathBuf = Setting::new("log-file", &["HEARTH_LOG_FILE", "PYRO_LOGFILE"], path_or_none,
        "Append the log to this file instead of writing it to standard error")
        .option(File);

    HTTP: HttpAddress = Setting::new("http", &["HEARTH_HTTP"], http_address,
        "Serve the web page, the HTTP API, metrics and probes at this port (default host: the one of -n/--host)")
        .option(Text("[HOST:]PORT")).heading(OPERATION);
    HTTP_HOST: Vec<String> = Setting::new("http-host", &["HEARTH_HTTP_HOST"], host_names,
        "Further names by which browsers reach this HTTP server, such as that of a proxy")
        .option(Text("NAME[,...]")).heading(OPERATION);
    HTTP_TRUSTED_PROXY: Vec<ipnet::IpNet> = Setting::new("http-trusted-proxy", &["HEARTH_HTTP_TRUSTED_PROXY"], proxies,
        "Addresses or networks of reverse proxies whose X-Forwarded-For names the client, for rights, limits and the audit log")
        .option(Text("ADDRESS[/BITS][,...]")).heading(OPERATION);
    HTTP_TOKEN_FILE: PathBuf = Setting::new("http-token-file", &["HEARTH_HTTP_TOKEN_FILE"], path,
        "File of a bearer token, which changes over HTTP then need; with --access, it gives the rights of key")
        .option(File).heading(OPERATION);
    SNAPSHOT_DIR: PathBuf = Setting::new("snapshot-dir", &["HEARTH_SNAPSHOT_DIR"], path,
        "Save snapshots of the whole registry to this directory, regularly")
        .option(File).heading(OPERATION);
    SNAPSHOT_EVERY: Duration = Setting::new("snapshot-every", &["HEARTH_SNAPSHOT_EVERY"], snapshot_interval,
        "Time between two such snapshots, as in 90m, 6h or 1d")
        .option(Text("DURATION")).heading(OPERATION).default("1d");
    SNAPSHOT_KEEP: usize = Setting::new("snapshot-keep", &["HEARTH_SNAPSHOT_KEEP"], count,
        "Number of such snapshots to keep")
        .option(Text("COUNT")).heading(OPERATION).default("7");
    AUDIT_LOG: PathBuf = Setting::new("audit-log", &["HEARTH_AUDIT_LOG"], path,
        "Append a JSON line to this file for each change that a client asks this node for: who, what, and the result")
        .option(File).heading(OPERATION);
    AUDIT_LOG_SIZE: u64 = Setting::new("audit-log-size", &["HEARTH_AUDIT_LOG_SIZE"], number::<4096, {u64::MAX}>,
        "Size in bytes at which the audit log is renamed and a new one begins")
        .default("67108864");
    AUDIT_LOG_KEEP: usize = Setting::new("audit-log-keep", &["HEARTH_AUDIT_LOG_KEEP"], count,
        "Number of renamed audit logs to keep")
        .default("9");
    LOG_SLOW: Duration = Setting::new("log-slow", &["HEARTH_LOG_SLOW"], positive_seconds,
        "Log each call that takes longer than this")
        .option(Text("SECONDS")).heading(OPERATION);

    INITIAL_CLUSTER: Founders = Setting::new("initial-cluster", &["HEARTH_INITIAL_CLUSTER"], founders,
        "Bootstrap a cluster of these nodes: the id and the peer address of each, the same list on all of them. \
         They may be started in any order. Ignored once the data directory has a cluster")
        .option(Text("1=HOST:PORT,2=...")).heading(CLUSTER);
    NODE_ID: u64 = Setting::new("node-id", &["HEARTH_NODE_ID"], number::<1, NODE_ID_MAX>,
        "This node's id, 1 and up; an id is never used again once its node has left")
        .option(Text("N")).heading(CLUSTER);
    JOIN: Vec<String> = Setting::new("join", &["HEARTH_JOIN"], peer_addrs,
        "Join the cluster of any of these members, given by their peer addresses. The node becomes a voter when \
         it has caught up. Without --node-id the cluster assigns an id")
        .option(Text("HOST:PORT[,...]")).heading(CLUSTER);
    LEARNER: bool = Setting::new("learner", &["HEARTH_LEARNER"], truth,
        "With --join: never vote. For a node on every machine that runs Pyro programs")
        .option(Argument::None).heading(CLUSTER).default("false");
    PEER_ADDR: String = Setting::new("peer-addr", &["HEARTH_PEER_ADDR"], peer_addr,
        "Address at which the other nodes reach this one (default port 9092; default host with --join: the \
         address that routes to the other node, or a host that --peer-tls-cert names)")
        .option(Text("HOST:PORT")).heading(CLUSTER);
    CLUSTER_KEY_FILE: String = Setting::new("cluster-key-file", &["HEARTH_CLUSTER_KEY_FILE"], text,
        "File of the secret that nodes and administrators prove, readable by its owner only. It may hold several \
         keys, one per line: the first one is used, all are accepted")
        .option(File).heading(CLUSTER);
    PEER_TLS_CERT: PathBuf = Setting::new("peer-tls-cert", &["HEARTH_PEER_TLS_CERT"], path,
        "Certificate that this node presents to the other nodes, in PEM format; it names the host of --peer-addr")
        .option(File).heading(CLUSTER);
    PEER_TLS_KEY: PathBuf = Setting::new("peer-tls-key", &["HEARTH_PEER_TLS_KEY"], path,
        "Private key of --peer-tls-cert (default: in the same file)")
        .option(File).heading(CLUSTER);
    PEER_TLS_CA: PathBuf = Setting::new("peer-tls-ca", &["HEARTH_PEER_TLS_CA"], path,
        "Authorities of the certificates of nodes, a file or directory")
        .option(File).heading(CLUSTER);
    PEER_TLS: Option<TlsMode> = Setting::new("peer-tls", &["HEARTH_PEER_TLS"], tls_mode,
        "required, optional (TLS with those nodes that speak it; to move a cluster to TLS node by node) or off (default: \
         required with --peer-tls-cert)")
        .option(Text("MODE")).heading(CLUSTER);
    INSECURE_PEERS: bool = Setting::new("insecure-peers", &["HEARTH_INSECURE_PEERS"], truth,
        "Start without --cluster-key-file although other machines reach the cluster: anyone who reaches the peer \
         port can take part")
        .option(Argument::None).heading(CLUSTER).default("false");
    CLUSTER_NAME: String = Setting::new("cluster-name", &["HEARTH_CLUSTER_NAME"], cluster_name,
        "Name of the cluster, part of its identity: nodes of another cluster are refused")
        .option(Text("NAME")).heading(CLUSTER).default("hearth");
    READS: ReadMode = Setting::new("reads", &["HEARTH_READS"], read_mode,
        "Consistency of lookups: linearizable (they see every registration that was acknowledged anywhere \
         before), available (the same, but a node that is cut off answers from its own copy) or stale (always \
         from its own copy)")
        .option(Text("MODE")).heading(CLUSTER).default("linearizable");
    CALL_TIMEOUT: Duration = Setting::new("call-timeout", &["HEARTH_CALL_TIMEOUT"], positive_seconds,
        "Seconds that a call waits for the cluster before its client gets an error; longer than an election")
        .option(Text("SECONDS")).heading(CLUSTER).default("10");
    ELECTION_TIMEOUT: (Duration, Duration) = Setting::new(
        "election-timeout", &["HEARTH_ELECTION_TIMEOUT"], election_timeout,
        "Milliseconds without a leader after which a node campaigns, chosen at random from this range; the same \
         on all nodes")
        .option(Text("MIN-MAX")).heading(CLUSTER).default("1000-2000");
    HEARTBEAT_INTERVAL: Duration = Setting::new(
        "heartbeat-interval", &["HEARTH_HEARTBEAT_INTERVAL"], heartbeat_interval,
        "Milliseconds between two heartbeats of the leader; the same on all nodes")
        .option(Text("MS")).heading(CLUSTER).default("100");

    COMMTIMEOUT: Duration = Setting::new("commtimeout", &["HEARTH_COMMTIMEOUT", "PYRO_COMMTIMEOUT"], seconds,
        "Seconds without data from a client after which its connection is closed (0=never)")
        .default("0");
    HEADER_TIMEOUT: Duration = Setting::new("header-timeout", &["HEARTH_HEADER_TIMEOUT"], positive_seconds,
        "Seconds that a message may take to arrive")
        .default("30");
    MAX_MESSAGE_SIZE: usize = Setting::new(
        "max-message-size", &["HEARTH_MAX_MESSAGE_SIZE", "PYRO_MAX_MESSAGE_SIZE"], size,
        "Maximum size of a client's message in bytes")
        .default("8388608");
    COMPRESSION: bool = Setting::new("compression", &["HEARTH_COMPRESSION", "PYRO_COMPRESSION"], truth,
        "Compress replies")
        .default("false");
    LOGWIRE: bool = Setting::new("logwire", &["HEARTH_LOGWIRE", "PYRO_LOGWIRE"], truth,
        "Log each message of clients, at level debug")
        .default("false");
    SERVERTYPE: ServerType = Setting::new("servertype", &["HEARTH_SERVERTYPE", "PYRO_SERVERTYPE"], server_type,
        "Server type that the daemon reports: thread or multiplex")
        .default("thread");
    SERIALIZERS_ACCEPTED: SerializerSet = Setting::new(
        "serializers-accepted", &["HEARTH_SERIALIZERS_ACCEPTED", "PYRO_SERIALIZERS_ACCEPTED"], serializers,
        "Serializers that Pyro4 clients may use")
        .default("serpent,marshal,json");
    PICKLE_PROTOCOL_VERSION: u8 = Setting::new(
        "pickle-protocol-version", &["HEARTH_PICKLE_PROTOCOL_VERSION", "PYRO_PICKLE_PROTOCOL_VERSION"],
        pickle_protocol,
        "Highest pickle protocol of replies to clients that use pickle or cloudpickle")
        .default("5");
    DILL_PROTOCOL_VERSION: u8 = Setting::new(
        "dill-protocol-version", &["HEARTH_DILL_PROTOCOL_VERSION", "PYRO_DILL_PROTOCOL_VERSION"],
        pickle_protocol,
        "Highest pickle protocol of replies to clients that use dill")
        .default("5");
    SOCK_REUSE: bool = Setting::new("sock-reuse", &["HEARTH_SOCK_REUSE", "PYRO_SOCK_REUSE"], truth,
        "Bind an address although connections of an earlier server linger there")
        .default("true");
    PREFER_IP_VERSION: IpPreference = Setting::new(
        "prefer-ip-version", &["HEARTH_PREFER_IP_VERSION", "PYRO_PREFER_IP_VERSION"], ip_preference,
        "IP version of the address that a host name is bound at: 4, 6 or 0 (where Pyro4 and Pyro5 programs look)")
        .default("0");
    AUTOCLEAN: Duration = Setting::new("autoclean", &["HEARTH_AUTOCLEAN", "PYRO_NS_AUTOCLEAN"], autoclean_period,
        "Seconds between two searches for entries whose objects are gone (0=never)")
        .default("0");
    AUTOCLEAN_GUARD: bool = Setting::new("autoclean-guard", &["HEARTH_AUTOCLEAN_GUARD"], truth,
        "on or off: with off, autoclean removes entries as usual while most objects are unreachable, which may be a \
         fault of this node")
        .option(Text("on|off")).default("on");
    // The last two are for tests.
    SYNC_RECORD: PathBuf = Setting::new("sync-record", &["HEARTH_SYNC_RECORD"], path_or_none,
        "File that records what is durable after each sync of the disk");
    LOG_SIZE_MAX: u64 = Setting::new("log-size-max", &["HEARTH_LOG_SIZE_MAX"], number::<LOG_LEN_MAX_MIN, {u64::MAX}>,
        "Size of the replicated log in bytes beyond which it is shortened to half of it");
}
