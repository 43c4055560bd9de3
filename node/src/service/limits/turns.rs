//! Execution of work that takes too long for a reactor thread, and the limit on the work that runs at once.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::service::{Presence, ServiceError};

/// The longest time that a request waits for its turn, where it is told to try again.
const PATIENCE: Duration = Duration::from_secs(5);

/// The most turns that [`Turns::per_processor`] gives. A piece of work holds its memory before any budget counts it, so the
/// bounds on memory are multiplied by the number of turns.
const LONG_TURN_COUNT_MAX: usize = 4;

/// Runs long work on blocking threads, a few pieces at a time. Further pieces wait for a turn. Clones share the turns.
#[derive(Debug, Clone)]
pub(crate) struct Turns {
    turns: Arc<Semaphore>,
    /// As many permits as `turns`. A task with a permit has checked that there is memory for an answer, and may
    /// not have taken that memory yet.
    answers: Arc<Semaphore>,
}

impl Turns {
    pub(in crate::service) fn new(count: usize) -> Self {
        Self {
            turns: Arc::new(Semaphore::new(count)),
            answers: Arc::new(Semaphore::new(count)),
        }
    }

    /// Creates one turn for each processor, up to [`LONG_TURN_COUNT_MAX`]. There are at least two, so that one slow
    /// pattern does not delay every list.
    pub(in crate::service) fn per_processor() -> Self {
        let processor_count = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new(processor_count.clamp(2, LONG_TURN_COUNT_MAX))
    }

    /// Returns a permit to make an answer. The caller holds it from the check of the memory for answers until
    /// the answer is counted there. Thus at most as many answers as turns rely on the same check.
    pub(crate) async fn answer_place(&self) -> OwnedSemaphorePermit {
        take(&self.answers).await
    }

    /// Runs `work` off the reactor threads. It can check that its client is still there. A panic in `work` propagates to
    /// the caller.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        presence: &Presence,
        work: impl FnOnce(&Presence) -> T + Send + 'static,
    ) -> T {
        let turn = async { run_in(take(&self.turns).await, presence, work).await };
        presence.watch(turn).await
    }

    /// Like [`Self::run`], but gives up if other work takes all turns for too long.
    pub(in crate::service) async fn run_soon<T: Send + 'static>(
        &self,
        presence: &Presence,
        work: impl FnOnce(&Presence) -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let turn = async { Ok(run_in(self.take_soon().await?, presence, work).await) };
        presence.watch(turn).await
    }

    /// Waits for a turn, which lasts until the result is dropped.
    pub(in crate::service) async fn take_soon(&self) -> Result<OwnedSemaphorePermit, ServiceError> {
        let turn = timeout(PATIENCE, take(&self.turns)).await;
        turn.map_err(|_| ServiceError::Busy)
    }
}

async fn take(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let permit = Arc::clone(permits).acquire_owned().await;
    permit.expect("the semaphore is never closed")
}

async fn run_in<T: Send + 'static>(
    turn: OwnedSemaphorePermit,
    presence: &Presence,
    work: impl FnOnce(&Presence) -> T + Send + 'static,
) -> T {
    let presence = presence.clone();
    let done = tokio::task::spawn_blocking(move || {
        let result = work(&presence);
        drop(turn);
        result
    });
    match done.await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // Only a runtime that shuts down cancels such work, and it cancels this task as well.
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_waits_for_a_turn_and_is_refused_after_a_while() {
        let (turns, presence) = (Turns::new(1), Presence::default());
        let held = turns.take_soon().await.expect("free");
        let refused = turns.run_soon(&presence, |_| 1).await;
        assert_eq!(refused, Err(ServiceError::Busy));
        drop(held);
        assert_eq!(turns.run_soon(&presence, |_| 2).await, Ok(2));
        assert!(!presence.is_gone());
    }

    #[tokio::test]
    async fn work_that_nobody_waits_for_learns_it() {
        let (turns, presence) = (Turns::new(1), Presence::default());
        let until_gone = |presence: &Presence| {
            while !presence.is_gone() {
                std::thread::yield_now();
            }
        };
        let given_up = timeout(Duration::from_millis(5), turns.run(&presence, until_gone));
        assert!(given_up.await.is_err());
        assert_eq!(turns.run(&Presence::default(), |_| 1).await, 1);
    }
}
