//! The policy for reads from this node's own copy of the registry: the three modes of `--reads`.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hearth_raft::{ReadError, Replica};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::config::ReadMode;
use crate::service::{ServiceError, counted};

/// The longest time that a read in [`ReadMode::Available`] waits for a majority that appears to be reachable.
const CONFIRMATION_DURATION_MAX: Duration = Duration::from_secs(1);

/// Interval at which such a read checks that the majority still appears to be reachable.
const LOOK_INTERVAL: Duration = Duration::from_millis(25);

/// Period after an unsuccessful confirmation during which other reads do not wait for one.
const DOUBT_DURATION: Duration = Duration::from_secs(1);

/// Minimum interval between two log lines that report answers from this node's own copy.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// Within [`with_one_barrier`], true once a read was confirmed.
    static IS_CONFIRMED: Cell<bool>;
}

/// Runs `calls`, whose reads share the first barrier that a majority confirms.
///
/// The client must have sent all of them already. The barrier then covers each write that was acknowledged before they
/// began, and their own writes are applied on this node before they go on.
pub(crate) fn with_one_barrier<F: Future>(calls: F) -> impl Future<Output = F::Output> {
    IS_CONFIRMED.scope(Cell::new(false), calls)
}

/// Lets the later reads within [`with_one_barrier`] pass. Does nothing outside of it.
fn share_barrier() {
    let _ = IS_CONFIRMED.try_with(|it| it.set(true));
}

/// Admits reads when they may be answered, and counts the answers that no majority has confirmed.
#[derive(Debug)]
pub(in crate::service) struct ReadPolicy {
    mode: ReadMode,
    /// Read timeout of [`ReadMode::Linearizable`].
    patience: Duration,
    unconfirmed_count: Arc<AtomicU64>,
    /// True if the last read was not confirmed. While it is false, no read takes the lock.
    is_cut_off: AtomicBool,
    cut: Mutex<Cut>,
}

/// The state while reads are not confirmed.
#[derive(Debug, Default)]
struct Cut {
    /// Until this time, no read waits for a confirmation.
    doubt_until: Option<Instant>,
    /// The time of the last warning, and `unconfirmed_count` at that time.
    warned: Option<(Instant, u64)>,
}

impl ReadPolicy {
    pub(in crate::service) fn new(mode: ReadMode, patience: Duration) -> Self {
        Self {
            mode,
            patience,
            unconfirmed_count: Arc::default(),
            is_cut_off: AtomicBool::new(false),
            cut: Mutex::default(),
        }
    }

    /// Returns once the state that `replica` has applied may be shown.
    ///
    /// # Errors
    /// [`ServiceError::NoQuorum`] and [`ServiceError::CannotAnswer`].
    pub(in crate::service) async fn admit(&self, replica: &Replica) -> Result<(), ServiceError> {
        check_divergence(replica)?;
        if IS_CONFIRMED.try_with(Cell::get).unwrap_or(false) {
            return Ok(());
        }
        match self.mode {
            ReadMode::Linearizable => {
                let confirmed = replica.read_barrier(self.patience).await;
                confirmed.map(|()| share_barrier())
            }
            ReadMode::Available => Box::pin(self.confirm_if_possible(replica)).await,
            ReadMode::Stale => Ok(()),
        }
        .map_err(|error| refusal(error, replica))
    }

    /// Number of answers from this node's own copy that were given because the node was cut off.
    pub(in crate::service) fn unconfirmed_count(&self) -> u64 {
        self.unconfirmed_count.load(Ordering::Relaxed)
    }

    /// Returns the counter behind [`Self::unconfirmed_count`].
    pub(in crate::service) fn unconfirmed(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.unconfirmed_count)
    }

    /// Returns true if the last answer was not confirmed because the node was cut off.
    pub(in crate::service) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }

    async fn confirm_if_possible(&self, replica: &Replica) -> Result<(), ReadError> {
        if !self.is_in_doubt(Instant::now()) && replica.is_ready() {
            match confirmation(replica).await {
                Some(Ok(())) => {
                    self.note_confirmed();
                    share_barrier();
                    return Ok(());
                }
                Some(Err(error @ ReadError::Stopping(_))) => return Err(error),
                Some(Err(_)) | None => self.doubt(Instant::now()),
            }
        }
        self.note_unconfirmed(Instant::now());
        Ok(())
    }

    fn is_in_doubt(&self, now: Instant) -> bool {
        self.is_cut_off() && self.cut.lock().doubt_until.is_some_and(|until| now < until)
    }

    fn doubt(&self, now: Instant) {
        self.cut.lock().doubt_until = Some(now + DOUBT_DURATION);
    }

    fn note_unconfirmed(&self, now: Instant) {
        self.is_cut_off.store(true, Ordering::Relaxed);
        let count = self.unconfirmed_count.fetch_add(1, Ordering::Relaxed) + 1;
        let mut cut = self.cut.lock();
        let since = match cut.warned {
            Some((warned, _)) if now.duration_since(warned) < WARN_INTERVAL => return,
            Some((_, earlier)) => earlier,
            None => count - 1,
        };
        cut.warned = Some((now, count));
        tracing::warn!(
            "this node reaches no majority: {} answered from its own copy",
            counted(count - since, "lookup")
        );
    }

    fn note_confirmed(&self) {
        if !self.is_cut_off.swap(false, Ordering::Relaxed) {
            return;
        }
        let mut cut = self.cut.lock();
        *cut = Cut::default();
        tracing::warn!(
            "this node reaches a majority again: {} answered from its own copy since its start",
            counted(self.unconfirmed_count(), "lookup")
        );
    }
}

/// Requests confirmation from a majority that this node is up to date. Returns `None` as soon as no majority
/// appears to be reachable. The inner error also covers a confirmation that takes longer than
/// [`CONFIRMATION_DURATION_MAX`].
async fn confirmation(replica: &Replica) -> Option<Result<(), ReadError>> {
    let mut barrier = std::pin::pin!(replica.read_barrier(CONFIRMATION_DURATION_MAX));
    loop {
        if let Ok(confirmed) = timeout(LOOK_INTERVAL, barrier.as_mut()).await {
            return Some(confirmed);
        }
        if !replica.is_ready() {
            return None;
        }
    }
}

/// Fails on a node whose copy is of another history than the cluster's. No read mode allows that.
pub(in crate::service) fn check_divergence(replica: &Replica) -> Result<(), ServiceError> {
    let refusal = replica.divergence().map(ServiceError::CannotAnswer);
    refusal.map_or(Ok(()), Err)
}

pub(in crate::service) fn refusal(error: ReadError, replica: &Replica) -> ServiceError {
    // In these cases the majority is there, and other nodes answer.
    let is_local = replica.is_stalled_by_disk() || replica.divergence().is_some();
    match error {
        ReadError::NoQuorum(reason) if is_local => ServiceError::CannotAnswer(reason),
        ReadError::NoQuorum(reason) => ServiceError::NoQuorum(reason),
        other => ServiceError::CannotAnswer(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_answers_are_counted_and_doubt_passes() {
        let policy = ReadPolicy::new(ReadMode::Available, Duration::from_secs(1));
        let now = Instant::now();
        assert!(!policy.is_cut_off());
        policy.doubt(now);
        policy.note_unconfirmed(now);
        policy.note_unconfirmed(now);
        assert!(policy.is_cut_off());
        assert_eq!(policy.unconfirmed_count(), 2);
        assert!(policy.is_in_doubt(now));
        assert!(!policy.is_in_doubt(now + DOUBT_DURATION));
        policy.note_confirmed();
        assert!(!policy.is_cut_off() && !policy.is_in_doubt(now));
        assert_eq!(policy.unconfirmed_count(), 2);
    }

    #[test]
    fn the_log_speaks_of_it_once_in_a_while() {
        let policy = ReadPolicy::new(ReadMode::Available, Duration::from_secs(1));
        let now = Instant::now();
        for _ in 0..10 {
            policy.note_unconfirmed(now);
        }
        assert_eq!(policy.cut.lock().warned, Some((now, 1)));
        let later = now + WARN_INTERVAL;
        policy.note_unconfirmed(later);
        assert_eq!(policy.cut.lock().warned, Some((later, 11)));
    }

    #[tokio::test]
    async fn a_node_that_is_cut_off_answers_without_waiting() {
        use futures::FutureExt;
        use hearth_raft::{ReplicaConfig, StorageLocation};

        let config = ReplicaConfig {
            node_id: None,
            cluster_name: "hearth".to_owned(),
            storage: StorageLocation::Memory,
            cluster: None,
        };
        let replica = Replica::start(config).await.unwrap();
        let policy = |mode| ReadPolicy::new(mode, Duration::from_secs(3600));
        let at_once = |policy: &ReadPolicy| policy.admit(&replica).now_or_never().unwrap().unwrap();

        let in_doubt = policy(ReadMode::Available);
        in_doubt.note_unconfirmed(Instant::now());
        in_doubt.doubt(Instant::now() + Duration::from_secs(3600));
        at_once(&in_doubt);
        assert_eq!(in_doubt.unconfirmed_count(), 2);

        // From now on it is not ready, and a request for a confirmation would fail the read.
        replica.shutdown().await;
        at_once(&policy(ReadMode::Available));
        at_once(&policy(ReadMode::Stale));

        // Other programs go by these texts.
        let text = |error| refusal(error, &replica).to_string();
        assert_eq!(text(ReadError::NoQuorum("x".into())), "no quorum: x");
        let stopping = text(ReadError::Stopping("x".into()));
        assert!(stopping.starts_with("cannot answer: "), "{stopping}");
    }
}
