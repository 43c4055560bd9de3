//! Learns the registry and its members from one node, and tells whether another node can stand in for it.

use hearth_wire::Value;
use parking_lot::Mutex;
use serde::Deserialize;

use super::address::Address;
use super::cluster::ask;
use super::config::NS_PORT;
use super::error::ClientError;
use super::name_server::NameServer;
use super::object_ids::{CLUSTER, REGISTRY};
use super::status::{Member, MemberStatus};

/// Maximum number of members that are learned, voters first.
const COUNT_MAX: u8 = 16;

/// The values of `--reads`, strongest first.
const READ_MODES: [&str; 3] = ["linearizable", "available", "stale"];

/// What a node serves.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Offer {
    /// Identifies the registry.
    run: String,
    /// Its `--reads`.
    reads: String,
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
        let weakness = |it: &Self| READ_MODES.iter().position(|mode| it.reads == *mode);
        (weakness(self) > weakness(given))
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
    let limit = vec![("limit", Value::Int(COUNT_MAX.into()))];
    let mut members: Vec<Member> = ask(connection, CLUSTER, "members", limit).await?;
    members.truncate(COUNT_MAX.into());
    {
        let mut learned = learned.lock();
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
    let status: Vec<MemberStatus> = ask(connection, CLUSTER, "addresses", vec![]).await?;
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
