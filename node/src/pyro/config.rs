//! The configuration of the front end: the settings for clients, the addresses of the node, and limits that are no
//! settings.

use std::fmt;
use std::time::Duration;

use hearth_raft::ClusterKeys;
use hearth_wire::Uri;

use crate::config::{ClientConfig, SerializerSet};

/// The configuration of a [`Front`](super::Front). Start from [`FrontConfig::new`] and change individual fields.
#[derive(Clone)]
pub struct FrontConfig {
    /// The result of `lookup("Pyro.NameServer")` on this node: the external (NAT) location if there is one,
    /// otherwise the internal location.
    pub ns_uri: Uri,
    /// The internal location as `Pyro.Daemon.info()` shows it: `host:port` as given, or `./u:path`.
    pub daemon_location: String,
    /// The external (NAT) location, if there is one.
    pub nat_location: Option<String>,
    /// The rights and limits of clients.
    pub clients: ClientConfig,
    /// False if the storage has no tags: those of a registration are then dropped, and searches for tags refused, as
    /// by `pyro4-ns -s dbm:FILE`.
    pub has_metadata: bool,
    /// The option that raises [`ClientConfig::registration_len_max`], for the text of the refusal.
    pub registration_limit_option: String,
    /// Approximate maximum length of the names, URIs and tags in one list, in bytes. A longer list is refused
    /// before it is in memory.
    pub list_len_max: usize,
    /// Maximum number of bytes that large messages take together, over all connections, from their first byte
    /// until their call is done. The front end raises it to the size of the largest allowed message.
    pub request_memory_max: usize,
    /// Number of bytes that large answers take together, over all connections. Once they take this many,
    /// further large answers wait until clients have read some.
    pub answer_memory_max: usize,
    /// Maximum number of names, tags, prefixes or batched calls in one message.
    pub call_item_count_max: usize,
    /// The option that raises [`ClientConfig::connection_count_max`], for the text of the refusal.
    pub connection_limit_option: String,
    /// The longest time that a client may leave replies unread before its connection is dropped. It is extended
    /// by one second for every 128 KiB of replies. It is shortened for slow readers while other answers wait
    /// for memory.
    pub send_timeout: Duration,
    /// The keys of the cluster. A client that proves it has one of them becomes an administrator.
    pub cluster_keys: ClusterKeys,
    /// The longest time between the start of a shutdown and the end of the last connection.
    pub drain_timeout: Duration,
    /// Those of Pyro5's own serializers that its clients may use.
    pub pyro5_serializers: SerializerSet,
}

impl FrontConfig {
    /// Returns the settings of a plain `pyro4-ns` at `ns_uri`. `daemon_location` is the internal location as a
    /// text.
    pub fn new(ns_uri: Uri, daemon_location: impl Into<String>) -> Self {
        Self {
            ns_uri,
            daemon_location: daemon_location.into(),
            nat_location: None,
            clients: ClientConfig::default(),
            has_metadata: true,
            list_len_max: 128 << 20,
            registration_limit_option: "--max-registration-size".to_owned(),
            request_memory_max: 32 << 20,
            answer_memory_max: 32 << 20,
            call_item_count_max: 100_000,
            connection_limit_option: "--max-connections".to_owned(),
            send_timeout: Duration::from_secs(30),
            cluster_keys: ClusterKeys::default(),
            drain_timeout: Duration::from_secs(5),
            pyro5_serializers: SerializerSet::ALL,
        }
    }
}

/// Hides the keys, because a configuration may end up in a log.
impl fmt::Debug for FrontConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrontConfig")
            .field("ns_uri", &self.ns_uri)
            .field("daemon_location", &self.daemon_location)
            .field("nat_location", &self.nat_location)
            .field("clients", &self.clients)
            .finish_non_exhaustive()
    }
}
