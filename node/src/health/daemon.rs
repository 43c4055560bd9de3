//! The rules for one daemon: what follows from its checks, and when the next one is due. Knows no socket and no clock.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::probe::{Failure, Outcome};
use crate::service::health::Health;

/// Time between a first failed check and the next. It doubles with each further failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The longest time between two checks of a failing daemon, in intervals. It is the time until a return is noticed.
const BACK_OFF_MAX: f64 = 1.25;

/// Maximum number of bytes of one daemon's object ids that other nodes are asked about at once.
pub(super) const DOUBTED_LEN_MAX: usize = 32 << 10;

/// The opinions of the other nodes about a daemon.
#[derive(Debug, Clone, Default)]
pub(super) struct Opinions {
    /// Of the nodes that have answered.
    pub(super) outcomes: Vec<Outcome>,
    /// True if a failure counts only once a second node has seen it.
    pub(super) are_needed: bool,
}

/// The conclusion from a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Judgement {
    /// The marks stay as they are.
    Undecided,
    /// The daemon is healthy.
    Healthy(Objects),
    Unhealthy(Failure),
    Unknown,
}

/// What a check has shown about the objects of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Objects {
    pub(super) gone: BTreeSet<String>,
    /// The objects that the daemon was asked for; `None` for all. The others keep their marks.
    asked: Option<BTreeSet<String>>,
}

impl Objects {
    pub(super) fn has(&self, object: &str) -> bool {
        !self.gone.contains(object) && self.asked.as_ref().is_none_or(|it| it.contains(object))
    }
}

/// The recent checks of one daemon.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// Number of checks in a row in which no node has reached the daemon.
    miss_count: u32,
    /// True if the last check has failed on some node, and none has reached the daemon.
    has_failed: bool,
    /// True if this node has not reached the daemon in the last check.
    is_out_of_reach: bool,
    /// Objects that were missing in the last check, and are not marked.
    doubted: BTreeSet<String>,
    /// True if there were none in the check before.
    has_new_doubts: bool,
}

impl Record {
    /// Creates the record of a daemon that has this state, and that this node has not checked yet.
    pub(super) fn new(state: Health) -> Self {
        Self {
            is_out_of_reach: state == Health::Unhealthy,
            ..Self::default()
        }
    }

    /// Leaves the questions about the daemon's objects to the other nodes, while only they reach it.
    pub(super) fn delegate(&mut self, objects: &BTreeSet<String>) {
        if self.is_out_of_reach && self.miss_count == 0 {
            self.doubted = first_of(objects.clone());
        }
    }

    /// Returns the objects to ask the other nodes about with the next check. `None` if they need not be asked.
    pub(super) fn doubts(&self) -> Option<&BTreeSet<String>> {
        (self.is_out_of_reach || !self.doubted.is_empty()).then_some(&self.doubted)
    }

    pub(super) const fn miss_count(&self) -> u32 {
        self.miss_count
    }

    /// Returns the time from the begin of the last check to that of the next, without jitter.
    pub(super) fn pause(&self, interval: Duration) -> Duration {
        let first = RETRY_PAUSE.min(interval);
        match self.miss_count {
            0 if self.has_new_doubts => first,
            0 => interval,
            count => first
                .saturating_mul(2_u32.saturating_pow(count - 1))
                .min(interval.mul_f64(BACK_OFF_MAX)),
        }
    }

    /// Takes the outcome of this node's check, and the opinions if [`Self::doubts`] had asked for them. `state` is that of
    /// the daemon's mark, and `is_marked` tells the objects that are marked as missing.
    pub(super) fn judge(
        &mut self,
        own: Outcome,
        opinions: Option<Opinions>,
        state: Health,
        is_marked: impl Fn(&str) -> bool,
    ) -> Judgement {
        let doubted = std::mem::take(&mut self.doubted);
        let had_failed = std::mem::take(&mut self.has_failed);
        self.is_out_of_reach = !matches!(own, Outcome::Alive(_));
        self.has_new_doubts = false;
        let others = opinions.as_ref().map_or(&[][..], |it| &it.outcomes);
        let are_needed = opinions.as_ref().is_none_or(|it| it.are_needed);
        let reached = others.iter().filter_map(|outcome| match outcome {
            Outcome::Alive(missing) => Some(missing),
            _ => None,
        });
        let is_reached = reached.clone().next().is_some();
        if let Outcome::Alive(missing) = own {
            let is_confirmed = |object: &String| {
                doubted.contains(object)
                    && (is_reached || !are_needed)
                    && reached.clone().all(|it| it.contains(object))
            };
            let (gone, unproven) = missing
                .into_iter()
                .partition(|it| is_marked(it) || is_confirmed(it));
            self.miss_count = 0;
            self.doubted = first_of(unproven);
            self.has_new_doubts = self.doubted.is_disjoint(&doubted) && !self.doubted.is_empty();
            return Judgement::Healthy(Objects { gone, asked: None });
        }
        if is_reached {
            self.miss_count = 0;
            let is_gone = |object: &String| {
                reached.clone().all(|missing| missing.contains(object))
                    && (is_marked(object) || reached.clone().count() > 1)
            };
            return Judgement::Healthy(Objects {
                gone: doubted.iter().filter(|it| is_gone(it)).cloned().collect(),
                asked: Some(doubted),
            });
        }
        self.miss_count = self.miss_count.saturating_add(1);
        let failure_of = |outcome: &Outcome| match outcome {
            // A socket file that was never there may be on another machine.
            Outcome::Failed(Failure::NoFile) if state == Health::Unknown => None,
            Outcome::Failed(failure) => Some(*failure),
            _ => None,
        };
        let failures: Vec<Failure> = [&own]
            .into_iter()
            .chain(others)
            .filter_map(failure_of)
            .collect();
        self.has_failed = !failures.is_empty();
        match failures.first() {
            _ if self.miss_count < 2 => Judgement::Undecided,
            None if had_failed => Judgement::Undecided,
            None => Judgement::Unknown,
            Some(_) if !had_failed || state == Health::Unhealthy => Judgement::Undecided,
            Some(failure) if failures.len() > usize::from(are_needed) => {
                Judgement::Unhealthy(*failure)
            }
            // No other node has answered. If one has, it cannot check the address.
            Some(_) if others.is_empty() => Judgement::Undecided,
            Some(_) => Judgement::Unknown,
        }
    }
}

/// Returns the first of `objects`, up to [`DOUBTED_LEN_MAX`].
fn first_of(objects: BTreeSet<String>) -> BTreeSet<String> {
    let mut len = 0;
    let fits = |object: &String| {
        len += object.len();
        len <= DOUBTED_LEN_MAX
    };
    objects.into_iter().take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads an outcome: alive, alive without the object `o` (`m`), refused, no file (`f`), or unknown.
    fn outcome(letter: char) -> Outcome {
        match letter {
            'a' => Outcome::Alive(BTreeSet::new()),
            'm' => Outcome::Alive(["o".to_owned()].into()),
            'r' => Outcome::Failed(Failure::Refused),
            'f' => Outcome::Failed(Failure::NoFile),
            _ => Outcome::Unknown,
        }
    }

    /// Returns the state after each of `checks`: healthy, unhealthy, unknown (`?`), or healthy without the object (`m`).
    /// A check has a letter for each voter, this node's first; `-` is a node that does not answer.
    fn states(checks: &str) -> String {
        let (mut record, mut state, mut is_marked) = (Record::default(), Health::Unknown, false);
        let judge = |check: &str| {
            let mut outcomes: Vec<_> = check.chars().filter(|it| *it != '-').map(outcome).collect();
            let (own, are_needed) = (outcomes.remove(0), check.len() > 1);
            record.delegate(&["o".to_owned()].into());
            let opinions = record.doubts().map(|_| Opinions {
                outcomes,
                are_needed,
            });
            match record.judge(own, opinions, state, |_| is_marked) {
                Judgement::Undecided => {}
                Judgement::Healthy(objects) => {
                    state = Health::Healthy;
                    is_marked = objects.gone.contains("o") || is_marked && !objects.has("o");
                }
                Judgement::Unhealthy(_) => state = Health::Unhealthy,
                Judgement::Unknown => state = Health::Unknown,
            }
            match state {
                Health::Healthy if is_marked => 'm',
                Health::Healthy => 'h',
                Health::Unhealthy => 'u',
                Health::Unknown => '?',
            }
        };
        checks.split(' ').map(judge).collect()
    }

    #[test]
    fn a_daemon_turns_unhealthy_after_two_failures_that_a_second_node_confirms() {
        for (checks, expected) in [
            ("a r a r r r a", "hhhhuuh"),
            ("r r", "?u"),
            ("aaa rrr rrr rr- r-- aaa", "hhuuuh"),
            ("aaa rr- rr-", "hhu"),
            // Nobody confirms.
            ("aaa r-- r-- r--", "hhhh"),
            // Any node that reaches it counts, also for a return, and its first failure is not enough.
            ("aaa rra rra rra rrr rrr rra", "hhhhhuh"),
            // This node cannot check it; the others can, or cannot either.
            ("aaa ?aa ?aa ?rr ?rr", "hhhhu"),
            ("a ? ? r r ? ?", "hh??uu?"),
            // One check without a result does not bring it back.
            ("r r ? r r", "?uuuu"),
            ("aaa r?? r??", "hh?"),
            ("f f f a f f", "???hhu"),
        ] {
            assert_eq!(states(checks), expected, "{checks}");
        }
    }

    #[test]
    fn an_object_is_missing_by_the_same_rules() {
        for (checks, expected) in [
            ("a m a m m m a", "hhhhmmh"),
            ("mmm mmm mmm aaa", "hmmh"),
            ("mmm mma m-- mrr mm-", "hhhhm"),
            // Only the other nodes reach the daemon.
            ("aaa ?mm ?mm ?mm ?m- ?ma ?m-", "hhhmmhh"),
            // This node loses its way to the daemon. The first question to the others names no object.
            ("mmm mmm rrm rrm rrm rra", "hmmmmh"),
        ] {
            assert_eq!(states(checks), expected, "{checks}");
        }
    }

    #[test]
    fn checks_of_a_failing_daemon_back_off_to_little_more_than_the_interval() {
        let (mut record, interval) = (Record::default(), Duration::from_secs(5));
        let mut pause = |letter| {
            record.judge(outcome(letter), None, Health::Healthy, |_| false);
            record.pause(interval).as_secs_f64()
        };
        let pauses: Vec<f64> = "arrrrramm".chars().map(&mut pause).collect();
        assert_eq!(pauses, [5.0, 1.0, 2.0, 4.0, 6.25, 6.25, 5.0, 1.0, 5.0]);
        assert_eq!((0..100).map(|_| pause('r')).last(), Some(6.25));
    }
}
