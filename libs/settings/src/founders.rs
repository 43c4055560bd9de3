//! The list of `--initial-cluster`, and the search for this node's own entry in it.
//!
//! Entries without ids are numbered in their order. The founders compare their lists before they found a cluster, so
//! another order on one of them is an error there, and never a second cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::cluster::{NODE_ID_MAX, VOTER_COUNT_MAX, peer_addr};
use super::machine::{self, host_of, short_name};
use super::parse::number;
use super::sources::Sources;
use super::table::{HOST, INITIAL_CLUSTER, NODE_ID, PEER_ADDR};

/// The longest time that the search waits for the resolver: enough for it to turn to its second DNS server.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);

/// The founders of a cluster: peer address by node id.
pub type Founders = BTreeMap<u64, String>;

/// Parses `HOST[:PORT],HOST[:PORT]` or `1=HOST[:PORT],2=HOST[:PORT]`.
pub(super) fn founders(text: &str) -> Result<Founders, String> {
    let has_ids = text.contains('=');
    let mut founders = Founders::new();
    for (part, position) in text.split(',').map(str::trim).zip(1..) {
        let failed = |reason| format!("invalid founder '{part}': {reason}");
        let (id, addr) = match part.split_once('=') {
            Some((id, addr)) => (
                number::<1, NODE_ID_MAX>(id).map_err(failed)?,
                peer_addr(addr),
            ),
            None if part.bytes().all(|byte| byte.is_ascii_digit()) => {
                let expected = "expected HOST, HOST:PORT or ID=HOST:PORT, as in alpha,beta,gamma";
                return Err(failed(expected.to_owned()));
            }
            None if has_ids => {
                let reason =
                    "it has no id, but others have; write ID=HOST for all of them, or for none";
                return Err(failed(reason.to_owned()));
            }
            // The founders compare their lists as strings.
            None => (position, peer_addr(part).map(|it| it.to_ascii_lowercase())),
        };
        let addr = addr.map_err(failed)?;
        if let Some((other, _)) = founders.iter().find(|(_, it)| is_same_addr(it, &addr)) {
            return Err(format!(
                "nodes {other} and {id} have the same address {addr}; give each its own host or port"
            ));
        }
        if founders.insert(id, addr).is_some() {
            return Err(format!("duplicate node id {id}"));
        }
        if founders.len() > VOTER_COUNT_MAX {
            return Err(format!(
                "{} founders, but at most {VOTER_COUNT_MAX} nodes can vote; let the others join with --join and \
                 --learner",
                text.split(',').count()
            ));
        }
    }
    Ok(founders)
}

/// Returns this node's address in the list. `None` after a mistake, and if the data directory has to tell.
///
/// The id of an entry that was found is not put into the configuration. Raft takes it from the list for a new cluster
/// and from the data directory afterwards, where a restore or a new join may have changed it.
pub(super) fn own_addr(sources: &mut Sources, founders: &Founders) -> Option<String> {
    if sources.is_given(&NODE_ID) {
        return by_id(sources, founders);
    }
    let restarts = sources.has_data();
    let found = if sources.is_given(&PEER_ADDR) {
        let addr = sources.given(&PEER_ADDR)?;
        let found = founders.iter().find(|(_, it)| is_same_addr(it, &addr));
        let Some((&id, _)) = found else {
            let list = list(founders, |_| true);
            let reason = format!(
                "{addr} is not in --initial-cluster, which has {list}; write it as it is there"
            );
            sources.mistake(&PEER_ADDR, reason);
            return None;
        };
        Ok((id, "--peer-addr"))
    } else {
        let resolve = |hosts: &[&str]| {
            let resolved = machine::resolve(hosts, LOOKUP_TIMEOUT).into_iter();
            resolved.map(|it| it.addresses).collect()
        };
        let search = Search {
            founders,
            host: sources.given(&HOST).filter(|host| !host.is_empty()),
            machine_name: machine::name(),
            machine_addresses: machine::addresses(),
            resolve: &resolve,
            restarts,
        };
        search.run()
    };
    match found {
        Ok((id, clue)) => {
            let addr = founders.get(&id)?;
            let remark = format!("this node is {id}={addr} of initial-cluster, found by {clue}");
            sources.remarks.push(remark);
            return Some(addr.clone());
        }
        Err(reason) if restarts => sources.notice(format!(
            "{}: {reason}; using the peer address in the data directory",
            sources.origin(&INITIAL_CLUSTER)
        )),
        Err(reason) => sources.mistake(
            &INITIAL_CLUSTER,
            format!(
                "{reason}; name this node's entry with --peer-addr HOST:PORT, or with --node-id (one of {})",
                ids(founders)
            ),
        ),
    }
    None
}

fn by_id(sources: &mut Sources, founders: &Founders) -> Option<String> {
    let id = sources.given(&NODE_ID)?;
    let Some(own) = founders.get(&id) else {
        let reason = format!(
            "node {id} is not in --initial-cluster, which has {}",
            ids(founders)
        );
        sources.mistake(&NODE_ID, reason);
        return None;
    };
    if let Some(addr) = sources
        .given(&PEER_ADDR)
        .filter(|it| !is_same_addr(it, own))
    {
        sources.mistake(
            &PEER_ADDR,
            format!(
                "{addr} differs from the address of node {id} in --initial-cluster, {own}; use the same one, or \
                 omit this option"
            ),
        );
    }
    Some(own.clone())
}

/// Returns the addresses of each host.
type Resolve<'a> = &'a dyn Fn(&[&str]) -> Vec<Vec<IpAddr>>;

/// The facts from which a node tells its own entry.
struct Search<'a> {
    founders: &'a Founders,
    /// The host of `-n`, if it was given.
    host: Option<String>,
    machine_name: Option<String>,
    machine_addresses: Vec<IpAddr>,
    resolve: Resolve<'a>,
    /// True if the data directory is not new.
    restarts: bool,
}

impl Search<'_> {
    /// Returns the id of the entry and the clue that has decided. The first clue that fits any entry decides.
    ///
    /// # Errors
    /// The reason if no entry fits, or several do.
    fn run(&self) -> Result<(u64, &'static str), String> {
        let by_option = self.named(self.host.as_deref());
        if !by_option.is_empty() {
            return self.only(&by_option, "-n/--host");
        }
        let by_name = self.named(self.machine_name.as_deref());
        // A restart does not wait for the resolver if it need not.
        if self.restarts && self.host.is_none() && !by_name.is_empty() {
            return self.only(&by_name, "the host name");
        }

        let hosts = self.founders.values().map(|addr| host_of(addr));
        let hosts: Vec<&str> = hosts.chain(self.host.as_deref()).collect();
        let resolved = (self.resolve)(&hosts);
        let with = |fits: &dyn Fn(&[IpAddr]) -> bool| -> Vec<u64> {
            let entries = self.founders.keys().zip(&resolved);
            entries
                .filter(|(_, ips)| fits(ips))
                .map(|(&id, _)| id)
                .collect()
        };
        let bound = resolved
            .get(self.founders.len())
            .cloned()
            .unwrap_or_default();
        let by_bound = with(&|ips| ips.iter().any(|ip| bound.contains(ip)));
        if !by_bound.is_empty() {
            return self.only(&by_bound, "the address of -n/--host");
        }

        let is_in_network = |ip: &IpAddr| !ip.is_loopback() && self.machine_addresses.contains(ip);
        let name = self.machine_name.as_deref().unwrap_or_default();
        if !by_name.is_empty() {
            // A machine that was cloned may still have the name of the original.
            let here = with(&|ips| ips.iter().any(is_in_network));
            if !here.is_empty() && !by_name.iter().any(|id| here.contains(id)) {
                let here = list(self.founders, |id| here.contains(&id));
                return Err(format!(
                    "this machine is called {name}, but has the address of {here}"
                ));
            }
            return self.only(&by_name, "the host name");
        }
        let own = with(&|ips| ips.iter().any(|ip| ip.is_loopback() || is_in_network(ip)));
        if !own.is_empty() {
            return self.only(&own, "the addresses of this machine");
        }
        let unknown = with(&<[IpAddr]>::is_empty);
        let unknown = match list(self.founders, |id| unknown.contains(&id)) {
            entries if entries.is_empty() => entries,
            entries => format!(" (no address was found for {entries})"),
        };
        let all = list(self.founders, |_| true);
        Err(format!(
            "none of {all} has the name or an address of this machine, {name}{unknown}"
        ))
    }

    /// Returns the entries with this host; if there are none, those that have it with or without a domain.
    fn named(&self, host: Option<&str>) -> Vec<u64> {
        let with = |fits: fn(&str, &str) -> bool| -> Vec<u64> {
            let entries = self.founders.iter();
            let entries =
                entries.filter(|(_, addr)| host.is_some_and(|it| fits(it, host_of(addr))));
            entries.map(|(&id, _)| id).collect()
        };
        let same = with(is_same_host);
        if same.is_empty() {
            with(is_same_machine)
        } else {
            same
        }
    }

    fn only(&self, ids: &[u64], clue: &'static str) -> Result<(u64, &'static str), String> {
        match ids {
            &[id] => Ok((id, clue)),
            _ => {
                let entries = list(self.founders, |id| ids.contains(&id));
                Err(format!("by {clue}, this node could be any of {entries}"))
            }
        }
    }
}

/// Returns true if two hosts are the same but for their spelling.
fn is_same_host(one: &str, other: &str) -> bool {
    match (one.parse::<IpAddr>(), other.parse::<IpAddr>()) {
        (Ok(one), Ok(other)) => one == other,
        _ => (one.trim_end_matches('.')).eq_ignore_ascii_case(other.trim_end_matches('.')),
    }
}

/// Returns true if two hosts are the same, or one is the other without its domain.
pub fn is_same_machine(one: &str, other: &str) -> bool {
    is_same_host(one, other)
        || is_same_host(short_name(one), other)
        || is_same_host(one, short_name(other))
}

fn is_same_addr(one: &str, other: &str) -> bool {
    is_same_host(host_of(one), host_of(other)) && one.rsplit(':').next() == other.rsplit(':').next()
}

fn ids(founders: &Founders) -> String {
    let ids: Vec<String> = founders.keys().map(u64::to_string).collect();
    ids.join(", ")
}

/// Returns the addresses of the entries that are wanted, for a message.
fn list(founders: &Founders, is_wanted: impl Fn(u64) -> bool) -> String {
    let wanted = founders.iter().filter(|(id, _)| is_wanted(**id));
    let addrs: Vec<&str> = wanted.map(|(_, addr)| addr.as_str()).collect();
    addrs.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAB: &str = "alpha=10.0.0.1 beta=10.0.0.2 gamma=10.0.0.3";
    const DEBIAN: &str = "alpha=10.0.0.1 beta=127.0.1.1 gamma=10.0.0.3";
    const THREE: &str = "alpha,beta,gamma";

    /// Searches on the machine `name` at 10.0.0.2, whose resolver knows `hosts`.
    fn search(list: &str, host: Option<&str>, name: &str, hosts: &str) -> Result<u64, String> {
        let look_up = |host: &&str| {
            let mut known = hosts.split(' ').filter_map(|it| it.split_once('='));
            let ip = known.find(|it| it.0 == *host).map_or(*host, |it| it.1);
            ip.parse().into_iter().collect()
        };
        let search = Search {
            founders: &founders(list).unwrap(),
            host: host.map(str::to_owned),
            machine_name: Some(name.to_owned()),
            machine_addresses: vec![[127, 0, 0, 1].into(), [10, 0, 0, 2].into()],
            resolve: &|hosts| hosts.iter().map(look_up).collect(),
            restarts: false,
        };
        search.run().map(|(id, _)| id)
    }

    #[test]
    fn a_list_without_ids_means_the_numbered_one() {
        let numbered = founders("1=gamma:9092,2=alpha:7,3=[::1]:9092");
        assert_eq!(founders("Gamma, alpha:7, [::1]"), numbered);
        // Running clusters have this spelling in their data directories.
        assert_eq!(founders("1=Gamma").unwrap()[&1], "Gamma:9092");
    }

    #[test]
    fn a_node_finds_its_entry() {
        for (list, host, name, hosts) in [
            (THREE, Some("BETA"), "gamma", ""),
            (THREE, Some("beta.lab."), "vm", ""),
            ("alpha.lab,beta.lab", Some("beta"), "vm", ""),
            ("beta.old,beta", Some("beta"), "vm", ""),
            ("[fd00::1],[fd00::2]", Some("fd00:0::2"), "vm", ""),
            (THREE, Some("10.0.0.2"), "vm", LAB),
            ("a,b", Some("127.0.0.2"), "a", "a=127.0.0.1 b=127.0.0.2"),
            (THREE, Some("0.0.0.0"), "Beta.lab", ""),
            (THREE, Some("localhost"), "beta", DEBIAN),
            ("a,b", None, "b", "a=10.0.0.2 b=10.0.0.2"),
            (THREE, None, "vm", LAB),
            (THREE, None, "vm", DEBIAN),
            ("10.0.0.1,10.0.0.2", Some("beta"), "beta", DEBIAN),
            ("7=alpha,2=beta", None, "vm", "beta=10.0.0.2"),
        ] {
            let found = search(list, host, name, hosts);
            assert_eq!(found, Ok(2), "{list} {host:?} {name} {hosts}");
        }
    }

    #[test]
    fn a_node_does_not_guess() {
        for (list, host, name, hosts, part) in [
            ("a:1,a:2,b", Some("a"), "b", "", "any of a:1, a:2"),
            (
                "n.one,n.two",
                None,
                "n",
                "",
                "any of n.one:9092, n.two:9092",
            ),
            ("127.0.0.1:1,[::1]:2", None, "vm", "", "any of"),
            ("n.one,m.one", None, "n.two", "", "none of"),
            ("10.0.0.1,10.0.0.3", None, "10", "", "none of"),
            (
                THREE,
                None,
                "vm",
                "alpha=10.0.0.1",
                "found for beta:9092, gamma",
            ),
            (
                THREE,
                None,
                "alpha",
                LAB,
                "called alpha, but has the address of beta",
            ),
            (
                THREE,
                None,
                "alpha",
                "alpha=127.0.1.1 beta=10.0.0.2",
                "called alpha",
            ),
        ] {
            let reason = search(list, host, name, hosts).unwrap_err();
            assert!(reason.contains(part), "{part} is missing in: {reason}");
        }
    }
}
