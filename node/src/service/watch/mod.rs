//! Clients that wait for changes: watches, event streams, and waits for a name.
//!
//! Each is a [`Subscription`] in the `table`. One task, the `feeder`, reads the history for all of them, and the `index`
//! finds those that a change concerns. A subscriber gets each change once and in order, or a reset if the node no longer
//! has it. Nothing here knows how a client is connected: a front end drops the subscription when its client leaves.

pub(super) mod events;
pub(super) mod timeline;

mod feeder;
mod index;
mod subscription;
mod table;
mod wait;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::subscription::Subscription;
use self::table::Table;
pub(crate) use self::wait::{Wait, wait_duration};
use super::leases::{Reservations, Start};
pub(crate) use super::watch::events::News;
use super::{Service, ServiceError, Shares};

/// Maximum number of subscriptions of clients on other hosts, and on one of them.
const SUBSCRIPTION_COUNT_MAX: usize = 20_000;
const SUBSCRIPTION_SHARE_MAX: usize = 5_000;

/// Maximum number of whole KiB in the names and prefixes of those subscriptions.
const TOPIC_KIB_MAX: usize = 10_000;
const TOPIC_KIB_SHARE_MAX: usize = 5_000;

/// The subscribers of this node.
#[derive(Debug)]
pub(crate) struct Hub {
    state: Mutex<State>,
    places: Shares,
    /// Apart from `places`, so that a few long prefixes do not keep all other clients from watching.
    long_topics: Shares,
    /// Tells the feeder that a subscriber is behind, or that none is left.
    work: Notify,
    /// Which of the subscribers that a removal has woken may try for the name.
    pub(super) reservations: Reservations,
    /// Tells from when on they may.
    pub(super) start: Start,
}

#[derive(Debug, Default)]
struct State {
    table: Table,
    has_feeder: bool,
    listener_count: usize,
    is_stopping: bool,
}

impl Default for Hub {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            places: Shares::new(SUBSCRIPTION_COUNT_MAX, SUBSCRIPTION_SHARE_MAX),
            long_topics: Shares::new(TOPIC_KIB_MAX, TOPIC_KIB_SHARE_MAX),
            work: Notify::new(),
            reservations: Reservations::default(),
            start: Start::default(),
        }
    }
}

/// Marks a listener that accepts clients. When the last one is dropped, the node stops: all subscriptions end, so that no
/// call delays the shutdown.
#[derive(Debug)]
pub(crate) struct Listening(Arc<Service>);

impl Service {
    /// Records that a listener accepts clients until the result is dropped.
    pub(crate) fn listening(self: &Arc<Self>) -> Listening {
        let mut state = self.hub.state.lock();
        state.listener_count += 1;
        state.is_stopping = false;
        Listening(Arc::clone(self))
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let hub = &self.0.hub;
        let mut state = hub.state.lock();
        state.listener_count -= 1;
        if state.listener_count == 0 {
            state.is_stopping = true;
            state.table.end_all(&stopping());
            hub.work.notify_one();
        }
    }
}

fn stopping() -> ServiceError {
    ServiceError::CannotAnswer("this node is stopping; ask another node".to_owned())
}
