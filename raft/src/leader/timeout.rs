//! The time without a sign of life after which a leader counts as lost, derived from the delays of the last seconds.

use std::time::Duration;

use tokio::time::Instant;

/// The timeout without delays. A sudden round trip of 200 ms or one retransmission by TCP fits into it, and an
/// election fits into the rest of half a second.
const TIMEOUT_MIN: Duration = Duration::from_millis(350);

/// The timeout is at least `BASE` plus `MARGIN` times the longest recent delay. A stalled leader needs that long for
/// its first sign of life: it must notice the stall, and then takes up to four round trips to open a connection.
const BASE: Duration = Duration::from_millis(175);
const MARGIN: u32 = 4;

/// A delay counts for at least this long, and for less than twice as long.
const PERIOD: Duration = Duration::from_secs(5);

/// Derives the timeout from delays. Reads no clock.
#[derive(Debug)]
pub(super) struct Timeout {
    max: Duration,
    origin: Instant,
    /// The longest delay in each of two successive periods, with the number of that period since `origin`.
    peaks: [(u64, Duration); 2],
    /// The usual round trip. It follows a shorter one at once, and a longer one slowly.
    pub(super) distance: Duration,
}

impl Timeout {
    /// Creates a timeout that never exceeds `max`.
    pub(super) fn new(max: Duration, now: Instant) -> Self {
        Self {
            max,
            origin: now,
            peaks: Default::default(),
            distance: Duration::ZERO,
        }
    }

    /// Records a round trip, or the time by which a timer was late. A delay beyond the maximum is an outage: no
    /// timeout would have bridged it, so it says nothing about the right one.
    pub(super) fn record(&mut self, delay: Duration, now: Instant) {
        let period = self.period(now);
        let peak = &mut self.peaks[usize::from(period % 2 == 1)];
        if delay <= self.max {
            *peak = (*peak).max((period, delay));
        }
    }

    pub(super) fn record_round_trip(&mut self, delay: Duration, now: Instant) {
        self.distance = delay.min((self.distance * 3 + delay) / 4).min(self.max);
        self.record(delay, now);
    }

    /// Returns the timeout.
    pub(super) fn get(&self, now: Instant) -> Duration {
        self.beyond(Duration::ZERO, now)
    }

    /// Returns the timeout that only the variation of the delays asks for.
    pub(super) fn without_distance(&self, now: Instant) -> Duration {
        self.beyond(self.distance, now)
    }

    fn beyond(&self, usual: Duration, now: Instant) -> Duration {
        let period = self.period(now);
        let recent = self.peaks.iter().filter(|(of, _)| of + 1 >= period);
        let timeouts = recent.map(|&(_, delay)| BASE + delay.saturating_sub(usual) * MARGIN);
        timeouts.fold(TIMEOUT_MIN, Duration::max).min(self.max)
    }

    fn period(&self, now: Instant) -> u64 {
        (now - self.origin).as_secs() / PERIOD.as_secs()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLIS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn the_longest_delay_decides_within_the_limits() {
        let now = Instant::now();
        for (delays, expected) in [
            (&[][..], 350),
            (&[1, 40, 2], 350),
            (&[1, 200, 2], 975),
            (&[300], 1000),
            (&[100, 5000], 575),
        ] {
            let mut timeout = Timeout::new(MILLIS(1000), now);
            for &delay in delays {
                timeout.record(MILLIS(delay), now);
            }
            assert_eq!(timeout.get(now), MILLIS(expected), "{delays:?}");
        }
    }

    #[test]
    fn an_outage_does_not_make_the_distance_exceed_the_limit() {
        let mut timeout = Timeout::new(MILLIS(1000), Instant::now());
        timeout.record_round_trip(MILLIS(600_000), Instant::now());
        assert_eq!(timeout.distance, MILLIS(1000));
    }

    #[test]
    fn a_delay_is_forgotten_after_one_to_two_periods() {
        let origin = Instant::now();
        let at = |millis| origin + MILLIS(millis);
        let mut timeout = Timeout::new(MILLIS(1000), origin);
        timeout.record(MILLIS(200), at(4999));
        timeout.record(MILLIS(100), at(5000));
        assert_eq!(timeout.get(at(9999)), MILLIS(975));
        assert_eq!(timeout.get(at(10_000)), MILLIS(575));
        timeout.record(MILLIS(1), at(10_000));
        assert_eq!(timeout.get(at(14_999)), MILLIS(575));
        assert_eq!(timeout.get(at(15_000)), MILLIS(350));
    }
}
