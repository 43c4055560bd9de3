//! The prober, which checks daemons for health and for autoclean.
//!
//! A check connects (`connect`), and may shake hands and ask for objects (`handshake`). The prober bounds the checks that
//! run at once, and remembers each daemon's protocol (`memory`). It decides neither when a daemon is checked, nor what
//! follows from a [`Report`].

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
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use self::connect::{Connector, is_here};
use self::handshake::{Greeting, Manner, SERIALIZERS, greet};
use self::memory::Memory;
pub(crate) use self::report::{Failure, Finding, Outcome, Report, Verdict};
use crate::config::Tls;
use crate::process::open_files::spare_sockets;
use crate::service::health::Address;

/// Maximum number of checks at the same time. Each has one socket. Fewer where few files may be open.
pub(crate) const CHECK_COUNT_MAX: usize = 256;

/// Number of addresses that may fail at once for reasons of their own, whatever the number of all addresses. If more
/// fail and nothing answers, the fault may be this node's.
pub(crate) const FEW: usize = 2;

/// Maximum number of connections of one check: for the protocol, for each serializer, and without a handshake.
const CONNECTION_COUNT_MAX: usize = SERIALIZERS.len() + 2;

/// Time between two removals of what has expired.
const TIDY_INTERVAL: Duration = Duration::from_secs(10);

/// The way to check a daemon.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// False if the check only connects.
    pub(crate) shakes_hands: bool,
    /// The longest time of each step: the lookup, the connection, the handshake, the questions about objects.
    pub(crate) patience: Duration,
    /// True if the cluster has members on several machines.
    pub(crate) is_spread: bool,
}

/// Checks daemons.
#[derive(Debug)]
pub(crate) struct Prober {
    connector: Connector,
    /// The certificate for daemons that demand one.
    tls: Option<Tls>,
    /// One permit for each socket.
    slots: Arc<Semaphore>,
    /// One permit for each connection that stays open to a hung daemon. It keeps its slot, too.
    witnesses: Arc<Semaphore>,
    memory: Mutex<Memory>,
    tidied: Mutex<Instant>,
}

impl Prober {
    pub(crate) fn new(tls: Option<Tls>) -> Self {
        let slot_count = spare_sockets(CHECK_COUNT_MAX);
        Self {
            connector: Connector::new(),
            tls,
            slots: Arc::new(Semaphore::new(slot_count)),
            witnesses: Arc::new(Semaphore::new(slot_count / 4)),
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
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let slot = slot.expect("the semaphore is never closed");
        if !plan.shakes_hands {
            let connected = self.connector.connect(address, plan).await;
            return connected.map_or_else(|report| report, |(_, report)| report);
        }
        let report = self.shake_hands(address, objects, plan, slot).await;
        self.memory
            .lock()
            .with(address, |known| match report.outcome {
                Outcome::Failed(Failure::Silent) if known.has_witness() => {
                    Report::new(Verdict::Alive, report.finding.is_far).failing(Failure::Hung)
                }
                Outcome::Failed(Failure::Hung) | Outcome::Unknown => report,
                Outcome::Failed(_) => {
                    // The next process at this address may speak another protocol.
                    (known.manner, known.witness) = (Manner::FIRST, JoinSet::new());
                    report
                }
                Outcome::Alive(_) => {
                    known.witness.abort_all();
                    report
                }
            })
    }

    /// Makes one connection if the daemon's manner is known, and otherwise as many as it takes to find it.
    async fn shake_hands(
        &self,
        address: &Address,
        objects: &BTreeSet<String>,
        plan: Plan,
        slot: OwnedSemaphorePermit,
    ) -> Report {
        let mut manner = self.memory.lock().with(address, |known| known.manner);
        let remember = |manner| {
            self.memory
                .lock()
                .with(address, |known| known.manner = manner)
        };
        let host = match address {
            Address::Tcp(host, _) => host.as_str(),
            Address::Unix(_) => "",
        };
        let (mut connection_count, mut was_closed) = (0, false);
        loop {
            connection_count += 1;
            let (stream, mut report) = match self.connector.connect(address, plan).await {
                Ok(connected) => connected,
                Err(report) => return report,
            };
            let identity = self
                .tls
                .as_ref()
                .filter(|_| manner.offers_tls)
                .map(Tls::identity);
            let mut greeting = Box::pin(greet(stream, host.to_owned(), manner, identity));
            manner = match patiently(plan.patience, &mut greeting).await {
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
                None => {
                    self.keep_as_witness(address, greeting, slot);
                    return report.failing(Failure::Hung);
                }
            };
            remember(manner);
            if connection_count == CONNECTION_COUNT_MAX {
                return report;
            }
        }
    }

    /// Lets the first unanswered greeting of a daemon go on. It must go on, and not only stay open: a daemon with SSL
    /// that wakes up would wait for the rest of the handshake, and accept nobody else.
    fn keep_as_witness(
        &self,
        address: &Address,
        greeting: impl Future<Output = Greeting> + Send + 'static,
        slot: OwnedSemaphorePermit,
    ) {
        let Ok(permit) = Arc::clone(&self.witnesses).try_acquire_owned() else {
            return;
        };
        self.memory.lock().with(address, |known| {
            if !known.has_witness() {
                known.witness.spawn(async move {
                    let _permits = (slot, permit);
                    greeting.await;
                });
            }
        });
    }

    /// Offers the finding of a health check to [`Self::check_all`].
    pub(crate) fn share(&self, address: &Address, finding: Finding) {
        let shared = Some((Instant::now(), finding));
        self.memory
            .lock()
            .with(address, |known| known.shared = shared);
    }

    /// Checks `addresses`, each once, in a random order. A shared finding that is younger than `age_max` replaces a check.
    /// After `duration_max` no more checks begin, and the addresses that are left have no finding.
    pub(crate) async fn check_all(
        &self,
        mut addresses: Vec<Address>,
        plan: Plan,
        age_max: Duration,
        duration_max: Duration,
    ) -> HashMap<Address, Finding> {
        // So that each address is checked in some round, even if there is never time for all of them.
        addresses.shuffle(&mut rand::rng());
        let end = Instant::now() + duration_max;
        let check = |address: Address| async move {
            let shared = self.memory.lock().shared(&address, age_max);
            let finding = match shared {
                Some(finding) => finding,
                None => self.check(&address, &BTreeSet::new(), plan).await.finding,
            };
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
        let places = self.connector.places(host, plan.patience).await;
        *port == place.port()
            && places.is_ok_and(|places| places.iter().any(|it| it.ip() == place.ip()))
    }

    /// Returns true if the host of `HOST:PORT` is another machine. `None` if its name cannot be resolved.
    pub(crate) async fn is_far(&self, location: &str, patience: Duration) -> Option<bool> {
        let host = location.rsplit_once(':').map_or(location, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let places = self.connector.places(host, patience).await.ok()?;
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
