//! Names whose objects fail, grouped by host. When a machine is down, all its names fail for one reason.

use std::collections::BTreeMap;

use hearth_cli::Address;

use super::finding::{excerpt, some_of};
use crate::nsctl::output::counted;

/// Number of hosts that a finding shows.
const HOST_COUNT_MAX: usize = 10;

/// Number of names that are shown for each host.
const NAME_COUNT_MAX: usize = 4;

/// A registered name whose object does not answer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailedName {
    pub(super) name: String,
    /// The host in its URI.
    pub(super) host: String,
    /// The TCP port in its URI, which a firewall may block.
    pub(super) port: Option<u16>,
    /// The reason that the name server's health checks give.
    pub(super) reason: Option<String>,
}

/// Returns the host of an address, or the path of a unix socket.
pub(super) fn host_of(address: &Address) -> String {
    match address {
        Address::Tcp { host, .. } => host.clone(),
        Address::Unix(path) => path.display().to_string(),
    }
}

/// Returns the port of an address. `None` for a unix socket.
pub(super) fn port_of(address: &Address) -> Option<u16> {
    match address {
        Address::Tcp { port, .. } => Some(*port),
        Address::Unix(_) => None,
    }
}

/// Returns one line for each host, such as `bench: lab.fan at port 4003, lab.lamp at port 4002 (REASON)`.
pub(super) fn lines(failed: &[FailedName]) -> Vec<String> {
    let mut hosts: BTreeMap<&str, Vec<&FailedName>> = BTreeMap::new();
    for name in failed {
        hosts.entry(&name.host).or_default().push(name);
    }
    let shown = hosts.iter().take(HOST_COUNT_MAX);
    let mut lines: Vec<String> = shown.map(|(host, failed)| line(host, failed)).collect();
    let hidden_count = hosts.len() - lines.len();
    if hidden_count > 0 {
        lines.push(format!("and {}", counted(hidden_count as u64, "more host")));
    }
    lines
}

fn line(host: &str, failed: &[&FailedName]) -> String {
    let names: Vec<String> = failed.iter().map(|it| with_port(it)).collect();
    let line = format!("{}: {}", excerpt(host), some_of(&names, NAME_COUNT_MAX));
    let reasons = failed.iter().filter_map(|it| it.reason.as_deref());
    let mut reasons: Vec<String> = reasons.map(excerpt).collect();
    reasons.sort_unstable();
    reasons.dedup();
    match reasons.is_empty() {
        true => line,
        false => format!("{line} ({})", some_of(&reasons, 2)),
    }
}

fn with_port(failed: &FailedName) -> String {
    let name = excerpt(&failed.name);
    match failed.port {
        Some(port) => format!("{name} at port {port}"),
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_names_and_many_hosts_are_cut_and_counted() {
        let failed = |number: usize, host: String| FailedName {
            name: format!("n{number}"),
            host,
            port: (number == 0).then_some(4002),
            reason: (number < 6).then(|| "no answer".to_owned()),
        };
        let at_bench = (0..6).map(|number| failed(number, "bench".to_owned()));
        let elsewhere = (10..21).map(|number| failed(number, format!("pc{number}")));
        let lines = lines(&Vec::from_iter(at_bench.chain(elsewhere)));
        assert_eq!(
            lines[0],
            "bench: n0 at port 4002, n1, n2, n3 and 2 more (no answer)"
        );
        assert_eq!(lines[1], "pc10: n10");
        assert_eq!(lines[HOST_COUNT_MAX..], ["and 2 more hosts"]);
    }
}
