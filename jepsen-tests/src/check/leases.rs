//! Leases: none expires early, none stays late while a leader stands, and the names of each go in one step.
//!
//! Each lease has one holder and a prefix of its own, which ends with a dot. Lists of all leased names show which
//! leases exist. A lease is *early* if a client knew that it was gone before its duration had passed since the
//! call of any acknowledged grant or renewal. It is *late* if a list has its names after its duration and
//! [`GRACE`] have passed in [steady time](super::steady) since the end of the last one.

use std::collections::BTreeMap;
use std::fmt;

use super::steady::{Steady, WrongRates};
use super::{Verdict, Violation, seconds};
use crate::artifacts::FaultLine;
use crate::history::{Action, Answer, Entry, Nanos, Operation, Outcome, SECOND};

/// The kind of `grant_lease`. Its text has the prefix, a space, and the duration in milliseconds.
pub const GRANT: &str = "grant_lease";

/// The kind of `register` with a lease. Its text is the name.
pub const ATTACH: &str = "leased register";

/// The kind of `renew_lease`. Its text is the prefix.
pub const RENEW: &str = "renew_lease";

/// The kind of `revoke_lease`. Its text is the prefix.
pub const REVOKE: &str = "revoke_lease";

/// The time by which a lease may outlast its duration.
pub const GRACE: Nanos = 2 * SECOND;

/// A renewal that took longer may have been sent twice within the cluster, and the first copy may still arrive.
const RENEWAL_MAX: Nanos = SECOND;

/// The figures of a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Found {
    /// Granted leases.
    pub granted: u64,
    /// Acknowledged renewals.
    pub renewals: u64,
    /// Leases that were seen to expire, while all clocks ran at the right rate.
    pub expired: u64,
    /// Leases that were listed for at least half of their duration in steady time.
    pub timed: u64,
    /// The most steady time for which a lease was listed beyond its duration.
    pub overstay: Nanos,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} leases had {} renewals; {} expired, none early, each in one step; {} were timed under a standing \
             leader, and stayed at most {} too long",
            self.granted,
            self.renewals,
            self.expired,
            self.timed,
            seconds(self.overstay)
        )
    }
}

/// The operations that concern one lease.
#[derive(Debug, Default)]
struct Lease<'a> {
    /// The operations of its holder, in order.
    own: Vec<&'a Operation>,
    /// The lists that have any of its names, in the order of their calls.
    shown: Vec<&'a Operation>,
}

/// Checks all leases. The verdict is undecided unless a lease was renewed, and one expired.
pub fn check(history: &[Operation], faults: &[FaultLine]) -> (Verdict, Found) {
    let mut lists: Vec<&Operation> = history.iter().filter(|it| listed(it).is_some()).collect();
    lists.sort_by_key(|list| list.call);
    let wrong_rates = WrongRates::of(faults);
    let steady = Steady::of(history, &wrong_rates);
    let mut found = Found::default();
    for (prefix, lease) in leases(history, &lists) {
        let Some(duration) = lease.duration() else {
            continue;
        };
        found.granted += 1;
        let gone = lease.first_list_without(prefix, &lists);
        let checked = lease
            .check_one_step(gone)
            .and_then(|()| lease.check_not_early(duration, gone, &wrong_rates, &mut found))
            .and_then(|()| lease.check_not_late(duration, &steady, &mut found));
        if let Err((reason, witnesses)) = checked {
            let evidence = lease.own.iter().copied().chain(witnesses);
            let violation = Violation::new(format!("the lease of {prefix}*"), reason, evidence);
            return (Verdict::Violated(violation), found);
        }
    }
    if found.renewals == 0 || found.expired == 0 {
        let reason = format!("too little happened: {found}");
        return (Verdict::Undecided(reason), found);
    }
    (Verdict::Holds, found)
}

/// A contradiction, with the lists that show it.
type Checked<'a> = Result<(), (String, Vec<&'a Operation>)>;

impl<'a> Lease<'a> {
    fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &'a Operation> {
        let own = self.own.iter().copied();
        own.filter(move |one| one.action.kind() == kind)
    }

    fn acknowledged(&self, kind: &'static str) -> impl Iterator<Item = &'a Operation> {
        let is_done = |one: &&Operation| one.answer().is_some_and(|it| *it != Answer::UnknownLease);
        self.of_kind(kind).filter(is_done)
    }

    fn duration(&self) -> Option<Nanos> {
        let grant = self.acknowledged(GRANT).next()?;
        let (_, millis) = grant.action.text_of(GRANT)?.split_once(' ')?;
        Some(millis.parse::<Nanos>().ok()? * (SECOND / 1_000))
    }

    /// Returns the last acknowledged grant or renewal.
    fn last_extension(&self) -> Option<&'a Operation> {
        let extensions = self.acknowledged(GRANT).chain(self.acknowledged(RENEW));
        extensions.last()
    }

    /// Returns the list that ended first among those that show that the names were removed.
    fn first_list_without(&self, prefix: &str, lists: &[&'a Operation]) -> Option<&'a Operation> {
        let attached = self.acknowledged(ATTACH).next()?.end;
        let mut first: Option<&Operation> = None;
        for &list in &lists[lists.partition_point(|list| list.call < attached)..] {
            if first.is_some_and(|first| first.end <= list.call) {
                break;
            }
            let has_any = listed(list)?.keys().any(|name| name.starts_with(prefix));
            if !has_any && first.is_none_or(|first| list.end < first.end) {
                first = Some(list);
            }
        }
        first
    }

    fn check_one_step(&self, gone: Option<&'a Operation>) -> Checked<'a> {
        let revoked = self.acknowledged(REVOKE).next();
        for &list in &self.shown {
            let before = self.acknowledged(ATTACH).filter(|one| one.end < list.call);
            let mut names = before.filter_map(|one| one.action.text_of(ATTACH));
            if let Some(name) = names.find(|&it| listed(list).is_some_and(|l| !l.contains_key(it)))
            {
                return Err((
                    format!("a list has some of its names, without {name}"),
                    vec![list],
                ));
            }
            if gone.iter().chain(&revoked).any(|it| it.end < list.call) {
                let reason = "a list has its names after they were removed".to_owned();
                return Err((reason, gone.into_iter().chain([list]).collect()));
            }
        }
        let possible = self.acknowledged(ATTACH).count()..=self.of_kind(ATTACH).count();
        match revoked.and_then(Operation::answer) {
            Some(&Answer::Removed(count)) if !possible.clone().any(|it| it as u64 == count) => {
                let reason =
                    format!("its revocation removed {count} names instead of {possible:?}");
                Err((reason, Vec::new()))
            }
            _ => Ok(()),
        }
    }

    fn check_not_early(
        &self,
        duration: Nanos,
        gone: Option<&'a Operation>,
        wrong_rates: &WrongRates,
        found: &mut Found,
    ) -> Checked<'a> {
        found.renewals += self.acknowledged(RENEW).count() as u64;
        let is_refusal = |one: &&Operation| one.answer() == Some(&Answer::UnknownLease);
        let refusals = self.own.iter().copied().filter(is_refusal);
        let known = refusals.chain(gone).map(|one| one.end).min();
        let (Some(known), Some(extension)) = (known, self.last_extension()) else {
            return Ok(());
        };
        let may_be_revoked = self.of_kind(REVOKE).any(|one| {
            one.call < known && !is_refusal(&one) && !matches!(one.outcome, Outcome::Failed(_))
        });
        if may_be_revoked || wrong_rates.overlap(extension.call, known) {
            return Ok(());
        }
        found.expired += 1;
        let Some(early) = (extension.call + duration).checked_sub(known + 1) else {
            return Ok(());
        };
        let reason = format!("it expired at least {} early", seconds(early));
        Err((reason, gone.into_iter().collect()))
    }

    fn check_not_late(&self, duration: Nanos, steady: &Steady, found: &mut Found) -> Checked<'a> {
        // A renewal without an answer may reach the leader at any later time.
        let is_settled =
            |one: &Operation| one.answer().is_some() && one.end - one.call <= RENEWAL_MAX;
        let (Some(extension), Some(&list)) = (self.last_extension(), self.shown.last()) else {
            return Ok(());
        };
        if !self.of_kind(RENEW).all(is_settled) {
            return Ok(());
        }
        let stayed = steady.longest(extension.end, list.call);
        found.timed += u64::from(stayed >= duration / 2);
        let overstay = stayed.saturating_sub(duration);
        found.overstay = found.overstay.max(overstay);
        if overstay <= GRACE {
            return Ok(());
        }
        let reason = format!(
            "it stayed at least {} too long under one leader",
            seconds(overstay)
        );
        Err((reason, vec![list]))
    }
}

/// Groups a history by the prefix of the lease.
fn leases<'a>(history: &'a [Operation], lists: &[&'a Operation]) -> BTreeMap<&'a str, Lease<'a>> {
    let prefix_of = |text: &'a str| text.rfind('.').map(|dot| &text[..=dot]);
    let mut leases: BTreeMap<&str, Lease<'_>> = BTreeMap::new();
    for operation in history {
        if let Action::Other { text, .. } = &operation.action
            && let Some(prefix) = prefix_of(text)
        {
            leases.entry(prefix).or_default().own.push(operation);
        }
    }
    for &list in lists {
        let names = listed(list).into_iter().flat_map(BTreeMap::keys);
        let mut prefixes: Vec<&str> = names.filter_map(|name| prefix_of(name)).collect();
        prefixes.dedup();
        for prefix in prefixes {
            leases.entry(prefix).or_default().shown.push(list);
        }
    }
    leases
}

fn listed(operation: &Operation) -> Option<&BTreeMap<String, Entry>> {
    match operation.answer()? {
        Answer::Entries(entries) => Some(entries),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::steady::tests::{fault, leader};
    use crate::check::tests::{MS, assert_violated, at, entries, failed, ok, unknown};

    const BOTH: &[&str] = &["l.1.a", "l.1.b"];

    fn list(ms: u64, names: &[&str]) -> Operation {
        let prefix = "l.".to_owned();
        at(ms, Action::List { prefix }, entries(names))
    }

    fn renew() -> Action {
        Action::other(RENEW, "l.1.")
    }

    fn revoke() -> Action {
        Action::other(REVOKE, "l.1.")
    }

    /// Returns a lease of 2 s with two names, renewed from 1,000 to 1,500 ms, and more operations.
    fn lease(more: impl IntoIterator<Item = Operation>) -> Vec<Operation> {
        let begin = [
            at(0, Action::other(GRANT, "l.1. 2000"), Answer::Done),
            at(10, Action::other(ATTACH, BOTH[0]), Answer::Done),
            list(20, &BOTH[..1]),
            at(30, Action::other(ATTACH, BOTH[1]), Answer::Done),
            list(40, BOTH),
            ok(1, 1_000 * MS, 1_500 * MS, renew(), Answer::Done),
        ];
        begin.into_iter().chain(more).collect()
    }

    fn verdict(more: impl IntoIterator<Item = Operation>) -> Verdict {
        check(&lease(more), &[]).0
    }

    #[test]
    fn a_history_without_a_renewal_and_an_expiry_is_refused() {
        let mut never_renewed = lease([list(3_000, &[])]);
        never_renewed.retain(|one| one.action != renew());
        let revoked = lease([at(1_600, revoke(), Answer::Removed(2)), list(1_700, &[])]);
        for history in [Vec::new(), lease([]), never_renewed, revoked] {
            assert!(matches!(check(&history, &[]).0, Verdict::Undecided(_)));
        }
    }

    #[test]
    fn the_duration_counts_from_the_call_of_the_last_acknowledged_renewal() {
        assert_eq!(verdict([list(3_000, &[])]), Verdict::Holds);
        let lost = unknown(1, 2_000 * MS, 2_100 * MS, renew());
        assert_eq!(verdict([lost, list(3_000, &[])]), Verdict::Holds);
        assert_violated(verdict([list(2_990, &[])]), "early");
        assert_violated(verdict([at(2_990, renew(), Answer::UnknownLease)]), "early");
        assert_violated(
            verdict([at(2_990, revoke(), Answer::UnknownLease)]),
            "early",
        );
        let revived = at(3_100, renew(), Answer::Done);
        assert_violated(verdict([list(3_000, &[]), revived]), "early");
    }

    #[test]
    fn only_a_possible_revocation_or_a_wrong_rate_excuses_an_early_end() {
        let is_excused = |revocation: Option<Operation>, faults: &[FaultLine]| {
            let history = lease(revocation.into_iter().chain([list(2_000, &[])]));
            !matches!(check(&history, faults).0, Verdict::Violated(_))
        };
        assert!(is_excused(
            Some(unknown(1, 1_600 * MS, 1_700 * MS, revoke())),
            &[]
        ));
        assert!(!is_excused(
            Some(failed(1, 1_600 * MS, 1_700 * MS, revoke())),
            &[]
        ));
        assert!(!is_excused(
            Some(unknown(1, 2_100 * MS, 2_200 * MS, revoke())),
            &[]
        ));
        assert!(is_excused(None, &fault("clock-rate", "", 1_200..1_900)));
        assert!(!is_excused(None, &fault("clock-rate", "", 0..900)));
        assert!(!is_excused(None, &fault("clock-jump", "", 1_200..1_900)));
    }

    #[test]
    fn names_go_together_and_do_not_return() {
        assert_violated(verdict([list(3_000, &BOTH[1..])]), "without l.1.a");
        assert_violated(
            verdict([list(3_000, &[]), list(3_010, BOTH)]),
            "after they were removed",
        );
        let revoked = |count| at(1_600, revoke(), Answer::Removed(count));
        assert_violated(
            verdict([revoked(2), list(1_700, BOTH)]),
            "after they were removed",
        );
        assert_violated(verdict([revoked(1)]), "removed 1 names");
    }

    #[test]
    fn a_lease_is_late_only_under_one_prompt_leader() {
        let stays_until = |ms, more: Vec<Operation>| {
            verdict(more.into_iter().chain([list(ms, BOTH), list(9_500, &[])]))
        };
        let standing = || leader(1, 0..9_000, 100);
        assert_eq!(stays_until(5_500, standing()), Verdict::Holds);
        assert_violated(stays_until(5_700, standing()), "too long");
        let two_leaders = [leader(1, 0..4_000, 100), leader(2, 4_000..9_000, 100)].concat();
        assert_eq!(stays_until(7_900, two_leaders.clone()), Verdict::Holds);
        assert_violated(stays_until(8_200, two_leaders), "too long");
        assert_eq!(stays_until(9_000, leader(1, 0..9_000, 700)), Verdict::Holds);
        let lost = vec![unknown(1, 1_600 * MS, 1_700 * MS, renew())];
        assert_eq!(
            stays_until(9_000, [standing(), lost].concat()),
            Verdict::Holds
        );
    }
}
