//! The fields and constructors that programs which were written against the first release use.
//!
//! That release had all settings as fields of [`NodeConfig`] and [`FrontConfig`] themselves. These fields are still
//! there, with the defaults of their successors in the groups. One that differs from its default replaces its successor
//! when a node starts.

#![allow(deprecated)]

use hearth_raft::Replica;

use crate::config::{DEFAULTS, NodeConfig};
use crate::pyro::{Front, FrontConfig};

/// Copies each field that differs from that of `$unset` to its successor.
macro_rules! replace_successors {
    ($config:ident, $unset:ident: $($field:ident => $($successor:ident).+,)*) => {$(
        if $config.$field != $unset.$field {
            $config.$($successor).+.clone_from(&$config.$field);
        }
    )*};
}

impl NodeConfig {
    /// Moves the values of the deprecated fields into the groups, and logs the notices.
    pub(crate) fn without_deprecated(mut self) -> Self {
        let unset = Self::default();
        replace_successors! { self, unset:
            bind => listen.bind,
            nat => listen.nat,
            sock_reuse => listen.sock_reuse,
            prefer_ip_version => listen.prefer_ip_version,
            broadcast => discovery,
            sync_record => storage.sync_record,
            log_len_max => storage.log_len_max,
            node_id => cluster.node_id,
            cluster_name => cluster.name,
            election_timeout => cluster.election_timeout,
            heartbeat_interval => cluster.heartbeat_interval,
            hmac_key => clients.hmac_key,
            reads => clients.reads,
            connection_count_max => clients.connection_count_max,
            idle_timeout => clients.idle_timeout,
            call_timeout => clients.call_timeout,
            header_timeout => clients.header_timeout,
            limits => clients.limits,
            compression => clients.compression,
            pyro4_serializers => clients.pyro4_serializers,
            server_type => clients.server_type,
            ns_port => clients.ns_port,
            log => logging,
        }
        for notice in &self.notices {
            tracing::warn!("{notice}");
        }
        if self.key_on_command_line {
            tracing::warn!("the HMAC key is on the command line, where other users can read it");
        }
        Self {
            listen: self.listen,
            clients: self.clients,
            discovery: self.discovery,
            storage: self.storage,
            cluster: self.cluster,
            autoclean: self.autoclean,
            health: self.health,
            http: self.http,
            backups: self.backups,
            audit: self.audit,
            exits_with_stdin: self.exits_with_stdin,
            logging: self.logging,
            banner: self.banner,
            has_own_banner: self.has_own_banner,
            provenance: self.provenance,
            ..unset
        }
    }
}

impl FrontConfig {
    /// Copies the values of the deprecated fields into [`Self::clients`].
    pub(crate) fn take_deprecated(&mut self) {
        let unset = Self::new(self.ns_uri.clone(), "");
        replace_successors! { self, unset:
            ns_port => clients.ns_port,
            hmac_key => clients.hmac_key,
            compression => clients.compression,
            pyro4_serializers => clients.pyro4_serializers,
            limits => clients.limits,
            connection_count_max => clients.connection_count_max,
            idle_timeout => clients.idle_timeout,
            header_timeout => clients.header_timeout,
            reads => clients.reads,
            server_type => clients.server_type,
        }
        let timeouts = [self.write_deadline, self.read_timeout].into_iter();
        if let Some(longest) = timeouts.filter(|&one| one != DEFAULTS.call_timeout).max() {
            self.clients.call_timeout = longest;
        }
    }
}

impl Front {
    /// Creates a front end that answers from `replica`.
    #[deprecated(note = "use `Front::alone`")]
    pub fn new(config: FrontConfig, replica: Replica) -> Self {
        Self::alone(config, replica)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hearth_wire::Limits;

    use super::*;
    use crate::config::{
        Bind, Broadcast, IpPreference, LogConfig, LogFormat, Nat, ReadMode, SerializerSet,
        ServerType,
    };
    use crate::pyro::DEFAULT_LIMITS;

    fn front_config() -> FrontConfig {
        let target = hearth_wire::uri::Target::Object("Pyro.NameServer".to_owned());
        let location = None;
        FrontConfig::new(hearth_wire::Uri { target, location }, "h:1")
    }

    /// For each field: its default is that of its successor, and another value arrives there.
    macro_rules! assert_arrive {
        ($new:expr, $take:expr; $($field:ident = $value:expr => $($successor:ident).+,)*) => {$(
            let mut config = $new;
            assert_eq!(config.$field, config.$($successor).+, stringify!($field));
            assert_ne!(config.$field, $value, stringify!($field));
            config.$field = $value;
            assert_eq!($take(config).$($successor).+, $value, stringify!($field));
        )*};
    }

    const TIME: Duration = Duration::from_millis(77);
    const LIMITS: Limits = Limits {
        depth_max: 7,
        ..DEFAULT_LIMITS
    };

    #[test]
    fn each_field_of_a_node_arrives_in_its_group() {
        assert_arrive! { NodeConfig::default(), NodeConfig::without_deprecated;
            bind = Bind::tcp("h", 1) => listen.bind,
            nat = Some(Nat { host: "h".into(), port: None }) => listen.nat,
            sock_reuse = false => listen.sock_reuse,
            prefer_ip_version = IpPreference::V4 => listen.prefer_ip_version,
            broadcast = None::<Broadcast> => discovery,
            sync_record = Some("file".into()) => storage.sync_record,
            log_len_max = 7 => storage.log_len_max,
            node_id = Some(7) => cluster.node_id,
            cluster_name = "lab".to_owned() => cluster.name,
            election_timeout = (TIME, TIME) => cluster.election_timeout,
            heartbeat_interval = TIME => cluster.heartbeat_interval,
            hmac_key = Some([7].into()) => clients.hmac_key,
            reads = ReadMode::Stale => clients.reads,
            connection_count_max = 7 => clients.connection_count_max,
            idle_timeout = Some(TIME) => clients.idle_timeout,
            call_timeout = TIME => clients.call_timeout,
            header_timeout = TIME => clients.header_timeout,
            limits = LIMITS => clients.limits,
            compression = true => clients.compression,
            pyro4_serializers = SerializerSet::ALL => clients.pyro4_serializers,
            server_type = ServerType::Multiplex => clients.server_type,
            ns_port = 7 => clients.ns_port,
            log = LogConfig { format: LogFormat::Json, ..LogConfig::default() } => logging,
        }
        assert_eq!(DEFAULTS.log_filter, LogConfig::default().filter);
    }

    #[test]
    fn each_field_of_a_front_end_arrives_in_its_group() {
        let take = |mut config: FrontConfig| {
            config.take_deprecated();
            config
        };
        assert_arrive! { front_config(), take;
            ns_port = 7 => clients.ns_port,
            hmac_key = Some([7].into()) => clients.hmac_key,
            compression = true => clients.compression,
            pyro4_serializers = SerializerSet::ALL => clients.pyro4_serializers,
            limits = LIMITS => clients.limits,
            connection_count_max = 7 => clients.connection_count_max,
            idle_timeout = Some(TIME) => clients.idle_timeout,
            header_timeout = TIME => clients.header_timeout,
            reads = ReadMode::Stale => clients.reads,
            server_type = ServerType::Multiplex => clients.server_type,
            write_deadline = TIME => clients.call_timeout,
            read_timeout = TIME => clients.call_timeout,
        }
    }

    #[test]
    fn a_field_replaces_its_successor_once_and_only_if_it_is_set() {
        let mut config = NodeConfig::default();
        config.listen.bind = Bind::tcp("h", 1);
        config.connection_count_max = 7;
        let mut config = config.without_deprecated();
        config.clients.connection_count_max = 5;
        let config = config.without_deprecated();
        assert_eq!(config.listen.bind, Bind::tcp("h", 1));
        assert_eq!(config.clients.connection_count_max, 5);
    }

    #[test]
    fn debug_output_hides_the_key() {
        let (mut node, mut front) = (NodeConfig::default(), front_config());
        node.hmac_key = Some([77, 78, 79].into());
        front.hmac_key.clone_from(&node.hmac_key);
        assert!(!format!("{node:?} {front:?}").contains("77, 78, 79"));
    }
}
