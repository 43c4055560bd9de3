//! Learns the registry and its members from one node, and tells whether another node can stand in for it.

use hearth_wire::Value;
use parking_lot::Mutex;
use serde::Deserialize;

use super::address::Address;
use super::cluster::{Cluster, Member, MemberStatus, ask};
use super::config::NS_PORT;
use super::connection::Connection;
use super::error::ClientError;
use super::name_server::NameServer;
use super::object_ids::{CLUSTER, REGISTRY};

/// Maximum number of members that are learned, voters first.
const COUNT_MAX: u8 = 16;

/// The values of `--reads`, strongest first.
const READ_MODES: [&str; 3] = ["linearizable", "available", "stale"];

/// What a node serves.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Offer {
    /// Identifies the registry.
    run: String,
    /// Its `--reads`, which releases before 0.5.0 do not tell.
    reads: Option<String>,
}

impl Offer {
    /// Asks a node. Needs no majority.
    pub(super) async fn of(server: &mut NameServer) -> Result<Self, ClientError> {
        ask(server.connection().await?, REGISTRY, "events", vec![]).await
    }

    /// Returns the reason why a node with this offer cannot replace the given one.
    pub(super) fn shortfall(&self, given: Option<&Self>) -> Option<&'static str> {
        let Some(given) = given.filter(|given| given.run == self.run) else {
            return Some("it belongs to another cluster");
        };
        let weakness = |it: &Self| {
            READ_MODES
                .iter()
                .position(|mode| it.reads.as_deref() == Some(mode))
        };
        let both = weakness(self).zip(weakness(given));
        both.is_some_and(|(own, given)| own > given)
            .then_some("its --reads is weaker than that of the given node")
    }
}

/// What a node has told about its cluster.
#[derive(Debug, Default)]
pub(super) struct Learned {
    /// The offer of the given node that has answered last.
    pub(super) offer: Option<Offer>,
    /// The id and the client address of each member.
    pub(super) addresses: Vec<(u64, Address)>,
    voter_ids: Vec<u64>,
    /// The membership, once each of its voters has reported its address.
    complete: Vec<Member>,
    /// True once a node was older than 0.6.0, and could only tell all members.
    is_older: bool,
}

impl Learned {
    /// A learner may report `localhost`, where any user of the client's machine can listen.
    pub(super) fn has_voter_at(&self, address: &Address) -> bool {
        let is_it = |it: &(u64, Address)| it.1 == *address && self.voter_ids.contains(&it.0);
        self.addresses.iter().any(is_it)
    }
}

/// Stores the offer of a node that the caller has given. For any other node, returns false if it belongs to another cluster
/// or has weaker reads.
pub(super) async fn learn_offer(
    server: &mut NameServer,
    is_given: bool,
    learned: &Mutex<Learned>,
) -> Result<bool, ClientError> {
    let offer = Offer::of(server).await?;
    let mut learned = learned.lock();
    if !is_given {
        return Ok(offer.shortfall(learned.offer.as_ref()).is_none());
    }
    if learned.offer.as_ref().is_some_and(|it| it.run != offer.run) {
        tracing::warn!(address = %server.address(), "another registry answers, and is used from now on");
        *learned = Learned::default();
    }
    learned.offer = Some(offer);
    Ok(true)
}

/// Returns as many members as are learned; `None` if the cluster cannot limit them.
async fn first_members(
    connection: &mut Connection,
    learned: &Mutex<Learned>,
) -> Result<Option<Vec<Member>>, ClientError> {
    if learned.lock().is_older {
        return Ok(None);
    }
    let limit = vec![("limit", Value::Int(COUNT_MAX.into()))];
    match ask(connection, CLUSTER, "members", limit).await {
        Err(ClientError::Remote { .. }) => {
            learned.lock().is_older = true;
            Ok(None)
        }
        members => members.map(Some),
    }
}

/// Brings the members up to date.
pub(super) async fn learn_members(
    server: &mut NameServer,
    learned: &Mutex<Learned>,
) -> Result<(), ClientError> {
    let port = match server.address() {
        Address::Tcp { port, .. } => *port,
        Address::Unix(_) => NS_PORT,
    };
    let connection = server.connection().await?;
    let first = first_members(connection, learned).await?;
    let is_older = first.is_none();
    let mut members = match first {
        Some(members) => members,
        None => Cluster::on(connection).members().await?,
    };
    {
        let mut learned = learned.lock();
        // A learner often reads more weakly than the voters, which earlier releases do not tell.
        let tells_reads = learned.offer.as_ref().is_some_and(|it| it.reads.is_some());
        members.retain(|member| member.voter || tells_reads);
        members.sort_by_key(|member| !member.voter);
        members.truncate(COUNT_MAX.into());
        if learned.complete == members {
            return Ok(());
        }
        // The status takes seconds while a member is silent, and lacks its address. Most members share one port.
        let guess = |member: &Member| {
            let known = learned
                .addresses
                .iter()
                .find(|it| it.0 == member.id)
                .cloned();
            let host = hearth_net::host_of(member.peer_addr.as_deref()?);
            known.or((!host.is_empty()).then(|| (member.id, Address::tcp(host, port))))
        };
        learned.addresses = members.iter().filter_map(guess).collect();
        let voters = members.iter().filter(|member| member.voter);
        learned.voter_ids = voters.map(|member| member.id).collect();
    }
    let status: Vec<MemberStatus> = match is_older {
        true => Cluster::on(connection).status().await?.members,
        false => ask(connection, CLUSTER, "addresses", vec![]).await?,
    };
    let mut learned = learned.lock();
    for (id, address) in &mut learned.addresses {
        let reported = status
            .iter()
            .find(|it| it.id == *id)
            .and_then(|it| it.ns_addr.as_ref());
        if let Some(Ok(reported @ Address::Tcp { .. })) =
            reported.map(|it| Address::parse(it, port))
        {
            *address = reported;
        }
    }
    if status.iter().all(|it| it.ns_addr.is_some() || !it.voter) {
        learned.complete = members;
    }
    Ok(())
}
