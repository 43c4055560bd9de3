//! The clients of an operator's run. At each place one looks at the node, and one writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hearth_cli::wire::NamingErrorKind;
use hearth_cli::{
    Address, ClientError, Cluster, ClusterStatus, ConnectOptions, Filter, IfTaken, NameServer,
};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::holders::Promise;
use crate::check::health::{Look, Millis, Said};
use crate::check::kept::{Listed, Write};
use crate::client::{NO_ADDRESS, barrier};
use crate::cluster::RECOVERY_TIMEOUT;

/// All places are looked at in the same moments, so that their applied indexes are often equal.
const LOOK_INTERVAL_MS: Millis = 600;

/// The pause between two writes at one place.
const WRITE_PAUSE: Duration = Duration::from_millis(300);

/// Limit on a call. A node waits 2 s for the report of a member that does not answer.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(4);

const PREFIX: &str = "operator.";
pub(super) const URI: &str = NO_ADDRESS;

/// The process that the operator has last started at a place.
#[derive(Debug, Clone, Default)]
pub(super) struct Post {
    pub(super) process: u64,
    pub(super) address: String,
    pub(super) named: Vec<String>,
    /// True if clients write there.
    pub(super) is_open: bool,
    /// True unless it runs alone.
    pub(super) is_member: bool,
}

/// What the clients have seen, and what they share with the operator.
#[derive(Debug)]
pub(super) struct Clients {
    begin: Instant,
    write_count: AtomicU64,
    pub(super) are_writing: AtomicBool,
    pub(super) posts: Mutex<BTreeMap<u64, Post>>,
    pub(super) looks: Mutex<Vec<Look>>,
    pub(super) writes: Mutex<Vec<Write>>,
    pub(super) promises: Mutex<Vec<Promise>>,
    /// True if the nodes answer reads without a majority.
    needs_barrier: bool,
}

/// A connection, which never leads to another process than its first answer came from.
pub(super) struct Visit {
    pub(super) server: NameServer,
    status: ClusterStatus,
    cluster: String,
    pub(super) post: Post,
}

impl Clients {
    pub(super) fn new(needs_barrier: bool) -> Arc<Self> {
        Arc::new(Self {
            begin: Instant::now(),
            write_count: AtomicU64::new(0),
            are_writing: AtomicBool::new(true),
            posts: Mutex::default(),
            looks: Mutex::default(),
            writes: Mutex::default(),
            promises: Mutex::default(),
            needs_barrier,
        })
    }

    pub(super) fn now(&self) -> Millis {
        Millis::try_from(self.begin.elapsed().as_millis()).unwrap_or(Millis::MAX)
    }

    pub(super) fn post(&self, place: u64) -> Post {
        self.posts.lock().get(&place).cloned().unwrap_or_default()
    }

    /// Returns the last look at the process that was last started at a place.
    pub(super) fn last_look(&self, place: u64) -> Option<Look> {
        let process = self.post(place).process;
        let looks = self.looks.lock();
        looks.iter().rfind(|look| look.process == process).cloned()
    }

    /// Looks at a place for ever.
    pub(super) async fn keep_looking(self: Arc<Self>, place: u64, address: Address) {
        loop {
            let pause = LOOK_INTERVAL_MS - self.now() % LOOK_INTERVAL_MS;
            sleep(Duration::from_millis(pause)).await;
            let Ok(mut visit) = self.visit(place, &address, CALL_TIMEOUT).await else {
                continue;
            };
            let mut look = first_answer(&visit, self.now());
            // The look keeps the answers that came before a failure.
            let _ = self.ask(&mut visit.server, &mut look).await;
            self.looks.lock().push(look);
        }
    }

    /// Writes at a place for ever, whenever its node takes writes.
    pub(super) async fn keep_writing(self: Arc<Self>, place: u64, address: Address) {
        loop {
            sleep(WRITE_PAUSE).await;
            if !self.post(place).is_open {
                continue;
            }
            let Ok(mut visit) = self.visit(place, &address, CALL_TIMEOUT).await else {
                continue;
            };
            while visit.post.is_open
                && self.are_writing.load(Ordering::Relaxed)
                && self.write(&mut visit).await.is_ok()
            {
                sleep(WRITE_PAUSE).await;
            }
        }
    }

    pub(super) async fn visit(
        &self,
        place: u64,
        address: &Address,
        timeout: Duration,
    ) -> Result<Visit, ClientError> {
        let options = ConnectOptions {
            timeout: Some(timeout),
            ..ConnectOptions::default()
        };
        let mut server = NameServer::connect(address, &options).await?;
        let post = self.post(place);
        let status = Cluster::on(server.connection().await?).status().await?;
        Ok(Visit {
            server,
            cluster: status.cluster_id.clone().unwrap_or_default(),
            status,
            post,
        })
    }

    /// Registers a new name, and records the acknowledgement.
    pub(super) async fn write(&self, visit: &mut Visit) -> Result<(), ClientError> {
        let number = self.write_count.fetch_add(1, Ordering::Relaxed);
        let name = format!("{PREFIX}{number}");
        let server = &mut visit.server;
        server.register(&name, URI, IfTaken::Replace, None).await?;
        self.writes.lock().push(Write {
            at: self.now(),
            number,
            process: visit.post.process,
            cluster: visit.cluster.clone(),
        });
        Ok(())
    }

    /// Lists the writes at a place.
    pub(super) async fn list(&self, place: u64, address: &Address) -> Result<Listed, ClientError> {
        let mut visit = self.visit(place, address, RECOVERY_TIMEOUT).await?;
        let at = self.now();
        if self.needs_barrier {
            barrier(visit.server.connection().await?).await?;
        }
        let names = visit.server.list_uris(Filter::Prefix(PREFIX)).await?;
        let number = |name: &String| name.strip_prefix(PREFIX)?.parse().ok();
        Ok(Listed {
            at,
            node: format!("the node at {}", visit.post.address),
            cluster: visit.cluster,
            numbers: names.keys().filter_map(number).collect(),
        })
    }

    /// Asks for health as `nsctl cluster health` does, and then tries the node.
    async fn ask(&self, server: &mut NameServer, look: &mut Look) -> Result<(), ClientError> {
        let mut cluster = Cluster::on(server.connection().await?);
        let health = cluster.health().await?;
        let at = self.now();
        let members = cluster.members().await?;
        let is_voter = |id: u64| members.iter().any(|it| it.id == id && it.voter);
        look.voters.retain(|&id, _| is_voter(id));
        look.health = Some(Said {
            at,
            healthy: health.healthy,
            has_alarm: !health.alarms.is_empty(),
            reason: health.reason,
        });
        if self.needs_barrier {
            barrier(server.connection().await?).await?;
        }
        if let Err(error) = server.lookup("absent").await
            && NamingErrorKind::of_text(&error.to_string()) != Some(NamingErrorKind::UnknownName)
        {
            return Err(error);
        }
        look.served = Some(self.now());
        Ok(())
    }
}

/// Takes from a status only what the node says about itself, and its list of voters.
fn first_answer(visit: &Visit, at: Millis) -> Look {
    let Visit { status, post, .. } = visit;
    let id = status.answered_by.unwrap_or_default();
    let own = status.members.iter().find(|member| member.id == id);
    let voters = status.members.iter().filter(|member| member.voter);
    Look {
        at,
        process: post.process,
        address: post.address.clone(),
        named: post.named.clone(),
        cluster: visit.cluster.clone(),
        id,
        term: status.term,
        leader: status.leader,
        state: own.and_then(|own| own.last_applied.zip(own.state_hash.clone())),
        voters: voters
            .map(|voter| (voter.id, voter.peer_addr.clone().unwrap_or_default()))
            .collect(),
        health: None,
        served: None,
    }
}
