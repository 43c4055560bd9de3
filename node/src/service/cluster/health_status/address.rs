//! What the voters' reports show of the floating address.

use std::net::SocketAddr;
use std::time::Duration;

use hearth_admin::findings::Kind;
use hearth_admin::findings::Severity::{Error, Pending, Warning};
use hearth_raft::{Conditions, MemberInfo};

use super::{Findings, Survey, response_of, voters::CLIENT_VALIDITY};
use crate::service::cluster::enforced::{label, labels};
use crate::service::cluster::floating::{GRACE, Reports};
use crate::service::cluster::probes::{AddressFacts, Fault, Outcome, VALIDITY};

/// The time by which the answers of two voters to one question may lie apart.
const SKEW_MAX: Duration = Duration::from_millis(1500);

/// The state of a floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::service) enum State {
    /// Other machines reach the holder there, or there is none that could try.
    Works,
    /// It has no single holder at the moment.
    Moving,
    /// Its holder has not been tried yet.
    Untried,
    /// The voters cannot connect, but that does not show that clients cannot.
    Undecided(MemberInfo, String),
    Unreached(MemberInfo, String),
    Abandoned,
    Disputed(Vec<MemberInfo>),
    /// A machine that is not this holder answers there.
    Taken(Option<MemberInfo>),
}

impl State {
    /// Judges the reports of the voters that have one and the same floating address.
    pub(in crate::service) fn of(reports: &Reports) -> Self {
        let holders = reports.iter().filter(|(_, it)| it.is_held);
        let tried = || reports.iter().filter_map(|(_, it)| it.tried.as_ref());
        match Vec::from_iter(holders)[..] {
            [] if tried().any(|it| it.is_taken) => Self::Taken(None),
            [] if reports.iter().any(|(_, it)| it.is_abandoned) => Self::Abandoned,
            [(_, holder)] if holder.tried.is_none() => Self::Works,
            [(holder, _)] => {
                let others = reports
                    .iter()
                    .filter(|(it, _)| it.voter && it.id != holder.id);
                let others = Vec::from_iter(others.filter_map(|(_, it)| it.tried.as_ref()));
                Self::with_holder(
                    holder,
                    &others,
                    tried().filter_map(|it| it.client_age).min(),
                    tried().filter_map(|it| it.probe_age).min(),
                )
            }
            ref all @ [_, _, ..] if reports.iter().any(|(_, it)| it.is_disputed) => {
                Self::Disputed(all.iter().map(|(it, _)| it.clone()).collect())
            }
            _ => Self::Moving,
        }
    }

    /// `client_age` is the time since a client of another machine last arrived by the address, and `probe_age` since a
    /// voter did.
    fn with_holder(
        holder: &MemberInfo,
        others: &[&AddressFacts],
        client_age: Option<Duration>,
        probe_age: Option<Duration>,
    ) -> Self {
        let current = others.iter().filter(|it| it.holder == Some(holder.id));
        let has = |outcome: Outcome| current.clone().any(|it| it.outcome == outcome);
        if has(Outcome::Failed(Fault::Stranger)) {
            return Self::Taken(Some(holder.clone()));
        }
        if others.is_empty() || has(Outcome::Passed) {
            return Self::Works;
        }
        // A client that has arrived while the voters could not shows that their probes tell nothing here.
        let is_later = |age: &Duration| {
            let mut reached = others.iter().filter(|it| it.has_reached).peekable();
            match reached.peek() {
                Some(_) => reached.all(|it| Some(*age + SKEW_MAX) < it.unreached_for),
                // Those that reached it may have died or restarted since.
                None => probe_age.is_none_or(|it| *age + VALIDITY < it),
            }
        };
        let client_age = client_age.filter(is_later);
        let is_telling = client_age.is_none() && current.clone().any(|it| it.is_admitted);
        match current.clone().find_map(|it| it.outcome.error()) {
            None => Self::Untried,
            _ if client_age.is_some_and(|it| it < CLIENT_VALIDITY) => Self::Works,
            Some(reason) if is_telling => Self::Unreached(holder.clone(), reason.to_owned()),
            Some(reason) => Self::Undecided(holder.clone(), reason.to_owned()),
        }
    }

    /// Returns true if programs that are sent to the address would not arrive. Each of several holders serves.
    pub(in crate::service) const fn misleads(&self) -> bool {
        matches!(self, Self::Unreached(..) | Self::Abandoned | Self::Taken(_))
    }

    /// Returns the text of a state that makes the cluster unhealthy.
    pub(in crate::service) fn alarm(
        &self,
        address: SocketAddr,
        reports: &Reports,
    ) -> Option<String> {
        const MEANWHILE: &str = "nodes answer broadcasts with their own addresses";
        let (ip, seconds) = (address.ip(), GRACE.as_secs());
        Some(match self {
            Self::Works | Self::Moving | Self::Untried | Self::Undecided(..) => return None,
            Self::Unreached(holder, reason) => format!(
                "other machines cannot connect to the floating address {address}, which {} holds ({reason}), so {MEANWHILE}. \
                 Let the firewalls and any virtual switch pass that address and port",
                label(holder)
            ),
            Self::Abandoned => format!(
                "no member has held the floating address {ip} for {seconds} s, so programs that use it fail, and {MEANWHILE}. {}",
                match reports.iter().any(|(_, it)| it.is_checked) {
                    true =>
                        "Read the log of keepalived on the voters, and check the interface in its keepalived.conf",
                    false => "Start keepalived on the voters, each with its keepalived.conf",
                }
            ),
            Self::Disputed(holders) => format!(
                "the floating address {ip} has several holders: {}. Let the firewalls pass VRRP (IP protocol 112, to \
                 224.0.0.18 or ff02::12), and give each voter its keepalived.conf, with the same virtual_router_id",
                labels(&Vec::from_iter(holders))
            ),
            Self::Taken(None) => format!(
                "another machine answers at the floating address {ip}, which no serving member holds, so {MEANWHILE}. First \
                 take the address from that machine, or choose another; docs/guides/move-from-pyro.md says how to take over from a name server"
            ),
            Self::Taken(Some(holder)) => format!(
                "another machine answers at the floating address {ip} in place of its holder, {}, so {MEANWHILE}. Take the \
                 address from that machine, or choose another",
                label(holder)
            ),
        })
    }
}

impl Survey {
    /// Returns the floating address, and the voters that have it. While they differ in it, that of a holder counts.
    fn address(&self) -> Option<(SocketAddr, Reports)> {
        let address = self
            .floating
            .iter()
            .max_by_key(|it| it.1.is_held)?
            .1
            .address;
        let alike = self.floating.iter().filter(|it| it.1.address == address);
        Some((address, alike.cloned().collect()))
    }

    /// Returns the number of voters at which the floating address would work, if the cluster has one.
    pub(super) fn possible_holder_count(&self) -> Option<usize> {
        let (address, mut reports) = self.address()?;
        // Nothing takes the address from such a holder when its node fails.
        let is_stuck = reports.iter().any(|(_, it)| it.is_held && !it.is_checked);
        let works = !is_stuck && State::of(&reports).alarm(address, &reports).is_none();
        reports.retain(|(voter, it)| it.is_checked && self.is(voter, Conditions::can_take_writes));
        Some(if works { reports.len() } else { 0 })
    }

    /// Returns true if `voter` holds the address, and keepalived checks no other voter. That does not count while the voters
    /// differ in the address, because the last holder of an earlier one has to give it up.
    pub(super) fn is_only_possible_holder(&self, voter: &MemberInfo) -> bool {
        let reports = self.address().map(|it| it.1).unwrap_or_default();
        let fits = |other: &MemberInfo| match response_of(&reports, other.id) {
            Some(report) if other == voter => report.is_held && report.is_checked,
            report => report.is_some_and(|it| !it.is_checked),
        };
        self.voters().filter(|it| self.is_ready(it)).all(fits)
    }

    pub(super) fn judge_address(&self, found: &mut Findings) {
        let Some((address, reports)) = self.address() else {
            return;
        };
        let (state, ip) = (State::of(&reports), address.ip());
        let kind = match state {
            State::Taken(_) => Kind::AddressTaken,
            _ => Kind::FloatingAddress,
        };
        let mut add = |severity, text| found.add(kind, None, severity, text);
        match (&state, state.alarm(address, &reports)) {
            (_, Some(alarm)) => add(Error, alarm),
            (State::Moving, _) => add(
                Pending,
                format!("whether the floating address {ip} gets one holder"),
            ),
            (State::Untried, _) => add(
                Pending,
                format!("whether other machines reach the floating address {address}"),
            ),
            (State::Undecided(holder, reason), _) => add(
                Warning,
                format!(
                    "the other voters cannot connect to the floating address {address}, which {} holds ({reason}), and no \
                 client has lately. Check that the firewalls let clients reach it",
                    label(holder)
                ),
            ),
            _ => {}
        }
        if let State::Untried | State::Undecided(..) | State::Unreached(..) = state {
            found.unreached.push(address.to_string());
        }
        // To start keepalived now would take the address from a server that programs use.
        for voter in self.voters().filter(|_| state != State::Taken(None)) {
            if self.is_ready(voter) && response_of(&self.enforcers, voter.id).is_some() {
                judge_candidate(voter, address, &self.floating, found);
            }
        }
    }
}

/// Notes why the floating `address` cannot move to `voter`, which serves. A rolling change passes through these states, so
/// they are only warnings.
fn judge_candidate(voter: &MemberInfo, address: SocketAddr, all: &Reports, found: &mut Findings) {
    let mut add = |severity, text| found.add(Kind::FloatingAddress, voter.id, severity, text);
    let node = label(voter);
    let reason = match response_of(all, voter.id) {
        None => "it runs without floating-address",
        Some(own) if own.address != address => &format!("it listens at {}", own.address),
        Some(own) if own.is_checked => return,
        Some(own) if own.is_starting => {
            return add(Pending, format!("whether keepalived checks {node}"));
        }
        Some(_) => {
            "keepalived does not check it. Start keepalived there, with the host's keepalived.conf; under SELinux, run \
             `setsebool -P keepalived_connect_any on`"
        }
    };
    let text = format!("the floating address {address} cannot move to {node}: {reason}");
    add(Warning, text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::cluster::floating::tests::{ADDRESS, reports};

    /// Returns the state of an address that node 1 holds, and that the others have failed to reach for a minute.
    fn unreached(change: impl Fn(u64, &mut AddressFacts)) -> State {
        let mut all = reports("h--");
        for (member, report) in &mut all {
            let tried = report.tried.insert(AddressFacts::default());
            if member.id != 1 {
                tried.has_reached = true;
                (tried.holder, tried.outcome) =
                    (Some(1), Outcome::Failed(Fault::Error("no".into())));
                (tried.unreached_for, tried.is_admitted) = (Some(Duration::from_secs(60)), true);
            }
            change(member.id, tried);
        }
        State::of(&all)
    }

    #[test]
    fn an_address_that_the_voters_cannot_reach_fails_unless_something_speaks_against_that() {
        let client =
            |seconds| unreached(|_, it| it.client_age = Some(Duration::from_secs(seconds)));
        let third = |outcome: Outcome| {
            unreached(|id, it| {
                if id == 3 {
                    it.outcome = outcome.clone();
                }
            })
        };
        assert!(matches!(unreached(|_, _| {}), State::Unreached(..)));
        assert!(matches!(client(70), State::Unreached(..)));
        assert!(matches!(client(40), State::Undecided(..)));
        assert_eq!(client(5), State::Works);
        let early = unreached(|_, it| {
            *it = AddressFacts {
                client_age: Some(Duration::ZERO),
                ..AddressFacts::default()
            };
        });
        assert_eq!(early, State::Untried, "a client spares no trial");
        // A kept proxy came before the first probe, which has never passed.
        let never = unreached(|_, it| {
            (it.has_reached, it.client_age) = (false, Some(Duration::from_secs(70)))
        });
        assert!(matches!(never, State::Undecided(..)));
        // The voters have restarted, so only the holder knows that a probe has arrived.
        let forgotten = |seconds| {
            unreached(|id, it| {
                it.has_reached = false;
                it.client_age = (id == 1).then_some(Duration::from_secs(70));
                it.probe_age = (id == 1).then_some(Duration::from_secs(seconds));
            })
        };
        assert!(matches!(forgotten(75), State::Unreached(..)));
        assert!(matches!(forgotten(600), State::Undecided(..)));
        // The client came between the failures of one voter, but before those of the other.
        let between = unreached(|id, it| {
            it.client_age = Some(Duration::from_secs(40));
            it.unreached_for = Some(Duration::from_secs(if id == 3 { 30 } else { 60 }));
        });
        assert!(matches!(between, State::Unreached(..)));
        assert!(matches!(
            unreached(|_, it| it.is_admitted = false),
            State::Undecided(..)
        ));
        assert_eq!(unreached(|_, it| it.holder = Some(2)), State::Untried);
        assert_eq!(third(Outcome::Passed), State::Works);
        assert!(matches!(third(Outcome::NotKnown), State::Unreached(..)));
        assert!(matches!(
            third(Outcome::Failed(Fault::Stranger)),
            State::Taken(Some(_))
        ));
    }

    #[test]
    fn an_address_without_one_holder_is_not_known_until_that_has_lasted() {
        for (letters, expected) in [
            ("---", State::Moving),
            ("hh-", State::Moving),
            ("-a-", State::Abandoned),
            ("ah-", State::Works),
        ] {
            assert_eq!(State::of(&reports(letters)), expected, "{letters}");
        }
        assert!(matches!(State::of(&reports("hdh")), State::Disputed(it) if it.len() == 2));
    }

    #[test]
    fn a_voter_that_cannot_take_the_address_is_named_with_the_reason() {
        let (all, mut found) = (reports("h-uos"), Findings::default());
        for (voter, _) in reports("------") {
            judge_candidate(&voter, ADDRESS.parse().unwrap(), &all, &mut found);
        }
        assert_eq!(
            found.texts(|it| it.is_pending()),
            ["whether keepalived checks node 5 (h5)"]
        );
        let parts = [
            "node 3 (h3): keepalived does not check it",
            "node 4 (h4): it listens at 10.0.0.9:1",
            "node 6 (h6): it runs without floating-address",
        ];
        let warnings = found.texts(|it| it.severity == Warning);
        assert_eq!(warnings.len(), parts.len());
        for (warning, part) in warnings.iter().zip(parts) {
            assert!(warning.contains(part), "{warning}");
        }
    }
}
