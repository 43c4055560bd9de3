//! The lines that a starting node prints on standard output: those of `pyro4-ns`, in the same order.
//!
//! Scripts wait for these lines and read the URI from them, so the URI comes last. `hearthd` under its own name adds the
//! URL of the web page, and has another warning.

use std::net::SocketAddr;

use hearth_wire::Family;

use crate::config::{NodeConfig, TlsMode};

/// The warning of `pyro4-ns`.
const NO_KEY: &str = "Warning: HMAC key not set. Anyone can connect to this server!";

/// The warning of `hearthd`. It does not suggest an HMAC key, which Pyro5 clients cannot use.
const OPEN: &str = "Warning: anyone who can reach this server can change its names. See --access and --tls-client-ca.";

/// The last line, printed after a shutdown.
pub(crate) const SHUT_DOWN: &str = "NS shut down.";

/// The state of the broadcast responder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Discovery {
    /// The responder runs at this location.
    Running(String),
    /// The socket speaks IPv6, which has no broadcast.
    Ipv6,
    /// Only this machine can reach the socket.
    Localhost,
    /// There is no responder: for a unix socket, with `-x`, or if the URI does not fit into a reply.
    Off,
}

/// The data that the lines contain.
#[derive(Debug)]
pub(crate) struct Announcement<'a> {
    pub(crate) discovery: Discovery,
    /// Number of names in a persistent store, the server's own included. 0 for a store in memory.
    pub(crate) name_count: u64,
    /// The location of the socket, with the host as given.
    pub(crate) location: &'a str,
    /// The bound address that the original would have. `None` for a unix socket.
    pub(crate) address: Option<std::net::IpAddr>,
    /// The URL of the web page, if it is to be printed.
    pub(crate) page: Option<&'a str>,
    pub(crate) warning: Option<&'a str>,
    /// False if the storage keeps no tags.
    pub(crate) has_metadata: bool,
    /// The external (NAT) location, if there is one.
    pub(crate) nat_location: Option<&'a str>,
}

impl Announcement<'_> {
    /// Returns the lines, without line breaks.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.has_metadata {
            lines.push("Warning: the DbmStorage doesn't support metadata.".to_owned());
        }
        match &self.discovery {
            Discovery::Running(location) => {
                lines.push(format!("Broadcast server running on {location}"));
            }
            Discovery::Ipv6 | Discovery::Localhost => {
                let is_ipv6 = self.address.is_some_and(|address| address.is_ipv6());
                let reason = if is_ipv6 { "IPv6" } else { "localhost" };
                lines.push(format!("Not starting broadcast server for {reason}."));
            }
            Discovery::Off => {}
        }
        if self.name_count > 1 {
            lines.push(format!(
                "Persistent store contains {} existing registrations.",
                self.name_count
            ));
        }
        let address = self
            .address
            .map_or_else(|| "Unix domain socket".to_owned(), |ip| ip.to_string());
        lines.push(format!("NS running on {} ({address})", self.location));
        lines.extend(self.page.map(|url| format!("Web page: {url}")));
        lines.extend(self.warning.map(str::to_owned));
        let internal = uri_at(self.location);
        match self.nat_location {
            Some(nat) => {
                lines.push(format!("internal URI = {internal}"));
                lines.push(format!("external URI = {}", uri_at(nat)));
            }
            None => lines.push(format!("URI = {internal}")),
        }
        lines
    }
}

/// Returns the warning about a server without protection, which listens at these addresses.
pub(crate) fn warning(
    config: &NodeConfig,
    pyro: Option<SocketAddr>,
    http: Option<SocketAddr>,
) -> Option<&'static str> {
    let clients = &config.clients;
    if clients.hmac_key.is_some() {
        return None;
    }
    if !config.has_own_banner {
        // Pyro5 has no HMAC keys, and does not warn that there is none.
        return (config.banner == Family::Pyro4).then_some(NO_KEY);
    }
    let is_public = |address: Option<SocketAddr>| address.is_some_and(|it| !it.ip().is_loopback());
    // Behind a NAT, others may reach localhost: a tunnel forwards them.
    let is_reachable = is_public(pyro)
        || config.listen.nat.is_some()
        || is_public(http) && config.http.token_file.is_none();
    let tls = clients.tls.as_ref();
    let is_checked = clients.access_file.is_some()
        || tls.is_some_and(|tls| tls.demands_certificate() && tls.mode() == TlsMode::Required);
    (is_reachable && !is_checked).then_some(OPEN)
}

/// Returns the URI of the name server at a location.
pub(crate) fn uri_at(location: &str) -> String {
    format!("PYRO:Pyro.NameServer@{location}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain<'a>() -> Announcement<'a> {
        Announcement {
            discovery: Discovery::Localhost,
            name_count: 1,
            location: "localhost:9090",
            address: Some([127, 0, 0, 1].into()),
            page: None,
            warning: Some(NO_KEY),
            has_metadata: true,
            nat_location: None,
        }
    }

    #[test]
    fn the_lines_are_those_of_pyro() {
        let cases: [(Announcement<'_>, &[&str]); 6] = [
            (
                plain(),
                &[
                    "Not starting broadcast server for localhost.",
                    "NS running on localhost:9090 (127.0.0.1)",
                    NO_KEY,
                    "URI = PYRO:Pyro.NameServer@localhost:9090",
                ],
            ),
            (
                Announcement {
                    has_metadata: false,
                    name_count: 3,
                    ..plain()
                },
                &[
                    "Warning: the DbmStorage doesn't support metadata.",
                    "Not starting broadcast server for localhost.",
                    "Persistent store contains 3 existing registrations.",
                    "NS running on localhost:9090 (127.0.0.1)",
                    NO_KEY,
                    "URI = PYRO:Pyro.NameServer@localhost:9090",
                ],
            ),
            (
                Announcement {
                    discovery: Discovery::Running("0.0.0.0:9091".to_owned()),
                    location: "neptune:9090",
                    address: Some([192, 168, 1, 100].into()),
                    warning: None,
                    name_count: 2,
                    ..plain()
                },
                &[
                    "Broadcast server running on 0.0.0.0:9091",
                    "Persistent store contains 2 existing registrations.",
                    "NS running on neptune:9090 (192.168.1.100)",
                    "URI = PYRO:Pyro.NameServer@neptune:9090",
                ],
            ),
            (
                Announcement {
                    location: "127.0.0.1:9090",
                    nat_location: Some("ext.example:8888"),
                    ..plain()
                },
                &[
                    "Not starting broadcast server for localhost.",
                    "NS running on 127.0.0.1:9090 (127.0.0.1)",
                    NO_KEY,
                    "internal URI = PYRO:Pyro.NameServer@127.0.0.1:9090",
                    "external URI = PYRO:Pyro.NameServer@ext.example:8888",
                ],
            ),
            (
                Announcement {
                    discovery: Discovery::Ipv6,
                    location: "[::1]:9090",
                    address: Some(std::net::Ipv6Addr::LOCALHOST.into()),
                    ..plain()
                },
                &[
                    "Not starting broadcast server for IPv6.",
                    "NS running on [::1]:9090 (::1)",
                    NO_KEY,
                    "URI = PYRO:Pyro.NameServer@[::1]:9090",
                ],
            ),
            (
                Announcement {
                    discovery: Discovery::Off,
                    location: "./u:/run/ns.sock",
                    address: None,
                    ..plain()
                },
                &[
                    "NS running on ./u:/run/ns.sock (Unix domain socket)",
                    NO_KEY,
                    "URI = PYRO:Pyro.NameServer@./u:/run/ns.sock",
                ],
            ),
        ];
        for (announcement, lines) in cases {
            assert_eq!(announcement.lines(), lines, "{announcement:?}");
        }
    }
}
