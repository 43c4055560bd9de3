//! A limit on the memory of large messages over all connections together.
//!
//! The limit on one message is generous, because a client may have a reason for a large message. This budget
//! protects against many clients that each begin a large message and never end it, or that request large
//! answers and never read them.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hearth_wire::Exception;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Number of bytes of each message that are not counted. Nearly all messages are smaller.
pub(super) const FREE_LEN: usize = 16 << 10;

/// A number of bytes that all connections share. Clones are cheap and share the same budget.
#[derive(Debug, Clone)]
pub(super) struct Budget {
    account: Arc<Account>,
}

#[derive(Debug)]
struct Account {
    spent: AtomicUsize,
    max: usize,
    given_back: Notify,
}

/// The part of a [`Budget`] that one connection has taken. Dropping it returns the bytes.
#[derive(Debug)]
pub(super) struct Share {
    budget: Budget,
    /// Bytes of the current message.
    len: usize,
    /// The part of `len` that is counted: the bytes above [`FREE_LEN`].
    taken: usize,
}

impl Budget {
    /// Creates a budget of `max` bytes.
    pub(super) fn new(max: usize) -> Self {
        Self {
            account: Arc::new(Account {
                spent: AtomicUsize::new(0),
                max,
                given_back: Notify::new(),
            }),
        }
    }

    /// Returns an empty share for a connection.
    pub(super) fn share(&self) -> Share {
        Share {
            budget: self.clone(),
            len: 0,
            taken: 0,
        }
    }

    /// Returns true if at least `max` bytes are taken.
    pub(super) fn is_spent(&self) -> bool {
        self.account.spent.load(Ordering::Acquire) >= self.account.max
    }

    /// Waits until less than `max` bytes are taken. Returns false if that takes longer than `patience`.
    pub(super) async fn has_room(&self, patience: Duration) -> bool {
        let account = &*self.account;
        let room = async {
            let mut given_back = pin!(account.given_back.notified());
            loop {
                // Registering before the check ensures that no notification is missed.
                given_back.as_mut().enable();
                if !self.is_spent() {
                    return;
                }
                given_back.as_mut().await;
                given_back.set(account.given_back.notified());
            }
        };
        timeout(patience, room).await.is_ok()
    }
}

impl Share {
    /// Adds `len` bytes to the current message. Returns false if the budget is overdrawn now. The bytes are
    /// counted in either case.
    pub(super) fn grow(&mut self, len: usize) -> bool {
        self.len += len;
        let missing = self.len.saturating_sub(FREE_LEN) - self.taken;
        if missing == 0 {
            return true;
        }
        self.taken += missing;
        let account = &self.budget.account;
        account.spent.fetch_add(missing, Ordering::AcqRel) + missing <= account.max
    }

    /// Ends the current message and returns its bytes to the budget.
    pub(super) fn clear(&mut self) {
        self.len = 0;
        if self.taken > 0 {
            let account = &self.budget.account;
            account.spent.fetch_sub(self.taken, Ordering::AcqRel);
            account.given_back.notify_waiters();
            self.taken = 0;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The exception for an answer that found no room in the memory for answers.
pub(super) fn unread_answers() -> Exception {
    Exception::naming("too many large answers are waiting to be read")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_messages_are_free_and_large_ones_share() {
        let budget = Budget::new(1000);
        let mut shares: Vec<Share> = (0..100).map(|_| budget.share()).collect();
        assert!(shares.iter_mut().all(|share| share.grow(FREE_LEN)));
        assert!(shares[0].grow(600));
        assert!(!shares[1].grow(600));
        shares.truncate(1);
        assert_eq!(budget.account.spent.load(Ordering::Acquire), 600);
        shares[0].clear();
        assert_eq!(budget.account.spent.load(Ordering::Acquire), 0);
        assert!(shares[0].grow(FREE_LEN + 10));
        assert_eq!(budget.account.spent.load(Ordering::Acquire), 10);
    }

    #[tokio::test]
    async fn who_waits_is_woken_when_something_is_given_back() {
        let budget = Budget::new(1000);
        let mut share = budget.share();
        assert!(budget.has_room(Duration::ZERO).await);
        assert!(share.grow(FREE_LEN + 1000), "all of it is not too much");
        assert!(!budget.has_room(Duration::from_millis(10)).await);
        let waiting = budget.clone();
        let waiting = tokio::spawn(async move { waiting.has_room(Duration::MAX).await });
        tokio::task::yield_now().await;
        drop(share);
        assert!(waiting.await.expect("no panic"));
    }
}
