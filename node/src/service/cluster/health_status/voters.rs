//! What the probes of the disks and of the connections show, and how many voters may fail.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_raft::{MemberInfo, MemberStatus};

use crate::service::cluster::enforced::{label, labels};
use crate::service::cluster::probes::{Facts, Fault, Outcome, Responses, client_address};

/// The time for which a client that has arrived shows that others can.
pub(super) const CLIENT_VALIDITY: Duration = Duration::from_secs(20);

/// The results of probes, as sentences.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    /// These make the cluster unhealthy.
    pub(super) failed: Vec<String>,
    /// What a probe cannot decide.
    pub(super) warnings: Vec<String>,
    /// What has not been tried yet.
    pub(super) not_known: Vec<String>,
    /// The addresses that a client could show to work, as `HOST:PORT`.
    pub(super) unreached: Vec<String>,
}

/// The voters with their status, and with what they have tried.
pub(super) struct Voters<'a> {
    all: Vec<&'a MemberStatus>,
    responses: &'a Responses,
}

impl<'a> Voters<'a> {
    pub(super) fn new(members: &'a [MemberStatus], responses: &'a Responses) -> Self {
        let all = members.iter().filter(|it| it.member.voter).collect();
        Self { all, responses }
    }

    /// Returns the outcome of one of a voter's probes. An earlier release makes none, and is trusted as it was then.
    fn outcome(
        &self,
        voter: &MemberInfo,
        probe: impl Fn(&'a Facts) -> Option<&'a Outcome>,
    ) -> &'a Outcome {
        match self.responses.get(&voter.id) {
            Some(None) => &Outcome::Skipped,
            facts => facts
                .and_then(|it| probe(it.as_ref()?))
                .unwrap_or(&Outcome::NotKnown),
        }
    }

    fn disk(&self, voter: &MemberInfo) -> &Outcome {
        self.outcome(voter, |it| Some(&it.disk))
    }

    fn connection(&self, from: &MemberInfo, to: &MemberInfo) -> &Outcome {
        self.outcome(from, |it| it.peers.get(&to.id))
    }

    pub(super) fn has_disk_fault(&self, voter: &MemberInfo) -> bool {
        matches!(self.disk(voter), Outcome::Failed(_))
    }

    /// Returns the voters that answer. The health status names the others anyway.
    fn answering(&self) -> impl Iterator<Item = &'a MemberInfo> {
        let answering = self.all.iter().filter(|it| it.report.is_some());
        answering.map(|it| &it.member)
    }

    /// Returns the number of voters that could acknowledge a write, as far as that is known.
    pub(super) fn ready_count(&self) -> usize {
        let is_sound = |it: &&&MemberStatus| is_ready(it) && !self.has_disk_fault(&it.member);
        self.all.iter().filter(is_sound).count()
    }

    /// Returns the number of voters that may fail, whichever they are, if all connections break as well.
    pub(super) fn may_fail(&self) -> usize {
        if self.answering().any(|it| self.could_lead_unreached(it)) {
            return 0;
        }
        // Each set of voters is a mask. A cluster has at most nine.
        let sets = || 0..1_u32 << self.all.len();
        let members = |set: u32| {
            let all = self.all.iter().enumerate();
            all.filter(move |(index, _)| set >> index & 1 == 1)
                .map(|(_, it)| *it)
        };
        let can_serve = |set: &u32| {
            members(*set).all(|one| {
                let reaches = |other: &MemberStatus| {
                    other.member.id == one.member.id
                        || works(self.connection(&one.member, &other.member))
                };
                is_ready(one) && works(self.disk(&one.member)) && members(*set).all(reaches)
            })
        };
        let majorities = sets().filter(|it| it.count_ones() as usize == self.all.len() / 2 + 1);
        let majorities: Vec<u32> = majorities.filter(can_serve).collect();
        let fatal = sets().filter(|dead| majorities.iter().all(|it| it & dead != 0));
        let fewest = fatal.map(u32::count_ones).min().unwrap_or_default();
        fewest.saturating_sub(1) as usize
    }

    /// Returns true if `voter` can win an election, although many voters could not forward their clients' calls to it.
    fn could_lead_unreached(&self, voter: &MemberInfo) -> bool {
        let others = || self.answering().filter(|it| it.id != voter.id);
        let called = others().filter(|to| works(self.connection(voter, to)));
        let barred = others().filter_map(|from| error_of(self.connection(from, voter)));
        let half = self.all.len() / 2;
        called.count() >= half && barred.count() >= half
    }

    pub(super) fn findings(&self) -> Findings {
        let mut found = Findings::default();
        for voter in self.answering() {
            self.judge_disk(voter, &mut found);
            self.judge_connections_to(voter, &mut found);
            self.judge_client_port(voter, &mut found);
        }
        found
    }

    fn judge_disk(&self, voter: &MemberInfo, found: &mut Findings) {
        let node = label(voter);
        match self.disk(voter) {
            Outcome::Failed(Fault::Error(reason)) => found.failed.push(format!(
                "the disk of {node} takes no writes: {reason}. Check that disk and the kernel's log, or replace the node"
            )),
            Outcome::NotKnown => found.not_known.push(format!("whether the disk of {node} takes writes")),
            _ => {}
        }
    }

    fn judge_connections_to(&self, to: &MemberInfo, found: &mut Findings) {
        let (mut failed, mut open) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for from in self.answering().filter(|it| it.id != to.id) {
            match self.connection(from, to) {
                Outcome::Failed(Fault::Error(reason)) => {
                    failed.entry(reason).or_default().push(from)
                }
                Outcome::NotKnown => open.push(from),
                _ => {}
            }
        }
        let node = label(to);
        for (reason, from) in failed {
            let (from, cure) = (labels(&from), cure(reason, &to.peer_addr));
            found.failed.push(format!(
                "{from} cannot open a new connection to {node}: {reason}. {cure}"
            ));
        }
        if !open.is_empty() {
            found.not_known.push(format!(
                "whether {} can open a new connection to {node}",
                labels(&open)
            ));
        }
    }

    /// A firewall may admit the clients and not the voters, so a closed port is no more than a warning.
    fn judge_client_port(&self, to: &MemberInfo, found: &mut Findings) {
        let Some(Some(own)) = self.responses.get(&to.id) else {
            return;
        };
        let others = self.answering().filter(|it| it.id != to.id);
        let outcomes =
            Vec::from_iter(others.map(|from| self.outcome(from, |it| it.client_ports.get(&to.id))));
        let is_shown = own.client_age.is_some_and(|it| it < CLIENT_VALIDITY)
            || outcomes.contains(&&Outcome::Passed);
        let Some(address) = own
            .client_port
            .filter(|_| !is_shown)
            .map(|it| client_address(to, it))
        else {
            return;
        };
        let (node, reason) = (label(to), outcomes.iter().copied().find_map(error_of));
        if let Some(reason) = reason {
            found.warnings.push(format!(
                "the other voters cannot connect to {node} at {address} ({reason}), and no client has lately. Check that \
                 the firewalls let clients reach that port"
            ));
        } else if outcomes.contains(&&Outcome::NotKnown) {
            found
                .not_known
                .push(format!("whether clients can connect to {node}"));
        } else {
            return;
        }
        found.unreached.push(address);
    }
}

const fn works(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Passed | Outcome::Skipped)
}

pub(super) fn error_of(outcome: &Outcome) -> Option<&str> {
    match outcome {
        Outcome::Failed(Fault::Error(reason)) => Some(reason),
        _ => None,
    }
}

fn is_ready(voter: &MemberStatus) -> bool {
    voter.report.as_ref().is_some_and(|it| it.ready)
}

/// Returns the likely cure for a connection to `peer_addr` that has failed for this `reason`.
fn cure(reason: &str, peer_addr: &str) -> String {
    let (reason, host) = (reason.to_lowercase(), hearth_net::host_of(peer_addr));
    let mentions = |words: &[&str]| words.iter().any(|it| reason.contains(it));
    let cure = if mentions(&["certificate", "fatal alert"]) {
        "give these hosts valid certificates of a CA that all of them trust".to_owned()
    } else if mentions(&["cluster key"]) {
        "give these hosts the same cluster key".to_owned()
    } else if mentions(&["resolve"]) {
        format!("put {host} into DNS or /etc/hosts")
    } else {
        format!(
            "check that the firewalls pass new connections to {peer_addr}, and that {host} has the right address"
        )
    };
    format!("Before you stop a node, {cure}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::cluster::health_status::tests::{member, report};

    /// Returns the health status on `count` voters. `faults` has `d1` for a disk, `1>2` for a connection, `c1` for a client port,
    /// `a1` for a client that has arrived, `?1` for a voter that tells no facts, and `o1` for one of an earlier release.
    fn judge(count: u64, faults: &str) -> (usize, usize, Findings) {
        let has = |word: String| faults.split(' ').any(|it| it == word);
        let outcome = |word| match has(word) {
            true => Outcome::Failed(Fault::Error("no".into())),
            false => Outcome::Passed,
        };
        let facts = |id| Facts {
            disk: outcome(format!("d{id}")),
            peers: (1..=count)
                .map(|to| (to, outcome(format!("{id}>{to}"))))
                .collect(),
            client_ports: (1..=count)
                .map(|to| (to, outcome(format!("c{to}"))))
                .collect(),
            client_port: Some(([0, 0, 0, 0], 9090).into()),
            client_age: has(format!("a{id}")).then_some(Duration::ZERO),
            floating: None,
        };
        let responses = (1..=count).filter(|id| !has(format!("?{id}")));
        let responses = responses
            .map(|id| (id, (!has(format!("o{id}"))).then(|| facts(id))))
            .collect();
        let members = Vec::from_iter((1..=count).map(|id| member(id, report(id))));
        let voters = Voters::new(&members, &responses);
        (voters.ready_count(), voters.may_fail(), voters.findings())
    }

    #[test]
    fn only_voters_that_can_sync_and_find_each_other_again_count() {
        for (count, faults, ready, may_fail, failed) in [
            (1, "", 1, 0, 0),
            (1, "d1", 0, 0, 1),
            (3, "", 3, 1, 0),
            (3, "d2", 2, 0, 1),
            (3, "d2 d3", 1, 0, 2),
            (3, "1>2", 3, 0, 1),
            (3, "1>2 3>2", 3, 0, 1),
            (3, "?2", 3, 0, 0),
            (3, "o2 o3", 3, 1, 0),
            (3, "o2 1>2", 3, 0, 1),
            (5, "", 5, 2, 0),
            (5, "d5", 4, 1, 1),
            (5, "1>2", 5, 1, 1),
            (5, "2>1 3>1 4>1 5>1", 5, 0, 1),
            (5, "2>1 3>1 4>1 5>1 1>2 1>3 1>4 1>5", 5, 1, 5),
            (5, "d1 1>2", 4, 1, 2),
            (5, "d3 1>2", 4, 0, 2),
            (9, "", 9, 4, 0),
        ] {
            let found = judge(count, faults);
            assert_eq!(
                (found.0, found.1, found.2.failed.len()),
                (ready, may_fail, failed),
                "{count}: {faults}"
            );
        }
    }

    #[test]
    fn a_closed_client_port_is_a_warning_unless_a_client_has_arrived() {
        let (.., found) = judge(3, "c2");
        assert!(
            found.failed.is_empty() && found.warnings[0].contains("node 2 (h2) at h2:9090"),
            "{found:?}"
        );
        assert_eq!(found.unreached, ["h2:9090"]);
        assert_eq!(judge(3, "c2 a2").2, Findings::default());
    }

    #[test]
    fn a_voter_that_is_late_with_its_facts_is_not_known() {
        let (.., found) = judge(3, "?2");
        assert_eq!(
            (found.not_known.len(), found.warnings.len()),
            (3, 0),
            "{found:?}"
        );
    }
}
