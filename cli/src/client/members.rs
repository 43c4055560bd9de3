//! Learns the registry and its voters from one node, and tells whether another node can stand in for it.

use parking_lot::Mutex;
use serde::Deserialize;

use super::address::Address;
use super::cluster::{Cluster, Member, ask};
use super::config::NS_PORT;
use super::error::ClientError;
use super::name_server::NameServer;
use super::object_ids::REGISTRY;

/// Maximum number of voters that are learned.
const COUNT_MAX: usize = 16;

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
    /// The id and the client address of each voter.
    pub(super) addresses: Vec<(u64, Address)>,
    /// The voters, once each has reported its address.
    complete: Vec<Member>,
}

/// Brings the offer up to date, which only a given node may change. Returns false if the node has no part in it.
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

/// Brings the voters up to date. A learner often serves only its own machine, under rules of its own.
pub(super) async fn learn_voters(
    server: &mut NameServer,
    learned: &Mutex<Learned>,
) -> Result<(), ClientError> {
    let port = match server.address() {
        Address::Tcp { port, .. } => *port,
        Address::Unix(_) => NS_PORT,
    };
    let mut cluster = Cluster::on(server.connection().await?);
    let mut voters = cluster.members().await?;
    voters.retain(|member| member.voter);
    voters.truncate(COUNT_MAX);
    {
        let mut learned = learned.lock();
        if learned.complete == voters {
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
        learned.addresses = voters.iter().filter_map(guess).collect();
    }
    let status = cluster.status().await?.members;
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
    if status.iter().all(|it| it.reachable || !it.voter) {
        learned.complete = voters;
    }
    Ok(())
}
