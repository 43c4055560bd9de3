//! Learns the other members of a cluster from one of its nodes.

use parking_lot::Mutex;
use serde::Deserialize;

use super::address::Address;
use super::cluster::{Cluster, Member, ask};
use super::config::NS_PORT;
use super::error::ClientError;
use super::name_server::NameServer;
use super::object_ids::REGISTRY;

/// Maximum number of members that are learned, voters first.
const COUNT_MAX: usize = 16;

/// What a node has told about its cluster.
#[derive(Debug, Default)]
pub(super) struct Learned {
    /// Identifies the cluster.
    pub(super) run: String,
    /// The id and the client address of each member.
    pub(super) addresses: Vec<(u64, Address)>,
    /// The membership, once each of its voters has reported its address.
    complete: Vec<Member>,
}

/// Returns the string that identifies the cluster of a node. Needs no majority.
pub(super) async fn run_of(server: &mut NameServer) -> Result<String, ClientError> {
    #[derive(Deserialize)]
    struct Page {
        run: String,
    }
    let page: Page = ask(server.connection().await?, REGISTRY, "events", vec![]).await?;
    Ok(page.run)
}

/// Brings `learned` up to date. Only a given node may tell of another cluster than before.
pub(super) async fn learn(
    mut server: NameServer,
    is_given: bool,
    learned: &Mutex<Learned>,
) -> Result<(), ClientError> {
    let run = run_of(&mut server).await?;
    let port = match server.address() {
        Address::Tcp { port, .. } => *port,
        Address::Unix(_) => NS_PORT,
    };
    let mut cluster = Cluster::on(server.connection().await?);
    let mut members = cluster.members().await?;
    members.sort_by_key(|member| !member.voter);
    members.truncate(COUNT_MAX);
    {
        let mut learned = learned.lock();
        if learned.run != run && !is_given || learned.run == run && learned.complete == members {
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
        learned.run = run;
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
        learned.complete = members;
    }
    Ok(())
}
