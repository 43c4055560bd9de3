//! The entries whose objects are unreachable.

use std::collections::HashMap;
use std::time::Instant;

use hearth_storage::Revision;

use super::Registered;
use crate::probe::Verdict;

/// Maximum number of suspects. More are noted when these have gone.
const SUSPECT_COUNT_MAX: usize = 100_000;

/// The entries whose objects have been unreachable in each of their last checks.
#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// By name. A name that is registered again, even with the same URI, is another entry.
    by_name: HashMap<String, Suspect>,
}

#[derive(Debug)]
struct Suspect {
    revision: Revision,
    failed_since: Instant,
    /// The last time at which the entry was in the registry.
    seen: Instant,
}

impl Suspects {
    /// Takes the verdict on an entry in the round that began at `now`. `None`: there was no time to check it. Returns
    /// the time since which it has been unreachable, if the check failed.
    pub(super) fn note(
        &mut self,
        entry: &Registered,
        verdict: Option<Verdict>,
        now: Instant,
    ) -> Option<Instant> {
        let is_known = |suspect: &&mut Suspect| suspect.revision == entry.revision;
        let known = self.by_name.get_mut(&entry.name).filter(is_known);
        match (verdict, known) {
            (None, Some(suspect)) => {
                suspect.seen = now;
                None
            }
            (Some(verdict), Some(suspect)) if verdict.is_failure() => {
                suspect.seen = now;
                Some(suspect.failed_since)
            }
            (Some(verdict), None) if verdict.is_failure() => {
                let suspect = Suspect {
                    revision: entry.revision,
                    failed_since: now,
                    seen: now,
                };
                if self.by_name.len() < SUSPECT_COUNT_MAX {
                    self.by_name.insert(entry.name.clone(), suspect);
                }
                Some(now)
            }
            // A check that failed on this node proves nothing, neither now nor together with earlier ones.
            _ => {
                self.by_name.remove(&entry.name);
                None
            }
        }
    }

    /// Forgets the entries that were last seen before `time`.
    pub(super) fn forget_unseen_since(&mut self, time: Instant) {
        self.by_name.retain(|_, suspect| suspect.seen >= time);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn registered(index: u64) -> Registered {
        Registered {
            name: "n".to_owned(),
            uri: "PYRO:o@h:1".to_owned(),
            revision: Revision::new(index, 0),
        }
    }

    #[test]
    fn failures_count_from_the_first_one_after_the_last_success() {
        let mut suspects = Suspects::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut note = |index, verdict, seconds| {
            let since = suspects.note(&registered(index), verdict, at(seconds));
            since.map(|since| since.duration_since(start).as_secs())
        };
        let dead = Some(Verdict::Silent);
        assert_eq!(note(1, dead, 0), Some(0));
        assert_eq!(note(1, Some(Verdict::Refused), 3), Some(0));
        // There was no time for a check.
        assert_eq!(note(1, None, 6), None);
        assert_eq!(note(1, dead, 9), Some(0));
        for (verdict, seconds) in [
            (Verdict::Alive, 10),
            (Verdict::Hindered("no network"), 20),
            (Verdict::Unclear, 30),
        ] {
            assert_eq!(note(1, Some(verdict), seconds), None);
            assert_eq!(note(1, dead, seconds + 1), Some(seconds + 1));
        }
        // The same object, registered anew, is another entry.
        assert_eq!(note(2, dead, 40), Some(40));
        assert_eq!(note(2, dead, 43), Some(40));
    }

    #[test]
    fn names_that_are_gone_are_forgotten() {
        let mut suspects = Suspects::default();
        let start = Instant::now();
        let later = start + Duration::from_secs(3);
        suspects.note(&registered(1), Some(Verdict::Silent), start);
        suspects.forget_unseen_since(start);
        assert_eq!(suspects.by_name.len(), 1);
        suspects.note(&registered(1), None, later);
        suspects.forget_unseen_since(later);
        assert_eq!(suspects.by_name.len(), 1);
        suspects.forget_unseen_since(later + Duration::from_secs(3));
        assert!(suspects.by_name.is_empty());
    }
}
