//! The name and the addresses of this machine, and lookups of host names that end in time.

use std::net::IpAddr;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, SockType};

/// The flag of `getaddrinfo` that asks for the fully qualified name.
const AI_CANONNAME: i32 = 2;

/// What the resolver knows about a host. Empty if it knows nothing, or did not answer in time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resolved {
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) full_name: Option<String>,
}

/// Returns the host name of this machine.
pub(crate) fn name() -> Option<String> {
    dns_lookup::get_hostname().ok().filter(|it| !it.is_empty())
}

/// Returns the addresses of this machine's interfaces.
pub(crate) fn addresses() -> Vec<IpAddr> {
    let interfaces = getifaddrs::getifaddrs().into_iter().flatten();
    interfaces.filter_map(|it| it.address.ip_addr()).collect()
}

/// Looks up all `hosts` at the same time, each on a thread. Blocks for at most `timeout`.
pub(crate) fn resolve(hosts: &[&str], timeout: Duration) -> Vec<Resolved> {
    let deadline = Instant::now() + timeout;
    let start = |host: &&str| {
        let ((sender, answer), host) = (mpsc::channel(), (*host).to_owned());
        // Without a thread, the channel closes without an answer.
        let _ = std::thread::Builder::new().spawn(move || sender.send(look_up(&host)).ok());
        answer
    };
    let answers: Vec<_> = hosts.iter().map(start).collect();
    let wait = |answer: mpsc::Receiver<Resolved>| {
        let left = deadline.saturating_duration_since(Instant::now());
        answer.recv_timeout(left).unwrap_or_default()
    };
    answers.into_iter().map(wait).collect()
}

fn look_up(host: &str) -> Resolved {
    let hints = AddrInfoHints {
        flags: AI_CANONNAME,
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let found = dns_lookup::getaddrinfo(Some(host), None, Some(hints));
    let found: Vec<_> = found.into_iter().flatten().flatten().collect();
    Resolved {
        addresses: found.iter().map(|it| it.sockaddr.ip()).collect(),
        full_name: found.into_iter().find_map(|it| it.canonname),
    }
}

/// Returns the host of `HOST:PORT`, an IPv6 address without its brackets.
pub(crate) fn host_of(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Returns a host name without its domain, and an IP address as it is.
pub(crate) fn short_name(host: &str) -> &str {
    match host.split_once('.') {
        Some((short, _)) if host.parse::<IpAddr>().is_err() => short,
        _ => host,
    }
}
