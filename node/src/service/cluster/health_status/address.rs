//! Derives the state of the floating address from the voters' reports, and turns it into findings.

use std::net::SocketAddr;
use std::time::Duration;

use hearth_admin::findings::Kind;
use hearth_admin::findings::Severity::{Error, Pending, Warning};
use hearth_raft::{Conditions, MemberInfo};

use super::{Findings, Survey, response_of, voters::CLIENT_VALIDITY};
use crate::service::cluster::enforced::{label, labels};
use crate::service::cluster::floating::{GRACE, Reports};
use crate::service::cluster::probes::{AddressProbeResults, Fault, Outcome, VALIDITY};

/// The longest time between two voters' answers to the same request. Ages from different voters are compared with this margin.
const SKEW_MAX: Duration = Duration::from_millis(1500);

/// The state of a floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::service) enum State {
    /// Other machines reach the holder there, or no other voter could probe it.
    Works,
    /// It has no holder, or several, and has not for long enough to be an alarm.
    Moving,
    /// No probe has a result for its present holder yet.
    NotProbed,
    /// The voters cannot connect, but a firewall may still admit the clients.
    Inconclusive { holder: MemberInfo, reason: String },
    /// The voters cannot connect, although they reach a voter's own client port, and no client has connected either.
    Unreachable { holder: MemberInfo, reason: String },
    /// It has had no holder for [`GRACE`].
    Abandoned,
    /// It has had these several holders for [`GRACE`].
    Disputed(Vec<MemberInfo>),
    /// An address conflict: another machine answers there. Has the member that holds the address too, if any.
    Taken(Option<MemberInfo>),
}

impl State {
    /// Derives the state from the reports of voters that all have the same floating address.
    pub(in crate::service) fn of(reports: &Reports) -> Self {
        let holders: Vec<_> = reports
            .iter()
            .filter(|(_, report)| report.is_held)
            .collect();
        let has_conflict = probe_results(reports).any(|results| results.is_taken);
        let is_abandoned = reports.iter().any(|(_, report)| report.is_abandoned);
        let is_disputed = reports.iter().any(|(_, report)| report.is_disputed);
        match holders[..] {
            [] if has_conflict => Self::Taken(None),
            [] if is_abandoned => Self::Abandoned,
            [(holder, _)] => Self::with_holder(holder, reports),
            [_, _, ..] if is_disputed => {
                Self::Disputed(holders.iter().map(|(holder, _)| holder.clone()).collect())
            }
            _ => Self::Moving,
        }
    }

    /// Derives the state of an address that only `holder` has, from the probes of the other voters.
    fn with_holder(holder: &MemberInfo, reports: &Reports) -> Self {
        let others: Vec<&AddressProbeResults> = reports
            .iter()
            .filter(|(member, _)| member.voter && member.id != holder.id)
            .map(|(_, report)| &report.probes)
            .collect();
        // Ignore the outcomes that are about an earlier holder.
        let current = || {
            others
                .iter()
                .filter(|results| results.holder == Some(holder.id))
        };
        let has_outcome = |outcome: Outcome| current().any(|results| results.outcome == outcome);
        if has_outcome(Outcome::Failed(Fault::WrongResponder)) {
            return Self::Taken(Some(holder.clone()));
        }
        if others.is_empty() || has_outcome(Outcome::Passed) {
            return Self::Works;
        }
        let Some(reason) = current().find_map(|results| results.outcome.error()) else {
            return Self::NotProbed;
        };
        // The probes fail. If a client has connected since they began to, the firewall only blocks the voters.
        let client_age = age_of_client_since_failure(reports, &others);
        if client_age.is_some_and(|age| age < CLIENT_VALIDITY) {
            return Self::Works;
        }
        let holder = holder.clone();
        let reason = reason.to_owned();
        let is_admitted_as_client = current().any(|results| results.is_admitted);
        if client_age.is_none() && is_admitted_as_client {
            Self::Unreachable { holder, reason }
        } else {
            Self::Inconclusive { holder, reason }
        }
    }

    /// Returns true if programs that are sent to the address would reach no node. With several holders they reach one.
    pub(in crate::service) const fn is_broken(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Abandoned | Self::Taken(_)
        )
    }

    /// Returns the text of a state that makes the cluster unhealthy.
    pub(in crate::service) fn alarm(
        &self,
        address: SocketAddr,
        reports: &Reports,
    ) -> Option<String> {
        const FALLBACK: &str = "nodes answer broadcasts with their own addresses";
        let ip = address.ip();
        let seconds = GRACE.as_secs();
        Some(match self {
            Self::Works | Self::Moving | Self::NotProbed | Self::Inconclusive { .. } => {
                return None;
            }
            Self::Unreachable { holder, reason } => format!(
                "other machines cannot connect to the floating address {address}, which {} holds ({reason}), so {FALLBACK}. \
                 Let the firewalls and any virtual switch pass that address and port",
                label(holder)
            ),
            Self::Abandoned => format!(
                "no member has held the floating address {ip} for {seconds} s, so programs that use it fail, and {FALLBACK}. {}",
                match reports.iter().any(|(_, report)| report.is_checked) {
                    true =>
                        "Read the log of keepalived on the voters, and check the interface in its keepalived.conf",
                    false =>
                        "If no other machine has that address, start keepalived on the voters, each with its keepalived.conf",
                }
            ),
            Self::Disputed(holders) => format!(
                "the floating address {ip} has several holders: {}. Let the firewalls pass VRRP (IP protocol 112, to \
                 224.0.0.18 or ff02::12), and give each voter its keepalived.conf, with the same virtual_router_id",
                labels(&Vec::from_iter(holders))
            ),
            Self::Taken(None) => format!(
                "another machine answers at the floating address {ip}, which no serving member holds, so {FALLBACK}. First \
                 take the address from that machine, or choose another; docs/guides/move-from-pyro.md says how to take over from a name server"
            ),
            Self::Taken(Some(holder)) => format!(
                "another machine answers at the floating address {ip} in place of its holder, {}, so {FALLBACK}. Take the \
                 address from that machine, or choose another",
                label(holder)
            ),
        })
    }
}

/// Returns the results of the voters' probes.
fn probe_results(reports: &Reports) -> impl Iterator<Item = &AddressProbeResults> {
    reports.iter().map(|(_, report)| &report.probes)
}

/// Returns the time since a client of another machine last connected to the floating address, if that was after the probes
/// of `probers` began to fail.
fn age_of_client_since_failure(
    reports: &Reports,
    probers: &[&AddressProbeResults],
) -> Option<Duration> {
    let client_age = probe_results(reports)
        .filter_map(|results| results.client_age)
        .min()?;
    let once_successful: Vec<_> = probers
        .iter()
        .filter(|results| results.has_reached)
        .collect();
    let is_since_failure = if once_successful.is_empty() {
        // The voters whose probes passed may have died or restarted since. Use the holder's record of the last probe instead.
        let probe_age = probe_results(reports)
            .filter_map(|results| results.probe_age)
            .min();
        probe_age.is_none_or(|probe_age| client_age + VALIDITY < probe_age)
    } else {
        once_successful.iter().all(|results| {
            results
                .unreached_for
                .is_some_and(|failing_for| client_age + SKEW_MAX < failing_for)
        })
    };
    is_since_failure.then_some(client_age)
}

impl Survey {
    /// Returns the floating address, and the reports of the voters that have it in their settings. While the voters differ
    /// in the address, that of a holder is preferred.
    fn floating_address(&self) -> Option<(SocketAddr, Reports)> {
        let (_, preferred) = self
            .floating
            .iter()
            .max_by_key(|(_, report)| report.is_held)?;
        let address = preferred.address;
        let mut reports = self.floating.clone();
        reports.retain(|(_, report)| report.address == address);
        Some((address, reports))
    }

    /// Returns the number of voters at which the floating address would work, if the cluster has one.
    pub(super) fn possible_holder_count(&self) -> Option<usize> {
        let (address, reports) = self.floating_address()?;
        // If keepalived does not check the holder, it will not move the address when that node fails.
        let is_stuck = reports
            .iter()
            .any(|(_, report)| report.is_held && !report.is_checked);
        let has_alarm = State::of(&reports).alarm(address, &reports).is_some();
        if is_stuck || has_alarm {
            return Some(0);
        }
        let candidates = reports.iter().filter(|(voter, report)| {
            report.is_checked && self.conditions_match(voter, Conditions::can_take_writes)
        });
        Some(candidates.count())
    }

    /// Returns true if `voter` holds the address, and keepalived checks no other ready voter.
    ///
    /// Returns false while the voters differ in the address. Otherwise the last holder of the old address could never restart
    /// with the new one.
    pub(super) fn is_only_possible_holder(&self, voter: &MemberInfo) -> bool {
        let reports = match self.floating_address() {
            Some((_, reports)) => reports,
            None => Reports::new(),
        };
        let mut ready_voters = self.voters().filter(|member| self.is_ready(member));
        ready_voters.all(|member| match response_of(&reports, member.id) {
            Some(report) if member == voter => report.is_held && report.is_checked,
            Some(report) => !report.is_checked,
            None => false,
        })
    }

    /// Adds the findings about the state of the floating address, and about the voters to which it cannot move.
    pub(super) fn check_floating_address(&self, findings: &mut Findings) {
        let Some((address, reports)) = self.floating_address() else {
            return;
        };
        let state = State::of(&reports);
        let kind = match state {
            State::Taken(_) => Kind::AddressTaken,
            _ => Kind::FloatingAddress,
        };
        if let Some(alarm) = state.alarm(address, &reports) {
            findings.add(kind, None, Error, alarm);
        }
        match &state {
            State::Moving => {
                let text = format!(
                    "whether the floating address {} gets one holder",
                    address.ip()
                );
                findings.add(kind, None, Pending, text);
            }
            State::NotProbed => {
                let text = format!("whether other machines reach the floating address {address}");
                findings.add(kind, None, Pending, text);
            }
            State::Inconclusive { holder, reason } => {
                let text = format!(
                    "the other voters cannot connect to the floating address {address}, which {} holds ({reason}), and no \
                     client has lately. Check that the firewalls let clients reach it",
                    label(holder)
                );
                findings.add(kind, None, Warning, text);
            }
            _ => {}
        }
        if let State::NotProbed | State::Inconclusive { .. } | State::Unreachable { .. } = state {
            findings.unreached.push(address.to_string());
        }
        // Do not advise to start keepalived now. It would take the address from a machine that programs may be using.
        if state == State::Taken(None) {
            return;
        }
        for voter in self.voters() {
            // A voter that does not report its settings is starting or too old, and has a warning for that already.
            let reports_settings = response_of(&self.enforced_by_member, voter.id).is_some();
            if self.is_ready(voter) && reports_settings {
                check_candidate(voter, address, &self.floating, findings);
            }
        }
    }
}

/// Adds a finding if the floating `address` cannot move to `voter`, which is ready. A rolling change passes through these
/// states, so they are only warnings.
fn check_candidate(
    voter: &MemberInfo,
    address: SocketAddr,
    all: &Reports,
    findings: &mut Findings,
) {
    let mut add = |severity, text| findings.add(Kind::FloatingAddress, voter.id, severity, text);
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
    fn unreached(change: impl Fn(u64, &mut AddressProbeResults)) -> State {
        let mut all = reports("h--");
        for (member, report) in &mut all {
            let results = &mut report.probes;
            if member.id != 1 {
                results.has_reached = true;
                results.holder = Some(1);
                results.outcome = Outcome::Failed(Fault::Error("no".into()));
                results.unreached_for = Some(Duration::from_secs(60));
                results.is_admitted = true;
            }
            change(member.id, results);
        }
        State::of(&all)
    }

    #[test]
    fn failed_address_probes_are_an_error_unless_a_client_or_another_probe_has_connected() {
        let client =
            |seconds| unreached(|_, it| it.client_age = Some(Duration::from_secs(seconds)));
        let third = |outcome: Outcome| {
            unreached(|id, it| {
                if id == 3 {
                    it.outcome = outcome.clone();
                }
            })
        };
        assert!(matches!(unreached(|_, _| {}), State::Unreachable { .. }));
        assert!(matches!(client(70), State::Unreachable { .. }));
        assert!(matches!(client(40), State::Inconclusive { .. }));
        assert_eq!(client(5), State::Works);
        let early = unreached(|_, it| {
            *it = AddressProbeResults {
                client_age: Some(Duration::ZERO),
                ..AddressProbeResults::default()
            };
        });
        assert_eq!(
            early,
            State::NotProbed,
            "a client does not replace the first probe"
        );
        // A client connected long ago and has kept its connection, and no probe has ever passed.
        let never = unreached(|_, it| {
            it.has_reached = false;
            it.client_age = Some(Duration::from_secs(70));
        });
        assert!(matches!(never, State::Inconclusive { .. }));
        // The voters have restarted, so only the holder knows that a probe has arrived.
        let forgotten = |seconds| {
            unreached(|id, it| {
                it.has_reached = false;
                it.client_age = (id == 1).then_some(Duration::from_secs(70));
                it.probe_age = (id == 1).then_some(Duration::from_secs(seconds));
            })
        };
        assert!(matches!(forgotten(75), State::Unreachable { .. }));
        assert!(matches!(forgotten(600), State::Inconclusive { .. }));
        // The client came between the failures of one voter, but before those of the other.
        let between = unreached(|id, it| {
            it.client_age = Some(Duration::from_secs(40));
            it.unreached_for = Some(Duration::from_secs(if id == 3 { 30 } else { 60 }));
        });
        assert!(matches!(between, State::Unreachable { .. }));
        assert!(matches!(
            unreached(|_, it| it.is_admitted = false),
            State::Inconclusive { .. }
        ));
        assert_eq!(unreached(|_, it| it.holder = Some(2)), State::NotProbed);
        assert_eq!(third(Outcome::Passed), State::Works);
        assert!(matches!(
            third(Outcome::NotKnown),
            State::Unreachable { .. }
        ));
        assert!(matches!(
            third(Outcome::Failed(Fault::WrongResponder)),
            State::Taken(Some(_))
        ));
    }

    #[test]
    fn an_address_without_a_single_holder_is_moving_until_the_grace_period_ends() {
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
        let all = reports("h-uos");
        let mut findings = Findings::default();
        for (voter, _) in reports("------") {
            check_candidate(&voter, ADDRESS.parse().unwrap(), &all, &mut findings);
        }
        assert_eq!(
            findings.texts(|it| it.is_pending()),
            ["whether keepalived checks node 5 (h5)"]
        );
        let parts = [
            "node 3 (h3): keepalived does not check it",
            "node 4 (h4): it listens at 10.0.0.9:1",
            "node 6 (h6): it runs without floating-address",
        ];
        let warnings = findings.texts(|it| it.severity == Warning);
        assert_eq!(warnings.len(), parts.len());
        for (warning, part) in warnings.iter().zip(parts) {
            assert!(warning.contains(part), "{warning}");
        }
    }
}
