//! The packages that have numbers and no final reply, and the rules that keep them in order.
//!
//! The state machine executes a session's numbers in any order, so the order is kept here. A leader appends the
//! packages of one connection as they arrive. That leaves three ways for a package to pass an older one:
//!
//! | the older package | rule |
//! |---|---|
//! | has failed, or is in flight to an earlier leader | Nothing is sent until all packages in flight have an answer. Those that have failed then go first, in the order of their numbers. |
//! | has lost a caller, who may go on to a change that replaces it | Nothing newer is sent until it has its final reply. |
//! | is refused by a leader that then takes the newer one | It is not proposed again. |
//!
//! The third rule fails a write, so it has to be rare. But each new leader refuses proposals until a majority has
//! answered it. After a failure, the packages therefore go at one moment and meet the leader in one state. Further
//! ones follow when it has applied one of them.
//!
//! Only the second rule holds without an answer. If the refusal in the third is lost, the package is proposed again,
//! because it looks like one whose reply was lost. Both callers were then still waiting when the newer one was sent.

use std::collections::BTreeMap;

use crate::codec;
use crate::store::receipts::Number;
use crate::window::{Sent, Window};
use crate::write::outcome::Package;

/// The time during which this node knows one leader without a break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reign {
    pub(super) leader: u64,
    /// The number of times that a leader had become known when it began.
    pub(super) change_count: u64,
}

/// The way in which a proposal has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// It has had no effect.
    Refused,
    /// It may have been executed.
    Unanswered,
}

/// A package whose last proposal has failed.
pub(super) struct Failed {
    pub(super) package: Package,
    failure: Failure,
}

struct InFlight {
    package: Package,
    sent: Sent,
}

/// See the module's documentation. A package is filed under the number of its first command.
pub(super) struct Backlog {
    window: Window,
    in_flight: BTreeMap<Number, InFlight>,
    failed: BTreeMap<Number, Failed>,
    /// The reign in which all packages in flight were sent.
    reign: Option<Reign>,
    /// False from a failure until a package is applied while none waits for another proposal.
    is_flowing: bool,
    /// The newest package that is known to be applied.
    newest_applied: Number,
}

impl Backlog {
    pub(super) fn new(window: Window) -> Self {
        Self {
            window,
            in_flight: BTreeMap::new(),
            failed: BTreeMap::new(),
            reign: None,
            is_flowing: true,
            newest_applied: Number::default(),
        }
    }

    /// Returns the window that the packages in flight occupy.
    pub(super) const fn window(&self) -> &Window {
        &self.window
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.failed.is_empty()
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Returns true if packages may be sent in `reign` at this moment.
    pub(super) fn may_send(&self, reign: Reign) -> bool {
        self.in_flight.is_empty() || self.is_flowing && self.reign == Some(reign)
    }

    /// Returns true if a package in flight has lost a caller, so that no other may follow it.
    pub(super) fn is_held_up(&self) -> bool {
        let mut in_flight = self.in_flight.values();
        in_flight.any(|it| it.package.has_lost_a_caller())
    }

    /// Records that `package` is sent in `reign`.
    pub(super) fn add_in_flight(&mut self, package: Package, reign: Reign) {
        let len = package.list.iter().map(codec::numbered_len).sum();
        let sent = self.window.add(len);
        self.reign = Some(reign);
        self.in_flight
            .insert(package.number(), InFlight { package, sent });
    }

    /// Takes out the package in flight whose proposal has ended.
    pub(super) fn take_in_flight(&mut self, number: Number) -> Option<Package> {
        let InFlight { package, sent } = self.in_flight.remove(&number)?;
        self.window.remove(sent);
        Some(package)
    }

    /// Records that the leader has applied a package that was taken out.
    pub(super) fn note_applied(&mut self, package: &Package) {
        self.newest_applied = self.newest_applied.max(package.number());
        self.is_flowing = self.failed.is_empty();
    }

    /// Puts back a package that was taken out.
    pub(super) fn add_failed(&mut self, package: Package, failure: Failure) {
        self.is_flowing = false;
        self.failed
            .insert(package.number(), Failed { package, failure });
    }

    /// Takes out the oldest package that has failed.
    pub(super) fn take_failed(&mut self) -> Option<Failed> {
        self.failed.pop_first().map(|(_, failed)| failed)
    }

    /// Returns true if a package was refused, and a newer one is applied.
    pub(super) fn is_overtaken(&self, failed: &Failed) -> bool {
        failed.failure == Failure::Refused && failed.package.number() < self.newest_applied
    }
}
