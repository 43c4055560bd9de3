//! What the voters' probes of their disks and of their connections show.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_admin::findings::Kind;
use hearth_admin::findings::Severity::{Error, Pending, Warning};
use hearth_raft::MemberInfo;

use super::{Findings, Survey};
use crate::service::cluster::enforced::{label, labels};
use crate::service::cluster::probes::{Facts, Outcome, client_address};

/// The time for which a client that has arrived shows that others can.
pub(super) const CLIENT_VALIDITY: Duration = Duration::from_secs(20);

impl Survey {
    /// Returns the outcome of one of a voter's probes. An earlier release makes none, and is trusted as it was then.
    fn outcome(&self, voter: &MemberInfo, probe: impl Fn(&Facts) -> Option<&Outcome>) -> &Outcome {
        match self.probes.get(&voter.id) {
            Some(Some(facts)) => probe(facts).unwrap_or(&Outcome::NotKnown),
            Some(None) => &Outcome::Skipped,
            None => &Outcome::NotKnown,
        }
    }

    pub(super) fn disk(&self, voter: &MemberInfo) -> &Outcome {
        self.outcome(voter, |facts| Some(&facts.disk))
    }

    pub(super) fn connection(&self, from: &MemberInfo, to: &MemberInfo) -> &Outcome {
        self.outcome(from, |facts| facts.peers.get(&to.id))
    }

    pub(super) fn judge_probes(&self, found: &mut Findings) {
        for voter in self.answering() {
            if *self.disk(voter) == Outcome::NotKnown {
                let text = format!("whether the disk of {} takes writes", label(voter));
                found.add(Kind::Disk, voter.id, Pending, text);
            }
            self.judge_connections_to(voter, found);
            self.judge_client_port(voter, found);
        }
    }

    fn judge_connections_to(&self, to: &MemberInfo, found: &mut Findings) {
        let (mut by_error, node) = (BTreeMap::<_, Vec<_>>::new(), label(to));
        for from in self.answering().filter(|it| it.id != to.id) {
            let outcome = self.connection(from, to);
            if !outcome.works() {
                by_error.entry(outcome.error()).or_default().push(from);
            }
        }
        for (error, from) in by_error {
            let (from, addr) = (labels(&from), &to.peer_addr);
            let text = match error {
                Some(reason) => format!(
                    "{from} cannot open a new connection to {node}: {reason}. Before you stop a node, check that DNS and the \
                     firewalls lead to {addr}, and that these hosts have valid certificates of one CA and the same cluster key"
                ),
                None => format!("whether {from} can open a new connection to {node}"),
            };
            let severity = if error.is_some() { Error } else { Pending };
            found.add(Kind::Connection, to.id, severity, text);
        }
    }

    /// A firewall may admit the clients and not the voters, so a closed port is no more than a warning.
    fn judge_client_port(&self, to: &MemberInfo, found: &mut Findings) {
        let Some(Some(own)) = self.probes.get(&to.id) else {
            return;
        };
        let others = self.answering().filter(|it| it.id != to.id);
        let outcomes =
            Vec::from_iter(others.map(|from| self.outcome(from, |it| it.client_ports.get(&to.id))));
        let is_shown = own.client_age.is_some_and(|it| it < CLIENT_VALIDITY)
            || outcomes.contains(&&Outcome::Passed)
            || outcomes.iter().all(|it| it.works());
        let Some(bound) = own.client_port.filter(|_| !is_shown) else {
            return;
        };
        let (node, address) = (label(to), client_address(to, bound));
        let error = outcomes.into_iter().find_map(Outcome::error);
        let text = match error {
            Some(reason) => format!(
                "the other voters cannot connect to {node} at {address} ({reason}), and no client has lately. Check that \
                 the firewalls let clients reach that port"
            ),
            None => format!("whether clients can connect to {node}"),
        };
        let severity = if error.is_some() { Warning } else { Pending };
        found.add(Kind::ClientPort, to.id, severity, text);
        found.unreached.push(address);
    }
}
