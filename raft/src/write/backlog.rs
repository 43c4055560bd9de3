//! The packages that have numbers and no final reply, and the rules that keep them in order.
//!
//! The state machine executes a session's numbers in any order, so the order is kept here. A leader appends the
//! packages of one connection as they arrive. Two rules keep a package from passing an older one:
//!
//! | the older package | rule |
//! |---|---|
//! | has failed, or is in flight to an earlier leader | Nothing is sent until all packages in flight have an answer. Those that have failed then go first, in the order of their numbers. |
//! | has lost a caller, who may go on to a change that replaces it | No further package is made until its proposal has ended. That caller's commands are not sent again. |
//!
//! Each new leader refuses proposals until a majority has answered it. After a failure, the packages therefore go at one
//! moment, and further ones follow when it has applied one of them.
//!
//! A leader may still refuse one package and take the next. The first is then proposed again, and applied after the second.
//! Failing it instead would fail writes at each hand-over. By the second rule, both callers were waiting at the same time.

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

struct InFlight {
    package: Package,
    sent: Sent,
}

/// See the module's documentation. A package is filed under the number of its first command.
pub(super) struct Backlog {
    window: Window,
    in_flight: BTreeMap<Number, InFlight>,
    failed: BTreeMap<Number, Package>,
    /// The reign in which all packages in flight were sent.
    reign: Option<Reign>,
    /// False from a failure until a package is applied while none waits for another proposal.
    is_flowing: bool,
}

impl Backlog {
    pub(super) fn new(window: Window) -> Self {
        Self {
            window,
            in_flight: BTreeMap::new(),
            failed: BTreeMap::new(),
            reign: None,
            is_flowing: true,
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

    /// Returns true if a package in flight has lost a caller, so that no new one may follow it.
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
    pub(super) fn note_applied(&mut self) {
        self.is_flowing = self.failed.is_empty();
    }

    /// Puts back a package that was taken out.
    pub(super) fn add_failed(&mut self, package: Package) {
        self.is_flowing = false;
        self.failed.insert(package.number(), package);
    }

    /// Takes out the oldest package that has failed.
    pub(super) fn take_failed(&mut self) -> Option<Package> {
        self.failed.pop_first().map(|(_, package)| package)
    }
}
