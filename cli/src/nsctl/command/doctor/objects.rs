//! The registered URIs: addresses that other machines cannot use, and objects that do not answer.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_cli::{Address, ConnectOptions, Filter, NAME_SERVER, NameServer};
use hearth_wire::Uri;
use hearth_wire::uri::Target;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::by_host::{self, FailedName};
use super::finding::{Finding, excerpt, some_of};
use super::hosts::{self, OwnName};
use super::reported::{LIST_TIMEOUT, Reported, some};
use crate::nsctl::output::counted;

/// Maximum number of names that are listed. More would take too long, and much memory.
const NAME_COUNT_MAX: u64 = 200_000;

/// Maximum number of addresses that are connected to, and of those at the same time.
const DIAL_COUNT_MAX: usize = 256;
const DIAL_COUNT_AT_ONCE: usize = 64;

/// The longest time for one address, and for all of them.
const DIAL_TIMEOUT: Duration = Duration::from_millis(1500);
const DIAL_TIMEOUT_ALL: Duration = Duration::from_secs(5);

/// A name server whose registered URIs are examined.
#[derive(Debug, Clone)]
pub(super) struct Registry {
    pub(super) address: Address,
    pub(super) options: ConnectOptions,
    pub(super) name_count: Option<u64>,
    /// True if programs on other machines can use the name server.
    pub(super) is_shared: bool,
    /// True if the name server runs on this machine.
    pub(super) is_here: bool,
}

/// The facts about the registered URIs of one name server. Names stand with their URI: `name (URI)`.
#[derive(Debug, Default, Serialize)]
pub(super) struct Objects {
    /// The name server.
    name_server: String,
    /// Number of names whose URIs were read.
    name_count: usize,
    /// Number of addresses in the URIs.
    address_count: usize,
    /// Number of those that were connected to.
    checked_count: usize,
    /// The reason why not all names or addresses were checked.
    incomplete: Option<String>,
    /// Names whose URIs mean another machine on each machine, although several machines use them.
    #[serde(skip)]
    local: Vec<String>,
    /// Names whose URIs have the host 0.0.0.0 or ::.
    #[serde(skip)]
    wildcard: Vec<String>,
    /// Names at the own name of this machine, where only this machine reaches them.
    #[serde(skip)]
    trapped: Vec<String>,
    /// Names of which nobody answers.
    #[serde(skip)]
    dead: Vec<FailedName>,
    /// What the name server itself has noticed.
    #[serde(skip)]
    reported: Reported,
}

impl Objects {
    /// Examines the names of a name server, and asks it for what it has noticed.
    pub(super) async fn examine(registry: &Registry, own_name: Option<&OwnName>) -> Self {
        let (mut objects, reported) = tokio::join!(
            Self::examine_uris(registry, own_name),
            Reported::ask(&registry.address, &registry.options)
        );
        objects.reported = reported;
        objects
    }

    /// Lists the names and connects to their addresses.
    async fn examine_uris(registry: &Registry, own_name: Option<&OwnName>) -> Self {
        let mut objects = Self {
            name_server: registry.address.to_string(),
            ..Self::default()
        };
        let count = registry.name_count.unwrap_or(0);
        if count > NAME_COUNT_MAX {
            objects.incomplete = Some(format!(
                "its {count} names are too many to list here (the limit is {NAME_COUNT_MAX}), so none was checked"
            ));
            return objects;
        }
        let list = async {
            let mut server = NameServer::connect(&registry.address, &registry.options).await?;
            server.list_uris(Filter::All).await
        };
        let uris = match timeout(LIST_TIMEOUT, list).await {
            Ok(Ok(uris)) => uris,
            Ok(Err(error)) => {
                objects.incomplete = Some(format!("its names cannot be listed: {error}"));
                return objects;
            }
            Err(_) => {
                objects.incomplete = Some(format!(
                    "its names were not listed within {} seconds",
                    LIST_TIMEOUT.as_secs()
                ));
                return objects;
            }
        };
        let addresses = objects.sort(&uris, registry, own_name);
        objects.dial(addresses).await;
        objects
    }

    /// Judges the URIs by their text. Returns the addresses to connect to, each with its names.
    fn sort(
        &mut self,
        uris: &BTreeMap<String, String>,
        registry: &Registry,
        own_name: Option<&OwnName>,
    ) -> BTreeMap<Address, Vec<String>> {
        let trap = own_name.filter(|own| own.is_trap() && registry.is_shared);
        let mut addresses: BTreeMap<Address, Vec<String>> = BTreeMap::new();
        for (name, uri) in uris.iter().filter(|(name, _)| *name != NAME_SERVER) {
            self.name_count += 1;
            // Other kinds of URIs have no address, and one that does not parse is nobody's trap.
            let Ok(Uri {
                target: Target::Object(_),
                location: Some(location),
            }) = Uri::parse(uri, 0)
            else {
                continue;
            };
            let Ok(address) = Address::from_location(&location) else {
                continue;
            };
            let entry = format!("{} ({})", excerpt(name), excerpt(uri));
            let host = match &address {
                Address::Tcp { host, .. } => host.as_str(),
                Address::Unix(path) if registry.is_here && path.is_absolute() => "",
                // On another machine, or in the working directory of a program that nobody knows.
                Address::Unix(_) => continue,
            };
            if matches!(address, Address::Tcp { .. }) && hosts::is_wildcard(host) {
                self.wildcard.push(entry);
            } else if hosts::is_local(host) && registry.is_shared {
                self.local.push(entry);
            } else if trap.is_some_and(|own| own.name.eq_ignore_ascii_case(host)) {
                self.trapped.push(entry);
            } else {
                addresses.entry(address).or_default().push(name.clone());
            }
        }
        addresses
    }

    /// Connects to the addresses, or to a sample of them.
    async fn dial(&mut self, addresses: BTreeMap<Address, Vec<String>>) {
        self.address_count = addresses.len();
        let step = addresses.len().div_ceil(DIAL_COUNT_MAX).max(1);
        let deadline = Instant::now() + DIAL_TIMEOUT_ALL;
        let mut waiting = addresses.into_iter().step_by(step);
        let mut tasks = JoinSet::new();
        loop {
            while tasks.len() < DIAL_COUNT_AT_ONCE
                && let Some((address, names)) = waiting.next()
            {
                tasks.spawn(async move { (answers(&address).await, address, names) });
            }
            match timeout_at(deadline, tasks.join_next()).await {
                Ok(Some(Ok((is_alive, address, names)))) => {
                    self.checked_count += 1;
                    if !is_alive {
                        self.dead.extend(names.into_iter().map(|name| FailedName {
                            name,
                            host: by_host::host_of(&address),
                            port: by_host::port_of(&address),
                            reason: None,
                        }));
                    }
                }
                Ok(Some(Err(_))) => {}
                Ok(None) | Err(_) => break,
            }
        }
        self.dead.sort_unstable();
        if self.checked_count < self.address_count {
            self.incomplete = Some(format!(
                "the check covered {} of its objects' addresses, out of {}",
                self.checked_count, self.address_count
            ));
        }
    }

    /// Judges the facts.
    pub(super) fn findings(&self, own_name: Option<&OwnName>) -> Vec<Finding> {
        let server = &self.name_server;
        let mut findings = Vec::new();
        let local = some(&self.local).map(|(count, names)| {
            format!(
                "{server} serves several machines, but {count} can be used on one machine only: on any other machine, \
                 localhost is that machine itself. {names}"
            )
        });
        let local: Vec<String> = local
            .into_iter()
            .chain(self.reported.loopback(server))
            .collect();
        if !local.is_empty() {
            findings.push(Finding::problem(
                "local_uri",
                local.join(". "),
                "Create the daemon with the IP address of its machine, Daemon(host=...), or set PYRO_HOST to it; \
                 then register the objects again. Its host name does not work if /etc/hosts maps that to 127.0.1.1.",
            ));
        }
        if let Some((count, names)) = some(&self.wildcard) {
            findings.push(Finding::problem(
                "wildcard_uri",
                format!(
                    "{count} at {server} cannot be called: 0.0.0.0 and :: are addresses to listen at, not to connect \
                     to. {names}"
                ),
                "Keep Daemon(host=\"0.0.0.0\") and add nathost=... and natport=... with the address for others, or \
                 create the daemon with this address as host, or start hearthd with --repair-addresses, which puts in the \
                 address that a registration comes from; then register the objects again.",
            ));
        }
        if let Some((own, (count, names))) = own_name.zip(some(&self.trapped)) {
            findings.push(Finding::problem(
                "hosts_file",
                format!(
                    "{count} at {server} cannot be reached from other machines: here, '{}' has the address \
                     {}, so the servers listen for this machine only. {names}",
                    own.name,
                    some_of(&own.ips, 2)
                ),
                format!("{} Then start these servers again.", own.fix()),
            ));
        }
        if !self.dead.is_empty() {
            let count = counted(self.dead.len() as u64, "name");
            let problem = Finding::problem(
                "dead_uri",
                format!("{count} at {server} cannot be reached from this machine:"),
                "Start these programs again, or open their ports in the firewall of their machine. If they are gone \
                 permanently, remove the names with `nsctl remove NAME`; a name server started with PYRO_NS_AUTOCLEAN=5 \
                 does that automatically.",
            );
            findings.push(Finding {
                details: by_host::lines(&self.dead),
                is_redundant: self.reported.are_all_unhealthy(&self.dead),
                ..problem
            });
        }
        findings.extend(self.reported.findings(server));
        if let Some(reason) = &self.incomplete {
            findings.push(Finding::note(
                "incomplete",
                format!("Not everything registered at {server} was checked: {reason}."),
                "`nsctl ping NAME` checks a single name.",
            ));
        }
        findings
    }
}

/// Returns true if something accepts connections at `address`.
async fn answers(address: &Address) -> bool {
    match address {
        Address::Tcp { host, port } => {
            let found = hearth_cli::resolve_host(host, *port).await;
            hearth_net::connect(found.unwrap_or_default(), DIAL_TIMEOUT)
                .await
                .is_ok()
        }
        Address::Unix(path) => matches!(
            timeout(DIAL_TIMEOUT, hearth_net::platform::connect_unix(path)).await,
            Ok(Ok(_))
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    /// Returns the causes of the findings, and the number of addresses to connect to.
    fn sorted(uris: &[&str], is_shared: bool) -> (Vec<&'static str>, usize) {
        let registry = Registry {
            address: Address::tcp("ns", 9090),
            options: ConnectOptions::default(),
            name_count: None,
            is_shared,
            is_here: true,
        };
        let own_name = OwnName {
            name: "alpha".into(),
            ips: vec![[127, 0, 1, 1].into()],
            line: None,
        };
        let named = uris.iter().enumerate();
        let uris = named
            .map(|(i, uri)| (format!("n{i}"), (*uri).to_owned()))
            .collect();
        let mut objects = Objects::default();
        let addresses = objects.sort(&uris, &registry, Some(&own_name));
        let findings = objects.findings(Some(&own_name));
        assert!(
            findings
                .iter()
                .all(|finding| finding.severity == Severity::Problem)
        );
        (
            findings.iter().map(|finding| finding.cause).collect(),
            addresses.len(),
        )
    }

    #[test]
    fn uris_are_judged_by_the_machines_that_use_them() {
        let local = ["PYRO:a@localhost:1", "PYRO:a@127.0.0.1:1", "PYRO:a@[::1]:1"];
        assert_eq!(sorted(&local, true), (vec!["local_uri"], 0));
        assert_eq!(sorted(&local, false), (vec![], 3));
        assert_eq!(
            sorted(&["PYRO:a@0.0.0.0:1"], false),
            (vec!["wildcard_uri"], 0)
        );
        assert_eq!(sorted(&["PYRO:a@alpha:1"], true), (vec!["hosts_file"], 0));
        assert_eq!(sorted(&["PYRO:a@alpha:1"], false), (vec![], 1));
        let fine = [
            "PYRO:a@10.0.0.1:1",
            "PYRO:b@10.0.0.1:1",
            "PYRONAME:x",
            "PYRO:a@h:99999",
        ];
        assert_eq!(sorted(&fine, true), (vec![], 1));
        let sockets = ["PYRO:a@./u:/run/o.sock", "PYRO:b@./u:o.sock"];
        assert_eq!(sorted(&sockets, false), (vec![], 1));
    }

    #[tokio::test]
    async fn a_sample_of_many_addresses_is_tried_and_counted() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let mut objects = Objects::default();
        // Every address is another one, and all lead to the listener.
        let addresses = (0..1000u32).map(|i| {
            let host = std::net::Ipv4Addr::from(0x7f00_0001 + i).to_string();
            (Address::tcp(host, port), vec![i.to_string()])
        });
        objects.dial(addresses.collect()).await;
        assert_eq!(objects.address_count, 1000);
        assert!(objects.checked_count <= DIAL_COUNT_MAX);
        assert!(objects.incomplete.is_some());
        // Only the address that was bound answers.
        assert_eq!(objects.dead.len(), objects.checked_count - 1);
    }
}
