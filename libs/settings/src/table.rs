//! The table of settings: one row for each, with its names, option, help, default and parser.
//!
//! The command line, the environment and the file are read by this table, and the fields of
//! `NodeConfig` name its rows. A new setting is a row here and a field there.
//! `--help` and the reference in `docs/reference/hearthd.md` are made from it.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use hearth_tls::Mode as TlsMode;

use super::cluster::NODE_ID_MAX;
use super::founders::{Founders, founders};
use super::parse::*;
pub use super::setting::{AnySetting, Argument, Reload, Row, Setting};
use super::values::{
    HealthCheck, HttpAddress, IpPreference, LogFormat, ReadMode, SerializerSet, ServerType, Storage,
};

/// Defines each setting as a static, and the lists of all of them.
macro_rules! table {
    ($($heading:literal { $($name:ident: $type:ty = $setting:expr;)* })*) => {
        $($(#[allow(missing_docs, reason = "its help describes it")] pub static $name: Setting<$type> = $setting;)*)*

        /// All settings, in the order of the help.
        pub static TABLE: &[&dyn AnySetting] = &[$($(&$name,)*)*];

        /// The same settings under their headings.
        pub static SECTIONS: &[(&str, &[&dyn AnySetting])] = &[$(($heading, &[$(&$name),*])),*];
    };
}

use Argument::Text;

const FILE: Argument = Argument::Path("FILE");
const DIR: Argument = Argument::Path("DIR");
const FILE_OR_DIR: Argument = Argument::Path("FILE|DIR");

table! {
"Server" {
    HOST: String = Setting::new("host", &["HEARTH_HOST", "PYRO_HOST"], host,
        "Host name or address to listen on; 0.0.0.0 or \"\" means all IPv4 addresses, and :: those of both versions")
        .option(Text("HOST")).short('n').default("localhost");
    PORT: u16 = Setting::new("port", &["HEARTH_PORT", "PYRO_NS_PORT"], port,
        "Port to listen on; 0 picks a free one")
        .option(Text("PORT")).short('p').default("9090");
    UNIXSOCKET: PathBuf = Setting::new("unixsocket", &["HEARTH_UNIXSOCKET"], unix_path,
        "Listen on this Unix socket instead of a host and port")
        .option(Text("PATH")).short('u');
    UNIXSOCKET_MODE: u32 = Setting::new("unixsocket-mode", &["HEARTH_UNIXSOCKET_MODE"],
        |text| match u32::from_str_radix(text, 8) {
            Ok(mode @ 0..=0o777) => Ok(mode),
            _ => Err(format!("invalid file mode '{text}': expected an octal number from 0 to 777, such as 660")),
        },
        "File mode of the Unix socket, in octal; it decides who may connect")
        .option(Text("MODE")).otherwise("set by the umask");
    STORAGE: Storage = Setting::new("storage", &["HEARTH_STORAGE"], storage,
        "Where the names are stored: memory, rocksdb:DIR, sql:FILE or dbm:FILE")
        .option(Text("STORAGE")).short('s').default("memory");
    BCHOST: String = Setting::new("bchost", &["HEARTH_BCHOST", "PYRO_NS_BCHOST"], host,
        "Address on which to answer broadcasts; \"\" means all interfaces")
        .option(Text("HOST")).default("");
    BCPORT: u16 = Setting::new("bcport", &["HEARTH_BCPORT", "PYRO_NS_BCPORT"], port,
        "UDP port on which to answer broadcasts; 0 picks a free one")
        .option(Text("PORT")).default("9091");
    NATHOST: String = Setting::new("nathost", &["HEARTH_NATHOST", "PYRO_NATHOST"], host,
        "Host name that clients use from outside a NAT")
        .option(Text("HOST"));
    NATPORT: u16 = Setting::new("natport", &["HEARTH_NATPORT", "PYRO_NATPORT"], port,
        "Port that clients use from outside a NAT")
        .option(Text("PORT")).otherwise("the port of --port");
    NOBC: bool = Setting::new("nobc", &["HEARTH_NOBC"], truth,
        "Do not answer broadcasts")
        .option(Argument::None).short('x').default("false");
    EXIT_WITH_STDIN: bool = Setting::new("exit-with-stdin", &["HEARTH_EXIT_WITH_STDIN"], truth,
        "Exit when standard input closes. With a pipe there, hearthd exits with the program that started it, even \
         if that program is killed")
        .option(Argument::None).default("false");
    CONFIG: String = Setting::new("config", &["HEARTH_CONFIG"], text,
        "Read settings from this TOML file; its keys are the long options without the leading dashes")
        .option(FILE);
    PATHS_RELATIVE_TO: PathBase = Setting::new("paths-relative-to", &[], path_base,
        "Where the relative paths in the configuration file start: file (its directory) or working-directory")
        .otherwise("working-directory");
    CREATE_PARENTS: bool = Setting::new("create-parents", &["HEARTH_CREATE_PARENTS"], truth,
        "Create the missing parents of the data directory, of --snapshot-dir and of --audit-log")
        .default("false");
    AUTOCLEAN: Duration = Setting::new("autoclean", &["HEARTH_AUTOCLEAN", "PYRO_NS_AUTOCLEAN"], autoclean_period,
        "Seconds between checks for names whose objects are unreachable; 0 turns autoclean off")
        .option(Text("SECONDS")).default("0");
    AUTOCLEAN_GUARD: bool = Setting::new("autoclean-guard", &["HEARTH_AUTOCLEAN_GUARD"], truth,
        "Make autoclean and health checks wait while most objects are unreachable, because the fault may be this \
         node's")
        .option(Text("on|off")).default("on");
}
"Health, waiting and addresses" {
    HEALTH_CHECK: Option<HealthCheck> = Setting::new("health-check", &["HEARTH_HEALTH_CHECK"], health_check,
        "Check the daemons behind the names, and leave unhealthy names out of tag queries: off, tcp (connect) or \
         pyro (also notices a hung process and a missing object); use the same on all nodes")
        .option(Text("CHECK")).default("off");
    HEALTH_INTERVAL: Duration = Setting::new("health-interval", &["HEARTH_HEALTH_INTERVAL"], health_interval,
        "Seconds between two health checks of a daemon; use the same on all nodes")
        .option(Text("SECONDS")).default("5");
    HEALTH_TIMEOUT: Option<Duration> = Setting::new("health-timeout", &["HEARTH_HEALTH_TIMEOUT"], health_timeout,
        "Seconds, from 1 to 5, that a daemon has to respond to a health check; use the same on all nodes. auto is half \
         of --health-interval, but at least 1 and at most 5")
        .option(Text("SECONDS")).default("auto");
    LOOKUP_WAIT: Duration = Setting::new("lookup-wait", &["HEARTH_LOOKUP_WAIT"], seconds,
        "Seconds that Pyro's lookup waits for an unknown name to be registered, so that programs may start in any order")
        .option(Text("SECONDS")).default("0");
    REPAIR_ADDRESSES: bool = Setting::new("repair-addresses", &["HEARTH_REPAIR_ADDRESSES"], truth,
        "Replace the host 0.0.0.0 or :: in a registered URI by the address of the client that registers it")
        .option(Argument::None).default("false");
}
"Limits" {
    MAX_CONNECTIONS: usize = Setting::new("max-connections", &["HEARTH_MAX_CONNECTIONS"], count,
        "Maximum number of connections; at the limit, the longest idle one is closed for a new client")
        .option(Text("COUNT")).default("10000");
    MAX_CONNECTIONS_PER_ADDRESS: usize = Setting::new(
        "max-connections-per-address", &["HEARTH_MAX_CONNECTIONS_PER_ADDRESS"], count,
        "Maximum number of connections from one address, local clients included")
        .option(Text("COUNT")).otherwise("a quarter of --max-connections; no limit for local clients");
    LIMIT_CONNECTIONS: NonZeroU32 = Setting::new("limit-connections", &["HEARTH_LIMIT_CONNECTIONS"], rate,
        "Maximum number of new connections per second from one address")
        .option(Text("COUNT")).otherwise("no limit");
    LIMIT_CALLS: NonZeroU32 = Setting::new("limit-calls", &["HEARTH_LIMIT_CALLS"], rate,
        "Maximum number of calls per second from one address")
        .option(Text("COUNT")).otherwise("no limit");
    MAX_REGISTRATION_SIZE: usize = Setting::new("max-registration-size", &["HEARTH_MAX_REGISTRATION_SIZE"], memory_size::<1>,
        "Maximum size of the name, URI and metadata of a registration together")
        .option(Text("BYTES")).default("1048576");
    MAX_LEASES: usize = Setting::new("max-leases", &["HEARTH_MAX_LEASES"], count,
        "Maximum number of leases in the cluster")
        .option(Text("COUNT")).default("100000");
    MAX_LEASES_PER_CLIENT: usize = Setting::new("max-leases-per-client", &["HEARTH_MAX_LEASES_PER_CLIENT"], count,
        "Maximum number of leases of one client")
        .option(Text("COUNT")).default("20000");
    MAX_MESSAGE_SIZE: usize = Setting::new(
        "max-message-size", &["HEARTH_MAX_MESSAGE_SIZE", "PYRO_MAX_MESSAGE_SIZE"], memory_size::<0>,
        "Maximum size of a client's message in bytes; 0 means the default")
        .default("8388608");
    COMMTIMEOUT: Duration = Setting::new("commtimeout", &["HEARTH_COMMTIMEOUT", "PYRO_COMMTIMEOUT"], seconds,
        "Close a connection after this many seconds without data from the client; 0 means never")
        .default("0");
    HEADER_TIMEOUT: Duration = Setting::new("header-timeout", &["HEARTH_HEADER_TIMEOUT"], positive_seconds,
        "Seconds that a message may take to arrive")
        .default("30");
}
"Access and TLS" {
    KEY: String = Setting::new("key", &["PYRO_HMAC_KEY"], text,
        "HMAC key that Pyro4 clients must sign with; Pyro5 clients cannot. Prefer PYRO_HMAC_KEY: other users can \
         read a command line")
        .option(Text("KEY")).short('k').secret();
    ACCESS: String = Setting::new("access", &["HEARTH_ACCESS"], text,
        "Access rules: which clients may read, write and administer; or off")
        .option(FILE).or_off().otherwise("everyone may read and write").reloads(Reload::Contents);
    TLS_CERT: PathBuf = Setting::new("tls-cert", &["HEARTH_TLS_CERT", "PYRO_SSL_SERVERCERT"], path,
        "Server certificate in PEM format; turns on TLS for Pyro clients and HTTP")
        .option(FILE).reloads(Reload::Contents);
    TLS_KEY: PathBuf = Setting::new("tls-key", &["HEARTH_TLS_KEY", "PYRO_SSL_SERVERKEY"], path,
        "Private key of --tls-cert")
        .option(FILE).otherwise("the certificate's file").reloads(Reload::Contents);
    TLS_KEY_PASSWORD: String = Setting::new(
        "tls-key-password", &["HEARTH_TLS_KEY_PASSWORD", "PYRO_SSL_SERVERKEYPASSWD"], text,
        "Password of the private key")
        .secret();
    TLS_KEY_PASSWORD_FILE: PathBuf = Setting::new(
        "tls-key-password-file", &["HEARTH_TLS_KEY_PASSWORD_FILE"], path,
        "File with the password of the private key")
        .option(FILE).reloads(Reload::Contents);
    TLS_CLIENT_CA: PathBuf = Setting::new("tls-client-ca", &["HEARTH_TLS_CLIENT_CA", "PYRO_SSL_CACERTS"], path,
        "CA certificates; each client must present a certificate that one of them signed; or off")
        .option(FILE_OR_DIR).or_off().reloads(Reload::Contents);
    TLS: Option<TlsMode> = Setting::new("tls", &["HEARTH_TLS", "PYRO_SSL"], tls_mode,
        "TLS for clients: required, optional (with or without TLS, on one port) or off")
        .option(Text("MODE")).otherwise("required if --tls-cert is given");
}
"Logs" {
    LOG_LEVEL: String = Setting::new("log-level", &["HEARTH_LOG", "PYRO_LOGLEVEL"], log_filter,
        "Log level: error, warn, info, debug or trace; also per module, as in warn,hearth_raft=debug")
        .option(Text("FILTER")).default("warn").reloads(Reload::Value);
    LOG_FORMAT: LogFormat = Setting::new("log-format", &["HEARTH_LOG_FORMAT"], log_format,
        "Log format: text or json (one object per line)")
        .option(Text("FORMAT")).default("text");
    // Below `log-level`, without which `PYRO_LOGFILE` has no effect.
    LOG_FILE: PathBuf = Setting::new("log-file", &["HEARTH_LOG_FILE", "PYRO_LOGFILE"], path_or_none,
        "Append the log to this file")
        .option(FILE).otherwise("standard error").reloads(Reload::Reopen);
    LOG_SLOW: Duration = Setting::new("log-slow", &["HEARTH_LOG_SLOW"], positive_seconds,
        "Log each call that takes longer than this")
        .option(Text("SECONDS"));
    LOGWIRE: bool = Setting::new("logwire", &["HEARTH_LOGWIRE", "PYRO_LOGWIRE"], truth,
        "Log each client message, at level debug")
        .default("false");
    AUDIT_LOG: PathBuf = Setting::new("audit-log", &["HEARTH_AUDIT_LOG"], path,
        "Append a JSON line to this file for each change requested from this node: who, what, and the result")
        .option(FILE).reloads(Reload::Reopen);
    AUDIT_LOG_SIZE: u64 = Setting::new("audit-log-size", &["HEARTH_AUDIT_LOG_SIZE"], size::<4096>,
        "Size in bytes at which the audit log is rotated")
        .default("67108864");
    AUDIT_LOG_KEEP: usize = Setting::new("audit-log-keep", &["HEARTH_AUDIT_LOG_KEEP"], count,
        "Number of rotated audit logs to keep")
        .default("9");
}
"Web page and HTTP" {
    HTTP: HttpAddress = Setting::new("http", &["HEARTH_HTTP"], http_address,
        "Serve the web page, the HTTP API, metrics and probes on this port; without HOST, on the host of --host")
        .option(Text("[HOST:]PORT"));
    HTTP_HOST: Vec<String> = Setting::new("http-host", &["HEARTH_HTTP_HOST"], host_names,
        "Additional names by which browsers reach this server, such as an alias or a proxy's name")
        .option(Text("NAME[,...]"));
    HTTP_TRUSTED_PROXY: Vec<ipnet::IpNet> = Setting::new("http-trusted-proxy", &["HEARTH_HTTP_TRUSTED_PROXY"], proxies,
        "Reverse proxies whose X-Forwarded-For header identifies the client for access rules, limits and the audit log")
        .option(Text("ADDRESS[/BITS][,...]"));
    HTTP_TOKEN_FILE: PathBuf = Setting::new("http-token-file", &["HEARTH_HTTP_TOKEN_FILE"], path,
        "File of bearer tokens; changes over HTTP then need a token. In access rules, a token counts as who = \"key\"")
        .option(FILE).reloads(Reload::Contents);
}
"Snapshots" {
    SNAPSHOT_DIR: PathBuf = Setting::new("snapshot-dir", &["HEARTH_SNAPSHOT_DIR"], path,
        "Save snapshots of all names to this directory on a schedule")
        .option(DIR);
    SNAPSHOT_EVERY: Duration = Setting::new("snapshot-every", &["HEARTH_SNAPSHOT_EVERY"], snapshot_interval,
        "Time between snapshots, as in 90m, 6h or 1d")
        .option(Text("DURATION")).default("1d");
    SNAPSHOT_KEEP: usize = Setting::new("snapshot-keep", &["HEARTH_SNAPSHOT_KEEP"], count,
        "Number of snapshots to keep")
        .option(Text("COUNT")).default("7");
}
"Cluster" {
    INITIAL_CLUSTER: Founders = Setting::new("initial-cluster", &["HEARTH_INITIAL_CLUSTER"], founders,
        "Found a cluster of these nodes, as in alpha,beta,gamma. Give all of them the same list, in the same order. \
         It changes nothing once the data directory has a cluster")
        .option(Text("[ID=]HOST[:PORT],..."));
    NODE_ID: u64 = Setting::new("node-id", &["HEARTH_NODE_ID"], number::<1, NODE_ID_MAX>,
        "This node's id, 1 and up; the id of a removed node is never used again")
        .option(Text("N")).otherwise("from the data directory, --initial-cluster or the cluster");
    JOIN: Vec<String> = Setting::new("join", &["HEARTH_JOIN"], peer_addrs,
        "Join a cluster through any of these peer addresses. The node becomes a voter when it has caught up")
        .option(Text("HOST[:PORT],..."));
    EXPECTED_VOTERS: Vec<String> = Setting::new("expected-voters", &["HEARTH_EXPECTED_VOTERS"], peer_addrs,
        "The peer addresses of nodes that will join this sole founder. If its own name resolves to loopback, and it has \
         several subnets, it listens in the one through which it reaches them");
    LEARNER: bool = Setting::new("learner", &["HEARTH_LEARNER"], truth,
        "With --join: keep a copy of the names, but never vote")
        .option(Argument::None).default("false");
    PEER_ADDR: String = Setting::new("peer-addr", &["HEARTH_PEER_ADDR"], peer_addr,
        "Address at which the other nodes reach this one; the port of any peer address defaults to 9092")
        .option(Text("HOST[:PORT]"))
        .otherwise("its entry in --initial-cluster; with --join, this machine's address on the route to the cluster, or a host in --peer-tls-cert");
    LISTEN_LOCALHOST: bool = Setting::new("listen-localhost", &["HEARTH_LISTEN_LOCALHOST"], truth,
        "Also serve Pyro clients on localhost. A cluster node with a host name in --host always does")
        .default("false");
    FLOATING_ADDRESS: IpAddr = Setting::new("floating-address", &["HEARTH_FLOATING_ADDRESS"], hearth_net::floating_address,
        "Address that keepalived moves between the voters. The node also serves Pyro clients there, and gives \
         this address in its answers to broadcasts from that subnet; use the same address and port on all voters")
        .option(Text("IP"));
    FLOATING_INTERFACE: String = Setting::new("floating-interface", &["HEARTH_FLOATING_INTERFACE"], hearth_net::interface_name,
        "Interface that keepalived.conf names; the node checks that it is in the subnet of --floating-address")
        .option(Text("NAME"));
    CLUSTER_KEY_FILE: String = Setting::new("cluster-key-file", &["HEARTH_CLUSTER_KEY_FILE"], text,
        "File with the secret that authenticates nodes and administrators. Of several keys, one per line, the first \
         is used and all are accepted")
        .option(FILE).reloads(Reload::Contents);
    PEER_TLS_CERT: PathBuf = Setting::new("peer-tls-cert", &["HEARTH_PEER_TLS_CERT"], path,
        "Certificate for TLS between nodes, in PEM format; it must cover the host of the peer address")
        .option(FILE).reloads(Reload::Contents);
    PEER_TLS_KEY: PathBuf = Setting::new("peer-tls-key", &["HEARTH_PEER_TLS_KEY"], path,
        "Private key of --peer-tls-cert")
        .option(FILE).otherwise("the certificate's file").reloads(Reload::Contents);
    PEER_TLS_CA: PathBuf = Setting::new("peer-tls-ca", &["HEARTH_PEER_TLS_CA"], path,
        "CA certificates that sign the certificates of nodes")
        .option(FILE_OR_DIR).reloads(Reload::Contents);
    PEER_TLS: Option<TlsMode> = Setting::new("peer-tls", &["HEARTH_PEER_TLS"], tls_mode,
        "TLS between nodes: required, optional (to move a cluster to TLS node by node) or off")
        .option(Text("MODE")).otherwise("required if --peer-tls-cert is given");
    INSECURE_PEERS: bool = Setting::new("insecure-peers", &["HEARTH_INSECURE_PEERS"], truth,
        "Allow a cluster on the network without --cluster-key-file: anyone who reaches the peer port can take part")
        .option(Argument::None).default("false");
    CLUSTER_NAME: String = Setting::new("cluster-name", &["HEARTH_CLUSTER_NAME"], cluster_name,
        "Name of the cluster; nodes with another cluster name are refused")
        .option(Text("NAME")).default("hearth");
    READS: ReadMode = Setting::new("reads", &["HEARTH_READS"], read_mode,
        "Consistency of lookups: linearizable (they see every acknowledged write), available (like linearizable, but a node \
         without a majority answers from its own copy) or stale (always from its own copy)")
        .option(Text("MODE")).default("linearizable");
    CALL_TIMEOUT: Duration = Setting::new("call-timeout", &["HEARTH_CALL_TIMEOUT"], positive_seconds,
        "Seconds that a call waits for the cluster before it fails; keep it longer than an election")
        .option(Text("SECONDS")).default("10");
    ELECTION_TIMEOUT: Option<(Duration, Duration)> = Setting::new(
        "election-timeout", &["HEARTH_ELECTION_TIMEOUT"], election_timeout,
        "Milliseconds without a leader before a node starts an election, chosen at random from this range; use the \
         same on all nodes. auto is 1000-2000, but a node waits as little as 350 if the leader gives no sign of life")
        .option(Text("MIN-MAX")).default("auto");
    HEARTBEAT_INTERVAL: Duration = Setting::new(
        "heartbeat-interval", &["HEARTH_HEARTBEAT_INTERVAL"], heartbeat_interval,
        "Milliseconds between the leader's heartbeats; use the same on all nodes")
        .option(Text("MS")).default("100");
}
"Pyro protocol and sockets" {
    COMPRESSION: bool = Setting::new("compression", &["HEARTH_COMPRESSION", "PYRO_COMPRESSION"], truth,
        "Compress responses")
        .default("false");
    SERVERTYPE: ServerType = Setting::new("servertype", &["HEARTH_SERVERTYPE", "PYRO_SERVERTYPE"], server_type,
        "Server type that the daemon reports: thread or multiplex. It changes nothing else")
        .default("thread");
    SERIALIZERS_ACCEPTED: SerializerSet = Setting::new(
        "serializers-accepted", &["HEARTH_SERIALIZERS_ACCEPTED", "PYRO_SERIALIZERS_ACCEPTED"], serializers,
        "Serializers that Pyro4 clients may use, out of serpent, marshal, json, msgpack, pickle, cloudpickle and dill")
        .default("serpent,marshal,json");
    PICKLE_PROTOCOL_VERSION: u8 = Setting::new(
        "pickle-protocol-version", &["HEARTH_PICKLE_PROTOCOL_VERSION", "PYRO_PICKLE_PROTOCOL_VERSION"],
        pickle_protocol,
        "Highest pickle protocol of responses to clients that use pickle or cloudpickle")
        .default("5");
    DILL_PROTOCOL_VERSION: u8 = Setting::new(
        "dill-protocol-version", &["HEARTH_DILL_PROTOCOL_VERSION", "PYRO_DILL_PROTOCOL_VERSION"],
        pickle_protocol,
        "Highest pickle protocol of responses to clients that use dill")
        .default("5");
    SOCK_REUSE: bool = Setting::new("sock-reuse", &["HEARTH_SOCK_REUSE", "PYRO_SOCK_REUSE"], truth,
        "Bind a port even if connections of an earlier server linger there (SO_REUSEADDR)")
        .default("true");
    PREFER_IP_VERSION: IpPreference = Setting::new(
        "prefer-ip-version", &["HEARTH_PREFER_IP_VERSION", "PYRO_PREFER_IP_VERSION"], ip_preference,
        "Which addresses of a host name to listen on: 4 (IPv4), 6 (IPv6), or 0 for the addresses that Pyro4 and Pyro5 clients connect to")
        .default("0");
}
"Diagnostics" {
    SYNC_RECORD: PathBuf = Setting::new("sync-record", &["HEARTH_SYNC_RECORD"], path_or_none,
        "File that records what is durable after each sync of the disk");
    LOG_SIZE_MAX: u64 = Setting::new("log-size-max", &["HEARTH_LOG_SIZE_MAX"], size::<LOG_LEN_MAX_MIN>,
        "Size in bytes beyond which the replicated log is cut to half");
}
}
