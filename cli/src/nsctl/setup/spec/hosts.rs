//! Matches the hosts in `cluster.toml` with the directories beside `admin`.
//!
//! `init --add` writes a directory without editing `cluster.toml`, so an unlisted directory may be that of a new host. `update`
//! then lists it, and marks its `hearthd.toml` with [`LISTED_MARK`]. An unlisted directory that has this mark, or is a founder's,
//! therefore belongs to a host that the administrator has taken out of the file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::num::NonZeroU16;
use std::path::Path;

use hearth_cli::Address;
use toml::Value;

use super::cluster_file::{ClusterSpec, HostTable};
use super::document::Document;
use super::files::{CLUSTER_TOML, HEARTHD_TOML};
use super::host::{DEFAULT_PORT, HTTP_PORT_OFFSET, Host, HostAndPort, PEER_PORT_OFFSET};
use super::new_host;
use crate::nsctl::draft::named;
use crate::nsctl::failure::{Failure, failed};

/// The comment after `peer-addr` in the settings of a host that `cluster.toml` has listed.
pub(crate) const LISTED_MARK: &str = "# listed in cluster.toml";

/// The hosts that a cluster's directory knows.
#[derive(Default)]
pub(crate) struct Hosts {
    /// The hosts that are to be in the cluster: those of `cluster.toml` in its order, and then those that it does not list yet.
    pub(crate) all: Vec<Host>,
    /// The hosts that still have a directory, but were taken out of `cluster.toml`.
    pub(crate) removed: Vec<Host>,
    /// The `hearthd.toml` of each of `all` that has a directory, by the host's name.
    pub(super) settings: BTreeMap<String, Document>,
    /// The errors of the `hearthd.toml` files that cannot be read.
    pub(crate) unreadable: Vec<Failure>,
    /// Warnings about directories that are ignored, such as backups, and about unusual ports that `cluster.toml` does not show.
    pub(crate) warnings: Vec<String>,
}

/// A directory that has a `hearthd.toml`, and the host as that file describes it.
struct FoundDir {
    host: Host,
    settings: Document,
}

/// A table of `cluster.toml`, with its parsed address and the role that its heading gives.
struct Listing<'a> {
    table: &'a HostTable,
    address: HostAndPort,
    is_founder: bool,
    is_learner: bool,
}

impl Hosts {
    /// Reads the hosts, and fails if the settings of one cannot be read.
    pub(crate) fn read(root: &Path, spec: &ClusterSpec) -> Result<Self, Failure> {
        let mut hosts = Self::read_skipping_unreadable(root, spec)?;
        match hosts.unreadable.pop() {
            Some(failure) => Err(failure),
            None => Ok(hosts),
        }
    }

    /// Reads the hosts, and treats those whose settings cannot be read as if they had no directory.
    pub(crate) fn read_skipping_unreadable(
        root: &Path,
        spec: &ClusterSpec,
    ) -> Result<Self, Failure> {
        let mut hosts = Self::default();
        let mut unmatched = hosts.read_directories(root)?;
        let listings = listings(spec)?;
        for listing in &listings {
            let dir = take_directory(&mut unmatched, listing, &listings);
            hosts.add_listed(spec, listing, dir, &unmatched)?;
        }
        for dir in unmatched {
            hosts.add_unlisted(spec, dir);
        }
        hosts.check_ports()?;
        Ok(hosts)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Host> {
        self.all.iter().filter(|host| !host.is_learner)
    }

    /// Returns the `hearthd.toml` in a host's directory, or `None` if it has no directory yet.
    pub(crate) fn settings_of(&self, host: &Host) -> Option<&Document> {
        self.settings.get(&host.name)
    }

    /// Returns the hosts that have a directory, each with its `hearthd.toml`.
    pub(crate) fn with_settings(&self) -> impl Iterator<Item = (&Host, &Document)> {
        self.all
            .iter()
            .filter_map(|host| Some((host, self.settings_of(host)?)))
    }

    /// Returns true if the directories do not all have the same HMAC key, or only some have one.
    pub(crate) fn differ_in_hmac_key(&self) -> bool {
        let mut keys = self.settings.values().map(Document::hmac_key);
        let first = keys.next();
        keys.any(|key| Some(key) != first)
    }

    /// Returns the position of `host` among the voters. A host that is not among them gets the position after the last.
    pub(crate) fn voter_index(&self, host: &Host) -> usize {
        self.voters()
            .take_while(|voter| !voter.has_same_address(host))
            .count()
    }

    /// Returns the peer addresses of the other voters, through which `host` can join.
    pub(crate) fn join_addrs(&self, host: &Host) -> Vec<String> {
        self.voters()
            .filter(|voter| !voter.has_same_address(host))
            .map(Host::peer_addr)
            .collect()
    }

    /// Reads all directories that have a `hearthd.toml`, in the order of their names.
    fn read_directories(&mut self, root: &Path) -> Result<Vec<FoundDir>, Failure> {
        let entries = fs::read_dir(root).map_err(|error| named(root, error))?;
        let names: BTreeSet<String> = entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| root.join(name).join(HEARTHD_TOML).exists())
            .collect();
        let mut dirs = Vec::new();
        for name in names {
            let settings = match Document::read(&root.join(&name).join(HEARTHD_TOML)) {
                Ok(settings) => settings,
                Err(failure) => {
                    self.unreadable.push(failure);
                    continue;
                }
            };
            match host_of_directory(&name, &settings) {
                Some(host) => dirs.push(FoundDir { host, settings }),
                None => self.warnings.push(format!(
                    "{name:?} is ignored: the directory is not named after the host in its peer-addr, or that is no valid host"
                )),
            }
        }
        Ok(dirs)
    }

    /// Adds a host of `cluster.toml`. What its table leaves open comes from its directory, or is chosen if it has none.
    fn add_listed(
        &mut self,
        spec: &ClusterSpec,
        listing: &Listing<'_>,
        dir: Option<FoundDir>,
        unmatched: &[FoundDir],
    ) -> Result<(), Failure> {
        let has_directory = dir.is_some();
        let mut host = match dir {
            Some(FoundDir { host, settings }) => {
                self.settings.insert(host.name.clone(), settings);
                host
            }
            None => {
                let mut known = self.all.clone();
                known.extend(unmatched.iter().map(|dir| dir.host.clone()));
                new_host::joining(&listing.address, listing.is_learner, &known)?
            }
        };
        self.set_ports(&mut host, listing);

        let table = listing.table;
        let is_local_learner = listing.is_learner && table.local.unwrap_or(host.is_local_learner);
        if has_directory && is_local_learner != host.is_local_learner {
            return Err(failed(
                format!(
                    "{CLUSTER_TOML}: {} cannot change between a node with a disk and a local learner",
                    host.name
                ),
                "stop the node, remove it with `nsctl cluster remove`, and move its directory away to get a new one",
            ));
        }
        self.all.push(Host {
            is_learner: listing.is_learner,
            is_local_learner,
            is_founder: listing.is_founder,
            is_listed: true,
            interface: table.interface.clone(),
            reads: table.reads.or(spec.reads),
            ..host
        });
        Ok(())
    }

    /// Gives the host the ports of its table. It keeps any other, with a warning if that is not the usual one.
    fn set_ports(&mut self, host: &mut Host, listing: &Listing<'_>) {
        let mut choose = |key: &str, listed: Option<u16>, current: u16, usual: u16| {
            if listed.is_none() && current != 0 && current != usual {
                self.warnings.push(format!(
                    "{} keeps {key} = {current}, which its entry in {CLUSTER_TOML} lacks. To change that, set it there",
                    host.name
                ));
            }
            listed.unwrap_or(current)
        };
        host.port = choose("port", listing.address.port, host.port, DEFAULT_PORT);

        let listed = listing.table.peer_port.map(NonZeroU16::get);
        let usual = host.port.saturating_add(PEER_PORT_OFFSET);
        host.peer_port = choose("peer-port", listed, host.peer_port, usual);

        let listed = listing.table.http_port.map(NonZeroU16::get);
        let usual = host.port.saturating_add(HTTP_PORT_OFFSET);
        host.http_port = choose("http-port", listed, host.http_port, usual);
    }

    /// Adds a directory that `cluster.toml` does not list, as a new host or as a removed one.
    fn add_unlisted(&mut self, spec: &ClusterSpec, dir: FoundDir) {
        let FoundDir { mut host, settings } = dir;
        if host.interface.as_deref() == Some(spec.interface()) {
            host.interface = None;
        }
        let was_listed = !settings.marked(LISTED_MARK).is_empty();
        if settings.get("join").is_some() && !was_listed {
            host.reads = spec.reads;
            self.settings.insert(host.name.clone(), settings);
            self.all.push(host);
        } else {
            self.removed.push(host);
        }
    }

    /// Refuses a port that is used twice on one machine.
    fn check_ports(&self) -> Result<(), Failure> {
        for (index, host) in self.all.iter().enumerate() {
            let mut taken: Vec<u16> = self.all[..index]
                .iter()
                .filter(|other| other.competes_for_ports(host))
                .flat_map(Host::ports)
                .collect();
            for port in host.ports() {
                if port > 0 && taken.contains(&port) {
                    return Err(failed(
                        format!(
                            "{CLUSTER_TOML}: port {port} of {} is used twice",
                            host.hostname
                        ),
                        "list each host once, or give its nodes different ports",
                    ));
                }
                taken.push(port);
            }
        }
        Ok(())
    }
}

/// Returns the founders, the other voters and the learners of `cluster.toml`, in this order.
fn listings(spec: &ClusterSpec) -> Result<Vec<Listing<'_>>, Failure> {
    let mut listings = Vec::new();
    for table in &spec.founder {
        listings.push(Listing {
            is_founder: true,
            ..Listing::parse(table)?
        });
    }
    for table in &spec.voter {
        listings.push(Listing::parse(table)?);
    }
    for table in &spec.learner {
        listings.push(Listing {
            is_learner: true,
            ..Listing::parse(table)?
        });
    }
    Ok(listings)
}

impl<'a> Listing<'a> {
    /// Parses a table as that of an ordinary voter.
    fn parse(table: &'a HostTable) -> Result<Self, Failure> {
        let invalid = |hint| {
            let reason = format!("{CLUSTER_TOML}: invalid host {:?}", table.host);
            failed(reason, hint)
        };
        let mut address: HostAndPort = table.host.parse().map_err(invalid)?;
        if address.port.is_some() && table.port.is_some() {
            return Err(invalid("give the port either there or as `port`"));
        }
        address.port = address.port.or(table.port.map(NonZeroU16::get));
        Ok(Self {
            table,
            address,
            is_founder: false,
            is_learner: false,
        })
    }
}

/// Removes the directory of a listed host from `dirs`, and returns it.
fn take_directory(
    dirs: &mut Vec<FoundDir>,
    listing: &Listing<'_>,
    all: &[Listing<'_>],
) -> Option<FoundDir> {
    let is_same = |name: &str| name.eq_ignore_ascii_case(&listing.address.hostname);
    let port = listing.address.port.unwrap_or(DEFAULT_PORT);
    let mut index = dirs
        .iter()
        .position(|dir| is_same(&dir.host.hostname) && dir.host.port == port);
    // The only node of a machine keeps its directory when its port changes.
    let on_machine = all.iter().filter(|other| is_same(&other.address.hostname));
    if index.is_none() && on_machine.count() == 1 {
        index = dirs.iter().position(|dir| is_same(&dir.host.name));
    }
    Some(dirs.remove(index?))
}

/// Returns the host that a directory's settings describe, provided that the directory is named `HOSTNAME` or `HOSTNAME-PORT`.
fn host_of_directory(name: &str, settings: &Document) -> Option<Host> {
    let peer_addr = settings.string("peer-addr")?;
    let Ok(Address::Tcp {
        host: hostname,
        port: peer_port,
    }) = Address::parse(peer_addr, DEFAULT_PORT + PEER_PORT_OFFSET)
    else {
        return None;
    };
    // Accept only a valid host name, because the printed shell commands have it and the directory's name without quotes.
    let parsed: HostAndPort = hostname.parse().ok()?;
    if !parsed.hostname.eq_ignore_ascii_case(&hostname) {
        return None;
    }
    let port = settings.port("port").unwrap_or(DEFAULT_PORT);
    let name_with_port = format!("{hostname}-{port}");
    if !name.eq_ignore_ascii_case(&hostname) && !name.eq_ignore_ascii_case(&name_with_port) {
        return None;
    }
    let is_learner = settings.get("learner") == Some(&Value::Boolean(true));
    let is_local_learner = is_learner
        && settings.string("host") == Some("localhost")
        && settings.get("storage").is_none();
    let interface = settings.string("floating-interface");
    Some(Host {
        name: name.to_owned(),
        hostname,
        port,
        peer_port,
        http_port: settings.port("http").unwrap_or_default(),
        is_learner,
        is_local_learner,
        interface: interface.and_then(|name| hearth_net::interface_name(name).ok()),
        ..Host::default()
    })
}
