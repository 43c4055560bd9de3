//! Linearizability by search: the algorithm of Wing and Gong with the cache of Lowe.
//!
//! An operation takes effect at some moment between its call and its return. An operation without a return
//! takes effect at any moment after its call, or never. The search tries the minimal operations (those that no
//! other operation precedes) in turn and steps the model. It backtracks when it reaches the return of an
//! operation that it has not taken. It tries each pair of taken operations and model state only once, which
//! keeps it short if few operations overlap (Lowe, "Testing for linearizability", 2017).
//!
//! Two rules shorten it further. A read whose answer agrees with the state is taken at once and without
//! alternatives: in any order that has it later, it can be moved to this position. An operation without a
//! return that would not change the state is not taken, because it can still be taken later.
//!
//! A set of taken operations is identified by the exclusive or of one random 128-bit number per operation. In a
//! search of 2^24 sets, two are confused with a probability below 2^-80, and a step costs the same for ten
//! operations as for a hundred thousand.

mod events;

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::history::Nanos;
use events::Events;

/// Limit on the steps of all searches of a checker, in addition to a few steps per operation. The search of a
/// linearizable history takes hardly more than those. Histories with many unknown outcomes and a subtle
/// contradiction may take exponentially many. In a debug build, a step on a group of forty names takes up to 60
/// µs and 2 kB, so a million steps take a minute, and one search takes half a gigabyte.
#[derive(Debug)]
pub struct Budget {
    left: u64,
    of_one: u64,
    spent: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            left: 1_000_000,
            of_one: 250_000,
            spent: 0,
        }
    }
}

impl Budget {
    /// Returns the budget for many short searches.
    pub fn small() -> Self {
        Self {
            left: 200_000,
            of_one: 10_000,
            spent: 0,
        }
    }

    /// The number of steps per operation that do not count against the budget.
    const PER_OPERATION: u64 = 64;

    /// Runs `search` with the steps that one search may take, and deducts those that it took.
    fn spend<T>(&mut self, operations: usize, search: impl FnOnce(&mut u64) -> T) -> T {
        let free = operations as u64 * Self::PER_OPERATION;
        let granted = free + self.left.min(self.of_one);
        let mut left = granted;
        let found = search(&mut left);
        let taken = granted - left;
        self.left -= taken.saturating_sub(free);
        self.spent += taken;
        found
    }

    /// Returns the number of steps that were taken so far.
    pub fn spent(&self) -> u64 {
        self.spent
    }
}

/// A sequential specification of the object under test.
pub trait Model {
    /// Its state.
    type State: Clone + Eq + Hash;
    /// An operation with its answer, if it has one.
    type Step;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `step`, or `None` if its answer is impossible in `state`.
    fn apply(&self, state: &Self::State, step: &Self::Step) -> Option<Self::State>;

    /// Returns true if `step`, with its answer, changes no state.
    fn is_read(&self, step: &Self::Step) -> bool;
}

/// An operation with its times.
#[derive(Debug, Clone)]
pub struct Span<S> {
    /// The time of its call.
    pub call: Nanos,
    /// The time of its return; `None` if it may take effect at any later time, or never.
    pub end: Option<Nanos>,
    /// The operation.
    pub step: S,
}

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// An order explains all answers.
    Linearizable,
    /// No order explains all answers.
    Impossible,
    /// The budget was used up.
    GaveUp,
}

/// A choice of the search.
struct Taken<S> {
    operation: usize,
    before: S,
    /// No alternative needs to be tried.
    is_certain: bool,
}

/// The pairs of taken operations and model states that were tried.
struct Seen<S> {
    bits: Vec<u128>,
    states: HashMap<S, usize>,
    pairs: HashSet<(u128, usize)>,
}

impl<S: Clone + Eq + Hash> Seen<S> {
    fn new(operations: usize) -> Self {
        let mut random = SmallRng::seed_from_u64(operations as u64);
        Self {
            bits: (0..operations).map(|_| random.random()).collect(),
            states: HashMap::new(),
            pairs: HashSet::new(),
        }
    }

    /// Returns true if the pair is new.
    fn insert(&mut self, taken: u128, state: &S) -> bool {
        let next = self.states.len();
        let number = match self.states.get(state) {
            Some(&number) => number,
            None => *self.states.entry(state.clone()).or_insert(next),
        };
        self.pairs.insert((taken, number))
    }
}

/// Searches for an order of `spans` that `model` allows, within `budget`.
pub fn search<M: Model>(model: &M, spans: &[Span<M::Step>], budget: &mut Budget) -> Search {
    budget.spend(spans.len(), |steps_left| {
        search_within(model, spans, steps_left)
    })
}

fn search_within<M: Model>(model: &M, spans: &[Span<M::Step>], steps_left: &mut u64) -> Search {
    let mut events = Events::new(spans);
    let mut returns_left = spans.iter().filter(|span| span.end.is_some()).count();
    let mut state = model.initial();
    let mut taken = 0_u128;
    let mut seen = Seen::new(spans.len());
    let mut stack: Vec<Taken<M::State>> = Vec::new();
    let mut at = events.first();
    while returns_left > 0 {
        // The list contains a return, so the search reaches it before the end of the list.
        let event = events.get(at);
        let operation = event.operation;
        if event.is_call {
            if *steps_left == 0 {
                return Search::GaveUp;
            }
            *steps_left -= 1;
            let has_returned = spans[operation].end.is_some();
            let after = model.apply(&state, &spans[operation].step);
            let Some(after) = after.filter(|after| has_returned || *after != state) else {
                at = event.next;
                continue;
            };
            let is_certain = model.is_read(&spans[operation].step);
            debug_assert!(!is_certain || after == state, "a read that changes a state");
            if seen.insert(taken ^ seen.bits[operation], &after) {
                taken ^= seen.bits[operation];
                stack.push(Taken {
                    operation,
                    before: std::mem::replace(&mut state, after),
                    is_certain,
                });
                events.lift(operation);
                returns_left -= usize::from(has_returned);
                at = events.first();
                continue;
            }
            if !is_certain {
                at = event.next;
                continue;
            }
            // This state was reached before without success.
        }
        // The choices so far do not explain this return: undo the last one.
        loop {
            let Some(last) = stack.pop() else {
                return Search::Impossible;
            };
            state = last.before;
            taken ^= seen.bits[last.operation];
            events.unlift(last.operation);
            returns_left += usize::from(spans[last.operation].end.is_some());
            at = events.after_call(last.operation);
            if !last.is_certain {
                break;
            }
        }
    }
    Search::Linearizable
}

/// Returns the time of the return that makes the history impossible, so that its shortest impossible prefix
/// ends there. `spans` must be impossible as a whole.
pub fn first_impossible<M: Model>(
    model: &M,
    spans: &[Span<M::Step>],
    budget: &mut Budget,
) -> Option<Nanos>
where
    M::Step: Clone,
{
    let mut ends: Vec<Nanos> = spans.iter().filter_map(|span| span.end).collect();
    ends.sort_unstable();
    ends.dedup();
    // Every prefix of a linearizable history is linearizable, which permits a binary search.
    let (mut low, mut high) = (0, ends.len());
    while low < high {
        let middle = low + (high - low) / 2;
        match search(model, &until(spans, ends[middle]), budget) {
            Search::Impossible => high = middle,
            Search::Linearizable => low = middle + 1,
            Search::GaveUp => return None,
        }
    }
    ends.get(low).copied()
}

/// Returns the history as it was known at `time`.
fn until<S: Clone>(spans: &[Span<S>], time: Nanos) -> Vec<Span<S>> {
    let known = spans.iter().filter(|span| span.call <= time);
    // A pending operation may or may not have taken effect; it is never excluded.
    known
        .map(|span| Span {
            end: span.end.filter(|&end| end <= time),
            ..span.clone()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A register that holds a number.
    struct Cell;

    #[derive(Debug, Clone, PartialEq)]
    enum Step {
        Write(u8),
        Read(u8),
    }

    impl Model for Cell {
        type State = u8;
        type Step = Step;

        fn initial(&self) -> u8 {
            0
        }

        fn apply(&self, state: &u8, step: &Step) -> Option<u8> {
            match step {
                Step::Write(value) => Some(*value),
                Step::Read(value) => (value == state).then_some(*state),
            }
        }

        fn is_read(&self, step: &Step) -> bool {
            matches!(step, Step::Read(_))
        }
    }

    fn span(call: Nanos, end: impl Into<Option<Nanos>>, step: Step) -> Span<Step> {
        Span {
            call,
            end: end.into(),
            step,
        }
    }

    fn find(spans: &[Span<Step>]) -> Search {
        search(&Cell, spans, &mut Budget::default())
    }

    #[test]
    fn a_read_of_a_concurrent_write_may_see_either() {
        for seen in [0, 1] {
            let spans = [span(0, 10, Step::Write(1)), span(5, 8, Step::Read(seen))];
            assert_eq!(find(&spans), Search::Linearizable);
        }
        let spans = [span(0, 10, Step::Write(1)), span(5, 8, Step::Read(2))];
        assert_eq!(find(&spans), Search::Impossible);
    }

    #[test]
    fn a_stale_read_is_impossible() {
        let spans = [span(0, 10, Step::Write(1)), span(11, 12, Step::Read(0))];
        assert_eq!(find(&spans), Search::Impossible);
    }

    #[test]
    fn two_readers_agree_on_an_order() {
        let spans = [
            span(0, 100, Step::Write(1)),
            span(0, 100, Step::Write(2)),
            span(10, 20, Step::Read(1)),
            span(30, 40, Step::Read(2)),
            span(50, 60, Step::Read(1)),
        ];
        assert_eq!(find(&spans), Search::Impossible);
        assert_eq!(find(&spans[..4]), Search::Linearizable);
        assert_eq!(
            first_impossible(&Cell, &spans, &mut Budget::default()),
            Some(60)
        );
    }

    #[test]
    fn what_nobody_answered_happens_late_or_never() {
        let lost = span(0, None, Step::Write(1));
        let reads = |values: &[u8]| {
            let mut spans = vec![lost.clone()];
            for (number, &value) in (1..).zip(values) {
                spans.push(span(number * 10, number * 10 + 5, Step::Read(value)));
            }
            find(&spans)
        };
        assert_eq!(reads(&[0, 0, 0]), Search::Linearizable);
        assert_eq!(reads(&[0, 1, 1]), Search::Linearizable);
        assert_eq!(reads(&[0, 1, 0]), Search::Impossible);
    }

    #[test]
    fn a_write_that_changes_nothing_now_may_be_needed_later() {
        let spans = [
            span(1, 6, Step::Write(0)),
            span(1, 1, Step::Write(1)),
            span(7, 7, Step::Read(0)),
        ];
        assert_eq!(find(&spans), Search::Linearizable);
    }

    #[test]
    fn a_search_has_a_limit() {
        // Twenty concurrent writes, followed by a read of another value.
        let mut spans: Vec<_> = (0..20).map(|n| span(0, 100, Step::Write(n))).collect();
        spans.push(span(101, 102, Step::Read(99)));
        let mut budget = Budget {
            left: 1_500,
            of_one: 1_000,
            spent: 0,
        };
        assert_eq!(search(&Cell, &spans, &mut budget), Search::GaveUp);
        assert_eq!(budget.left, 500);
        assert_eq!(search(&Cell, &spans, &mut budget), Search::GaveUp);
        assert_eq!(budget.left, 0);
        // An easy search still succeeds.
        assert_eq!(
            search(&Cell, &spans[..20], &mut budget),
            Search::Linearizable
        );
    }

    /// Tries all orders.
    fn exhaustive(state: u8, spans: &[Span<Step>]) -> bool {
        if spans.iter().all(|span| span.end.is_none()) {
            return true;
        }
        (0..spans.len()).any(|first| {
            let minimal = spans
                .iter()
                .all(|other| other.end.is_none_or(|end| spans[first].call <= end));
            let after = Cell.apply(&state, &spans[first].step);
            let mut rest = spans.to_vec();
            rest.remove(first);
            minimal && after.is_some_and(|after| exhaustive(after, &rest))
        })
    }

    proptest! {
        #[test]
        fn it_agrees_with_trying_all_orders(
            spans in prop::collection::vec(
                (0_u64..12, prop::option::weighted(0.8, 0_u64..6), any::<bool>(), 0_u8..3).prop_map(
                    |(call, len, is_write, value)| {
                        let step = if is_write { Step::Write(value) } else { Step::Read(value) };
                        span(call, len.map(|len| call + len), step)
                    },
                ),
                0..7,
            )
        ) {
            let expected = if exhaustive(0, &spans) { Search::Linearizable } else { Search::Impossible };
            prop_assert_eq!(find(&spans), expected);
        }
    }
}
