//! Matches the hosts in `cluster.toml` with the directories beside `admin`.
//!
//! `init --add` changes no file, so its directories count without being listed. `update` lists them, and marks their settings
//! with [`LISTED`]. A directory that has the mark or is a founder's, and is not listed, belongs to a host that was removed.

use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroU16;
use std::path::Path;

use hearth_cli::Address;
use toml::Value;

use crate::nsctl::draft::named;
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::spec::cluster_file::{Listed, PLAN, Plan, Reads, SETTINGS};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::{CLIENT_PORT, Host, Node, PEER_PORT_OFFSET, failed};

/// The comment after `peer-addr`.
pub(crate) const LISTED: &str = "# listed in cluster.toml";

/// A node of the cluster.
pub(crate) struct Member {
    pub(crate) node: Node,
    /// `None` if it has no directory.
    pub(crate) settings: Option<Document>,
    pub(crate) reads: Option<Reads>,
    pub(crate) is_founder: bool,
    pub(crate) is_listed: bool,
}

/// The nodes that a cluster's directory knows.
#[derive(Default)]
pub(crate) struct Hosts {
    pub(crate) members: Vec<Member>,
    /// Nodes that have a directory, and were taken out of the plan.
    pub(crate) removed: Vec<Node>,
    /// Settings that cannot be read.
    pub(crate) unreadable: Vec<Failure>,
    /// About directories that are ignored, such as backups, and about unusual ports that only a directory has.
    pub(crate) warnings: Vec<String>,
}

impl Hosts {
    pub(crate) fn read(out: &Path, plan: &Plan) -> Result<Self, Failure> {
        let mut hosts = Self::default();
        let mut found = hosts.directories(out)?;
        let tables = [
            (&plan.founder, true, false),
            (&plan.voter, false, false),
            (&plan.learner, false, true),
        ];
        let all = tables.iter().flat_map(|(table, ..)| *table).map(host_of);
        let all = all.collect::<Result<Vec<_>, _>>()?;
        for (table, is_founder, is_learner) in tables {
            for listed in table {
                let host = host_of(listed)?;
                let is_here = |name: &str| name.eq_ignore_ascii_case(&host.name);
                let is_alone = all.iter().filter(|it| is_here(&it.name)).count() == 1;
                let exact = found.iter().position(|(it, _)| {
                    is_here(&it.host) && it.port == host.port.unwrap_or(CLIENT_PORT)
                });
                // The only node of a host keeps its directory when its port changes.
                let named = found.iter().position(|(it, _)| is_here(&it.name));
                let index = exact.or(named.filter(|_| is_alone));
                let (mut node, settings) = match index.map(|index| found.remove(index)) {
                    Some((node, settings)) => (node, Some(settings)),
                    None => {
                        let known = hosts.nodes().chain(found.iter().map(|it| &it.0));
                        let known = Vec::from_iter(known.cloned());
                        (Node::added(&host, is_learner, &known)?, None)
                    }
                };
                let usual = |offset| host.port.unwrap_or(node.port).saturating_add(offset);
                let (peer, http) = (usual(PEER_PORT_OFFSET), usual(PEER_PORT_OFFSET + 1));
                let given = host.port.and_then(NonZeroU16::new);
                for (key, given, port, usual) in [
                    ("port", given, &mut node.port, CLIENT_PORT),
                    ("peer-port", listed.peer_port, &mut node.peer_port, peer),
                    ("http-port", listed.http_port, &mut node.http_port, http),
                ] {
                    match given {
                        Some(given) => *port = given.get(),
                        None if [0, usual].contains(port) => {}
                        None => hosts.warnings.push(format!(
                            "{} keeps {key} = {port}, which its entry in {PLAN} lacks. To change that, set it there",
                            node.name
                        )),
                    }
                }
                node.is_learner = is_learner;
                node.interface.clone_from(&listed.interface);
                let is_local = listed.local.unwrap_or(node.serves_itself_only) && is_learner;
                if settings.is_some() && is_local != node.serves_itself_only {
                    return Err(failed(
                        format!(
                            "{PLAN}: {} cannot change between a node with a disk and a local learner",
                            node.name
                        ),
                        "stop the node, remove it with `nsctl cluster remove`, and move its directory away to get a new one",
                    ));
                }
                node.serves_itself_only = is_local;
                let reads = listed.reads.or(plan.reads);
                hosts.members.push(Member {
                    node,
                    settings,
                    reads,
                    is_founder,
                    is_listed: true,
                });
            }
        }
        for (mut node, settings) in found {
            node.interface.take_if(|it| it == plan.interface());
            if settings.get("join").is_some() && settings.marked(LISTED).is_empty() {
                hosts.members.push(Member {
                    node,
                    settings: Some(settings),
                    reads: plan.reads,
                    is_founder: false,
                    is_listed: false,
                });
            } else {
                hosts.removed.push(node);
            }
        }
        hosts.check_ports()?;
        Ok(hosts)
    }

    /// Fails if any settings could not be read.
    pub(crate) fn complete(mut self) -> Result<Self, Failure> {
        self.unreadable.pop().map_or(Ok(self), Err)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.members.iter().map(|it| &it.node)
    }

    /// Returns the nodes that have a directory, with their settings.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&Node, &Document)> {
        (self.members.iter()).filter_map(|it| Some((&it.node, it.settings.as_ref()?)))
    }

    /// Returns true unless all directories have the same HMAC key, or none.
    pub(crate) fn differ_in_key(&self) -> bool {
        let keys = Vec::from_iter(self.written().map(|it| it.1.get("key")));
        keys.windows(2).any(|pair| pair[0] != pair[1])
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes().filter(|it| !it.is_learner)
    }

    /// Returns the position of `node` among the voters; for a new one, the next.
    pub(crate) fn rank(&self, node: &Node) -> usize {
        self.voters().take_while(|it| !it.is_at(node)).count()
    }

    /// Returns the peer addresses through which `node` can join.
    pub(crate) fn seeds(&self, node: &Node) -> Vec<String> {
        self.voters()
            .filter(|it| !it.is_at(node))
            .map(Node::peer_addr)
            .collect()
    }

    fn directories(&mut self, out: &Path) -> Result<Vec<(Node, Document)>, Failure> {
        let entries = fs::read_dir(out).map_err(|error| named(out, error))?;
        let names = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let names = names.filter(|it| out.join(it).join(SETTINGS).exists());
        let mut found = Vec::new();
        for name in BTreeSet::from_iter(names) {
            match Document::read(&out.join(&name).join(SETTINGS)) {
                Ok(settings) => match node_of(&name, &settings) {
                    Some(node) => found.push((node, settings)),
                    None => self.warnings.push(format!(
                        "{name:?} is ignored: the directory is not named after the host in its peer-addr, or that is no valid host"
                    )),
                },
                Err(failure) => self.unreadable.push(failure),
            }
        }
        Ok(found)
    }

    fn check_ports(&self) -> Result<(), Failure> {
        let mut taken: Vec<(&Node, u16)> = Vec::new();
        for node in self.nodes() {
            for port in [node.port, node.peer_port, node.http_port] {
                let has_it = |it: &(&Node, u16)| it.1 == port && it.0.shares_ports_with(node);
                if port > 0 && taken.iter().any(has_it) {
                    let reason = format!("{PLAN}: port {port} of {} is used twice", node.host);
                    return Err(failed(
                        reason,
                        "list each host once, or give its nodes different ports",
                    ));
                }
                taken.push((node, port));
            }
        }
        Ok(())
    }
}

fn host_of(listed: &Listed) -> Result<Host, Failure> {
    let invalid = |hint| failed(format!("{PLAN}: invalid host {:?}", listed.host), hint);
    let mut host: Host = listed.host.parse().map_err(invalid)?;
    if let Some(port) = listed.port
        && host.port.replace(port.get()).is_some()
    {
        return Err(invalid("give the port either there or as `port`"));
    }
    Ok(host)
}

/// Returns the port in a setting such as `9093` or `"0.0.0.0:9093"`.
pub(crate) fn port_of(settings: &Document, key: &str) -> Option<u16> {
    match settings.get(key)? {
        Value::String(text) => text.rsplit(':').next()?.parse().ok(),
        other => other.as_integer()?.try_into().ok(),
    }
}

/// Returns the node of a directory that is named `HOST` or `HOST-PORT`.
fn node_of(name: &str, settings: &Document) -> Option<Node> {
    let peer_addr = Address::parse(settings.string("peer-addr")?, CLIENT_PORT + 2).ok()?;
    let Address::Tcp {
        host,
        port: peer_port,
    } = peer_addr
    else {
        return None;
    };
    // The printed commands have the host and the directory's name without quotes.
    let checked = host.parse::<Host>().ok()?;
    if !checked.name.eq_ignore_ascii_case(&host) {
        return None;
    }
    let port = port_of(settings, "port").unwrap_or(CLIENT_PORT);
    let is_named = [&host, &format!("{host}-{port}")]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(name));
    let is_learner = settings.get("learner") == Some(&Value::Boolean(true));
    let interface = settings.string("floating-interface");
    is_named.then(|| Node {
        name: name.to_owned(),
        host,
        port,
        peer_port,
        http_port: port_of(settings, "http").unwrap_or_default(),
        is_learner,
        serves_itself_only: is_learner
            && settings.string("host") == Some("localhost")
            && settings.get("storage").is_none(),
        interface: interface.and_then(|it| hearth_net::interface_name(it).ok()),
    })
}
