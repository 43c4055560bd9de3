//! The task that reads the history for all subscribers of a node. It exists only while there are any.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hearth_admin::access::Access;
use hearth_raft::Replica;
use hearth_storage::{EventId, Events, StoreError};
use tokio::time::sleep;

use super::table::Mode;
use crate::config::ReadMode;
use crate::service::names::reads::{check_divergence, refusal};
use crate::service::watch::events::bisect;
use crate::service::{Service, ServiceError};

/// Maximum number of changes in one read, and the approximate maximum of their bytes.
const PAGE_COUNT_MAX: usize = 1000;
const PAGE_LEN_MAX: usize = 256 << 10;

/// The pause after the latest changes were read, so that a busy registry is read in pages and not change by change.
const READ_INTERVAL: Duration = Duration::from_millis(5);

/// Interval at which the task checks the access rules, and that the node reaches a majority.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The longest time that subscribers wait for a majority. It outlasts an election.
const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(5);

/// Feeds the subscribers until none is left.
pub(super) async fn run(service: Arc<Service>) {
    loop {
        let feeding = AssertUnwindSafe(feed(&service)).catch_unwind();
        let reason = tokio::select! {
            fed = feeding => match fed {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => ServiceError::CannotAnswer("reading the changes ended in a panic".to_owned()),
            },
            error = cut_off(&service) => error,
            never = follow_rules(&service) => never,
        };
        service.hub.state.lock().table.end_all(&reason);
    }
}

async fn feed(service: &Service) -> Result<(), ServiceError> {
    let hub = &service.hub;
    let mut applied_index = service.replica.applied_index();
    loop {
        // Marked before the history is read, so that a change in between leads to another read.
        applied_index.mark_unchanged();
        let (head, behind) = {
            let mut state = hub.state.lock();
            if state.table.is_empty() {
                state.has_feeder = false;
                return Ok(());
            }
            (state.table.head(), state.table.next_behind())
        };
        let latest = service.replica.latest_event().map_err(unreadable)?;
        if head >= latest && behind.is_none() {
            tokio::select! {
                _ = applied_index.changed() => {}
                () = hub.work.notified() => {}
            }
            continue;
        }
        let mut has_more = false;
        if head < latest {
            has_more = read(service, Mode::Live, head).await?;
            has_more &= hub.state.lock().table.head() < latest;
        }
        if let Some(from) = behind {
            match read(service, Mode::Behind, from).await {
                Ok(has_moved) => has_more |= has_moved,
                Err(error) => hub.state.lock().table.end_at(from, &error),
            }
        }
        if !has_more {
            sleep(READ_INTERVAL).await;
        }
    }
}

/// Reads and distributes the page after `from`. Returns false if it held nothing.
async fn read(service: &Service, mode: Mode, from: EventId) -> Result<bool, ServiceError> {
    let replica = service.replica.clone();
    let read = move || match replica.events(from, PAGE_COUNT_MAX, PAGE_LEN_MAX)? {
        Events::Reset { from: latest } if mode == Mode::Live => short_reset(&replica, from, latest),
        page => Ok(page),
    };
    let page = tokio::task::spawn_blocking(read).await;
    let page = page.map_err(unreadable)?.map_err(unreadable)?;
    Ok(service.hub.state.lock().table.deliver(mode, from, page))
}

/// Returns a reset that ends where the history goes on. One that ended at `latest` would also swallow the changes just after
/// a large removal or a snapshot, such as the brief registration that a client waits for.
fn short_reset(replica: &Replica, from: EventId, latest: EventId) -> Result<Events, StoreError> {
    let goes_on = |id| Ok(matches!(replica.events(id, 1, 0)?, Events::Next { .. }));
    let end = bisect(from, latest, goes_on)?;
    // While a snapshot is installed, every read comes back empty.
    let from = if end > from { end } else { latest };
    Ok(Events::Reset { from })
}

/// Returns an error that sends clients to another node, and logs it.
fn unreadable(error: impl std::fmt::Display) -> ServiceError {
    tracing::error!(%error, "cannot read the history of changes");
    ServiceError::CannotAnswer(format!("cannot read the history of changes: {error}"))
}

/// Resolves when a node with linearizable reads has lost its majority. Its silence would pass for the absence of changes,
/// and clients should go to another node.
async fn cut_off(service: &Service) -> ServiceError {
    loop {
        sleep(LOOK_INTERVAL).await;
        if let Err(error) = check_majority(service).await {
            return error;
        }
    }
}

/// Returns at once if the node appears to reach a majority or needs none, and otherwise waits for one.
pub(super) async fn check_majority(service: &Service) -> Result<(), ServiceError> {
    let replica = &service.replica;
    if service.read_mode() != ReadMode::Linearizable || replica.is_ready() {
        return check_divergence(replica);
    }
    let confirmed = Box::pin(replica.read_barrier(MAJORITY_WAIT_MAX)).await;
    confirmed.map_err(|error| refusal(error, replica))
}

/// Wakes all subscribers when the access rules change, so that each checks its right to read.
async fn follow_rules(service: &Service) -> ! {
    let rules = &service.clients().access;
    let mut known: Option<Access> = None;
    loop {
        sleep(LOOK_INTERVAL).await;
        if rules.with(|access| known.as_ref() != Some(access)) {
            known = Some(rules.with(Access::clone));
            service.hub.state.lock().table.wake_all();
        }
    }
}
