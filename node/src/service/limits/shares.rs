//! A limited number of places, of which each address has a share.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::service::{Host, Peer};

/// The places of one kind, such as those for connections, or pieces of memory. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Shares {
    /// Maximum number of places of clients on other hosts. Clients on this host have as many again, so that an operator
    /// can always look.
    count_max: usize,
    /// Maximum number of places of one address on another host.
    share_max: usize,
    taken: Arc<Mutex<Tally>>,
}

/// The places that clients hold, by their hosts.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The sums of this host and of all others.
    local_count: usize,
    guest_count: usize,
    by_host: HashMap<Option<Host>, usize>,
}

/// The place of one client, or several. Dropping it frees them.
#[derive(Debug)]
pub(crate) struct Place {
    taken: Arc<Mutex<Tally>>,
    count: usize,
    peer: Peer,
}

impl Shares {
    /// Creates `count_max` places, of which one address may have `share_max`.
    pub(crate) fn new(count_max: usize, share_max: usize) -> Self {
        Self {
            count_max,
            share_max,
            taken: Arc::default(),
        }
    }

    /// Takes a place for `peer`. Returns `None` if there is none for it.
    pub(crate) fn take(&self, peer: Peer) -> Option<Place> {
        self.take_many(peer, 1)
    }

    /// Takes `count` places at once for `peer`. Returns `None` if there are not so many for it. None at all
    /// are always free.
    pub(crate) fn take_many(&self, peer: Peer, count: usize) -> Option<Place> {
        let mut taken = self.taken.lock();
        let is_free = if peer.is_on_this_machine() {
            taken.local_count + count <= self.count_max
        } else {
            taken.guest_count + count <= self.count_max && taken.of(peer) + count <= self.share_max
        };
        is_free.then(|| {
            taken.change(peer, |held| held + count);
            let taken = Arc::clone(&self.taken);
            Place { taken, count, peer }
        })
    }
}

impl Tally {
    /// Returns the number of places of the clients on other hosts.
    pub(crate) const fn guest_count(&self) -> usize {
        self.guest_count
    }

    /// Returns the number of places of the host of `peer`.
    pub(crate) fn of(&self, peer: Peer) -> usize {
        self.by_host.get(&peer.host()).copied().unwrap_or_default()
    }

    /// Adds places of `peer`, or takes some away.
    pub(crate) fn change(&mut self, peer: Peer, change: impl Fn(usize) -> usize) {
        match peer.is_on_this_machine() {
            true => self.local_count = change(self.local_count),
            false => self.guest_count = change(self.guest_count),
        }
        match change(self.of(peer)) {
            0 => self.by_host.remove(&peer.host()),
            count => self.by_host.insert(peer.host(), count),
        };
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.change(self.peer, |held| held - self.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Peer {
        Peer::Tcp(std::net::SocketAddr::new(
            text.parse().expect("an address"),
            1,
        ))
    }

    #[test]
    fn one_address_takes_its_share_and_no_more() {
        let shares = Shares::new(3, 2);
        let loud = address("10.0.0.1");
        let first = shares.take(loud).expect("free");
        let _second = shares.take(loud).expect("free");
        assert!(shares.take(loud).is_none(), "its share is used up");
        let _other = shares.take(address("10.0.0.2")).expect("free");
        assert!(shares.take(address("10.0.0.3")).is_none(), "all are taken");
        let _local = shares.take(address("127.0.0.1")).expect("has its own");
        drop(first);
        assert!(shares.take(loud).is_some());
    }

    #[test]
    fn several_places_are_taken_together_or_not_at_all() {
        let shares = Shares::new(8, 4);
        let loud = address("10.0.0.1");
        let most = shares.take_many(loud, 3).expect("free");
        assert!(shares.take_many(loud, 2).is_none(), "only one is left");
        let last = shares.take_many(loud, 1).expect("free");
        let none = shares.take_many(loud, 0).expect("none is always free");
        drop((most, last));
        let all = shares.take_many(loud, 4).expect("free again");
        drop(none);
        assert!(shares.take(loud).is_none(), "its share is used up");
        drop(all);
        assert!(shares.taken.lock().by_host.is_empty());
    }

    #[test]
    fn nothing_stays_behind_when_all_have_left() {
        let shares = Shares::new(4, 4);
        let places: Vec<_> = ["fd00::1", "fd00::2", "::1", "10.0.0.1"]
            .map(|text| shares.take(address(text)))
            .into();
        assert!(places.iter().all(Option::is_some));
        assert_eq!(shares.taken.lock().by_host.len(), 3, "one IPv6 network");
        drop(places);
        let taken = shares.taken.lock();
        assert!(taken.by_host.is_empty());
        assert_eq!((taken.guest_count, taken.local_count), (0, 0));
    }
}
