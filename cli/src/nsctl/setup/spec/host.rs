//! The nodes of a cluster: their hosts, and the ports and directory names that follow from these.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use hearth_cli::Address;
use hearth_cli::tls::rustls::pki_types::DnsName;
use hearth_settings::cluster::VOTER_COUNT_MAX;

use crate::nsctl::certificates::Subject;
use crate::nsctl::failure::Failure;
pub(crate) use crate::nsctl::failure::{failed, invalid, refused};

/// The name of the administrator's directory.
pub(crate) const ADMIN: &str = "admin";

/// The port at which Pyro's clients look for a name server.
pub(crate) const CLIENT_PORT: u16 = 9090;

/// The UDP port of broadcasts. It does not follow the port for clients, because clients send to it without knowing that.
pub(crate) const BROADCAST_PORT: u16 = 9091;

/// The distance from the port for clients to that for peers, as from 9090 to 9092. The port for HTTP follows.
pub(crate) const PEER_PORT_OFFSET: u16 = 2;

/// `HOST[:PORT]` of the command line.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) port: Option<u16>,
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "expected a host name or an IP address, and optionally a port from 1 to 65535, as in alpha, \
                            10.1.0.7:9190 or [fd00::7]:9190";
        let text = text.trim();
        let Ok(Address::Tcp { host, port }) = Address::parse(text, 0) else {
            return Err(FORM);
        };
        let has_port = text != host && !text.ends_with(']');
        let name = match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            _ if has_port && port == 0 => return Err(FORM),
            Ok(ip) if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST => {
                return Err(
                    "other nodes cannot connect to this address; give the host's own name or address",
                );
            }
            Ok(ip) => ip.to_string(),
            // Such a name has only letters, digits, `-`, `_` and single dots, so it is safe as a file name.
            Err(_) if DnsName::try_from(host.as_str()).is_ok() => {
                host.trim_end_matches('.').to_owned()
            }
            Err(_) => return Err(FORM),
        };
        let port = has_port.then_some(port);
        Ok(Self { name, port })
    }
}

/// One node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Node {
    /// The name of its directory.
    pub(crate) name: String,
    pub(crate) host: String,
    /// The port for clients.
    pub(crate) port: u16,
    pub(crate) peer_port: u16,
    pub(crate) http_port: u16,
    pub(crate) is_learner: bool,
    /// True for a learner without a disk that listens for clients at localhost.
    pub(crate) serves_itself_only: bool,
    /// The interface of the floating address, if it is not the plan's.
    pub(crate) interface: Option<String>,
}

impl Node {
    /// Returns the founders of a cluster on these hosts.
    pub(crate) fn founders(hosts: &[Host]) -> Result<Vec<Self>, Failure> {
        if hosts.len() > VOTER_COUNT_MAX {
            return Err(invalid(
                format!(
                    "{} hosts, but at most {VOTER_COUNT_MAX} nodes can vote",
                    hosts.len()
                ),
                "set up the cluster with three or five hosts, and add each other host with --add HOST --learner",
            ));
        }
        // The ports for clients are given, so all of them are taken before any other is chosen.
        let mut nodes: Vec<Self> = Vec::new();
        for host in hosts {
            let node = Self::at(&host.name, host.port.unwrap_or(CLIENT_PORT));
            if nodes.iter().any(|other| other.is_at(&node)) {
                return Err(invalid(
                    format!("two nodes have the address {}", node.address()),
                    "name each host once, or give its nodes different ports, as in alpha:9090 alpha:9190",
                ));
            }
            nodes.push(node);
        }
        for _ in hosts {
            let node = nodes.remove(0).completed(&nodes)?;
            nodes.push(node);
        }
        Ok(nodes)
    }

    /// Returns a node that joins the `known` ones. It replaces a known node with the same address.
    pub(crate) fn added(host: &Host, is_learner: bool, known: &[Self]) -> Result<Self, Failure> {
        let mut node = Self::at(&host.name, CLIENT_PORT);
        let neighbours = known.iter().filter(|other| other.shares_ports_with(&node));
        let ports: Vec<u16> = neighbours.map(|other| other.port).collect();
        node.is_learner = is_learner;
        node.port = match (host.port, ports.first()) {
            (Some(port), _) => port,
            // The host alone stands for its only node.
            (None, Some(&only)) if ports.iter().all(|&port| port == only) => only,
            (None, _) => CLIENT_PORT,
        };
        let others = known.iter().filter(|other| !other.is_at(&node));
        let others: Vec<Self> = others.cloned().collect();
        node.completed(&others)
    }

    fn at(host: &str, port: u16) -> Self {
        Self {
            host: host.to_owned(),
            port,
            ..Self::default()
        }
    }

    /// Gives the node a directory name, and ports for peers and HTTP, that none of the `others` has.
    fn completed(mut self, others: &[Self]) -> Result<Self, Failure> {
        if let Some(other) = others.iter().find(|it| it.is_local() != self.is_local()) {
            return Err(invalid(
                format!(
                    "{} and {} cannot be in one cluster, because other machines cannot reach a loopback address",
                    self.host, other.host
                ),
                "name every host as other machines know it, or use only loopback addresses",
            ));
        }
        let neighbours = others.iter().filter(|it| it.shares_ports_with(&self));
        let taken = neighbours.flat_map(|it| [it.port, it.peer_port, it.http_port]);
        let taken: Vec<u16> = taken.collect();
        if taken.contains(&self.port) {
            return Err(invalid(
                format!("another node uses {} for peers or HTTP", self.address()),
                "choose another port",
            ));
        }
        let above = (self.port..=u16::MAX).skip(PEER_PORT_OFFSET.into());
        let mut free = above.filter(|port| !taken.contains(port));
        let (Some(peer_port), Some(http_port)) = (free.next(), free.next()) else {
            return Err(invalid(
                format!(
                    "{} leaves no ports up to 65535 for peers and HTTP",
                    self.address()
                ),
                "choose a lower port: the node needs PORT+2 and PORT+3 as well",
            ));
        };
        let is_host = |name: &str| name.eq_ignore_ascii_case(&self.host);
        self.name = match is_host(ADMIN) || others.iter().any(|other| is_host(&other.host)) {
            true => format!("{}-{}", self.host_as_name(), self.port),
            false => self.host_as_name(),
        };
        if others
            .iter()
            .any(|other| other.name.eq_ignore_ascii_case(&self.name))
        {
            return Err(invalid(
                format!("two nodes would get the directory {}", self.name),
                "choose another port, or another name for one of the hosts",
            ));
        }
        (self.peer_port, self.http_port) = (peer_port, http_port);
        Ok(self)
    }

    /// Returns the host as the name of a directory. Windows forbids the colons of an IPv6 address.
    fn host_as_name(&self) -> String {
        match hearth_platform::HAS_DRIVES {
            true => self.host.replace(':', "_"),
            false => self.host.clone(),
        }
    }

    /// Returns true if clients reach both nodes at one address.
    pub(crate) fn is_at(&self, other: &Self) -> bool {
        self.port == other.port && self.shares_ports_with(other)
    }

    /// Returns true if the two nodes cannot listen on the same port.
    pub(crate) fn shares_ports_with(&self, other: &Self) -> bool {
        let is_localhost = |node: &Self| match node.ip() {
            Some(ip) => ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST,
            None => node.is_local(),
        };
        self.host.eq_ignore_ascii_case(&other.host) || is_localhost(self) && is_localhost(other)
    }

    /// Returns true if only its own machine reaches the node.
    pub(crate) fn is_local(&self) -> bool {
        hearth_net::is_loopback_host(&self.host)
    }

    /// Returns true if the node may be on one machine with another node.
    pub(crate) fn has_neighbours(&self) -> bool {
        self.is_local()
            || self.name != self.host_as_name() && !self.host.eq_ignore_ascii_case(ADMIN)
    }

    /// Returns the host if it is an IP address.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns the host at which it serves clients.
    pub(crate) fn client_host(&self) -> &str {
        match self.serves_itself_only {
            true => "localhost",
            false => &self.host,
        }
    }

    /// Returns the address for clients.
    pub(crate) fn address(&self) -> String {
        Address::tcp(self.client_host(), self.port).to_string()
    }

    pub(crate) fn peer_addr(&self) -> String {
        Address::tcp(&self.host, self.peer_port).to_string()
    }

    /// Returns the hint for a node that cannot be reached.
    pub(crate) fn network_needs(&self) -> String {
        format!(
            "Each host's name must resolve, and each firewall must admit TCP {} (clients and nsctl), {} (nodes) and {} (web page), \
             and UDP {BROADCAST_PORT}",
            self.port, self.peer_port, self.http_port
        )
    }

    /// Returns its entry in `cluster.toml`, in the table `role`.
    pub(crate) fn entry(&self, role: &str) -> String {
        let (host, port, http) = (&self.host, self.port, self.http_port);
        let mut text = format!("\n[[{role}]]\nhost = \"{host}\"\nport = {port}\n");
        text += &format!("peer-port = {}\n", self.peer_port);
        text.extend((http > 0).then(|| format!("http-port = {http}\n")));
        text.extend(self.serves_itself_only.then_some("local = true\n"));
        let interface = self.interface.as_deref().map(toml::Value::from);
        text.extend(interface.map(|it| format!("interface = {it}\n")));
        text
    }

    /// Returns the owner of the node's certificate. That of a voter covers the cluster's `floating` address.
    pub(crate) fn subject(&self, floating: Option<IpAddr>) -> Result<Subject, Failure> {
        let mut names = vec![self.host.clone()];
        let floating = floating.filter(|_| !self.is_learner);
        names.extend(floating.map(|it| it.to_string()));
        Subject::node(&names)
    }
}
