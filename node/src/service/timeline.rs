//! The times of changes. Log entries have none, because nodes must apply them alike. So each node remembers when it had
//! applied how much of the log.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use hearth_storage::Revision;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

/// The shortest time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of samples.
const SAMPLE_COUNT_MAX: usize = 8192;

/// A sample is dropped if its neighbours are then still closer together than one in this many parts of their age.
const PRECISION: u32 = 128;

/// The times at which this node had applied its log, since its start.
#[derive(Debug)]
pub(crate) struct Timeline {
    /// The index that was applied at the start. The times of earlier changes are unknown.
    began: u64,
    /// In the order of their indexes.
    samples: Mutex<Vec<Sample>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    applied_index: u64,
    time: SystemTime,
}

impl Timeline {
    /// Creates a timeline that begins at this index.
    pub(crate) fn new(applied_index: u64) -> Self {
        Self {
            began: applied_index,
            samples: Mutex::default(),
        }
    }

    /// Samples the index as it grows.
    pub(crate) async fn keep(&self, mut applied_index: watch::Receiver<u64>) -> Infallible {
        loop {
            let index = *applied_index.borrow_and_update();
            self.add(index, SystemTime::now());
            sleep(SAMPLE_INTERVAL).await;
            if applied_index.changed().await.is_err() {
                // The replica has stopped.
                std::future::pending::<()>().await;
            }
        }
    }

    fn add(&self, applied_index: u64, time: SystemTime) {
        let mut samples = self.samples.lock();
        let last = samples.last().map_or(self.began, |last| last.applied_index);
        if applied_index <= last {
            return;
        }
        samples.push(Sample {
            applied_index,
            time,
        });
        if samples.len() > SAMPLE_COUNT_MAX {
            thin_out(&mut samples, time);
        }
    }

    /// Returns the time at which this node applied a change: a second late at most, or by less than a hundredth of its
    /// age. Returns `None` for a change from before the start.
    pub(crate) fn time_of(&self, revision: Revision) -> Option<SystemTime> {
        if revision.index <= self.began {
            return None;
        }
        let samples = self.samples.lock();
        let next = samples.partition_point(|sample| sample.applied_index < revision.index);
        match samples.get(next) {
            Some(sample) => Some(sample.time),
            // It was applied within the last second.
            None => Some(SystemTime::now()),
        }
    }
}

/// Drops samples, the more the older they are.
fn thin_out(samples: &mut Vec<Sample>, now: SystemTime) {
    let mut kept: Vec<Sample> = Vec::with_capacity(samples.len());
    let mut rest = samples.iter().rev().peekable();
    while let Some(sample) = rest.next() {
        let is_dispensable = match (kept.last(), rest.peek()) {
            (Some(next), Some(before)) => {
                let gap = next.time.duration_since(before.time).unwrap_or_default();
                let age = now.duration_since(next.time).unwrap_or_default();
                gap < age / PRECISION
            }
            _ => false,
        };
        if !is_dispensable {
            kept.push(*sample);
        }
    }
    // A clock that was set back may keep them all.
    kept.truncate(SAMPLE_COUNT_MAX / 2);
    kept.reverse();
    *samples = kept;
}

/// Formats a time as RFC 3339 does, in seconds.
pub(crate) fn rfc3339(time: SystemTime) -> String {
    // The clock of a machine without a battery begins before 1970 at worst.
    humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn a_change_has_the_time_at_which_it_was_first_seen() {
        let timeline = Timeline::new(100);
        timeline.add(100, at(10));
        timeline.add(105, at(20));
        timeline.add(105, at(21));
        timeline.add(200, at(30));
        let time = |index| timeline.time_of(Revision::new(index, 0));
        assert_eq!(time(100), None, "from before the start");
        assert_eq!(time(101), Some(at(20)));
        assert_eq!(time(105), Some(at(20)));
        assert_eq!(time(106), Some(at(30)));
        assert!(time(201) > Some(at(30)), "just now");
    }

    #[test]
    fn years_of_changes_take_little_memory_and_stay_precise() {
        let timeline = Timeline::new(0);
        let end = 3_000_000;
        for second in 1..=end {
            timeline.add(second, at(second));
        }
        assert!(timeline.samples.lock().len() <= SAMPLE_COUNT_MAX);
        for age in (0..end - 1).step_by(997) {
            let changed = end - age;
            let told = timeline.time_of(Revision::new(changed, 0)).expect("known");
            let late = told.duration_since(at(changed)).expect("never early");
            assert!(
                late.as_secs() <= age / 100 + 1,
                "{age} s ago: {late:?} late"
            );
        }
    }

    #[test]
    fn a_clock_that_goes_back_breaks_nothing() {
        let timeline = Timeline::new(0);
        for index in 1..50_000 {
            timeline.add(index, at(1_000_000 - index));
        }
        assert!(timeline.samples.lock().len() <= SAMPLE_COUNT_MAX);
        assert_eq!(
            rfc3339(SystemTime::UNIX_EPOCH - Duration::from_secs(5)),
            "1970-01-01T00:00:00Z"
        );
        assert_eq!(rfc3339(at(1_700_000_000)), "2023-11-14T22:13:20Z");
    }
}
