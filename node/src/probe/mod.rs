//! The prober, which checks daemons for health and for autoclean.
//!
//! A check connects (`connect`), and may shake hands and ask for objects (`handshake`). The prober bounds the checks that
//! run at once, and remembers each daemon's protocol (`memory`). It decides neither when a daemon is checked, nor what
//! follows from a [`Report`].
//!
//! A connection that a daemon has not answered outlives its check, also one that is cancelled. A daemon with SSL makes its
//! handshake in `accept`, and one that runs its own event loop exits if that fails.

mod connect;
mod handshake;
mod memory;
mod report;

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, future, stream};
use hearth_raft::Replica;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;

use self::connect::{Claim, Connection, Connector, is_here};
use self::handshake::{Greeting, Manner, SERIALIZERS, greet};
use self::memory::Memory;
pub(crate) use self::report::{Failure, Finding, Outcome, Report, Verdict};
use crate::config::Tls;
use crate::process::open_files::{UNANSWERED, spare_sockets};
use crate::service::health::Address;
pub(crate) use crate::service::health::Plan;

/// Maximum number of checks at the same time. Each has one socket. Fewer where few files may be open.
pub(crate) const CHECK_COUNT_MAX: usize = 256;

/// Number of addresses that may fail at once for reasons of their own, whatever the number of all addresses. If more
/// fail and nothing answers, the fault may be this node's.
pub(crate) const FEW: usize = 2;

/// Maximum number of connections of one check: for the protocol, for each serializer, and without a handshake.
const CONNECTION_COUNT_MAX: usize = SERIALIZERS.len() + 2;

/// Time between two removals of what has expired.
const TIDY_INTERVAL: Duration = Duration::from_secs(10);

/// Checks daemons.
#[derive(Debug)]
pub(crate) struct Prober {
    connector: Connector,
    /// The certificate for daemons that demand one.
    tls: Option<Tls>,
    /// One permit for each check that runs.
    slots: Semaphore,
    /// The tasks of connections that daemons have not answered yet. Dropping them closes the connections.
    unanswered: Mutex<JoinSet<()>>,
    /// One permit for each of these tasks that outlives its check.
    keepers: Arc<Semaphore>,
    memory: Mutex<Memory>,
    tidied: Mutex<Instant>,
}

impl Prober {
    pub(crate) fn new(tls: Option<Tls>) -> Self {
        Self {
            connector: Connector::new(),
            tls,
            slots: Semaphore::new(spare_sockets(CHECK_COUNT_MAX)),
            unanswered: Mutex::default(),
            keepers: Arc::new(Semaphore::new(UNANSWERED.count())),
            memory: Mutex::default(),
            tidied: Mutex::new(Instant::now()),
        }
    }

    /// Checks the daemon at `address`, and whether it has `objects`.
    pub(crate) async fn check(
        &self,
        address: &Address,
        objects: &BTreeSet<String>,
        plan: Plan,
    ) -> Report {
        self.tidy();
        // The semaphore is never closed.
        let _slot = self.slots.acquire().await;
        if !plan.shakes_hands {
            return self.knock(address, plan).await;
        }
        let report = self.shake_hands(address, objects, plan).await;
        if matches!(report.outcome, Outcome::Failed(failure) if failure != Failure::Hung) {
            // The next process at this address may speak another protocol.
            self.memory.lock().remember(address, Manner::FIRST);
        }
        report
    }

    /// Connects, and ends this half of the connection. The daemon closes the other half when it gets to it.
    async fn knock(&self, address: &Address, plan: Plan) -> Report {
        let (Connection { mut stream, claim }, report) =
            match self.connector.connect(address, plan).await {
                Ok(connected) => connected,
                Err(report) => return report,
            };
        drop(self.keep_open(claim, async move {
            let _ = stream.shutdown().await;
            let _ = stream.read(&mut [0]).await;
        }));
        report
    }

    /// Makes one connection if the daemon's manner is known, and otherwise as many as it takes to find it.
    async fn shake_hands(
        &self,
        address: &Address,
        objects: &BTreeSet<String>,
        plan: Plan,
    ) -> Report {
        let mut manner = self.memory.lock().manner(address);
        let remember = |manner| self.memory.lock().remember(address, manner);
        let host = match address {
            Address::Tcp(host, _) => host.as_str(),
            Address::Unix(_) => "",
        };
        let (mut connection_count, mut was_closed) = (0, false);
        loop {
            connection_count += 1;
            let (Connection { stream, claim }, mut report) =
                match self.connector.connect(address, plan).await {
                    Ok(connected) => connected,
                    Err(report) => return report,
                };
            let identity = self
                .tls
                .as_ref()
                .filter(|_| manner.offers_tls)
                .map(Tls::identity);
            let greeting = self.keep_open(claim, greet(stream, host.to_owned(), manner, identity));
            let greeting = patiently(plan.patience, greeting).await;
            manner = match greeting.and_then(Result::ok) {
                Some(Greeting::Accepted(session)) => {
                    let missing = patiently(plan.patience, session.missing(objects)).await;
                    report.is_cut_short = missing.is_none();
                    report.outcome = Outcome::Alive(missing.flatten().unwrap_or_default());
                    return report;
                }
                Some(Greeting::Answered(manner)) => {
                    remember(manner);
                    return report;
                }
                Some(Greeting::Corrected(manner)) => manner,
                Some(Greeting::Closed) if was_closed => return report.failing(Failure::Closed),
                Some(Greeting::Closed) => {
                    was_closed = true;
                    Manner::first(!manner.offers_tls)
                }
                None => return report.failing(Failure::Hung),
            };
            remember(manner);
            if connection_count == CONNECTION_COUNT_MAX {
                return report;
            }
        }
    }

    /// Runs the exchange on a connection to its end, even if the receiver of its result is dropped. It must go on, and
    /// not only stay open: a daemon with SSL that wakes up would wait for the rest of the handshake, and accept nobody else.
    fn keep_open<T: Send + 'static>(
        &self,
        claim: Claim,
        exchange: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (mut sender, receiver) = oneshot::channel();
        let keepers = Arc::clone(&self.keepers);
        let mut unanswered = self.unanswered.lock();
        while unanswered.try_join_next().is_some() {}
        unanswered.spawn(async move {
            let mut exchange = std::pin::pin!(exchange);
            let result = tokio::select! {
                biased;
                result = &mut exchange => result,
                () = sender.closed() => {
                    let Ok(_keeper) = keepers.try_acquire() else { return };
                    exchange.await
                }
            };
            // The check may connect again at once.
            drop(claim);
            let _ = sender.send(result);
        });
        receiver
    }

    /// Checks `addresses`, each once, in a random order. After `duration_max` no more checks begin, and the addresses that
    /// are left have no finding.
    pub(crate) async fn check_all(
        &self,
        mut addresses: Vec<Address>,
        plan: Plan,
        duration_max: Duration,
    ) -> HashMap<Address, Finding> {
        // So that each address is checked in some round, even if there is never time for all of them.
        addresses.shuffle(&mut rand::rng());
        let end = Instant::now() + duration_max;
        let check = |address: Address| async move {
            let finding = self.check(&address, &BTreeSet::new(), plan).await.finding;
            (address, finding)
        };
        stream::iter(addresses)
            .take_while(|_| future::ready(Instant::now() < end))
            .map(check)
            .buffer_unordered(spare_sockets(CHECK_COUNT_MAX))
            .collect()
            .await
    }

    /// Returns true if `address` is another spelling of `place`.
    pub(crate) async fn leads_to(&self, address: &Address, place: SocketAddr, plan: Plan) -> bool {
        let Address::Tcp(host, port) = address else {
            return false;
        };
        let places = self.connector.places(host, 0, plan.patience).await;
        *port == place.port()
            && places.is_ok_and(|places| places.iter().any(|it| it.ip() == place.ip()))
    }

    /// Returns true if the host of `HOST:PORT` is another machine. `None` if its name cannot be resolved.
    pub(crate) async fn is_far(&self, location: &str, patience: Duration) -> Option<bool> {
        let host = hearth_net::host_of(location);
        let places = self.connector.places(host, 0, patience).await.ok()?;
        Some(places.iter().all(|place| !is_here(*place)))
    }

    /// Returns true if the cluster has members on other machines, or if that cannot be found out.
    pub(crate) async fn is_spread(&self, replica: &Replica, patience: Duration) -> bool {
        let Ok(members) = replica.members() else {
            return true;
        };
        let own_id = replica.status().node_id;
        for other in members {
            if other.id != own_id && self.is_far(&other.peer_addr, patience).await != Some(false) {
                return true;
            }
        }
        false
    }

    fn tidy(&self) {
        let (now, mut tidied) = (Instant::now(), self.tidied.lock());
        if now >= *tidied + TIDY_INTERVAL {
            *tidied = now;
            self.connector.tidy(now);
            self.memory.lock().tidy(now);
        }
    }
}

/// Waits for `work` for the time `patience`, which is counted in steps. A pause of this process or a jump of its clock
/// thus uses up one step, and is not taken for a daemon's silence.
pub(crate) async fn patiently<T>(patience: Duration, work: impl Future<Output = T>) -> Option<T> {
    const STEP_COUNT: u32 = 5;
    let mut work = std::pin::pin!(work);
    for _ in 0..STEP_COUNT {
        if let Ok(result) = tokio::time::timeout(patience / STEP_COUNT, &mut work).await {
            return Some(result);
        }
    }
    None
}

#[cfg(test)]
#[path = "probe_test.rs"]
mod tests;
