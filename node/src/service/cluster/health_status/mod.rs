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

use crate::service::cluster::enforced::{EnforcedByMember, differences, label, labels};
use crate::service::cluster::floating::Reports;
use crate::service::cluster::messages::response_of;
use crate::service::cluster::probes::{ProbeResultsByVoter, TOO_SLOW};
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

/// The input of the health status: what the members have answered to one round of requests.
#[derive(Debug, Clone)]
pub(in crate::service) struct Survey {
    pub(in crate::service) status: ClusterStatus,
    /// The conditions of the members that have answered, by their ids.
    pub(in crate::service) conditions: BTreeMap<u64, Conditions>,
    pub(in crate::service) enforced_by_member: EnforcedByMember,
    /// The reports of the voters that have a floating address.
    pub(in crate::service) floating: Reports,
    /// Empty if the probes were not asked for.
    pub(in crate::service) probes: ProbeResultsByVoter,
    pub(in crate::service) transfers: Transfers,
}

/// The findings, while they are collected.
#[derive(Debug, Default)]
struct Findings {
    all: Vec<Finding>,
    /// The addresses that no probe has reached, as `HOST:PORT`. `nsctl` connects to them, to show that clients can.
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

    /// Returns the texts of the findings that match `predicate`.
    fn texts(&self, predicate: fn(&Finding) -> bool) -> Vec<String> {
        self.all
            .iter()
            .filter(|finding| predicate(finding))
            .map(|finding| finding.text.clone())
            .collect()
    }
}

impl Survey {
    /// Returns true if the member has answered, and its conditions match `predicate`.
    pub(super) fn conditions_match(
        &self,
        member: &MemberInfo,
        predicate: fn(&Conditions) -> bool,
    ) -> bool {
        self.conditions.get(&member.id).is_some_and(predicate)
    }

    /// Returns the value of each key `ready`. Programs take it for "has a majority", so the read mode does not count.
    pub(super) fn is_ready(&self, member: &MemberInfo) -> bool {
        self.conditions_match(member, serves_linearizable_reads)
    }

    /// Returns the leader, if it and a majority answer. Raft alone would name a dead leader until another is elected.
    pub(super) fn leader(&self) -> Option<u64> {
        let leader = self.status.leader?;
        let has_majority = self.reachable_voters().count() >= self.quorum();
        (has_majority && self.conditions.contains_key(&leader)).then_some(leader)
    }

    /// Returns the health status. `reads` is the read policy of this node.
    pub(super) fn health(&self, reads: &ReadPolicy) -> Health {
        let own_id = self.status.answered_by;
        let own_conditions = self.conditions.get(&own_id).cloned().unwrap_or_default();
        let findings = self.findings(&own_conditions, reads);
        Health {
            healthy: !findings.all.iter().any(Finding::is_error),
            ready: serves_linearizable_reads(&own_conditions),
            leader: self.leader(),
            alarms: findings.texts(Finding::is_alarm),
            reason: findings.texts(Finding::is_error).join("; "),
            voters: self.voters().count(),
            voters_ready: self.voters().filter(|voter| self.is_ready(voter)).count(),
            may_fail: self.may_fail(),
            may_stop: self
                .voters()
                .filter(|voter| self.may_stop(voter))
                .map(|voter| voter.id)
                .collect(),
            failed_trials: findings.texts(Finding::is_failed_probe),
            not_known: findings.texts(Finding::is_pending),
            address_taken: findings
                .all
                .iter()
                .any(|finding| finding.kind == Kind::AddressTaken),
            unreached: findings.unreached,
            findings: findings.all,
        }
    }

    /// Runs all checks, and returns their findings, errors first.
    fn findings(&self, own_conditions: &Conditions, reads: &ReadPolicy) -> Findings {
        let mut findings = Findings::default();
        let own_id = self.status.answered_by;
        let is_ready = serves_linearizable_reads(own_conditions);
        let needs_repair = own_conditions.needs_repair();
        // A write that hangs also blocks this node's connections. If nobody else has answered, do not blame the others.
        let is_blocked_by_disk =
            own_conditions.has(&[Condition::DiskHung]) && self.conditions.len() == 1;
        for status in &self.status.members {
            if !is_blocked_by_disk || status.member.id == own_id {
                self.check_member(status, is_ready, &mut findings);
            }
        }
        for text in &self.status.alarms {
            findings.add(Kind::Other, None, Error, text.clone());
        }
        for difference in differences(&self.enforced_by_member) {
            findings.add(Kind::Settings, None, Error, difference.alarm);
        }
        if !is_blocked_by_disk {
            self.check_probes(&mut findings);
            self.check_floating_address(&mut findings);
        }
        self.add_member_alarms(&mut findings);
        // A node that is not ready must report an error. A fault that needs a repair usually has one by now, but on a
        // learner it may have only a warning.
        let has_error_alarm = findings
            .all
            .iter()
            .any(|finding| finding.is_error() && finding.is_alarm());
        let is_explained = needs_repair && has_error_alarm;
        if !is_ready && !is_explained {
            self.explain_not_ready(own_conditions, &mut findings);
        }
        if !is_ready && !needs_repair && reads.is_cut_off() {
            let node = self.label(own_id);
            let count = reads.unconfirmed_count();
            let text = format!(
                "{node} answers from its own copy, because it reaches no majority; {count} answers since its start"
            );
            findings.add(Kind::Other, own_id, Error, text);
        }
        // The reasons why this node does not serve come first, because they head the output of `nsctl`.
        findings.all.sort_by_key(|finding| {
            let is_about_another_node = finding.node != Some(own_id);
            (
                !finding.is_error(),
                finding.is_alarm(),
                is_about_another_node,
            )
        });
        findings
    }

    /// Adds an error that says why this node is not ready.
    fn explain_not_ready(&self, own_conditions: &Conditions, findings: &mut Findings) {
        let own_id = self.status.answered_by;
        let reachable_count = self.reachable_voters().count();
        let quorum = self.quorum();
        if reachable_count < quorum {
            let voter_count = self.voters().count();
            let text = format!(
                "no majority: {reachable_count} of {voter_count} voters can be reached, and {quorum} are needed"
            );
            findings.add(Kind::NoMajority, own_id, Error, text);
            return;
        }
        let node = self.label(own_id);
        let other_leader = self.leader().filter(|id| *id != own_id);
        let text = if own_conditions.has(&[Condition::Stopping]) {
            format!("{node} is stopping")
        } else if let Some(leader) = other_leader {
            format!(
                "{node} has not caught up with the leader, {}",
                self.label(leader)
            )
        } else {
            format!("{node} has no leader yet")
        };
        findings.add(Kind::NotServing, own_id, Error, text);
    }

    /// Adds at most one finding about a member. Unless this node is ready, which `has_majority` says, the others cannot be
    /// expected to be, and get no finding for that.
    fn check_member(&self, status: &MemberStatus, has_majority: bool, findings: &mut Findings) {
        let member = &status.member;
        let id = member.id;
        let node = label(member);
        // A learner gets only warnings. Its machine may be off at night, which must not block scripts that wait for health.
        let severity = if member.voter { Error } else { Warning };
        let role = if member.voter { "" } else { ", a learner," };
        if let Some(received_len) = self.transfers.get(&id) {
            let kilobytes = received_len / 1000;
            let text = format!(
                "{node} is catching up, and is not ready to serve: it has received {kilobytes} kB from the leader"
            );
            findings.add(Kind::NotReady, id, severity, text);
            return;
        }
        let (Some(report), Some(conditions)) = (&status.report, self.conditions.get(&id)) else {
            let reason = status.unreachable.as_deref().unwrap_or("unknown reason");
            let text = format!("{node}{role} does not answer: {reason}");
            findings.add(Kind::Unreachable, id, severity, text);
            return;
        };
        if conditions.has(&[Condition::DiskHung]) {
            let reason = self.disk_probe(member).error().unwrap_or(TOO_SLOW);
            let text = format!(
                "the disk of {node} takes no writes: {reason}. Check that disk and the kernel's log, or replace the node"
            );
            findings.add(Kind::Disk, id, severity, text);
        } else if self.is_ready(member) {
            if response_of(&self.enforced_by_member, id).is_none() {
                let text = format!(
                    "{node} does not report its access rules, TLS and keys: it is starting or stopping"
                );
                findings.add(Kind::Settings, id, Warning, text);
            } else if member.promotes_itself && !member.voter && self.voters().count() == 1 {
                let text = format!(
                    "{node} has no vote yet. If that lasts, restart the only voter on RocksDB, and with --peer-addr in place \
                     of --initial-cluster"
                );
                findings.add(Kind::Other, id, Warning, text);
            }
        } else if has_majority && !conditions.needs_repair() {
            // A member that needs a repair is left out, because its own alarm names the fault.
            let text = if conditions.has(&[Condition::Stopping]) {
                format!("{node}{role} is stopping")
            } else if member.voter {
                format!(
                    "{node} answers, but is not ready to serve: it has applied the log up to entry {}. Wait if \
                     it has just started; otherwise read its log, and if that does not help, replace it: nsctl \
                     cluster remove {id}, empty its data directory, and start it with --join",
                    report.last_applied
                )
            } else {
                format!(
                    "{node}{role} runs but cannot serve its clients. Wait if it has just started, or else read its log"
                )
            };
            findings.add(Kind::NotReady, id, severity, text);
        }
    }

    /// Adds one finding for each distinct alarm in the members' reports. Its text begins with the members that have it.
    fn add_member_alarms(&self, findings: &mut Findings) {
        let mut members_by_alarm = BTreeMap::<_, Vec<_>>::new();
        for MemberStatus { member, report, .. } in &self.status.members {
            for alarm in report.iter().flat_map(|report| &report.alarms) {
                members_by_alarm.entry(alarm).or_default().push(member);
            }
        }
        // Drop duplicates: the voters also raise the finding about the floating address as an alarm, for their logs and
        // metrics.
        members_by_alarm
            .retain(|alarm, _| !findings.all.iter().any(|finding| finding.text == **alarm));
        for (alarm, members) in members_by_alarm {
            let node = match members[..] {
                [only] => Some(only.id),
                _ => None,
            };
            let text = format!("{}: {alarm}", labels(&members));
            findings.add(Kind::Alarm, node, Error, text);
        }
    }

    fn voters(&self) -> impl Iterator<Item = &MemberInfo> {
        self.status
            .members
            .iter()
            .map(|status| &status.member)
            .filter(|member| member.voter)
    }

    /// Returns the voters that have answered.
    fn reachable_voters(&self) -> impl Iterator<Item = &MemberInfo> {
        self.voters()
            .filter(|voter| self.conditions.contains_key(&voter.id))
    }

    /// Returns the number of voters in the smallest majority.
    fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// Names the member with this id in a message.
    fn label(&self, id: u64) -> String {
        match self
            .status
            .members
            .iter()
            .find(|status| status.member.id == id)
        {
            Some(status) => label(&status.member),
            None => format!("node {id}"),
        }
    }
}

/// Returns true if a node with these conditions is ready in the default read mode.
pub(super) fn serves_linearizable_reads(conditions: &Conditions) -> bool {
    conditions.serves_clients(false)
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
