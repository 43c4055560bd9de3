//! The guard: how far the failures of a round can be trusted.
//!
//! From one node, a network that is cut in front of it and objects that are gone look the same. When most checks of
//! a round fail, the fault is more likely on this node or close to it, so nothing is removed then:
//!
//! | checks | trust | an entry goes when its address has failed |
//! |---|---|---|
//! | at least half succeed, or [`FEW`] at most fail | full | for the grace, in rounds of full trust |
//! | most fail, and something answers | little | for the guard's patience, in rounds of some trust |
//! | most fail, and nothing answers | none | never: the round does not count |
//!
//! An answer is an accepted or a refused connection, or another node. Addresses on this machine answer without a
//! network, so they prove nothing for the others, which are also judged apart. If few fail and nothing answers,
//! there is little trust.
//!
//! Checks are counted by addresses and by names, and most must fail by both counts: a process that dies with most of
//! the names is one failure, and so are a few that die beside one that has most of the names.

use std::time::{Duration, Instant};

use crate::probe::{FEW, Finding, Verdict};
use crate::service::counted;

const REMOVE_NOW: &str =
    "to remove them now, use nsctl remove, or start the nodes with --autoclean-guard off";

/// The trust in the failures of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trust {
    None,
    Little,
    Full,
}

/// The checks of a round in numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tally {
    alive: usize,
    refused: usize,
    silent: usize,
    hindered: usize,
    /// The reason for one of the checks that failed on this node.
    hindrance: Option<&'static str>,
    name_count: usize,
    failed_name_count: usize,
}

impl Tally {
    /// Counts the check of an address with `name_count` names.
    fn add(&mut self, verdict: Verdict, name_count: usize) {
        match verdict {
            Verdict::Alive => self.alive += 1,
            Verdict::Refused => self.refused += 1,
            Verdict::Silent => self.silent += 1,
            Verdict::Hindered(reason) => {
                self.hindered += 1;
                self.hindrance = Some(reason);
            }
            Verdict::Unclear => return,
        }
        self.name_count += name_count;
        if verdict != Verdict::Alive {
            self.failed_name_count += name_count;
        }
    }

    fn failed(&self) -> usize {
        self.refused + self.silent + self.hindered
    }

    /// Returns true if more fail than can be expected to fail at once.
    fn most_fail(&self) -> bool {
        let failed = self.failed();
        failed > FEW && failed > self.alive && 2 * self.failed_name_count > self.name_count
    }

    fn trust(&self, others_answer: bool) -> Trust {
        let answers = self.alive + self.refused > 0;
        match (self.most_fail(), answers) {
            (false, true) => Trust::Full,
            (true, false) if !others_answer => Trust::None,
            _ if self.failed() == 0 => Trust::Full,
            _ => Trust::Little,
        }
    }
}

/// The numbers of a round.
#[derive(Debug, Clone, Default)]
pub(super) struct Tallies {
    all: Tally,
    /// The addresses on other machines.
    far: Tally,
}

impl Tallies {
    /// Counts the check of an address with `name_count` names.
    pub(super) fn add(&mut self, finding: Finding, name_count: usize) {
        self.all.add(finding.verdict, name_count);
        if finding.is_far {
            self.far.add(finding.verdict, name_count);
        }
    }

    /// Returns the trust in the failures of addresses on this machine, and on other machines. `others_answer` is true
    /// if another node on another machine answers.
    pub(super) fn trust(&self, others_answer: bool) -> (Trust, Trust) {
        let near = self.all.trust(others_answer);
        (near, near.min(self.far.trust(others_answer)))
    }

    /// Returns the reason for which nothing is removed, for operators. `None` if most checks succeed.
    pub(super) fn alarm(&self, trust: (Trust, Trust), patience: Duration) -> Option<String> {
        let (tally, kept, place) = match (&self.all, &self.far) {
            (all, _) if all.most_fail() => (all, "nothing", ""),
            (_, far) if far.most_fail() => (far, "no names of other machines", " there"),
            _ => return None,
        };
        let failed = tally.failed();
        let mut causes = Vec::new();
        if tally.silent > 0 {
            causes.push(format!("{} without an answer", tally.silent));
        }
        if tally.refused > 0 {
            causes.push(format!("{} refused", tally.refused));
        }
        if let Some(reason) = tally.hindrance {
            causes.push(format!("{} on this node: {reason}", tally.hindered));
        }
        let way_out = match trust.0.min(trust.1) {
            _ if tally.hindered == failed => {
                "They stay until this node can check them; to remove some now, use nsctl remove"
                    .to_owned()
            }
            Trust::None => format!("Removals resume when another machine answers; {REMOVE_NOW}"),
            _ => format!("Names that stay unreachable go after {patience:?}; {REMOVE_NOW}"),
        };
        Some(format!(
            "autoclean removes {kept}, because {failed} of {} addresses{place} fail ({}), with {} of {}: \
             check the network, the name resolution and the limit of open files of this node. {way_out}",
            failed + tally.alive,
            causes.join(", "),
            tally.failed_name_count,
            counted(tally.name_count, "name"),
        ))
    }
}

/// The time for which failures have been trusted without interruption.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Trusted {
    fully_since: Option<Instant>,
    since: Option<Instant>,
}

impl Trusted {
    /// Takes the trust of the round that began at `now`.
    pub(super) fn follow(&mut self, trust: Trust, now: Instant) {
        let keep = |since: Option<Instant>, holds: bool| holds.then(|| since.unwrap_or(now));
        self.fully_since = keep(self.fully_since, trust == Trust::Full);
        self.since = keep(self.since, trust >= Trust::Little);
    }

    /// Returns true if an address that has failed since `failed_since` is given up at `now`: after `grace` of full
    /// trust, or after `patience` of some trust.
    pub(super) fn gives_up(
        &self,
        failed_since: Instant,
        now: Instant,
        grace: Duration,
        patience: Duration,
    ) -> bool {
        let lasts = |since: Option<Instant>, wanted| {
            since.is_some_and(|since| now.duration_since(since.max(failed_since)) >= wanted)
        };
        lasts(self.fully_since, grace) || lasts(self.since, patience)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(20);
    const PATIENCE: Duration = Duration::from_secs(600);

    /// Reads checks such as `9 silent far, 1 alive near x20`: numbers of addresses, the last ones with 20 names each.
    fn tallies(text: &str) -> Tallies {
        let mut tallies = Tallies::default();
        for checks in text.split(", ").filter(|checks| !checks.is_empty()) {
            let mut words = checks.split(' ');
            let mut word = || words.next().unwrap_or("x1");
            let address_count: usize = word().parse().unwrap();
            let verdict = match word() {
                "alive" => Verdict::Alive,
                "refused" => Verdict::Refused,
                "silent" => Verdict::Silent,
                "hindered" => Verdict::Hindered("too many open files"),
                _ => Verdict::Unclear,
            };
            let is_far = word() == "far";
            let name_count = word()[1..].parse().unwrap();
            for _ in 0..address_count {
                tallies.add(Finding { verdict, is_far }, name_count);
            }
        }
        tallies
    }

    #[test]
    fn failures_are_trusted_unless_most_checks_fail() {
        use Trust::{Full, Little, None};
        // The trust in failures on this machine and on others, and true if the operator is told.
        for (checks, near, far, is_told) in [
            ("", Full, Full, false),
            // The only program, or one of two, has ended.
            ("1 refused near", Full, Full, false),
            ("2 refused far", Full, Full, false),
            ("1 silent far, 1 alive far", Full, Full, false),
            // A program on this machine proves nothing for the others.
            ("1 silent far", Little, Little, false),
            ("1 silent far, 9 alive near", Full, Little, false),
            ("3 silent far, 9 alive near", Full, None, true),
            // Half of the addresses, and one more.
            ("5 refused near, 5 alive near", Full, Full, false),
            ("6 refused near, 5 alive near", Little, Little, true),
            // A machine with nine of ten programs was switched off.
            ("9 silent far, 1 alive far", Little, Little, true),
            // One process had most of the names, or has them.
            ("1 refused far x99, 3 alive far", Full, Full, false),
            ("9 refused far, 1 alive far x99", Full, Full, false),
            // This node has no files or no network left.
            ("9 hindered far, 1 silent far", None, None, true),
            ("9 hindered far, 1 refused far", Little, Little, true),
            ("9 unclear near, 1 refused near", Full, Full, false),
        ] {
            let tallies = tallies(checks);
            assert_eq!(tallies.trust(false), (near, far), "{checks}");
            // Another node that answers helps where nothing else does.
            let helped = (near.max(Little), far.max(Little));
            assert_eq!(tallies.trust(true), helped, "{checks}");
            let alarm = tallies.alarm((near, far), PATIENCE);
            assert_eq!(alarm.is_some(), is_told, "{checks}: {alarm:?}");
        }
    }

    #[test]
    fn an_alarm_has_the_numbers_and_the_way_out() {
        let tallies = tallies("6 silent far x2, 2 hindered far, 1 refused far, 1 alive far");
        let alarm = tallies.alarm((Trust::Little, Trust::Little), PATIENCE);
        let alarm = alarm.expect("most fail");
        for part in [
            "removes nothing, because 9 of 10 addresses fail",
            "(6 without an answer, 1 refused, 2 on this node: too many open files)",
            "15 of 16 names",
            "go after 600s",
            "--autoclean-guard off",
        ] {
            assert!(alarm.contains(part), "{part}: {alarm}");
        }
        // Without the guard, this node could not check them either.
        let tallies = self::tallies("9 hindered far");
        let alarm = tallies.alarm((Trust::None, Trust::None), PATIENCE);
        assert!(!alarm.expect("all fail").contains("--autoclean-guard"));
    }

    /// Returns the first second at which an address that fails from the start is given up. The trust of the rounds,
    /// one per second, is given from its first second on.
    fn given_up(trust: &[(u64, Trust)]) -> Option<u64> {
        let start = Instant::now();
        let mut trusted = Trusted::default();
        (0..2000).find(|&second| {
            let now = start + Duration::from_secs(second);
            let last = trust.iter().rfind(|(from, _)| *from <= second);
            trusted.follow(last.expect("it begins at 0").1, now);
            trusted.gives_up(start, now, GRACE, PATIENCE)
        })
    }

    #[test]
    fn failures_count_only_while_they_are_trusted() {
        use Trust::{Full, Little, None};
        assert_eq!(given_up(&[(0, Full)]), Some(20));
        assert_eq!(given_up(&[(0, Little)]), Some(600));
        assert_eq!(given_up(&[(0, None)]), Option::None);
        // When a network is back, the machines behind it need not all be.
        assert_eq!(given_up(&[(0, None), (1000, Full)]), Some(1020));
        assert_eq!(given_up(&[(0, None), (1000, Little)]), Some(1600));
        assert_eq!(given_up(&[(0, Full), (19, Little), (30, Full)]), Some(50));
        assert_eq!(given_up(&[(0, Little), (590, Full)]), Some(600));
        assert_eq!(
            given_up(&[(0, Little), (599, None), (610, Little)]),
            Some(1210)
        );
    }
}
