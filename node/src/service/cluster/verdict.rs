//! Judges the members' reports: the result of `nsctl cluster health`.

use hearth_raft::{ClusterStatus, MemberInfo, MemberStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::service::cluster::enforced::{Enforced, Enforcers, differences, label, labels};
use crate::service::cluster::floating::{Reports, why_no_candidate};
use crate::service::names::reads::ReadPolicy;

/// The problems that this node knows of
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Health {
    healthy: bool,
    ready: bool,
    #[schema(required)]
    leader: Option<u64>,
    alarms: Vec<String>,
    reason: String,
    voters: usize,
    voters_ready: usize,
    /// The number of further voters that may fail
    may_fail: usize,
}

/// The answers of all members.
#[derive(Debug, Clone)]
pub(in crate::service) struct Survey {
    pub(in crate::service) status: ClusterStatus,
    pub(in crate::service) enforcers: Enforcers,
    pub(in crate::service) floating: Reports,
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
        for MemberStatus {
            member,
            report,
            unreachable,
            ..
        } in &self.status.members
        {
            let (id, node) = (member.id, label(member));
            let why = unreachable.as_deref().unwrap_or("unknown reason");
            match report {
                None if member.voter => reasons.push(format!("{node} does not answer: {why}")),
                None => notes.push(format!("{node}, a learner, does not answer: {why}")),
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
                Some(report) if report.ready && member.voter => {
 notes.extend(why_no_candidate(member, &self.floating));
}
                Some(_) => {}
            }
        }
        alarms.extend(self.members_alarms());
        reasons.extend(alarms.iter().cloned());
        alarms.append(&mut notes);
        let voters = self.voter_count(|_| true);
        let voters_ready = self.voter_count(|it| it.report.as_ref().is_some_and(|it| it.ready));
        Health {
            healthy: reasons.is_empty(),
            ready,
            leader: self.leader(),
            alarms,
            reason: reasons.join("; "),
            voters,
            voters_ready,
            may_fail: voters_ready.saturating_sub(voters / 2 + 1),
        }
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
