//! Elections: one holder at a time, and tokens that grow from holder to holder.
//!
//! A contender records each of its terms as an operation, which lasts from the first to the last moment at which
//! it saw that `lost` was unset.

use std::collections::BTreeSet;

use super::steady::WrongRates;
use super::{Verdict, Violation, seconds};
use crate::artifacts::FaultLine;
use crate::history::{Answer, Nanos, Operation, SECOND};

/// The kind of a term. Its text is the contender's generation of Pyro, and its answer the token.
pub const HOLD: &str = "hold";

/// The duration of the contenders' leases.
pub const TTL: Nanos = 3 * SECOND;

/// Checks all terms, and describes them. The verdict is undecided unless both generations of Pyro had one.
pub fn check(history: &[Operation], faults: &[FaultLine]) -> (Verdict, String) {
    let mut terms: Vec<(&Operation, u128)> = history.iter().filter_map(with_token).collect();
    terms.sort_by_key(|(term, _)| term.call);
    let families = terms.iter().map(|(term, _)| term.action.text_of(HOLD));
    let family_count = families.collect::<BTreeSet<_>>().len();
    let text = format!(
        "{} terms of {family_count} generations of Pyro",
        terms.len()
    );
    let wrong_rates = WrongRates::of(faults);
    // The term that ended last among those that have begun.
    let mut longest: Option<&Operation> = None;
    for (&(before, old), &(term, new)) in terms.iter().zip(terms.iter().skip(1)) {
        let holder = longest.filter(|it| it.end > before.end).unwrap_or(before);
        longest = Some(holder);
        // A leader with a fast clock ends a lease before its holder can know.
        let is_excused = || wrong_rates.overlap(term.call.saturating_sub(TTL), term.call);
        let (reason, other) = if new <= old {
            (format!("its token {new} follows {old}"), before)
        } else if term.call < holder.end && !is_excused() {
            let overlap = seconds(holder.end - term.call);
            let reason = format!("it entered {overlap} before client {} lost", holder.client);
            (reason, holder)
        } else {
            continue;
        };
        let violation = Violation::new(format!("client {}", term.client), reason, [other, term]);
        return (Verdict::Violated(violation), text);
    }
    if family_count < 2 {
        return (
            Verdict::Undecided(format!("too little happened: {text}")),
            text,
        );
    }
    (Verdict::Holds, text)
}

fn with_token(operation: &Operation) -> Option<(&Operation, u128)> {
    match operation.answer()? {
        Answer::Text(token) => Some((operation, token.parse().ok()?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::check::steady::tests::fault;
    use crate::check::tests::{MS, assert_violated, ok};
    use crate::history::Action;

    fn term(client: u32, ms: Range<u64>, token: u128) -> Operation {
        let action = Action::other(HOLD, format!("Pyro{}", 4 + client % 2));
        let token = Answer::Text(token.to_string());
        ok(client, ms.start * MS, ms.end * MS, action, token)
    }

    #[test]
    fn a_history_without_both_generations_is_refused() {
        for history in [vec![], vec![term(0, 0..1, 1), term(2, 2..3, 2)]] {
            assert!(matches!(check(&history, &[]).0, Verdict::Undecided(_)));
        }
    }

    #[test]
    fn tokens_grow_in_the_order_of_the_terms() {
        let after = |old, new| check(&[term(1, 20..30, new), term(0, 0..10, old)], &[]).0;
        assert_eq!(after(9, 1 << 70), Verdict::Holds);
        assert_violated(after(9, 9), "token 9 follows 9");
        assert_violated(after(10, 9), "token 9 follows 10");
    }

    #[test]
    fn two_holders_at_once_are_excused_only_by_a_wrong_rate() {
        let history = [
            term(0, 0..9_000, 1),
            term(1, 1_000..1_100, 2),
            term(2, 8_000..8_100, 3),
        ];
        let rate = fault("clock-rate", "", 0..900);
        assert_violated(check(&history[..2], &[]).0, "before client 0 lost");
        assert_eq!(check(&history[..2], &rate).0, Verdict::Holds);
        assert_violated(check(&history, &rate).0, "1.000 s before client 0 lost");
    }
}
