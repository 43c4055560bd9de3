//! The addresses in registered URIs that other machines cannot use: the repair of unspecified ones, and the report of
//! loopback addresses that come from other machines.
//!
//! A daemon with a loopback address listens there only, so no other address would help.

mod notes;

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use governor::{DefaultDirectRateLimiter, Quota};
use hearth_net::is_loopback_host as is_loopback;
use hearth_wire::Uri;
use hearth_wire::uri::{Location, Target};

use self::notes::Notes;
pub(super) use self::notes::Origins;
use super::cluster::messages::Request;
use super::{Caller, Peer, Service};
use crate::logging::excerpt;

/// The longest time to wait for the notes of another node, and the time for which its answer is used.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);

/// The log lines about addresses: 20 at once, and then six a minute.
const LINES: Quota = Quota::per_minute(NonZeroU32::new(6).expect("not 0"))
    .allow_burst(NonZeroU32::new(20).expect("not 0"));

/// What this node knows about such addresses.
#[derive(Debug)]
pub(crate) struct Addresses {
    notes: Arc<Notes>,
    /// The notes of the other nodes, and the time when they gave them.
    answers: tokio::sync::Mutex<Option<(Instant, Origins)>>,
    lines: DefaultDirectRateLimiter,
}

impl Default for Addresses {
    fn default() -> Self {
        Self {
            notes: Arc::default(),
            answers: tokio::sync::Mutex::default(),
            lines: DefaultDirectRateLimiter::direct(LINES),
        }
    }
}

impl Addresses {
    /// Reads earlier notes from a data directory, and saves them there from now on.
    pub(super) fn attach(&self, data_dir: &std::path::Path) {
        self.notes.attach(data_dir);
    }
}

impl Service {
    /// Looks at the address of a registration that `caller` may make. Returns the text to store in place of `text`, the
    /// text of `uri`.
    pub(super) fn examine_address(
        &self,
        caller: &Caller,
        name: &str,
        uri: &Uri,
        text: String,
    ) -> String {
        let (Target::Object(id), Some(Location::Tcp { host, port })) = (&uri.target, &uri.location)
        else {
            return text;
        };
        // Such a client's address says nothing about the daemon's machine.
        if caller.keeps_addresses() || caller.doubt().is_some() {
            return text;
        }
        if is_loopback(host) {
            self.note_loopback(caller.peer(), name, &text);
        } else if self.config.clients.repairs_addresses && is_unspecified(host) {
            let is_ipv4 = host.parse::<Ipv4Addr>().is_ok();
            let reason = match self.host_of(caller.peer(), host.contains(':')) {
                Some(found) if is_ipv4 && found.contains(':') => {
                    "its daemon listens on IPv4, and only an IPv6 address of its machine is known"
                }
                Some(found) => return Uri::object(id, Location::tcp(found, *port)).to_string(),
                None => "its client is local, and this machine has several addresses, or none",
            };
            if self.addresses.lines.check().is_ok() {
                tracing::warn!(
                    name = &*excerpt(name),
                    uri = &*excerpt(&text),
                    fix = "register at the address of this machine that others use, or give the daemon that host",
                    "cannot repair the URI: {reason}"
                );
            }
        }
        text
    }

    /// Returns the host at which others reach the machine of `peer`.
    fn host_of(&self, peer: Peer, is_ipv6: bool) -> Option<String> {
        let address = match peer {
            Peer::Tcp(address) => address.ip().to_canonical(),
            Peer::Unix => Ipv4Addr::LOCALHOST.into(),
        };
        if !address.is_loopback() {
            return Some(address.to_string());
        }
        let machine = self.machine();
        let is_usable = |host: &&str| !is_loopback(host) && !is_unspecified(host);
        if let Some(host) = machine.peer_host().filter(is_usable) {
            return Some(host.to_owned());
        }
        // Without clients on other machines, loopback is right.
        let listens_at = self.directions.get().and_then(|it| it.host());
        if listens_at.is_none_or(|host| is_loopback(&host)) {
            let fits = is_ipv6 || address.is_ipv4();
            return Some(
                if fits {
                    address
                } else {
                    Ipv4Addr::LOCALHOST.into()
                }
                .to_string(),
            );
        }
        only_address(&machine.addresses, is_ipv6).map(|address| address.to_string())
    }

    fn note_loopback(&self, peer: Peer, name: &str, uri: &str) {
        let Addresses { notes, lines, .. } = &self.addresses;
        let origin = match peer {
            Peer::Tcp(address) => Some(address.ip().to_canonical()),
            Peer::Unix => None,
        };
        let is_foreign = |it: &IpAddr| !it.is_loopback() && !self.machine().addresses.contains(it);
        let Some(origin) = origin.filter(is_foreign) else {
            return notes.forget(name, uri);
        };
        if notes.add(name, uri, origin) && lines.check().is_ok() {
            tracing::warn!(
                %peer,
                name = &*excerpt(name),
                uri = &*excerpt(uri),
                fix = "use hearth.serve without host=, or set PYRO_HOST to the IP address of its machine (on Debian, its name means 127.0.1.1)",
                "a client on another machine registers a loopback URI, which works only on that machine"
            );
        }
    }

    /// Returns this node's notes.
    pub(super) fn loopback_notes(&self) -> String {
        self.addresses.notes.text()
    }

    /// Returns the notes of all nodes that answer.
    pub(super) async fn loopback_origins(&self) -> Origins {
        let mut answers = self.addresses.answers.lock().await;
        answers.take_if(|(time, _)| time.elapsed() > ANSWER_AGE_MAX);
        if answers.is_none() {
            let (replica, mut origins) = (&self.replica, Origins::default());
            let members = replica.members().unwrap_or_default().into_iter();
            let others = members.filter(|member| member.id != replica.node_id());
            let asking = others
                .map(|it| replica.ask_member(it.id, Request::LoopbackNotes.encode(), ASK_TIMEOUT));
            for answer in join_all(asking).await.into_iter().flatten() {
                origins.read(&String::from_utf8_lossy(&answer));
            }
            *answers = Some((Instant::now(), origins));
        }
        let others = answers.as_ref().map(|(_, origins)| origins.clone());
        self.addresses.notes.joined_with(others.unwrap_or_default())
    }
}

fn ip(host: &str) -> Option<IpAddr> {
    host.parse().ok().map(|it: IpAddr| it.to_canonical())
}

fn is_unspecified(host: &str) -> bool {
    host.is_empty() || ip(host).is_some_and(|address| address.is_unspecified())
}

/// Returns the address of this family that other machines can use, if there is just one.
fn only_address(addresses: &[IpAddr], is_ipv6: bool) -> Option<IpAddr> {
    let mut usable = addresses.iter().filter(|address| match address {
        IpAddr::V4(address) => !is_ipv6 && !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => {
            is_ipv6 && !address.is_loopback() && !address.is_unicast_link_local()
        }
    });
    usable.next().filter(|_| usable.next().is_none()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_recognised_in_every_spelling() {
        for host in ["", "0.0.0.0", "::", "0:0:0:0:0:0:0:0", "::ffff:0:0"] {
            assert!(is_unspecified(host) && !is_loopback(host), "{host}");
        }
        for host in ["LocalHost", "localhost.", "a.localhost", "127.0.1.1", "::1"] {
            assert!(is_loopback(host) && !is_unspecified(host), "{host}");
        }
        for host in [
            "localhost.example",
            "mylocalhost",
            "10.0.0.0",
            "127.example",
        ] {
            assert!(!is_loopback(host) && !is_unspecified(host), "{host}");
        }
    }

    #[test]
    fn no_address_is_guessed_among_several() {
        let all = "127.0.0.1 169.254.0.1 10.0.0.1 ::1 fe80::1 fd00::1 fd00::2";
        let all: Vec<IpAddr> = all.split(' ').filter_map(ip).collect();
        assert_eq!(only_address(&all, false), ip("10.0.0.1"));
        assert_eq!(only_address(&all, true), None);
        assert_eq!(only_address(&all[..6], true), ip("fd00::1"));
    }
}
