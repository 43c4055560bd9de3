//! The facts: what answers at each place where a Pyro program may look for its name server.

use std::net::IpAddr;
use std::time::Duration;

use hearth_cli::{
    Address, BroadcastAnswer, Config, IpVersion, NS_PORT, broadcast_answers, own_name_address,
};
use hearth_net::system_text;
use hearth_wire::{Family, Serializer, Uri};
use tokio::time::timeout;

use super::by_host::port_of;
use super::hosts::{self, OwnName};
use super::readiness;
use super::server::{PLACE_TIMEOUT, Server, State, Trouble, examine};
use crate::nsctl::session::{self, Session};

/// Maximum number of servers that answer a broadcast and are examined.
const ANSWERER_COUNT_MAX: usize = 16;

/// The reason why a place was examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// Programs try this machine.
    Localhost,
    /// `PYRO_NS_HOST` and `PYRO_NS_PORT` name it.
    NsHost,
    /// It is another name or address of this machine. Programs do not try it, but a server there
    /// explains what they miss.
    OwnHost,
    /// The command line names it.
    Given,
    /// The server at this address named it in its answer to a broadcast.
    Broadcast(IpAddr),
}

/// An address, and what is there.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) address: Address,
    pub(super) sources: Vec<Source>,
    /// The addresses of the host. Empty for a unix socket.
    pub(super) ips: Vec<IpAddr>,
    pub(super) state: State,
}

/// The result of the broadcast.
#[derive(Debug)]
pub(super) enum Broadcast {
    /// Programs send none in this environment, because they prefer IPv6.
    Off,
    /// The network does not carry it, for this reason.
    Failed(String),
    /// These answers came, perhaps none.
    Answers(Vec<BroadcastAnswer>),
}

/// All facts about name servers.
#[derive(Debug)]
pub(super) struct Survey {
    /// In the order in which programs try them; those that only the command line names come last.
    pub(super) places: Vec<Place>,
    pub(super) broadcast: Broadcast,
    pub(super) broadcast_port: u16,
    pub(super) own_name: Option<OwnName>,
    /// The value of `NS_HOST`.
    pub(super) ns_host: String,
    /// True if `PYRO_SSL` is on, so that Pyro programs speak TLS.
    pub(super) uses_tls: bool,
    /// The reason why they cannot, if a file of TLS cannot be used.
    pub(super) tls_mistake: Option<String>,
    /// True if that reason is a limit of `nsctl`, which programs may not have.
    pub(super) is_tls_beyond_nsctl: bool,
}

/// The settings of an examination.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) config: &'a Config,
    pub(super) session: &'a Session,
    /// The serializer of Pyro4 programs, if it is one of the pickle family.
    pub(super) pickle: Option<Serializer>,
    pub(super) is_tls_beyond_nsctl: bool,
}

impl Plan<'_> {
    /// Looks at all places at the same time, and then at those that the broadcast named.
    pub(super) async fn survey(&self) -> Survey {
        let config = self.config;
        let own_name = OwnName::find().await;
        let broadcast_port = config.ns_bcport;
        let own_name_address = timeout(PLACE_TIMEOUT, own_name_address()).await;
        let targets = self.targets(own_name.as_ref(), own_name_address.ok().flatten());
        let (mut places, broadcast) = tokio::join!(self.examine_all(targets), async {
            if config.connect.ip_version == IpVersion::V6 {
                return Broadcast::Off;
            }
            match broadcast_answers(broadcast_port, config).await {
                Ok(answers) => Broadcast::Answers(answers),
                Err(error) => Broadcast::Failed(system_text(&error)),
            }
        });
        if let Broadcast::Answers(answers) = &broadcast {
            let mut named = Vec::new();
            for answer in answers.iter().take(ANSWERER_COUNT_MAX) {
                // An answer that is no URI is a finding of its own.
                let Some(address) = address_of(&answer.uri, config.ns_port) else {
                    continue;
                };
                let source = Source::Broadcast(answer.from);
                match places.iter_mut().find(|place| place.address == address) {
                    Some(place) => place.sources.push(source),
                    None => add(&mut named, source, address),
                }
            }
            places.extend(self.examine_all(named).await);
        }
        let mut survey = Survey {
            places,
            broadcast,
            broadcast_port,
            own_name,
            ns_host: config.ns_host.clone(),
            uses_tls: config.connect.tls.is_some() || self.session.tls_mistake.is_some(),
            tls_mistake: self.session.tls_mistake.clone(),
            is_tls_beyond_nsctl: self.is_tls_beyond_nsctl,
        };
        survey.tell_registries_apart();
        survey.forget_own_host();
        survey
    }

    /// Returns the port of the command line if there is no host: it is that of this machine's name server.
    fn port(&self) -> Option<u16> {
        match &self.session.place {
            session::Place::Pyro { host: None, port } => port.filter(|port| *port != 0),
            _ => None,
        }
    }

    fn targets(
        &self,
        own_name: Option<&OwnName>,
        own_name_address: Option<&str>,
    ) -> Vec<(Vec<Source>, Address)> {
        let config = self.config;
        let port = self.port().unwrap_or(config.ns_port);
        let mut targets = Vec::new();
        let is_local = hosts::is_local(&config.ns_host);
        let host = match is_local {
            true => config.ns_host.as_str(),
            false => "localhost",
        };
        add(&mut targets, Source::Localhost, Address::tcp(host, port));
        if let Some(host) = own_name_address {
            add(&mut targets, Source::Localhost, Address::tcp(host, port));
        }
        if host != "localhost" {
            add(
                &mut targets,
                Source::OwnHost,
                Address::tcp("localhost", port),
            );
        }
        if let Some(own) = own_name.filter(|own| !own.ips.is_empty() && !own.is_trap()) {
            add(&mut targets, Source::OwnHost, Address::tcp(&own.name, port));
        }
        for ip in hosts::own_ips() {
            add(
                &mut targets,
                Source::OwnHost,
                Address::tcp(ip.to_string(), port),
            );
        }
        // With -p, the first place has another port than the one that programs use.
        let is_elsewhere = !is_local || (port != config.ns_port && config.ns_port != NS_PORT);
        // Pyro cannot use a list, which has a finding of its own. Its hosts are among the endpoints.
        let is_list = config.ns_host.contains(',');
        if is_elsewhere
            && !is_list
            && let Ok(address) = Address::from_host(&config.ns_host, config.ns_port)
        {
            add(&mut targets, Source::NsHost, address);
        }
        match &self.session.place {
            session::Place::Endpoints(endpoints) => {
                for address in endpoints {
                    add(&mut targets, Source::Given, address.clone());
                }
            }
            session::Place::Pyro {
                host: Some(host),
                port,
            } => {
                if let Ok(address) = Address::from_host(host, port.unwrap_or(config.ns_port)) {
                    add(&mut targets, Source::Given, address);
                }
            }
            session::Place::Pyro { host: None, .. } => {}
        }
        targets
    }

    async fn examine_all(&self, targets: Vec<(Vec<Source>, Address)>) -> Vec<Place> {
        let mut tasks = Vec::new();
        let user_timeout = self.session.config.connect.timeout;
        let call_timeout = self.config.connect.timeout.unwrap_or(PLACE_TIMEOUT);
        for (sources, address) in targets {
            let (mut options, pickle) = (self.config.connect.clone(), self.pickle);
            self.session.confine(&mut options, &address).await;
            tasks.push(tokio::spawn(async move {
                let ips = match &address {
                    Address::Tcp { host, .. } => hosts::resolve(host).await,
                    Address::Unix(_) => Vec::new(),
                };
                let state = examine(&address, &ips, options, pickle, user_timeout).await;
                let mut place = Place {
                    address,
                    sources,
                    ips,
                    state,
                };
                place.look_for_waiting_node(call_timeout).await;
                place
            }));
        }
        let mut places = Vec::new();
        for task in tasks {
            // A task that panics has printed its message.
            places.extend(task.await);
        }
        places
    }
}

/// Adds a place, or another reason for a place that is there already.
fn add(targets: &mut Vec<(Vec<Source>, Address)>, source: Source, address: Address) {
    match targets.iter_mut().find(|(_, known)| *known == address) {
        Some((sources, _)) => sources.push(source),
        None => targets.push((vec![source], address)),
    }
}

/// Returns the address in the URI of an answer.
pub(super) fn address_of(uri: &str, ns_port: u16) -> Option<Address> {
    let uri = Uri::parse(uri, ns_port).ok()?;
    Address::from_location(uri.location.as_ref()?).ok()
}

impl Survey {
    /// The places where a name server answers, and the servers.
    pub(super) fn serving(&self) -> impl Iterator<Item = (&Place, &Server)> {
        self.places.iter().filter_map(|place| match &place.state {
            State::Serves(server) => Some((place, server.as_ref())),
            State::Fails(_) => None,
        })
    }

    /// Returns true if a node of a cluster with several members answers.
    pub(super) fn has_serving_cluster(&self) -> bool {
        let statuses = self.serving().map(|(_, server)| &server.status);
        statuses.flatten().any(|status| status.members.len() > 1)
    }

    /// Returns true if there are name servers and none of them serves Pyro5 programs.
    pub(super) fn is_pyro4_only(&self) -> bool {
        let mut servers = self.serving().peekable();
        servers.peek().is_some() && servers.all(|(_, server)| server.families == [Family::Pyro4])
    }

    /// Makes [`Server::registry`] unique. Servers whose own URIs are equal are one if they have an address in common: a
    /// host name may have more addresses than the answer to a broadcast.
    pub(super) fn tell_registries_apart(&mut self) {
        let servers = self
            .places
            .iter_mut()
            .filter_map(|place| match &mut place.state {
                State::Serves(server) if !server.registry_ips.is_empty() => Some(server),
                _ => None,
            });
        let mut servers: Vec<_> = servers.collect();
        // The URI and all addresses of each registry.
        let mut registries: Vec<(String, Vec<IpAddr>)> = Vec::new();
        for server in &servers {
            let mut ips = server.registry_ips.clone();
            // This server may connect some that had nothing in common.
            for (_, known) in registries.extract_if(.., |registry| server.is_part_of(registry)) {
                ips.extend(known);
            }
            registries.push((server.registry.clone(), ips));
        }
        for server in &mut servers {
            let registry = registries
                .iter()
                .find(|registry| server.is_part_of(registry));
            if let Some((uri, ips)) = registry {
                server.registry = format!("{uri} on {ips:?}");
            }
        }
    }

    /// Removes the own name and addresses of this machine from the places if they lead to nothing new.
    fn forget_own_host(&mut self) {
        let is_extra = |place: &Place| place.sources == [Source::OwnHost];
        let others = self.serving().filter(|(place, _)| !is_extra(place));
        let mut known: Vec<String> = others.map(|(_, server)| server.registry.clone()).collect();
        let mut others = self.places.iter().filter(|place| !is_extra(place));
        let mut is_waiting_known = others.any(|place| place.is_here() && place.is_waiting());
        self.places.retain(|place| match &place.state {
            _ if !is_extra(place) => true,
            State::Fails(Trouble::Waiting(_)) if !is_waiting_known => {
                is_waiting_known = true;
                true
            }
            State::Serves(server) if !known.contains(&server.registry) => {
                known.push(server.registry.clone());
                true
            }
            _ => false,
        });
    }

    /// Returns true if a program without arguments tries this place.
    pub(super) fn is_searched(&self, place: &Place) -> bool {
        place.sources.iter().any(|source| match source {
            Source::Localhost => hosts::is_local(&self.ns_host),
            // Pyro tries another machine only after the broadcast, and gives up if it cannot send that.
            Source::NsHost => {
                hosts::is_local(&self.ns_host) || !matches!(self.broadcast, Broadcast::Failed(_))
            }
            Source::Broadcast(_) => true,
            Source::Given | Source::OwnHost => false,
        })
    }
}

impl Place {
    /// If the port refuses connections, asks whether a node runs there all the same, and records its answer.
    async fn look_for_waiting_node(&mut self, limit: Duration) {
        let (State::Fails(Trouble::NotListening), Some(port)) = (&self.state, self.port()) else {
            return;
        };
        let mut ips = self.ips.clone();
        if self.is_from(Source::Localhost) {
            // A node serves Pyro programs on localhost too, but HTTP only at its address in the network.
            let own_ips = hearth_settings::machine::addresses();
            ips.extend(own_ips.into_iter().filter(|ip| !self.ips.contains(ip)));
        }
        if let Some(waiting) = readiness::ask(&ips, port, limit).await {
            self.state = State::Fails(Trouble::Waiting(waiting));
        }
    }

    /// Returns true if a node runs here and keeps its Pyro port closed.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.state, State::Fails(Trouble::Waiting(_)))
    }

    /// The TCP port. `None` for a unix socket.
    pub(super) fn port(&self) -> Option<u16> {
        port_of(&self.address)
    }

    /// Returns true if a user or a server has named this place. At the others, programs and the doctor only try their luck.
    pub(super) fn is_named(&self) -> bool {
        let is_guess = |source: &Source| matches!(source, Source::Localhost | Source::OwnHost);
        !self.sources.iter().all(is_guess)
    }

    pub(super) fn is_from(&self, source: Source) -> bool {
        self.sources.contains(&source)
    }

    /// The server that named this place in its answer to a broadcast.
    pub(super) fn answerer(&self) -> Option<IpAddr> {
        self.sources.iter().find_map(|source| match source {
            Source::Broadcast(from) => Some(*from),
            _ => None,
        })
    }

    /// Returns true if the place is on this machine.
    pub(super) fn is_here(&self) -> bool {
        self.ips.iter().all(|ip| hosts::is_here(*ip))
    }
}
