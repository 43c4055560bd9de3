//! The one health status of a cluster, which `nsctl`, the page and the metrics only show.
//!
//! "Healthy; N may fail" predicts that a program on another machine could still find the cluster, register and look up, if
//! all connections broke now and any N voters died. It rests on the members' reports and on their probes.

pub(super) mod address;
mod margin;
mod voters;

use std::collections::BTreeMap;

use hearth_admin::findings::Severity::{self, Error, Warning};
use hearth_admin::findings::{Finding, Kind};
use hearth_raft::{ClusterStatus, Condition, Conditions, MemberInfo, MemberStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::service::cluster::enforced::{Enforcers, differences, label, labels};
use crate::service::cluster::floating::Reports;
use crate::service::cluster::messages::response_of;
use crate::service::cluster::probes::{Responses, TOO_SLOW};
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
    /// The number of further voters that may fail. Only those count that can take writes and the floating address, and have passed their probes
    pub(in crate::service) may_fail: usize,
    /// The ids of the voters without which the cluster works as well, one at a time
    may_stop: Vec<u64>,
    /// The reasons that come from probes: of disks, new connections and the floating address
    failed_trials: Vec<String>,
    /// What is still being tried; ask again in some seconds
    not_known: Vec<String>,
    /// The addresses, as HOST:PORT, to which the voters cannot connect. A client that does so outweighs them
    unreached: Vec<String>,
    /// True if a machine that is no member answers at the floating address
    address_taken: bool,
    /// What the texts above come from. Each has `kind`, `node`, `severity` (error, warning or pending) and `text`
    #[schema(value_type = Vec<Object>)]
    findings: Vec<Finding>,
}

/// The answers of all members.
#[derive(Debug, Clone)]
pub(in crate::service) struct Survey {
    pub(in crate::service) status: ClusterStatus,
    pub(in crate::service) conditions: BTreeMap<u64, Conditions>,
    pub(in crate::service) enforcers: Enforcers,
    pub(in crate::service) floating: Reports,
    pub(in crate::service) probes: Responses,
    pub(in crate::service) transfers: Transfers,
}

/// The findings, while they are collected.
#[derive(Debug, Default)]
struct Findings {
    all: Vec<Finding>,
    /// The addresses that a client could show to work, as `HOST:PORT`.
    unreached: Vec<String>,
}

impl Findings {
    fn add(&mut self, kind: Kind, node: impl Into<Option<u64>>, severity: Severity, text: String) {
        let node = node.into();
        self.all.push(Finding {
            kind,
            node,
            severity,
            text,
        });
    }

    fn texts(&self, test: fn(&Finding) -> bool) -> Vec<String> {
        let selected = self.all.iter().filter(|it| test(it));
        selected.map(|it| it.text.clone()).collect()
    }
}

impl Survey {
    /// Returns true if the member has answered, and its conditions pass the test.
    pub(super) fn is(&self, member: &MemberInfo, test: fn(&Conditions) -> bool) -> bool {
        self.conditions.get(&member.id).is_some_and(test)
    }

    /// Returns the value of each key `ready`. Programs take it for "has a majority", so the read mode does not count.
    pub(super) fn is_ready(&self, member: &MemberInfo) -> bool {
        self.is(member, |it| it.serves_clients(false))
    }

    /// Returns the leader, if it and a majority answer. Raft keeps the last leader until there is another.
    pub(super) fn leader(&self) -> Option<u64> {
        let has_majority = self.answering().count() > self.voters().count() / 2;
        (self.status.leader).filter(|id| has_majority && self.conditions.contains_key(id))
    }

    /// Reports the problems of the cluster. `reads` is this node's.
    pub(super) fn health(&self, reads: &ReadPolicy) -> Health {
        let (mut found, own) = (Findings::default(), self.status.answered_by);
        let conditions = self.conditions.get(&own).cloned().unwrap_or_default();
        let ready = conditions.serves_clients(false);
        // A write that blocks also stops this node's links, so the silence of all others says nothing about them.
        let is_blocked = conditions.has(&[Condition::DiskHung]) && self.conditions.len() == 1;
        let members = self.status.members.iter();
        for member in members.filter(|it| !is_blocked || it.member.id == own) {
            self.judge_member(member, ready, &mut found);
        }
        for text in &self.status.alarms {
            found.add(Kind::Other, None, Error, text.clone());
        }
        for difference in differences(&self.enforcers) {
            found.add(Kind::Settings, None, Error, difference.alarm);
        }
        if !is_blocked {
            self.judge_probes(&mut found);
            self.judge_address(&mut found);
        }
        self.add_alarms(&mut found);
        // A fault that needs a repair has its own finding, which for a learner may be only a warning.
        let is_explained = found.all.iter().any(|it| it.is_error() && it.is_alarm());
        if !(ready || conditions.needs_repair() && is_explained) {
            self.explain_own(&conditions, &mut found);
        }
        if !ready && !conditions.needs_repair() && reads.is_cut_off() {
            let (node, count) = (self.label(own), reads.unconfirmed_count());
            let text = format!(
                "{node} answers from its own copy, because it reaches no majority; {count} answers since its start"
            );
            found.add(Kind::Other, own, Error, text);
        }
        // Earlier releases of `nsctl` expect the alarms at the end of the reason.
        found
            .all
            .sort_by_key(|it| (!it.is_error(), it.is_alarm(), it.node != Some(own)));
        let stoppable = self.voters().filter(|it| self.may_stop(it));
        Health {
            healthy: !found.all.iter().any(Finding::is_error),
            ready,
            leader: self.leader(),
            alarms: found.texts(Finding::is_alarm),
            reason: found.texts(Finding::is_error).join("; "),
            voters: self.voters().count(),
            voters_ready: self.voters().filter(|it| self.is_ready(it)).count(),
            may_fail: self.may_fail(),
            may_stop: stoppable.map(|it| it.id).collect(),
            failed_trials: found.texts(Finding::is_failed_probe),
            not_known: found.texts(Finding::is_pending),
            address_taken: found.all.iter().any(|it| it.kind == Kind::AddressTaken),
            unreached: found.unreached,
            findings: found.all,
        }
    }

    /// Says why the node that answers is not ready.
    fn explain_own(&self, conditions: &Conditions, found: &mut Findings) {
        let (there, all) = (self.answering().count(), self.voters().count());
        let (own, needed) = (self.status.answered_by, all / 2 + 1);
        if there < needed {
            let text = format!(
                "no majority: {there} of {all} voters can be reached, and {needed} are needed"
            );
            return found.add(Kind::NoMajority, own, Error, text);
        }
        let node = self.label(own);
        let text = match self
            .leader()
            .filter(|id| *id != own)
            .map(|id| self.label(id))
        {
            _ if conditions.has(&[Condition::Stopping]) => format!("{node} is stopping"),
            Some(leader) => format!("{node} has not caught up with the leader, {leader}"),
            None => format!("{node} has no leader yet"),
        };
        found.add(Kind::NotServing, own, Error, text);
    }

    /// `has_majority` is true if the node that answers is ready. Otherwise the others' readiness is not worth a finding.
    fn judge_member(&self, status: &MemberStatus, has_majority: bool, found: &mut Findings) {
        let (member, id, node) = (&status.member, status.member.id, label(&status.member));
        // A learner's machine may be off at night, and an upgrade waits for health.
        let (severity, role) = match member.voter {
            true => (Error, ""),
            false => (Warning, ", a learner,"),
        };
        let mut add = |kind, text| found.add(kind, id, severity, text);
        if let Some(len) = self.transfers.get(&id).map(|len| len / 1000) {
            let text = format!(
                "{node} is catching up, and is not ready to serve: it has received {len} kB from the leader"
            );
            return add(Kind::NotReady, text);
        }
        let Some((report, conditions)) = status.report.as_ref().zip(self.conditions.get(&id))
        else {
            let why = status.unreachable.as_deref().unwrap_or("unknown reason");
            let text = format!("{node}{role} does not answer: {why}");
            return add(Kind::Unreachable, text);
        };
        // The other faults that need a repair have alarms.
        let is_unexplained = has_majority && !conditions.needs_repair();
        if conditions.has(&[Condition::DiskHung]) {
            let reason = self.disk(member).error().unwrap_or(TOO_SLOW);
            let text = format!(
                "the disk of {node} takes no writes: {reason}. Check that disk and the kernel's log, or replace the node"
            );
            add(Kind::Disk, text);
        } else if !self.is_ready(member) && is_unexplained {
            let text = match member.voter {
                _ if conditions.has(&[Condition::Stopping]) => format!("{node}{role} is stopping"),
                true => format!(
                    "{node} answers, but is not ready to serve: it has applied the log up to entry {}. Wait if \
                     it has just started; otherwise read its log, and if that does not help, replace it: nsctl \
                     cluster remove {id}, empty its data directory, and start it with --join",
                    report.last_applied
                ),
                false => format!(
                    "{node}{role} runs but cannot serve its clients. Wait if it has just started, or else read its log"
                ),
            };
            add(Kind::NotReady, text);
        } else if self.is_ready(member) && response_of(&self.enforcers, id).is_none() {
            let text = format!(
                "{node} does not report its access rules, TLS and keys: it is starting, or runs a version before 0.4.0"
            );
            found.add(Kind::Settings, id, Warning, text);
        }
    }

    /// Adds each alarm of the members once, after the members that have it.
    fn add_alarms(&self, found: &mut Findings) {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for MemberStatus { member, report, .. } in &self.status.members {
            for alarm in report.iter().flat_map(|it| &it.alarms) {
                all.entry(alarm).or_default().push(member);
            }
        }
        // The voters also raise the finding about the floating address themselves, for their logs and metrics.
        all.retain(|alarm, _| !found.all.iter().any(|it| it.text == **alarm));
        for (alarm, members) in all {
            let node = members.first().filter(|_| members.len() == 1);
            let text = format!("{}: {alarm}", labels(&members));
            found.add(Kind::Alarm, node.map(|it| it.id), Error, text);
        }
    }

    fn voters(&self) -> impl Iterator<Item = &MemberInfo> {
        let members = self.status.members.iter().map(|it| &it.member);
        members.filter(|it| it.voter)
    }

    fn answering(&self) -> impl Iterator<Item = &MemberInfo> {
        self.voters().filter(|it| self.is(it, |_| true))
    }

    fn label(&self, id: u64) -> String {
        let member = self.status.members.iter().find(|it| it.member.id == id);
        member.map_or_else(|| format!("node {id}"), |it| label(&it.member))
    }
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
