//! Tells long work that its client is gone.
//!
//! A client is gone when the future of its request is dropped, or when its front end says so. A front end that does not
//! read while it waits checks its socket as long as [`Presence::is_watched`].

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The presence of a client, for work that is done for it. Clones are cheap and share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Presence(Arc<State>);

#[derive(Debug, Default)]
struct State {
    watch_count: AtomicUsize,
    is_gone: AtomicBool,
}

impl Presence {
    /// Returns true if the client is gone.
    pub(crate) fn is_gone(&self) -> bool {
        self.0.is_gone.load(Ordering::Relaxed)
    }

    /// Returns true if both are those of one connection.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Records that the client is gone.
    pub(crate) fn leave(&self) {
        self.0.is_gone.store(true, Ordering::Relaxed);
    }

    /// Returns true while long work is done for the client.
    pub(crate) fn is_watched(&self) -> bool {
        self.0.watch_count.load(Ordering::Relaxed) > 0
    }

    /// Waits for long work.
    pub(crate) async fn watch<T>(&self, work: impl Future<Output = T>) -> T {
        // The client has left if the wait is dropped before the work is done.
        let waiting = DropGuard::new(self, Self::leave);
        self.0.watch_count.fetch_add(1, Ordering::Relaxed);
        let done = work.await;
        self.0.watch_count.fetch_sub(1, Ordering::Relaxed);
        DropGuard::dismiss(waiting);
        done
    }
}
