//! The requests that are in flight to one receiver, and when the next one may follow.
//!
//! A plain limit lets a burst fill the window, and the next request then waits for a whole round trip or sync. So only the
//! first few go at once. Later ones keep a distance, which grows as the window fills, and work gathers into larger
//! requests meanwhile. Under steady load half of the window is in use, spread evenly over the time of a response.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The least distance between paced requests. On fast links, smaller requests would only cost CPU time.
const SPACING_MIN: Duration = Duration::from_millis(1);

/// A request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sent {
    at: Instant,
    len: usize,
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Window {
    burst_count: usize,
    count_max: usize,
    sent: VecDeque<Sent>,
    len: usize,
}

impl Window {
    /// Returns a window for `count_max` requests, of which `burst_count` go at once.
    pub(crate) const fn new(burst_count: usize, count_max: usize) -> Self {
        Self {
            burst_count,
            count_max,
            sent: VecDeque::new(),
            len: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    pub(crate) fn count(&self) -> usize {
        self.sent.len()
    }

    /// Returns the bytes in flight.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the time from which the next request may be sent, or `None` if it must wait for a response. The last request
    /// may exceed `len_max` bytes, and an empty window is always open. `spacing` is the distance that the link needs.
    pub(crate) fn opens_at(
        &self,
        now: Instant,
        len_max: usize,
        mut spacing: Duration,
    ) -> Option<Instant> {
        let Some((oldest, newest)) = self.sent.front().zip(self.sent.back()) else {
            return Some(now);
        };
        if self.sent.len() >= self.count_max || self.len >= len_max {
            return None;
        }
        if self.sent.len() >= self.burst_count {
            let room = u32::try_from(self.count_max - self.sent.len()).unwrap_or(u32::MAX);
            spacing = spacing.max(SPACING_MIN).max((newest.at - oldest.at) / room);
        }
        Some(match spacing < SPACING_MIN {
            true => now,
            false => now.max(newest.at + spacing),
        })
    }

    /// Records a request of `len` bytes.
    pub(crate) fn add(&mut self, len: usize) -> Sent {
        let at = Instant::now();
        self.len += len;
        self.sent.push_back(Sent { at, len });
        Sent { at, len }
    }

    /// Records the response to a request.
    pub(crate) fn remove(&mut self, sent: Sent) {
        if let Some(position) = self.sent.iter().position(|it| *it == sent) {
            self.sent.remove(position);
            self.len -= sent.len;
        }
    }
}
