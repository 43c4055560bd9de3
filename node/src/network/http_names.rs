//! The names by which browsers reach the HTTP server, and the URL that a start prints.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::config::{NodeConfig, Tls};
use crate::network::listen::{Bound, location_text};
use crate::settings::machine::{self, Resolved, host_of, short_name};

/// The longest time that a start waits for the resolver on account of these names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of hosts that are tried for the URL. A certificate may have hundreds.
const CANDIDATE_COUNT_MAX: usize = 16;

/// The names of an HTTP server.
#[derive(Debug)]
pub(crate) struct HttpNames {
    /// The names that a request may have in its `Host` header. No stranger's DNS server decides where they lead.
    pub(crate) accepted: Vec<String>,
    /// The URL of the web page.
    pub(crate) url: String,
}

impl HttpNames {
    /// Finds the names of the server that was given `host` and listens at `address`, beside the name server at `bound`.
    pub(crate) async fn find(
        config: &NodeConfig,
        bound: &Bound,
        host: &str,
        address: SocketAddr,
    ) -> Self {
        let identity = config.clients.tls.as_ref().map(Tls::identity);
        let is_covered = |host: &str| identity.as_ref().is_none_or(|it| it.covers(host));
        let given = (!hearth_net::is_wildcard(host)).then(|| host.to_owned());
        let own_name = machine::name().filter(|_| !address.ip().is_loopback());
        let peer_addr = config
            .cluster
            .peers
            .as_ref()
            .and_then(|it| it.addr.as_deref());

        // The best host for the URL comes first.
        let mut accepted: Vec<String> = given.iter().cloned().collect();
        accepted.extend(bound.name().map(str::to_owned));
        accepted.extend(peer_addr.map(|addr| host_of(addr).to_owned()));
        accepted.extend(own_name.clone());
        accepted.extend(identity.iter().flat_map(hearth_tls::Identity::hosts));
        accepted.push("localhost".to_owned());

        let plain = given.clone().filter(|host| is_covered(host));
        let candidates = accepted
            .iter()
            .filter(|it| plain.is_none() && is_covered(it));
        let candidates: Vec<String> = candidates.take(CANDIDATE_COUNT_MAX).cloned().collect();
        let (own, resolved) = tokio::join!(
            resolve(own_name.iter().cloned().collect()),
            resolve(candidates.clone())
        );
        let mut reaching = candidates.into_iter().zip(resolved);
        let reaching = reaching.find(|(_, found)| leads_to(found, address.ip()));
        let shown = plain.or(reaching.map(|(host, _)| host)).or(given);
        let shown = shown.as_deref().unwrap_or("localhost");
        let scheme = if identity.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}/", location_text(shown, address.port()));

        if let Some(name) = own_name {
            let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
            accepted.extend(other_forms(&name, &resolv_conf));
        }
        accepted.extend(own.into_iter().filter_map(|it| it.full_name));
        accepted.extend(config.listen.nat.iter().map(|nat| nat.host.clone()));
        Self { accepted, url }
    }
}

async fn resolve(hosts: Vec<String>) -> Vec<Resolved> {
    if hosts.is_empty() {
        return Vec::new();
    }
    let resolve = move || {
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        machine::resolve(&hosts, LOOKUP_TIMEOUT)
    };
    tokio::task::spawn_blocking(resolve)
        .await
        .unwrap_or_default()
}

/// Returns true if a connection to a host arrives at a socket that is bound to `bound`.
fn leads_to(host: &Resolved, bound: IpAddr) -> bool {
    if !bound.is_unspecified() {
        return host.addresses.contains(&bound);
    }
    let own = machine::addresses();
    host.addresses
        .iter()
        .any(|ip| ip.is_loopback() || own.contains(ip))
}

/// Returns the short form of this machine's name, alone and in the domains of mDNS and of the resolver's search list.
fn other_forms(name: &str, resolv_conf: &str) -> Vec<String> {
    let short = short_name(name);
    let lines = resolv_conf.lines().map(str::split_whitespace);
    let lists = lines
        .filter_map(|mut words| matches!(words.next(), Some("search" | "domain")).then_some(words));
    let domains = lists.flat_map(|words| words.take_while(|word| !word.starts_with(['#', ';'])));
    let in_domain = |domain: &str| format!("{short}.{}", domain.trim_end_matches('.'));
    let forms = domains.chain(["local"]).map(in_domain);
    forms.chain([short.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_has_its_name_in_each_search_domain() {
        let resolv_conf = "nameserver 10.0.0.1\n#search old\nsearch lab.example example. # com\n";
        assert_eq!(
            other_forms("alpha.elsewhere", resolv_conf),
            ["alpha.lab.example", "alpha.example", "alpha.local", "alpha"]
        );
    }
}
