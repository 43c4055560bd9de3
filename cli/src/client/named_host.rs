//! The search for another node of a cluster, while the one that `NS_HOST` names does not serve.
//!
//! A server is taken at its word about its members. That keeps out a server that somebody has started by mistake, but
//! not a hostile one, so the node that is found gets no proof of a cluster key.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::address::Address;
use super::broadcast::{
    BROADCAST_ROUND_COUNT, BROADCAST_WAIT, address_in, broadcast_socket, receive_answer,
    send_requests,
};
use super::cluster::Cluster;
use super::config::{Config, ConnectOptions, NS_PORT};
use super::error::{Attempt, ClientError};
use super::hosts::{is_this_machine, resolve_host};
use super::name_server::NameServer;
use super::status::{ClusterStatus, MemberStatus};

/// Maximum number of servers that are asked for their members.
const SERVER_COUNT_MAX: usize = 16;

/// Maximum number of members that count, voters first.
const MEMBER_COUNT_MAX: usize = 256;

/// The time that a server has to tell its members. It waits 2 seconds for each silent one, all at once.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns a ready node of the cluster that has `named` as a member or as its floating address. It asks this machine,
/// where a learner or the failover proxy may run, and each server that answers a broadcast at `port`.
///
/// # Errors
/// The places that were tried.
pub(super) async fn find_member(
    named: &Address,
    port: u16,
    config: &Config,
) -> Result<NameServer, Vec<Attempt>> {
    let Address::Tcp {
        host,
        port: named_port,
    } = named
    else {
        return Err(Vec::new());
    };
    let mut search = Search {
        named: named.clone(),
        options: ConnectOptions {
            cluster_keys: Vec::new(),
            ..config.connect.clone()
        },
        asked: BTreeSet::new(),
        checks: JoinSet::new(),
        attempts: Vec::new(),
    };
    if !["127.0.0.1", "::1"].contains(&host.as_str()) {
        search.ask(Address::tcp("localhost", *named_port));
    }
    if config.may_broadcast() {
        match search.broadcast(port, config).await {
            Ok(Some(server)) => return Ok(server),
            Ok(None) => {}
            Err(error) => {
                let error = Some(error);
                search.attempts.push(Attempt::Broadcast { port, error });
            }
        }
    }
    search.next_member().await.ok_or(search.attempts)
}

/// The servers that are being asked. They are asked at once, because a stranger may answer first and then hang.
struct Search {
    named: Address,
    options: ConnectOptions,
    asked: BTreeSet<Address>,
    checks: JoinSet<Result<NameServer, Attempt>>,
    attempts: Vec<Attempt>,
}

impl Search {
    async fn broadcast(&mut self, port: u16, config: &Config) -> io::Result<Option<NameServer>> {
        let socket = broadcast_socket().await?;
        let mut is_answered = false;
        for _ in 0..BROADCAST_ROUND_COUNT {
            send_requests(&socket, port, config).await?;
            let end = Instant::now() + BROADCAST_WAIT;
            loop {
                tokio::select! {
                    Some(server) = self.next_member() => return Ok(Some(server)),
                    () = sleep_until(end) => break,
                    answer = receive_answer(&socket) => {
                        if let Ok(address) = address_in(&answer?.uri, config) {
                            is_answered = true;
                            self.ask(address);
                        }
                    }
                }
            }
        }
        if !is_answered {
            self.attempts.push(Attempt::Broadcast { port, error: None });
        }
        Ok(None)
    }

    fn ask(&mut self, address: Address) {
        if self.asked.len() == SERVER_COUNT_MAX || !self.asked.insert(address.clone()) {
            return;
        }
        let server = NameServer::new(address.clone(), self.options.clone());
        let checked = timeout(CHECK_TIMEOUT, check(server, self.named.clone()));
        self.checks.spawn(async move {
            let reason = match checked.await {
                Ok(Ok(server)) => return Ok(server),
                Ok(Err(reason)) => reason,
                Err(_) => "timed out".to_owned(),
            };
            Err(Attempt::PassedOver { address, reason })
        });
    }

    /// Returns the next server that passes its check; `None` once all have failed.
    async fn next_member(&mut self) -> Option<NameServer> {
        while let Some(checked) = self.checks.join_next().await {
            match checked {
                Ok(Ok(server)) => return Some(server),
                Ok(Err(attempt)) => self.attempts.push(attempt),
                // A task that panics has printed its message.
                Err(_) => {}
            }
        }
        None
    }
}

/// Returns the server if it can stand in for `named`, or else the reason why it cannot.
async fn check(mut server: NameServer, named: Address) -> Result<NameServer, String> {
    let stranger = || format!("not in a cluster with {named}, which PYRO_NS_HOST names");
    let asking = async { Cluster::on(server.connection().await?).status().await };
    let status = match asking.await {
        Ok(status) => status,
        Err(ClientError::NotHearth { .. }) => return Err(stranger()),
        Err(ClientError::Connect { source, .. }) => return Err(hearth_net::system_text(&source)),
        Err(error) => return Err(error.to_string()),
    };
    if !is_among(&named, status.client_addresses(server.address())).await {
        return Err(stranger());
    }
    let is_unready = |it: &MemberStatus| Some(it.id) == status.answered_by && !it.ready;
    match status.members.iter().any(is_unready) {
        true => Err("not ready".to_owned()),
        false => Ok(server),
    }
}

/// Returns true if one of `addresses` is `named`, by its name or by an IP address.
async fn is_among(named: &Address, addresses: BTreeSet<Address>) -> bool {
    if addresses.iter().any(|it| it.is_written_as(named)) {
        return true;
    }
    let wanted = named.clone().socket_addrs().await;
    let mut lookups = JoinSet::from_iter(addresses.into_iter().map(Address::socket_addrs));
    while let Some(found) = lookups.join_next().await {
        if found.is_ok_and(|found| !found.is_disjoint(&wanted)) {
            return true;
        }
    }
    false
}

impl Address {
    /// Returns true if both are the same but for the case of the host's letters.
    pub fn is_written_as(&self, other: &Self) -> bool {
        match self {
            Self::Tcp { .. } => self.to_string().eq_ignore_ascii_case(&other.to_string()),
            Self::Unix(_) => self == other,
        }
    }

    /// Resolves the host. Returns nothing for an unknown host and for a Unix socket.
    pub async fn socket_addrs(self) -> BTreeSet<SocketAddr> {
        let Self::Tcp { host, port } = self else {
            return BTreeSet::new();
        };
        BTreeSet::from_iter(resolve_host(&host, port).await.unwrap_or_default())
    }

    /// Returns true if the address means another server on each machine.
    pub(super) fn is_local(&self) -> bool {
        match self {
            Self::Tcp { host, .. } => is_this_machine(host),
            Self::Unix(_) => true,
        }
    }
}

impl ClusterStatus {
    /// Returns the addresses at which the members take clients, and the floating address. `asked` is the server that has
    /// told this status.
    ///
    /// A member that is down tells no address. It counts at the host of its peer address, with the ports of the other
    /// voters. A loopback address counts only if that member runs on this machine.
    pub fn client_addresses(&self, asked: &Address) -> BTreeSet<Address> {
        let mut members = Vec::from_iter(&self.members);
        members.sort_by_key(|member| !member.voter);
        members.truncate(MEMBER_COUNT_MAX);
        let voters = members.iter().filter(|member| member.voter);
        let voter_ports = BTreeSet::from_iter(voters.filter_map(|it| Some(reported(it)?.1)));
        let mut addresses = BTreeSet::new();
        for member in members {
            let peer_host = hearth_net::host_of(member.peer_addr.as_deref().unwrap_or_default());
            let mut found = Vec::new();
            if let Some((host, port)) = reported(member) {
                let floating = member.floating.as_ref();
                found.extend(floating.map(|it| Address::tcp(it.address.to_string(), port)));
                found.push(Address::tcp(host, port));
            } else if member.ns_addr.is_none() && !peer_host.is_empty() {
                let ports = voter_ports.iter().take(SERVER_COUNT_MAX);
                found.extend(ports.map(|port| Address::tcp(peer_host, *port)));
            }
            let runs_here = asked.is_local() && is_this_machine(peer_host);
            addresses.extend(found.into_iter().filter(|it| runs_here || !it.is_local()));
        }
        addresses
    }
}

/// Returns the host and the port that a member has told.
fn reported(member: &MemberStatus) -> Option<(String, u16)> {
    match Address::parse(member.ns_addr.as_deref()?, NS_PORT).ok()? {
        Address::Tcp { host, port } if !host.is_empty() => Some((host, port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cluster_has_its_members_and_its_floating_address_but_not_their_loopback() {
        let members = json!([
            {"id": 1, "voter": true, "peer_addr": "alpha:9092", "ns_addr": null},
            {"id": 2, "voter": true, "peer_addr": "beta:9092", "ns_addr": "beta:9190", "floating": {"address": "10.9.0.100", "held": true, "checked": true, "file": ""}},
            {"id": 3, "peer_addr": "desk:9092", "ns_addr": "localhost:9090"},
            {"id": 4, "peer_addr": "127.0.0.4:9092", "ns_addr": "127.0.0.4:9090"},
        ]);
        let status = json!({"leader": 2, "term": 1, "members": members});
        let status: ClusterStatus = serde_json::from_value(status).expect("a status");
        let told_by = |host| {
            let addresses = status.client_addresses(&Address::tcp(host, 9190));
            Vec::from_iter(addresses.iter().map(Address::to_string)).join(" ")
        };
        assert_eq!(told_by("beta"), "10.9.0.100:9190 alpha:9190 beta:9190");
        assert_eq!(
            told_by("localhost"),
            "10.9.0.100:9190 127.0.0.4:9090 alpha:9190 beta:9190"
        );
    }
}
