//! Admission of connections: a limited number of slots. Each address may have a share of them, and some are
//! reserved for clients on this host. When no slot is free, the connection that has been idle for longest is
//! closed to make room.
//!
//! Shares and reserved slots protect against a client that opens connections without end: it can shut out only
//! clients with its own address, and never the operator on this host who looks for the cause.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::reason::Reason;
use crate::metrics::Refused;
use crate::pyro::config::FrontConfig;
use crate::service::{Host, Peer, Rate, Tally};

/// Maximum number of slots that are reserved for clients on this host. One in [`KEPT_ONE_IN`] slots is
/// reserved, up to this number.
const KEPT_COUNT_MAX: usize = 64;
const KEPT_ONE_IN: usize = 16;
/// By default, an address may have one in this many slots, but at least [`SHARE_COUNT_MIN`].
const SHARE_ONE_IN: usize = 4;
const SHARE_COUNT_MIN: usize = 64;
/// The option that raises the share.
const SHARE_OPTION: &str = "--max-connections-per-address";
/// Number of the longest idle connections that one scan collects, so that a stream of new clients does not scan
/// all connections for each of them.
const CANDIDATE_COUNT: usize = 256;

/// Value of [`Seat::idle_since`] while a request of the connection is in progress.
const BUSY: u64 = u64::MAX;
/// Value of [`Seat::idle_since`] once the connection has been closed to free its slot.
const GONE: u64 = u64::MAX - 1;

/// The slots of one front end.
#[derive(Debug)]
pub(crate) struct Places {
    count_max: usize,
    /// Maximum number of slots of clients on other hosts.
    guest_count_max: usize,
    share: Share,
    limit_option: String,
    /// The limit on new connections per second.
    rate: Option<Rate>,
    /// Times are in nanoseconds since this instant.
    began: Instant,
    table: Mutex<Table>,
}

/// The limit on the slots of one address.
#[derive(Debug, Clone, Copy)]
struct Share {
    count_max: usize,
    /// True if the share was configured. A configured share applies to all addresses, the default only to other
    /// hosts.
    includes_this_machine: bool,
}

#[derive(Debug, Default)]
struct Table {
    seats: Vec<Option<Arc<Seat>>>,
    /// Indexes of the empty elements of `seats`.
    free: Vec<usize>,
    tally: Tally,
    /// Candidates for closing, of other hosts and of all: the time since which a connection is idle and its
    /// index in `seats`, the longest idle last.
    candidates: [Vec<(u64, usize)>; 2],
}

#[derive(Debug)]
struct Seat {
    peer: Peer,
    idle_since: AtomicU64,
    task: OnceLock<AbortHandle>,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Place {
    places: Arc<Places>,
    index: usize,
    seat: Arc<Seat>,
}

/// The reason why there is no slot. The text is for the client.
#[derive(Debug)]
pub(crate) enum NoPlace {
    /// All slots are taken, and no connection is idle.
    Full { count_max: usize, option: String },
    /// All slots for clients on other hosts are taken, and no such connection is idle.
    FullForGuests { count_max: usize, option: String },
    /// The client's address has used up its share.
    Share { count_max: usize, address: Host },
    /// The client's address connects too often: the whole text.
    TooOften(String),
}

impl fmt::Display for NoPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::TooOften(text) = self {
            return f.write_str(text);
        }
        f.write_str("no free workers: ")?;
        match self {
            Self::Full { count_max, option } => write!(
                f,
                "all {count_max} connections are taken ({option} raises the limit)"
            ),
            Self::FullForGuests { count_max, option } => write!(
                f,
                "all {count_max} connections for other machines are taken ({option} raises the limit)"
            ),
            Self::Share { count_max, address } => write!(
                f,
                "all {count_max} connections of {address} are taken ({SHARE_OPTION} raises the limit)"
            ),
            Self::TooOften(_) => Ok(()),
        }
    }
}

impl NoPlace {
    /// Returns the reason for metrics.
    pub(crate) fn label(&self) -> Refused {
        match self {
            Self::Full { .. } | Self::FullForGuests { .. } => Refused::Full,
            Self::Share { .. } => Refused::Share,
            Self::TooOften(_) => Refused::Rate,
        }
    }

    /// The reason for the log. The text names the option that raises the limit.
    pub(crate) fn reason(&self) -> Reason {
        Reason::new(
            self.to_string(),
            "raise the limit, or find the programs that keep proxies they no longer use: each holds a connection until \
             _pyroRelease() or the end of its `with` block",
        )
    }
}

impl Places {
    pub(crate) fn new(config: &FrontConfig) -> Self {
        let count_max = config.clients.connection_count_max;
        let share = match config.clients.connection_count_per_address_max {
            Some(count_max) => Share {
                count_max,
                includes_this_machine: true,
            },
            None => Share {
                count_max: (count_max / SHARE_ONE_IN).max(SHARE_COUNT_MIN),
                includes_this_machine: false,
            },
        };
        Self {
            count_max,
            guest_count_max: count_max - KEPT_COUNT_MAX.min(count_max / KEPT_ONE_IN),
            share,
            limit_option: config.connection_limit_option.clone(),
            rate: config
                .clients
                .connections_per_second_max
                .map(|count| Rate::new(count, "connections", "--limit-connections")),
            began: Instant::now(),
            table: Mutex::default(),
        }
    }

    /// Returns the number of slots that are taken.
    pub(crate) fn taken_count(&self) -> usize {
        self.table.lock().taken_count()
    }

    /// Takes a slot for `peer`. Also returns the peer whose idle connection was closed for it, if any.
    ///
    /// # Errors
    /// [`NoPlace`] if the address connects too often or has used up its share, or if all slots are taken and no connection is idle.
    pub(crate) fn take(self: &Arc<Self>, peer: Peer) -> Result<(Place, Option<Peer>), NoPlace> {
        if let Some(rate) = &self.rate {
            rate.admit(peer, 1).map_err(NoPlace::TooOften)?;
        }
        let is_guest = !peer.is_on_this_machine();
        let host = peer.host();
        let mut table = self.table.lock();
        if let Some(host) = host
            && (is_guest || self.share.includes_this_machine)
            && table.tally.of(peer) >= self.share.count_max
        {
            return Err(NoPlace::Share {
                count_max: self.share.count_max,
                address: host,
            });
        }
        let is_full_for_guests = is_guest && table.tally.guest_count() >= self.guest_count_max;
        let gone = if is_full_for_guests || table.taken_count() >= self.count_max {
            let gone = table.displace_longest_idle(is_full_for_guests);
            Some(gone.ok_or_else(|| self.full(is_full_for_guests))?)
        } else {
            None
        };
        let seat = Arc::new(Seat {
            peer,
            idle_since: AtomicU64::new(self.now()),
            task: OnceLock::new(),
        });
        let place = Place {
            places: Arc::clone(self),
            index: table.seat(Arc::clone(&seat)),
            seat,
        };
        Ok((place, gone))
    }

    fn full(&self, is_for_guests: bool) -> NoPlace {
        let option = self.limit_option.clone();
        match is_for_guests {
            true => NoPlace::FullForGuests {
                count_max: self.guest_count_max,
                option,
            },
            false => NoPlace::Full {
                count_max: self.count_max,
                option,
            },
        }
    }

    fn now(&self) -> u64 {
        // Overflows after almost six hundred years.
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(GONE - 1)
    }
}

impl Table {
    fn taken_count(&self) -> usize {
        self.seats.len() - self.free.len()
    }

    fn seat(&mut self, seat: Arc<Seat>) -> usize {
        self.tally.change(seat.peer, |held| held + 1);
        match self.free.pop() {
            Some(index) => {
                self.seats[index] = Some(seat);
                index
            }
            None => {
                self.seats.push(Some(seat));
                self.seats.len() - 1
            }
        }
    }

    fn unseat(&mut self, index: usize) {
        let Some(seat) = self.seats[index].take() else {
            return;
        };
        self.free.push(index);
        self.tally.change(seat.peer, |held| held - 1);
    }

    /// Closes the longest idle connection, of clients on other hosts or of all clients, and returns its peer.
    /// Returns `None` if no connection is idle.
    fn displace_longest_idle(&mut self, of_guests: bool) -> Option<Peer> {
        let list = usize::from(!of_guests);
        let mut is_fresh = false;
        loop {
            let Some((since, index)) = self.candidates[list].pop() else {
                if is_fresh {
                    return None;
                }
                is_fresh = true;
                self.candidates[list] = self.longest_idle(of_guests);
                continue;
            };
            // A connection that was active since the scan is no longer the longest idle. All connections
            // outside of the list were idle for less time.
            if let Some(seat) = &self.seats[index]
                && seat.give_way(since)
            {
                let peer = seat.peer;
                self.unseat(index);
                return Some(peer);
            }
        }
    }

    fn longest_idle(&self, of_guests: bool) -> Vec<(u64, usize)> {
        let idle = |(index, seat): (usize, &Option<Arc<Seat>>)| {
            let seat = seat.as_ref()?;
            let since = seat.idle_since.load(Ordering::Acquire);
            let may_go = since < GONE
                && seat.task.get().is_some()
                && !(of_guests && seat.peer.is_on_this_machine());
            may_go.then_some((since, index))
        };
        let mut found: Vec<_> = self.seats.iter().enumerate().filter_map(idle).collect();
        if found.len() > CANDIDATE_COUNT {
            found.select_nth_unstable(CANDIDATE_COUNT);
            found.truncate(CANDIDATE_COUNT);
        }
        found.sort_unstable_by(|a, b| b.cmp(a));
        found
    }
}

impl Seat {
    /// Closes the connection if it is still idle since `since`. Returns true if it was.
    fn give_way(&self, since: u64) -> bool {
        let is_idle = self
            .idle_since
            .compare_exchange(since, GONE, Ordering::AcqRel, Ordering::Acquire)
            .is_ok();
        if is_idle && let Some(task) = self.task.get() {
            task.abort();
        }
        is_idle
    }
}

impl Place {
    /// Returns the key that sets the task of this slot's connection.
    pub(crate) fn key(&self) -> PlaceKey {
        PlaceKey(Arc::clone(&self.seat))
    }

    /// Marks the beginning of a request. Returns false if the connection was closed just before to free its
    /// slot.
    pub(crate) fn begin(&self) -> bool {
        let idle_since = &self.seat.idle_since;
        let since = idle_since.load(Ordering::Acquire);
        since == BUSY
            || idle_since
                .compare_exchange(since, BUSY, Ordering::AcqRel, Ordering::Acquire)
                .is_ok_and(|since| since != GONE)
    }

    /// Marks the connection as idle: all requests are answered, and it waits for the next one.
    pub(crate) fn rest(&self) {
        let idle_since = &self.seat.idle_since;
        // Only the task of this connection leaves the state [`BUSY`].
        if idle_since.load(Ordering::Acquire) == BUSY {
            idle_since.store(self.places.now(), Ordering::Release);
        }
    }
}

/// A slot whose connection has no known task yet.
#[derive(Debug)]
pub(crate) struct PlaceKey(Arc<Seat>);

impl PlaceKey {
    /// Sets the task of the connection. From now on the connection may be closed to free its slot, by aborting
    /// the task.
    pub(crate) fn set_task(self, task: AbortHandle) {
        // A key is used only once, so the task is not set yet.
        let _ = self.0.task.set(task);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut table = self.places.table.lock();
        let is_ours = table.seats[self.index]
            .as_ref()
            .is_some_and(|seat| Arc::ptr_eq(seat, &self.seat));
        if is_ours {
            table.unseat(self.index);
        }
    }
}

#[cfg(test)]
#[path = "places_test.rs"]
mod tests;
