//! The one health status on a cluster, which `nsctl`, the page and the metrics only show.
//!
//! "Healthy; N may fail" predicts that a program on another machine could still find the cluster, register and look up, if
//! all connections broke now and any N voters died. It rests on the members' reports and on their probes.

pub(super) mod address;
mod voters;

use hearth_raft::{ClusterStatus, MemberInfo, MemberStatus};
use serde::Serialize;
use utoipa::ToSchema;

use self::address::State;
use self::voters::{Findings, Voters};
use crate::service::cluster::enforced::{Enforced, Enforcers, differences, label, labels};
use crate::service::cluster::floating::Reports;
use crate::service::cluster::probes::Responses;
use crate::service::cluster::transfers::Transfers;
use crate::service::names::reads::ReadPolicy;

/// The problems that this node knows of
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Health {
    pub(in crate::service) healthy: bool,
    ready: bool,
    #[schema(required)]
    leader: Option<u64>,
    alarms: Vec<String>,
    reason: String,
    voters: usize,
    voters_ready: usize,
    /// The number of further voters that may fail. A voter whose probes have failed, or are not known, does not count
    pub(in crate::service) may_fail: usize,
    /// The reasons that come from probes: of disks, new connections and the floating address
    failed_trials: Vec<String>,
    /// What is still being tried; ask again in some seconds
    not_known: Vec<String>,
    /// The addresses, as HOST:PORT, to which the voters cannot connect. A client that does so outweighs them
    unreached: Vec<String>,
    /// True if a machine that is no member answers at the floating address
    address_taken: bool,
}

/// The answers of all members.
#[derive(Debug, Clone)]
pub(in crate::service) struct Survey {
    pub(in crate::service) status: ClusterStatus,
    pub(in crate::service) enforcers: Enforcers,
    pub(in crate::service) floating: Reports,
    pub(in crate::service) probes: Responses,
    pub(in crate::service) transfers: Transfers,
}

impl Survey {
    pub(in crate::service) fn enforced_by(&self, id: u64) -> Option<&Enforced> {
        let found = self.enforcers.iter().find(|(member, _)| member.id == id);
        found.map(|(_, enforced)| enforced)
    }

    /// Returns the leader, if it and a majority answer. Raft keeps the last leader until there is another.
    pub(in crate::service) fn leader(&self) -> Option<u64> {
        let has_majority = self.voter_count(answers) > self.voter_count(|_| true) / 2;
        self.status
            .leader
            .filter(|&id| has_majority && self.member(id).is_some_and(answers))
    }

    /// Reports the problems of the cluster. `ready` and `reads` are this node's.
    pub(in crate::service) fn health(&self, ready: bool, reads: &ReadPolicy) -> Health {
        let mut reasons = Vec::from_iter((!ready).then(|| self.why_not_ready()));
        let mut alarms = self.status.alarms.clone();
        alarms.extend(differences(&self.enforcers).into_iter().map(|it| it.alarm));
        if reads.is_cut_off() {
            alarms.push(format!(
                "{} answers from its own copy, because it reaches no majority; {} answers since its start",
                self.label(self.status.answered_by),
                reads.unconfirmed_count()
            ));
        }
        // These leave the cluster healthy: a learner's machine may be off at night, and an upgrade waits for health.
        let mut notes = Vec::new();
        let voters = self.voters();
        let mut found = voters.findings();
        let address_taken = matches!(self.judge_address(&mut found), Some(State::Taken(_)));
        for MemberStatus {
            member,
            report,
            unreachable,
            ..
        } in &self.status.members
        {
            let (id, node) = (member.id, label(member));
            let why = unreachable.as_deref().unwrap_or("unknown reason");
            if let Some(len) = self.transfers.get(&id) {
                let list = if member.voter {
                    &mut alarms
                } else {
                    &mut notes
                };
                let len = len / 1000;
                list.push(format!("{node} is catching up, and is not ready to serve: it has received {len} kB from the leader"));
                continue;
            }
            match report {
                None if member.voter => reasons.push(format!("{node} does not answer: {why}")),
                None => notes.push(format!("{node}, a learner, does not answer: {why}")),
                Some(_) if member.voter && voters.has_disk_fault(member) => {}
                // Without a majority no member is ready, and the first reason says so.
                Some(report) if !report.ready && ready && member.voter => alarms.push(format!(
                    "{node} answers, but is not ready to serve: it has applied the log up to entry {}. Wait if \
                     it has just started; otherwise read its log, and if that does not help, replace it: nsctl \
                     cluster remove {id}, empty its data directory, and start it with --join",
                    report.last_applied
                )),
                Some(report) if !report.ready && ready => notes.push(format!(
                    "{node}, a learner, runs but cannot serve its clients. Wait if it has just started, or else read its log"
                )),
                Some(report) if report.ready && self.enforced_by(id).is_none() => notes.push(format!(
                    "{node} does not report its access rules, TLS and keys: it is starting, or runs a version before 0.4.0"
                )),
                Some(_) => {}
            }
        }
        // The voters raise the alarm about the floating address themselves, for their logs and metrics.
        let raised = self.members_alarms();
        let is_new = |text: &&String| !raised.iter().any(|it| it.ends_with(*text));
        alarms.extend(found.failed.iter().filter(is_new).cloned());
        alarms.extend(raised);
        reasons.extend(alarms.iter().cloned());
        alarms.extend(notes.into_iter().chain(found.warnings));
        Health {
            healthy: reasons.is_empty(),
            ready,
            leader: self.leader(),
            alarms,
            reason: reasons.join("; "),
            voters: self.voter_count(|_| true),
            voters_ready: voters.ready_count(),
            may_fail: voters.may_fail(),
            failed_trials: found.failed,
            not_known: found.not_known,
            unreached: found.unreached,
            address_taken,
        }
    }

    /// Returns true if this member's disk has failed its probe.
    pub(in crate::service) fn has_disk_fault(&self, member: &MemberInfo) -> bool {
        self.voters().has_disk_fault(member)
    }

    fn voters(&self) -> Voters<'_> {
        Voters::new(&self.status.members, &self.probes)
    }

    /// Judges the floating address, if there is one. While the voters differ in it, that of a holder counts.
    fn judge_address(&self, found: &mut Findings) -> Option<State> {
        let address = self
            .floating
            .iter()
            .max_by_key(|(_, it)| it.is_held)?
            .1
            .address;
        let mut alike = self.floating.clone();
        alike.retain(|(_, it)| it.address == address);
        let state = State::of(&alike);
        state.add_to(found, address, &alike);
        // To start keepalived now would take the address from a server that programs use.
        if state != State::Taken(None) {
            let serves = |it: &&MemberStatus| it.report.as_ref().is_some_and(|it| it.ready);
            for MemberStatus { member, .. } in self.status.members.iter().filter(serves) {
                if member.voter && self.enforced_by(member.id).is_some() {
                    address::judge_candidate(member, address, &self.floating, found);
                }
            }
        }
        Some(state)
    }

    fn why_not_ready(&self) -> String {
        let (there, all) = (self.voter_count(answers), self.voter_count(|_| true));
        let (own, needed) = (self.status.answered_by, all / 2 + 1);
        match self.leader() {
            _ if there < needed => format!(
                "no majority: {there} of {all} voters can be reached, and {needed} are needed"
            ),
            Some(leader) if leader != own => {
                format!(
                    "{} has not caught up with the leader, {}",
                    self.label(own),
                    self.label(leader)
                )
            }
            _ => format!("{} has no leader yet", self.label(own)),
        }
    }

    /// Returns each alarm of the members once, after the members that have it.
    fn members_alarms(&self) -> Vec<String> {
        let mut all: Vec<(&String, Vec<&MemberInfo>)> = Vec::new();
        for MemberStatus { member, report, .. } in &self.status.members {
            for alarm in report.iter().flat_map(|it| &it.alarms) {
                match all.iter_mut().find(|(known, _)| *known == alarm) {
                    Some((_, members)) => members.push(member),
                    None => all.push((alarm, vec![member])),
                }
            }
        }
        all.iter()
            .map(|(alarm, members)| format!("{}: {alarm}", labels(members)))
            .collect()
    }

    fn voter_count(&self, counts: fn(&MemberStatus) -> bool) -> usize {
        self.status
            .members
            .iter()
            .filter(|it| it.member.voter && counts(it))
            .count()
    }

    fn member(&self, id: u64) -> Option<&MemberStatus> {
        self.status.members.iter().find(|it| it.member.id == id)
    }

    fn label(&self, id: u64) -> String {
        self.member(id)
            .map_or_else(|| format!("node {id}"), |it| label(&it.member))
    }
}

fn answers(member: &MemberStatus) -> bool {
    member.report.is_some()
}

#[cfg(test)]
pub(super) mod tests {
    use hearth_raft::{NodeReport, Role};

    use super::*;

    pub(in crate::service) fn member_of(id: u64) -> MemberInfo {
        MemberInfo {
            id,
            peer_addr: format!("h{id}:9092"),
            voter: true,
            promotes_itself: false,
        }
    }

    pub(super) fn member(id: u64, report: NodeReport) -> MemberStatus {
        MemberStatus {
            member: member_of(id),
            report: Some(report),
            unreachable: None,
            lag: Some(0),
        }
    }

    pub(in crate::service) fn report(id: u64) -> NodeReport {
        NodeReport {
            id,
            ns_addr: format!("h{id}:9090"),
            role: Role::Follower,
            leader: Some(2),
            term: 3,
            last_log_index: 11,
            last_applied: 10,
            state_hash: "00ff".to_owned(),
            name_count: 4,
            snapshot_index: None,
            purged_index: Some(5),
            version: "1.0".to_owned(),
            disk_free: Some(1 << 40),
            alarms: vec!["the disk is nearly full".to_owned()],
            ready: true,
        }
    }
}
