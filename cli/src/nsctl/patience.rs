//! Waiting for a name server that cannot take calls at the moment.

use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use hearth_cli::ClientError;
use hearth_wire::{Exception, NamingErrorKind};

/// The longest time that a transfer waits without any progress.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pauses between attempts. Limits on calls count per second. The jitter adds up to as much again, so that connections
/// that were refused together do not come back together.
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(10))
    .with_max_delay(Duration::from_millis(500))
    .with_jitter()
    .without_max_times();

/// The pauses since the last progress.
#[derive(Debug)]
pub(crate) struct Patience {
    since: Instant,
    pauses: ExponentialBackoff,
}

impl Patience {
    pub(crate) fn new() -> Self {
        Self {
            since: Instant::now(),
            pauses: PAUSES.build(),
        }
    }

    /// Records the progress of another connection: the server works, and this one will have its turn.
    pub(crate) fn extend(&mut self) {
        self.since = Instant::now();
    }

    /// Pauses before the next attempt. Returns false at once if there should be none.
    pub(crate) async fn wait(&mut self) -> bool {
        let Some(pause) = self
            .pauses
            .next()
            .filter(|_| self.since.elapsed() < WAIT_MAX)
        else {
            return false;
        };
        tokio::time::sleep(pause).await;
        true
    }

    /// Pauses if the server was too busy for a call. Returns true if the call is to be repeated. Unlike [`in_turn`], it
    /// can be used in a spawned task.
    pub(crate) async fn wait_if_busy(&mut self, error: &ClientError) -> bool {
        error.exception().is_some_and(Exception::is_busy) && self.wait().await
    }
}

/// Returns true if an exception is about the state of the server and not about the call, so that it may pass.
pub(crate) fn may_pass(exception: &Exception) -> bool {
    match NamingErrorKind::of(exception) {
        Some(kind) => kind.is_unserved() || kind == NamingErrorKind::OutcomeUnknown,
        None => {
            exception.is_busy()
                || exception.class.name() == "TimeoutError"
                || is_database_locked(exception)
        }
    }
}

/// Returns true if an original name server has waited in vain for its sqlite file. On a slow disk, the registrations of
/// one connection can keep the lookups of another from it for that long.
fn is_database_locked(exception: &Exception) -> bool {
    let text = exception.text();
    text.starts_with("sqlite error in ") && text.ends_with(": database is locked")
}

/// Repeats a call while the server is too busy for it.
pub(crate) async fn in_turn<T>(
    mut call: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut patience = Patience::new();
    loop {
        match call().await {
            Err(error) if patience.wait_if_busy(&error).await => {}
            result => return result,
        }
    }
}
