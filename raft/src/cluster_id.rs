//! The id of a cluster, and the range of revisions that follows from it.
//!
//! ```text
//! 40 random bits, SUCCESSOR_MARK or other bits (12), the start of the range in steps of 1000 (44 bits), TIMED_MARK (32 bits)
//! ```
//! The range starts at the time of the founding, in microseconds since 1970. No log grows that fast, so the revisions of a
//! registry are above those of its predecessors.
//!
//! [`SUCCESSOR_MARK`] says that the cluster came from a restore or a recovery. Up to release 0.8.0 those bits were random.
//!
//! Older ids keep their range, or their nodes would disagree during an upgrade: 96 random bits and [`RANDOM_MARK`] have a
//! random one, and the 128 random bits of releases up to f65d5bb start at 0.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

const TIMED_MARK: u32 = 0x6865_6174;
const SUCCESSOR_MARK: u128 = 0xfff << 76;
const TIMED_STEP: u64 = 1000;
const TIMED_MASK: u64 = (1 << 44) - 1;

/// The latest start that a clock can give, in the year 2223. JavaScript can still count with the range.
const CLOCK_MAX: u64 = 8_000_000_000_000_000;

/// The least distance from the last known revision of a predecessor to the start of a range.
const DISTANCE_MIN: u64 = 10_000;

/// The distance if the clock is wrong. It exceeds the number of log entries that a restore or a recovery can lose.
const DISTANCE_WITHOUT_CLOCK: u64 = 10_000_000_000;

const RANDOM_MARK: u32 = 0x6865_6172;
const RANDOM_STEP: u64 = 1_000_000;
const RANDOM_STEPS: std::ops::Range<u64> = 100_000..1_000_000;

static IS_CLOCK_STOPPED: AtomicBool = AtomicBool::new(false);

/// Makes the ids of all clusters that this process founds from now on independent of the time. For a simulation, whose
/// runs must repeat exactly.
pub fn stop_wall_clock() {
    IS_CLOCK_STOPPED.store(true, Ordering::Relaxed);
}

/// Returns the id of a new cluster.
pub(crate) fn random() -> u128 {
    with_base(clock()) & !(1 << SUCCESSOR_MARK.trailing_zeros())
}

/// Returns the id of a cluster that continues the log of the cluster `predecessor` behind `last_index`.
pub(crate) fn succeeding(predecessor: u128, last_index: u64) -> u128 {
    with_base(base_after(predecessor, last_index, clock())) | SUCCESSOR_MARK
}

/// Returns true for an id from [`succeeding`], and for one in 4096 of those that earlier releases have made.
pub(crate) const fn has_predecessor(cluster_id: u128) -> bool {
    cluster_id & SUCCESSOR_MARK == SUCCESSOR_MARK
}

fn base_after(predecessor: u128, last_index: u64, now: u64) -> u64 {
    let last = revision_base(predecessor).saturating_add(last_index);
    match now.saturating_sub(last) {
        DISTANCE_MIN.. => now,
        _ => last.saturating_add(DISTANCE_WITHOUT_CLOCK),
    }
}

/// Returns the microseconds since 1970.
pub(crate) fn clock() -> u64 {
    if IS_CLOCK_STOPPED.load(Ordering::Relaxed) {
        return 0;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = u64::try_from(now.unwrap_or_default().as_micros());
    now.unwrap_or(u64::MAX).min(CLOCK_MAX)
}

fn with_base(base: u64) -> u128 {
    let steps = (base / TIMED_STEP).min(TIMED_MASK);
    u128::from(rand::random::<u64>()) << 76 | u128::from(steps) << 32 | u128::from(TIMED_MARK)
}

/// Returns the number that clients see added to the log index in each revision of this cluster, so that the revisions of
/// a registry differ from those of its predecessor. It is 0 for a cluster that an earlier release has founded.
pub fn revision_base(cluster_id: u128) -> u64 {
    match cluster_id as u32 {
        TIMED_MARK => ((cluster_id >> 32) as u64 & TIMED_MASK) * TIMED_STEP,
        RANDOM_MARK => {
            let step = (cluster_id >> 64) as u64 % (RANDOM_STEPS.end - RANDOM_STEPS.start);
            (RANDOM_STEPS.start + step) * RANDOM_STEP
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_versions_agree_on_the_range_of_an_id() {
        assert_eq!(revision_base(0xf << 76 | 0x7_6865_6174), 7000);
        assert_eq!(revision_base(0x7_0000_0000_6865_6172), 100_007_000_000);
        assert_eq!(revision_base(0x7_0000_0000_6865_6173), 0);
    }

    #[test]
    fn an_id_tells_a_successor_from_a_new_cluster() {
        for _ in 0..20_000 {
            let id = random();
            assert!(!has_predecessor(id) && has_predecessor(succeeding(id, 50)));
        }
    }

    #[test]
    fn a_range_is_above_that_of_its_predecessor_whatever_the_clock_says() {
        let (before, id) = (clock(), random());
        let base = revision_base(id);
        assert!(base + TIMED_STEP > before && base <= clock());
        assert_eq!(base_after(id, 50, base + 1_000_000), base + 1_000_000);
        for now in [0, base, base + 50] {
            let next = revision_base(with_base(base_after(id, 50, now)));
            assert!(next > base + 1_000_000_000, "{now}");
        }
    }
}
