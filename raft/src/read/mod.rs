//! Linearizable reads that need a round trip (ReadIndex): one round serves all reads that wait for it.
//!
//! A round asks the leader, which may be this node, for the read index. The reads of this node then wait until
//! that index is applied here. A round proves nothing for a read that began after the round did, so such a read
//! waits for the next round, which may begin before the first one ends. At most [`ROUND_COUNT_MAX`] rounds are
//! under way at once, whatever the number of readers. The leader serves the ReadIndex requests of other nodes
//! from the same rounds.
//!
//! A read index may be that of an entry which a later leader does not have. The reads that wait for it therefore ask
//! again when the leader changes.

use std::future::Future;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinSet;

use crate::error::ReadError;
use crate::leader::router::{NO_LEADER, ReadRoute};
use crate::leader::tracker::Leadership;
use crate::store::state_machine::Counters;
use crate::time::Backoff;

/// The first and the longest pause before a reader joins another round after a failed one. A change of leader ends
/// the pause.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

/// Maximum number of rounds under way at once.
const ROUND_COUNT_MAX: usize = 2;

/// Interval of probe rounds, which serve no reader. They run only after a failed round, to detect that rounds
/// succeed again.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Receives the read index, or the reason why there is none.
type Reader = oneshot::Sender<Result<u64, String>>;

/// The reads that wait for a round, and the rounds that serve them.
#[derive(Debug)]
pub(crate) struct Reads {
    waiting: Mutex<Waiting>,
    arrived: Notify,
    round_count: AtomicU64,
    confirmed_count: AtomicU64,
    failed_count: AtomicU64,
    counters: Arc<Counters>,
    leadership: Leadership,
}

#[derive(Debug, Default)]
struct Waiting {
    /// ReadIndex requests of other nodes, which need only the index.
    for_index: Vec<Reader>,
    /// Reads of this node, which also wait until the index is applied here.
    for_applied: Vec<Reader>,
    /// True once no more rounds will run.
    ended: bool,
}

impl Reads {
    /// Starts the rounds, which ask for the read index through `route`. `counters` says which index is applied
    /// here.
    pub(crate) fn start(
        counters: Arc<Counters>,
        route: ReadRoute,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let (leadership, route) = (route.leadership.clone(), Arc::new(route));
        let read_index = move || {
            let route = Arc::clone(&route);
            async move { route.read_index().await }
        };
        Self::start_with(counters, leadership, read_index, tasks)
    }

    fn start_with<F: Future<Output = Result<u64, String>> + Send + 'static>(
        counters: Arc<Counters>,
        leadership: Leadership,
        read_index: impl Fn() -> F + Send + 'static,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let reads = Arc::new(Self {
            waiting: Mutex::default(),
            arrived: Notify::new(),
            round_count: AtomicU64::new(0),
            confirmed_count: AtomicU64::new(0),
            failed_count: AtomicU64::new(0),
            counters,
            leadership,
        });
        tasks.spawn(Arc::clone(&reads).run(read_index));
        reads
    }

    /// Waits for a round that began after this call, and until its read index is applied here.
    ///
    /// # Errors
    /// [`ReadError::NoQuorum`] if no round succeeded within `timeout`; [`ReadError::Stopping`] if Raft has
    /// stopped.
    pub(crate) async fn barrier(&self, timeout: Duration) -> Result<(), ReadError> {
        let mut reason = None;
        let attempts = async {
            let mut backoff = Backoff::new(RETRY_PAUSE);
            let mut leader = self.leadership.watch();
            loop {
                leader.mark_unchanged();
                match self.join_round(|waiting| &mut waiting.for_applied).await {
                    Ok(Ok(_)) => return Ok(()),
                    Ok(Err(failure)) => reason = Some(failure),
                    Err(_) => return Err(ReadError::Stopping("Raft has stopped".to_owned())),
                }
                // Retry after the pause, or as soon as the leader changes.
                let _ = tokio::time::timeout(backoff.next(), leader.changed()).await;
            }
        };
        let result = match tokio::time::timeout(timeout, attempts).await {
            Ok(result) => result,
            Err(_) => Err(ReadError::NoQuorum(reason.unwrap_or_else(|| {
                match self.leadership.leader() {
                    Some(leader) if leader != self.leadership.node_id() => format!(
                        "node {leader}, the leader, did not answer in time, or this node is behind"
                    ),
                    Some(_) => "no majority has confirmed in time that this node leads".to_owned(),
                    None => NO_LEADER.to_owned(),
                }
            }))),
        };
        let count = match &result {
            Ok(()) => &self.confirmed_count,
            Err(_) => &self.failed_count,
        };
        count.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Runs [`Leadership::confirm_returns`] with these rounds. Its reads do not count as those of clients.
    pub(crate) async fn confirm_returns(self: Arc<Self>) {
        let read = || async {
            let joined = self.join_round(|waiting| &mut waiting.for_applied).await;
            matches!(joined, Ok(Ok(_)))
        };
        self.leadership.confirm_returns(read).await;
    }

    /// Returns the index that must be applied before a read that begins now.
    ///
    /// # Errors
    /// The reason why the round failed.
    pub(crate) async fn index(&self) -> Result<u64, String> {
        match self.join_round(|waiting| &mut waiting.for_index).await {
            Ok(result) => result,
            Err(_) => Err("this node is stopping".to_owned()),
        }
    }

    /// Returns the numbers of reads since the start that were confirmed, and that were not.
    pub(crate) fn read_counts(&self) -> (u64, u64) {
        (
            self.confirmed_count.load(Ordering::Relaxed),
            self.failed_count.load(Ordering::Relaxed),
        )
    }

    /// Number of rounds since the start.
    pub(crate) fn round_count(&self) -> u64 {
        self.round_count.load(Ordering::Relaxed)
    }

    async fn join_round(
        &self,
        list: impl FnOnce(&mut Waiting) -> &mut Vec<Reader>,
    ) -> Result<Result<u64, String>, oneshot::error::RecvError> {
        let (reader, answer) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if !waiting.ended {
                list(&mut waiting).push(reader);
            }
        }
        self.arrived.notify_one();
        answer.await
    }

    /// Runs rounds until the future is dropped.
    async fn run<F: Future<Output = Result<u64, String>>>(
        self: Arc<Self>,
        read_index: impl Fn() -> F,
    ) {
        // Releases all waiting readers, with an error, when this task ends.
        let _release = DropGuard::new(&self.waiting, |waiting| {
            *waiting.lock() = Waiting {
                ended: true,
                ..Waiting::default()
            };
        });
        let mut rounds = FuturesUnordered::new();
        let mut applying = FuturesUnordered::new();
        loop {
            let probes = self.leadership.rounds_fail() && rounds.is_empty();
            let for_nobody = tokio::select! {
                Some((readers, index, leader)) = rounds.next(), if !rounds.is_empty() => {
                    applying.push(self.apply(readers, index, leader));
                    continue;
                }
                Some(()) = applying.next(), if !applying.is_empty() => continue,
                () = self.arrived.notified(), if rounds.len() < ROUND_COUNT_MAX => false,
                () = tokio::time::sleep(PROBE_INTERVAL), if probes => true,
            };
            let waiting = {
                let mut waiting = self.waiting.lock();
                let for_index = std::mem::take(&mut waiting.for_index);
                (for_index, std::mem::take(&mut waiting.for_applied))
            };
            if for_nobody || !waiting.0.is_empty() || !waiting.1.is_empty() {
                rounds.push(self.round(read_index(), waiting.0, waiting.1));
            }
        }
    }

    /// Runs one round: answers the `for_index` readers, and returns the `for_applied` readers with the result, and
    /// a receiver of the changes of the leader since the round began.
    async fn round(
        &self,
        read_index: impl Future<Output = Result<u64, String>>,
        for_index: Vec<Reader>,
        for_applied: Vec<Reader>,
    ) -> (
        Vec<Reader>,
        Result<u64, String>,
        watch::Receiver<Option<u64>>,
    ) {
        self.round_count.fetch_add(1, Ordering::Relaxed);
        let leader = self.leadership.watch();
        let result = read_index.await;
        self.leadership.round(result.is_ok());
        answer(for_index, &result);
        (for_applied, result, leader)
    }

    fn apply(
        &self,
        readers: Vec<Reader>,
        mut result: Result<u64, String>,
        mut leader: watch::Receiver<Option<u64>>,
    ) -> impl Future<Output = ()> + use<> {
        let counters = Arc::clone(&self.counters);
        async move {
            if let Ok(index) = result {
                tokio::select! {
                    biased;
                    () = counters.applied.reaches(index) => {}
                    _ = leader.changed() => result = Err("the leader has changed".to_owned()),
                }
            }
            answer(readers, &result);
        }
    }
}

fn answer(readers: Vec<Reader>, result: &Result<u64, String>) {
    for reader in readers {
        // A reader that gave up has dropped its receiver.
        let _ = reader.send(result.clone());
    }
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
