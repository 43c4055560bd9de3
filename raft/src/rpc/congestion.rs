//! Tells a link that is full from one that is only long, or that leads to a slow disk.
//!
//! Many small requests take about three times the bytes of few large ones. That is free until the link is full, and from
//! then on they only wait for each other. So while requests overlap, a timed ping goes with them now and then. A ping needs
//! no sync, so what it takes beyond the shortest recent one is a queue. Requests then keep a distance, which drains that
//! queue, and which fades again. A ping that stays unanswered for long is the first sign of a partition.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The id of the timed ping. No request reaches it, and it is no receipt.
pub(super) const PING_ID: u64 = 1 << 62;

/// The pause between a pong and the next ping.
const PING_PAUSE: Duration = Duration::from_millis(10);

/// The time for which a round trip is remembered, and the time without overlapping requests after which none is.
const MEMORY_DURATION: Duration = Duration::from_secs(3);
const QUIET_DURATION: Duration = Duration::from_secs(1);

/// A queue delays so many pings in a row by more than this, plus an eighth of the round trip. Less is jitter.
const LATE_COUNT: usize = 3;
const JITTER_MAX: Duration = Duration::from_millis(10);

/// A link is silent while its ping is unanswered for this long, plus twice the longest recent round trip.
const SILENCE_MIN: Duration = Duration::from_millis(50);

/// The distance is this multiple of the queue, up to the time of 2 kB on the slowest link that is supported.
const SPACING_PER_QUEUE: u32 = 3;
pub(crate) const SPACING_MAX: Duration = Duration::from_millis(64);

/// What the pings of one connection have shown.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    /// The time of the ping that is under way.
    pinged: Option<Instant>,
    /// The recent pongs, each with its round trip.
    pongs: VecDeque<(Instant, Duration)>,
    /// The longest of these round trips. It outlasts a quiet time.
    longest: Duration,
    /// The distance that the last queue has called for, and since when.
    spacing: Option<(Instant, Duration)>,
}

impl Congestion {
    /// Returns true if a ping is due, which the caller must then send.
    pub(super) fn begin_ping(&mut self) -> bool {
        let pause = self.pongs.back().map_or(Duration::MAX, |it| it.0.elapsed());
        if self.pinged.is_some() || pause < PING_PAUSE {
            return false;
        }
        if pause > QUIET_DURATION {
            self.pongs.clear();
        }
        self.pinged = Some(Instant::now());
        true
    }

    pub(super) fn end_ping(&mut self) {
        let Some(pinged) = self.pinged.take() else {
            return;
        };
        let now = Instant::now();
        self.pongs.retain(|(at, _)| now - *at < MEMORY_DURATION);
        self.pongs.push_back((now, now - pinged));
        self.longest = self.pongs.iter().map(|it| it.1).max().unwrap_or_default();
        let shortest_of = |count| {
            let latest = self.pongs.iter().rev().take(count);
            latest.map(|it| it.1).min().unwrap_or_default()
        };
        let shortest = shortest_of(usize::MAX);
        let queue = shortest_of(LATE_COUNT).saturating_sub(shortest);
        if queue > JITTER_MAX + shortest / 8 {
            let spacing = (queue * SPACING_PER_QUEUE).clamp(self.spacing(), SPACING_MAX);
            self.spacing = Some((now, spacing));
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.pinged
            .is_some_and(|at| at.elapsed() > SILENCE_MIN + 2 * self.longest)
    }

    /// Returns the distance that overlapping requests should keep. It halves in each second without a queue.
    pub(super) fn spacing(&self) -> Duration {
        self.spacing.map_or(Duration::ZERO, |(since, spacing)| {
            spacing / (1 << since.elapsed().as_secs().min(31))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_rise_of_the_round_trip_is_a_queue() {
        for (round_trips, spacing) in [
            ([400, 440, 450, 430], 0),
            ([1, 500, 90, 2], 0),
            ([1, 20, 16, 30], 45),
            ([5, 100, 300, 600], 64),
        ] {
            let mut link = Congestion::default();
            for millis in round_trips {
                assert!(link.begin_ping() && !link.begin_ping());
                advance(Duration::from_millis(millis)).await;
                link.end_ping();
                advance(PING_PAUSE).await;
            }
            assert_eq!(link.spacing().as_millis(), spacing, "{round_trips:?}");
            advance(Duration::from_secs(60)).await;
            assert_eq!(link.spacing(), Duration::ZERO);
        }
    }
}
