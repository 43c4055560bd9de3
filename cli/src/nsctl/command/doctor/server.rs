//! One address, examined as a Pyro program would use it: the server there, or the reason why there is none.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hearth_cli::{
    Address, ClientError, Cluster, ClusterStatus, ConnectOptions, Connection, Health, MemberStatus,
    NAME_SERVER, NameServer, Protocol, TlsFault,
};
use hearth_net::system_text;
use hearth_wire::frame::Foreign;
use hearth_wire::uri::Location;
use hearth_wire::{DecodeError, Exception, Family, NamingErrorKind, Serializer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::excerpt;
use super::hosts;
use super::readiness::Waiting;
use crate::nsctl::output::counted;

/// The longest time for the state of a cluster, whose nodes are asked by the node that answers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// The longest time for each call of a second examination, unless the user's timeout is shorter.
const SLOW_CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest time for the first examination of a place.
pub(super) const PLACE_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest time for a connection that only tests a port, and for the answer to a TLS greeting.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The greeting of a TLS client, without extensions. Every TLS server answers it, if only with an alert; a Pyro server
/// does not.
const CLIENT_HELLO: [u8; 62] = *b"\x16\x03\x01\x00\x39\x01\x00\x00\x35\x03\x03\
    nsctl doctor: is this TLS?......\
    \x00\x00\x0e\xc0\x2f\xc0\x2b\xc0\x30\xc0\x2c\x00\x9c\x00\x2f\x00\xff\x01\x00";

/// The result of an examination.
#[derive(Debug)]
pub(super) enum State {
    /// A name server answers.
    Serves(Box<Server>),
    /// No name server can be used there.
    Fails(Trouble),
}

/// A name server that answers.
#[derive(Debug, Default)]
pub(super) struct Server {
    /// The families whose programs it serves.
    pub(super) families: Vec<Family>,
    /// Troubles of programs of the other family.
    pub(super) troubles: Vec<(Family, Trouble)>,
    /// A text that is equal for all servers of one registry, and for no others once the places were compared.
    pub(super) registry: String,
    /// The addresses that tell this server from others with the same `registry`: those of its machine, if its own URI
    /// is the same on other machines. Otherwise none.
    pub(super) registry_ips: Vec<IpAddr>,
    /// The host of its own URI: the one that it was told to listen on.
    pub(super) own_host: Option<String>,
    /// True if programs on other machines cannot reach it.
    pub(super) is_local_only: bool,
    /// True if it is a proxy on this machine, through which another server answers.
    pub(super) is_relayed: bool,
    /// Number of names, its own included.
    pub(super) name_count: Option<u64>,
    /// The state of the cluster, if the server is Hearth.
    pub(super) status: Option<ClusterStatus>,
    /// The health of the node, if the server is Hearth.
    pub(super) health: Option<Health>,
    /// The options with which it was examined.
    pub(super) options: ConnectOptions,
    /// True if it was examined over TLS.
    pub(super) speaks_tls: bool,
    /// True if it answered only in the second examination.
    pub(super) was_slow: bool,
}

/// The reason why programs cannot use a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The host name has no address.
    NoAddress,
    /// The machine refuses connections to the port.
    NotListening,
    /// The machine refuses connections, because the node that has the port has not opened it.
    Waiting(Waiting),
    /// There is no answer in time.
    Silent,
    /// Connections are accepted and never answered.
    Mute,
    /// Each answer comes in time, but together they take too long.
    Slow,
    /// The system's reason.
    Unreachable(String),
    /// The server speaks another protocol.
    Foreign(Foreign),
    /// The server speaks only the family that is not wanted.
    OtherFamily(Family),
    /// The server speaks another version of Pyro's protocol.
    Version(u16),
    /// Programs speak TLS, and it fails.
    Tls(TlsFault),
    /// The HMAC keys differ, or only one side has one. The text is the server's.
    Key(String),
    /// The access rules of a Hearth server forbid reading names. The text is the server's.
    Denied(String),
    /// The server does not accept the serializer of the programs.
    Serializer {
        refused: Serializer,
        /// A serializer that the server accepts, if one was found.
        accepted: Option<Serializer>,
    },
    /// All connections of the server are taken. The text is the server's.
    Busy(String),
    /// Another refusal.
    Other(String),
}

/// Examines the server at `address`, whose host has the addresses `ips`.
///
/// A server that accepts connections and does not answer in time may only be busy. It is examined a second time with a
/// longer timeout, which `user_timeout` limits.
pub(super) async fn examine(
    address: &Address,
    ips: &[IpAddr],
    mut options: ConnectOptions,
    pickle: Option<Serializer>,
    user_timeout: Option<Duration>,
) -> State {
    match timeout(PLACE_TIMEOUT, examine_once(address, ips, &options, pickle)).await {
        Err(_) | Ok(State::Fails(Trouble::Mute)) => {}
        Ok(State::Fails(Trouble::Silent)) => {
            if let Address::Tcp { port, .. } = address
                && let Err(source) = connect(ips, *port).await
            {
                let address = address.clone();
                return State::Fails(Trouble::of(&ClientError::Connect { address, source }));
            }
        }
        Ok(state) => return state,
    }
    let limit = user_timeout.map_or(SLOW_CALL_TIMEOUT, |it| it.min(SLOW_CALL_TIMEOUT));
    options.timeout = Some(limit);
    match timeout(
        PLACE_TIMEOUT + limit,
        examine_once(address, ips, &options, pickle),
    )
    .await
    {
        Err(_) => State::Fails(Trouble::Slow),
        Ok(State::Fails(Trouble::Silent)) => State::Fails(Trouble::Mute),
        Ok(State::Serves(server)) => State::Serves(Box::new(Server {
            was_slow: true,
            ..*server
        })),
        Ok(state) => state,
    }
}

/// Opens a plain TCP connection.
async fn connect(ips: &[IpAddr], port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<_> = ips.iter().map(|ip| (*ip, port).into()).collect();
    timeout(PROBE_TIMEOUT, hearth_net::connect(addresses, Duration::MAX)).await?
}

/// Examines a server once. One that has no TLS is examined without, even if the options demand it.
async fn examine_once(
    address: &Address,
    ips: &[IpAddr],
    options: &ConnectOptions,
    pickle: Option<Serializer>,
) -> State {
    let state = examine_with(address, ips, options, pickle).await;
    let may_be_plain = match &state {
        State::Serves(_) => false,
        State::Fails(Trouble::Tls(fault)) => matches!(fault, TlsFault::NotTls | TlsFault::Ended(_)),
        State::Fails(trouble) => matches!(trouble, Trouble::Unreachable(_) | Trouble::Other(_)),
    };
    if options.tls.is_none() || !may_be_plain {
        return state;
    }
    let plain = ConnectOptions {
        tls: None,
        // Without its certificate, this may be any server.
        cluster_keys: Vec::new(),
        ..options.clone()
    };
    match examine_with(address, ips, &plain, pickle).await {
        State::Fails(Trouble::Other(_) | Trouble::Unreachable(_)) => state,
        other => other,
    }
}

async fn examine_with(
    address: &Address,
    ips: &[IpAddr],
    options: &ConnectOptions,
    pickle: Option<Serializer>,
) -> State {
    if ips.is_empty() && matches!(address, Address::Tcp { .. }) {
        return State::Fails(Trouble::NoAddress);
    }
    let mut server = Server::default();
    let mut spoken = None;
    let mut good = None;
    for family in families(options) {
        let mut options = options.clone();
        options.protocol = Protocol::Only(family);
        // Programs have one serializer and do not search for another.
        let pickle = pickle.filter(|_| family == Family::Pyro4);
        options.choose_serializer(pickle.unwrap_or(options.serializer));
        match Connection::connect(address, NAME_SERVER, &options).await {
            Err(error) if error.is_serializer_refused() => {
                let refused = options.serializer;
                let accepted = accepted_serializer(address, &options).await;
                server
                    .troubles
                    .push((family, Trouble::Serializer { refused, accepted }));
                if let Some(accepted) = accepted {
                    options.choose_serializer(accepted);
                    server.families.push(family);
                    good.get_or_insert(options);
                }
            }
            Ok(_) => {
                server.families.push(family);
                good.get_or_insert(options);
            }
            Err(ClientError::WrongFamily { spoken: other, .. }) => spoken = Some(other),
            Err(error) => {
                let trouble = Trouble::of(&error);
                let is_final = matches!(
                    trouble,
                    Trouble::NotListening
                        | Trouble::Silent
                        | Trouble::Unreachable(_)
                        | Trouble::Tls(_)
                );
                server.troubles.push((family, trouble));
                if is_final {
                    break;
                }
            }
        }
    }
    let Some(options) = good else {
        let port = match address {
            // With TLS, there is nothing else to find out.
            Address::Tcp { port, .. } if options.tls.is_none() => Some(*port),
            _ => None,
        };
        return State::Fails(worst(server.troubles, spoken, port, ips).await);
    };
    server.speaks_tls = options.tls.is_some() && matches!(address, Address::Tcp { .. });
    // A server may reset a connection of the family that it does not speak.
    let is_meant = |trouble: &Trouble| {
        matches!(
            trouble,
            Trouble::Key(_) | Trouble::Serializer { .. } | Trouble::Busy(_)
        )
    };
    server.troubles.retain(|(_, trouble)| is_meant(trouble));
    if let Err(error) = server.ask(address, ips, &options).await {
        return State::Fails(Trouble::of(&error));
    }
    server.options = options;
    State::Serves(Box::new(server))
}

/// Returns a serializer that the server accepts.
async fn accepted_serializer(address: &Address, options: &ConnectOptions) -> Option<Serializer> {
    let default = ConnectOptions::default();
    let options = ConnectOptions {
        serializer: default.serializer,
        serpent_fallbacks: default.serpent_fallbacks,
        ..options.clone()
    };
    let connection = Connection::connect(address, NAME_SERVER, &options).await;
    Some(connection.ok()?.serializer())
}

/// Returns the families that programs with these options may speak.
fn families(options: &ConnectOptions) -> Vec<Family> {
    match options.protocol {
        Protocol::Only(family) => vec![family],
        Protocol::Auto if options.hmac_key.is_some() => vec![Family::Pyro4],
        Protocol::Auto => vec![Family::Pyro5, Family::Pyro4],
    }
}

/// Returns the trouble that explains best why no family works. With a `port`, TLS may be the explanation.
async fn worst(
    mut troubles: Vec<(Family, Trouble)>,
    spoken: Option<Family>,
    port: Option<u16>,
    ips: &[IpAddr],
) -> Trouble {
    // The variants are in the order of what they explain, apart from `Other`.
    let is_vague = |trouble: &Trouble| matches!(trouble, Trouble::Other(_) | Trouble::Silent);
    troubles.sort_by_key(|(_, trouble)| is_vague(trouble));
    let first = troubles.into_iter().next().map(|(_, trouble)| trouble);
    match (first, spoken) {
        (Some(trouble), _) if !is_vague(&trouble) => trouble,
        (_, Some(family)) => Trouble::OtherFamily(family),
        (vague, None) => {
            let vague = vague.unwrap_or(Trouble::Silent);
            match port {
                Some(port) => listen_for_tls(ips, port, vague).await,
                None => vague,
            }
        }
    }
}

/// Greets the server as a TLS client does. Returns `vague` if the answer explains nothing.
async fn listen_for_tls(ips: &[IpAddr], port: u16, vague: Trouble) -> Trouble {
    let greet = async {
        let mut stream = connect(ips, port).await?;
        stream.write_all(&CLIENT_HELLO).await?;
        let mut start = [0; 16];
        let answer = timeout(PROBE_TIMEOUT, stream.read(&mut start)).await;
        let len = answer.unwrap_or(Ok(0))?;
        Ok::<_, io::Error>(Foreign::of(start.get(..len).unwrap_or_default()))
    };
    match (greet.await, vague) {
        (Ok(Some(found @ (Foreign::Tls | Foreign::Http))), _) => Trouble::Foreign(found),
        (Ok(_), Trouble::Silent) => Trouble::Mute,
        (_, vague) => vague,
    }
}

impl Trouble {
    /// Returns the trouble behind an error of a connection.
    fn of(error: &ClientError) -> Self {
        if error.naming_kind() == Some(NamingErrorKind::Denied) {
            let text = error.exception().map(Exception::text);
            return Self::Denied(excerpt(&text.unwrap_or_default()));
        }
        if let Some(fault) = error.tls_fault() {
            return Self::Tls(fault.clone());
        }
        if error.is_denied() {
            return Self::Key(excerpt(&error.to_string()));
        }
        match error {
            ClientError::Connect { source, .. } => match source.kind() {
                io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => Self::NotListening,
                io::ErrorKind::TimedOut => Self::Silent,
                _ => Self::Unreachable(system_text(source)),
            },
            ClientError::TimedOut { .. } => Self::Silent,
            ClientError::Rejected { reason, .. } if reason.contains("no free workers") => {
                Self::Busy(excerpt(reason))
            }
            ClientError::Protocol { source, .. } => match source {
                DecodeError::NotPyro { found, .. } => Self::Foreign(*found),
                DecodeError::Version { found, .. } => Self::Version(*found),
                other => Self::Other(excerpt(&other.to_string())),
            },
            other => Self::Other(excerpt(&other.to_string())),
        }
    }
}

impl Server {
    /// Asks the server what it is.
    async fn ask(
        &mut self,
        address: &Address,
        ips: &[IpAddr],
        options: &ConnectOptions,
    ) -> Result<(), ClientError> {
        let is_here = ips.iter().all(|ip| hosts::is_here(*ip));
        let mut options = options.clone();
        options.timeout = options.timeout.max(Some(STATUS_TIMEOUT));
        let mut server = NameServer::connect(address, &options).await?;
        let mut cluster = Cluster::on(server.connection().await?);
        self.status = match cluster.status().await {
            Ok(status) => Some(status),
            Err(error) if error.is_communication() || error.is_denied() => return Err(error),
            // An original name server.
            Err(_) => None,
        };
        if self.status.is_some() {
            self.health = cluster.health().await.ok();
        }
        // Without a majority, a node of Hearth waits for one before it raises an exception.
        let is_ready = self.health.as_ref().is_none_or(|health| health.ready);
        let own = match is_ready {
            true => {
                self.name_count = self.if_working(server.count().await)?;
                self.if_working(server.lookup(NAME_SERVER).await)?
            }
            false => None,
        };
        let location = own.as_ref().and_then(|uri| uri.location.as_ref());
        if let Some(Location::Tcp { host, .. }) = location {
            self.own_host = Some(host.clone());
        }
        let host = self.own_host.as_deref().unwrap_or_default();
        // A member listens on all interfaces if other machines know it by a name that means loopback here.
        let peer_host = self
            .member()
            .and_then(|it| it.peer_addr.as_deref())
            .map(hearth_net::host_of);
        let is_known_so =
            !hosts::is_local(host) && peer_host.is_some_and(|it| it.eq_ignore_ascii_case(host));
        self.is_local_only = match address {
            Address::Unix(_) => true,
            Address::Tcp { .. } => {
                is_here && !is_known_so && hosts::is_local_everywhere(host).await
            }
        };
        // The proxy puts its own address into the answer, unless that is signed or encrypted. A forwarded port does not.
        let may_be_proxy =
            hosts::is_local(host) || options.hmac_key.is_some() || options.tls.is_some();
        if let Address::Tcp { port, .. } = address
            && may_be_proxy
            && ips.iter().all(IpAddr::is_loopback)
        {
            self.is_relayed = self.is_elsewhere(*port).await;
        }
        let cluster_id = self
            .status
            .as_ref()
            .and_then(|status| status.cluster_id.clone());
        if cluster_id.is_none() && (hosts::is_local(host) || hosts::is_wildcard(host)) {
            self.registry_ips = match is_here {
                true => vec![Ipv4Addr::LOCALHOST.into()],
                false => ips.to_vec(),
            };
        }
        self.registry = cluster_id
            .or_else(|| own.map(|uri| uri.to_string()))
            .unwrap_or_default();
        Ok(())
    }

    /// Returns the result of a call that a working server may refuse, or the error that shows that it does not work.
    /// Hearth reports a failed store in its health, and Pyro's servers only in the text of a `NamingError`.
    fn if_working<T>(&self, result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
        let is_of_store = |error: &ClientError| {
            let text = error.exception().map(Exception::text).unwrap_or_default();
            self.status.is_none()
                && ["sqlite error", "dbm error"]
                    .iter()
                    .any(|it| text.starts_with(it))
        };
        match result {
            Err(error @ ClientError::TimedOut { .. }) => Err(error),
            Err(error) if is_of_store(&error) => Err(error),
            result => Ok(result.ok()),
        }
    }

    /// Returns the member that has answered.
    pub(super) fn member(&self) -> Option<&MemberStatus> {
        let status = self.status.as_ref()?;
        status
            .members
            .iter()
            .find(|it| Some(it.id) == status.answered_by)
    }

    /// Returns true if the member that has answered does not listen at `port` of this machine.
    async fn is_elsewhere(&self, port: u16) -> bool {
        let location = self.member().and_then(|it| it.ns_addr.as_deref());
        let Some((host, own_port)) = location.and_then(|it| hearth_net::split(it).ok()) else {
            return false;
        };
        own_port != port
            || !hosts::is_wildcard(host)
                && !hosts::resolve(host).await.into_iter().any(hosts::is_here)
    }

    /// Returns true if this server belongs to the registry with this URI and these addresses.
    pub(super) fn is_part_of(&self, (uri, ips): &(String, Vec<IpAddr>)) -> bool {
        self.registry == *uri && self.registry_ips.iter().any(|ip| ips.contains(ip))
    }

    /// The program and what it serves, for people.
    pub(super) fn describe(&self) -> String {
        let families: Vec<String> = self.families.iter().map(ToString::to_string).collect();
        let mut text = match &self.status {
            Some(status) => {
                let version = self.member().and_then(|member| member.version.as_deref());
                let members = match status.members.len() {
                    0 | 1 => String::new(),
                    count => format!(", node of a cluster of {count}"),
                };
                format!(
                    "Hearth {}{members}",
                    version.unwrap_or("of unknown version")
                )
            }
            None => "original name server".to_owned(),
        };
        text.push_str(&format!(", for {} programs", families.join(" and ")));
        if let Some(count) = self.name_count {
            text.push_str(&format!(", {}", counted(count.saturating_sub(1), "name")));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_is_a_whole_tls_record() {
        let record_len = usize::from(u16::from_be_bytes([CLIENT_HELLO[3], CLIENT_HELLO[4]]));
        assert_eq!(record_len, CLIENT_HELLO.len() - 5);
        assert_eq!(usize::from(CLIENT_HELLO[8]), record_len - 4);
        assert_eq!(Foreign::of(&CLIENT_HELLO), Some(Foreign::Tls));
    }

    #[test]
    fn errors_are_told_apart() {
        let address = Address::tcp("h", 1);
        let rejected = |reason: &str| {
            let (address, reason) = (address.clone(), reason.to_owned());
            Trouble::of(&ClientError::Rejected { address, reason })
        };
        assert!(matches!(rejected("message hmac mismatch"), Trouble::Key(_)));
        assert!(matches!(
            rejected("no free workers, increase server threadpool size"),
            Trouble::Busy(_)
        ));
        assert!(matches!(rejected("else"), Trouble::Other(_)));
        let refused = ClientError::Connect {
            address,
            source: io::ErrorKind::ConnectionRefused.into(),
        };
        assert_eq!(Trouble::of(&refused), Trouble::NotListening);
    }
}
