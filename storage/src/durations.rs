//! Counts of durations, for metrics.
//!
//! The caller measures: this crate knows no clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of the buckets, ascending. One more bucket has everything above the last bound. An alert can compare a
/// quantile only with one of these: Prometheus interpolates between them.
const BOUNDS: [Duration; 13] = [
    Duration::from_micros(100),
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_micros(2500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_millis(2500),
    Duration::from_secs(10),
    Duration::from_secs(60),
];

const BUCKET_COUNT: usize = BOUNDS.len() + 1;

/// The upper bounds of the buckets of [`DurationCounts`], whose number is fixed. A [`Histogram`] has these and more.
pub const DURATION_BOUNDS: [Duration; 12] = {
    let [a, b, c, d, e, f, g, h, _, i, j, k, l] = BOUNDS;
    [a, b, c, d, e, f, g, h, i, j, k, l]
};

/// Counts durations in buckets. Many threads may add to it at once, without a lock.
#[derive(Debug, Default)]
pub struct Durations {
    buckets: [AtomicU64; BUCKET_COUNT],
    sum_nanos: AtomicU64,
}

/// The counts of [`Durations`] at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Histogram {
    buckets: [u64; BUCKET_COUNT],
    sum: Duration,
}

/// A [`Histogram`] with the buckets of [`DURATION_BOUNDS`], and one for everything above them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DurationCounts {
    /// The number of durations in each bucket, each counted in one bucket only.
    pub buckets: [u64; DURATION_BOUNDS.len() + 1],
    /// The sum of all durations.
    pub sum: Duration,
}

impl Durations {
    /// Counts a duration.
    pub fn add(&self, duration: Duration) {
        let bound = BOUNDS.iter().position(|bound| duration <= *bound);
        self.buckets[bound.unwrap_or(BOUNDS.len())].fetch_add(1, Ordering::Relaxed);
        // Overflows after almost six hundred years of work.
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.sum_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Returns the present counts.
    pub fn histogram(&self) -> Histogram {
        Histogram {
            buckets: std::array::from_fn(|index| self.buckets[index].load(Ordering::Relaxed)),
            sum: Duration::from_nanos(self.sum_nanos.load(Ordering::Relaxed)),
        }
    }

    /// Returns the present counts, in the buckets of [`DURATION_BOUNDS`].
    pub fn counts(&self) -> DurationCounts {
        self.histogram().into()
    }
}

impl Histogram {
    /// Returns the upper bound of each bucket, ascending, with the number of durations that it alone has. The last bucket
    /// has no bound.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        BOUNDS.map(Some).into_iter().chain([None]).zip(self.buckets)
    }

    /// Returns the sum of all durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

impl From<Histogram> for DurationCounts {
    fn from(histogram: Histogram) -> Self {
        let mut buckets = [0; DURATION_BOUNDS.len() + 1];
        for (bound, count) in histogram.buckets() {
            let bound = bound.unwrap_or(Duration::MAX);
            buckets[DURATION_BOUNDS.partition_point(|&own| own < bound)] += count;
        }
        let sum = histogram.sum;
        Self { buckets, sum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_below_the_next_bound() {
        assert!(BOUNDS.is_sorted());
        let durations = Durations::default();
        for duration in [
            Duration::ZERO,
            DURATION_BOUNDS[0],
            DURATION_BOUNDS[0] + Duration::from_nanos(1),
            Duration::from_secs(61),
        ] {
            durations.add(duration);
        }
        let counts = durations.counts();
        assert_eq!(counts.buckets[..3], [2, 1, 0]);
        assert_eq!(counts.buckets[DURATION_BOUNDS.len()], 1);
        assert_eq!(counts.buckets.iter().sum::<u64>(), 4);
        let sum = Duration::from_secs(61) + 2 * DURATION_BOUNDS[0] + Duration::from_nanos(1);
        assert_eq!(counts.sum, sum);
    }

    #[test]
    fn the_fixed_buckets_have_the_counts_of_those_between_them() {
        let durations = Durations::default();
        durations.add(Duration::from_millis(101));
        durations.add(Duration::from_millis(251));
        let histogram = durations.histogram();
        let used: Vec<_> = histogram
            .buckets()
            .filter(|(_, count)| *count > 0)
            .collect();
        let upto = |millis| (Some(Duration::from_millis(millis)), 1);
        assert_eq!(used, [upto(250), upto(500)]);
        assert_eq!(DURATION_BOUNDS[8], Duration::from_millis(500));
        assert_eq!(durations.counts().buckets[7..10], [0, 2, 0]);
    }
}
