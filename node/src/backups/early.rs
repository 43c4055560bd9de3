//! The extra snapshots of a new registry, which gets most of its names soon after its first snapshot.

use std::time::{Duration, SystemTime};

use super::retention::Saved;

/// The shortest time between two such snapshots.
const GAP_MIN: Duration = Duration::from_secs(60);

/// Doubles the time between snapshots, from the first one with names until it reaches the regular interval.
#[derive(Debug, Default)]
pub(super) struct Early {
    /// The time of the first snapshot with names.
    first: Option<SystemTime>,
}

impl Early {
    /// Continues from the snapshots in the directory. Those of an earlier registry count too: extra ones would displace them.
    pub(super) fn after(saved: &[Saved]) -> Self {
        let first = saved.iter().find(|it| it.name_count > 0).map(|it| it.time);
        Self { first }
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.first.is_some()
    }

    pub(super) fn note(&mut self, time: SystemTime, name_count: u64) {
        self.first = self.first.or((name_count > 0).then_some(time));
    }

    /// Returns the time after the `latest` snapshot from which a changed registry gets another.
    pub(super) fn gap(&self, latest: SystemTime) -> Duration {
        let age = self
            .first
            .and_then(|first| latest.duration_since(first).ok());
        age.unwrap_or_default().max(GAP_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_doubles_once_there_are_names() {
        let (mut early, mut now) = (Early::default(), SystemTime::UNIX_EPOCH);
        let minutes = [0, 0, 0, 5, 5, 5, 0, 5].map(|name_count| {
            early.note(now, name_count);
            let gap = early.gap(now);
            now += gap;
            gap.as_secs() / 60
        });
        assert_eq!(minutes, [1, 1, 1, 1, 1, 2, 4, 8]);
    }
}
