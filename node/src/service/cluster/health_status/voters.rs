//! Turns the voters' probes of their disks, peer connections and client ports into findings.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_admin::findings::Kind;
use hearth_admin::findings::Severity::{Error, Pending, Warning};
use hearth_raft::MemberInfo;

use super::{Findings, Survey};
use crate::service::cluster::enforced::{label, labels};
use crate::service::cluster::probes::{Outcome, ProbeResults, client_address};

/// The time for which a client's connection counts as proof that its address is reachable.
pub(super) const CLIENT_VALIDITY: Duration = Duration::from_secs(20);

impl Survey {
    /// Returns the outcome that `select` picks from the results of a voter.
    fn probe_outcome(
        &self,
        voter: &MemberInfo,
        select: impl Fn(&ProbeResults) -> Option<&Outcome>,
    ) -> &Outcome {
        self.probes
            .get(&voter.id)
            .and_then(select)
            .unwrap_or(&Outcome::NotKnown)
    }

    pub(super) fn disk_probe(&self, voter: &MemberInfo) -> &Outcome {
        self.probe_outcome(voter, |results| Some(&results.disk))
    }

    /// Returns the outcome of a new connection from one voter to the peer port of another.
    pub(super) fn connection_probe(&self, from: &MemberInfo, to: &MemberInfo) -> &Outcome {
        self.probe_outcome(from, |results| results.peers.get(&to.id))
    }

    /// Adds the findings of the probes that have failed or are pending. A failed disk is left to [`Self::check_member`].
    pub(super) fn check_probes(&self, findings: &mut Findings) {
        for voter in self.reachable_voters() {
            if *self.disk_probe(voter) == Outcome::NotKnown {
                let text = format!("whether the disk of {} takes writes", label(voter));
                findings.add(Kind::Disk, voter.id, Pending, text);
            }
            self.check_connections_to(voter, findings);
            self.check_client_port(voter, findings);
        }
    }

    /// Adds one finding for each distinct error with which other voters fail to connect to `to`.
    fn check_connections_to(&self, to: &MemberInfo, findings: &mut Findings) {
        // The key is `None` for the probes that are pending.
        let mut voters_by_error = BTreeMap::<_, Vec<_>>::new();
        for from in self.reachable_voters().filter(|from| from.id != to.id) {
            let outcome = self.connection_probe(from, to);
            if !outcome.works() {
                voters_by_error
                    .entry(outcome.error())
                    .or_default()
                    .push(from);
            }
        }
        let node = label(to);
        let addr = &to.peer_addr;
        for (error, voters) in voters_by_error {
            let from = labels(&voters);
            let text = match error {
                Some(reason) => format!(
                    "{from} cannot open a new connection to {node}: {reason}. Before you stop a node, check that DNS and the \
                     firewalls lead to {addr}, and that these hosts have valid certificates of one CA and the same cluster key"
                ),
                None => format!("whether {from} can open a new connection to {node}"),
            };
            let severity = if error.is_some() { Error } else { Pending };
            findings.add(Kind::Connection, to.id, severity, text);
        }
    }

    /// Adds a finding unless a client or a probe has reached the client port of `to`. A firewall may admit the clients and
    /// not the voters, so a closed port is only a warning.
    fn check_client_port(&self, to: &MemberInfo, findings: &mut Findings) {
        let Some(results) = self.probes.get(&to.id) else {
            return;
        };
        let Some(bound) = results.client_port else {
            return;
        };
        let outcomes: Vec<&Outcome> = self
            .reachable_voters()
            .filter(|from| from.id != to.id)
            .map(|from| self.probe_outcome(from, |results| results.client_ports.get(&to.id)))
            .collect();
        let has_recent_client = results.client_age.is_some_and(|age| age < CLIENT_VALIDITY);
        let has_passed = outcomes.contains(&&Outcome::Passed);
        let are_all_skipped = outcomes.iter().all(|outcome| **outcome == Outcome::Skipped);
        if has_recent_client || has_passed || are_all_skipped {
            return;
        }
        let node = label(to);
        let address = client_address(to, bound);
        let error = outcomes.into_iter().find_map(Outcome::error);
        let text = match error {
            Some(reason) => format!(
                "the other voters cannot connect to {node} at {address} ({reason}), and no client has lately. Check that \
                 the firewalls let clients reach that port"
            ),
            None => format!("whether clients can connect to {node}"),
        };
        let severity = if error.is_some() { Warning } else { Pending };
        findings.add(Kind::ClientPort, to.id, severity, text);
        findings.unreached.push(address);
    }
}
