//! The members of the cluster, their status and its health, as clients get them.

use std::time::{Duration, Instant, SystemTime};

use futures::future::OptionFuture;
use hearth_raft::{Condition::DiskHung, Conditions, MemberInfo, MemberStatus};
use hearth_settings::running::Running;
use serde::Serialize;
use utoipa::ToSchema;

use crate::service::cluster::contacts::ns_addr;
use crate::service::cluster::enforced::Enforced;
use crate::service::cluster::health_status::{Health, Survey};
use crate::service::cluster::messages::{Request, response_of};
use crate::service::health::HealthSummary;
use crate::service::names::pages::count_max;
use crate::service::names::revisions::Revisions;
use crate::service::watch::timeline::rfc3339;
use crate::service::{Directions, Reader, ServiceError};

/// The longest time that each of the other nodes may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for which a survey is cached, because each one asks all nodes.
const REPORT_DURATION_MAX: Duration = Duration::from_millis(500);

/// The nodes of the cluster
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Cluster)]
pub(crate) struct ClusterReport {
    cluster: String,
    cluster_id: String,
    answered_by: u64,
    #[schema(required)]
    leader: Option<u64>,
    term: u64,
    members: Vec<Member>,
    health: Health,
    name_health: HealthSummary,
    /// The last change that this node has applied
    revision: String,
    #[schema(pattern = "^(linearizable|available|stale)$")]
    reads: &'static str,
    #[schema(format = DateTime)]
    now: String,
    nsctl: Directions,
}

/// What each node reports about itself.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    cluster: String,
    cluster_id: String,
    answered_by: u64,
    leader: Option<u64>,
    term: u64,
    members: Vec<Member>,
    name_health: HealthSummary,
}

/// A node, as it reports itself. What it does not tell is null
#[derive(Debug, Serialize, ToSchema)]
struct Member {
    id: u64,
    peer_addr: String,
    ns_addr: Option<String>,
    role: Option<String>,
    term: Option<u64>,
    voter: bool,
    promotes_itself: bool,
    last_applied: Option<u64>,
    last_log_index: Option<u64>,
    lag: Option<u64>,
    /// Only while it catches up: the bytes that it has received from the leader
    received_bytes: Option<u64>,
    state_hash: Option<String>,
    name_count: Option<u64>,
    snapshot_index: Option<u64>,
    purged_index: Option<u64>,
    version: Option<String>,
    disk_free: Option<u64>,
    ready: bool,
    alarms: Vec<String>,
    reachable: bool,
    error: Option<String>,
    enforces: Option<Enforced>,
    floating: Option<FloatingAddress>,
    /// Only for a caller that has proved a cluster key, which HTTP clients cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore, value_type = Option<Object>)]
    settings: Option<Running>,
}

/// The floating address of a voter
#[derive(Debug, Serialize, ToSchema)]
struct FloatingAddress {
    /// The IP address
    address: String,
    /// True if the voter's machine has the address now
    held: bool,
    /// True if keepalived checks the voter, so that the address can move to it
    checked: bool,
    /// The digest of the keepalived.conf that checks the voter. Empty if that file tells none
    file: String,
}

impl Reader<'_> {
    /// Returns the members that this node knows of; with a limit, the voters first. Asks no other node.
    pub(crate) fn members(self, limit: Option<i64>) -> Result<Vec<MemberInfo>, ServiceError> {
        let mut members = self.service.replica.members()?;
        if limit.is_some() {
            members.sort_by_key(|member| !member.voter);
            members.truncate(count_max(limit)?);
        }
        Ok(members)
    }

    /// Asks all nodes for their status.
    pub(crate) async fn status(self) -> Result<Status, ServiceError> {
        let shows_keys = self.caller.identity().has_cluster_key;
        // Only a caller with a cluster key may see the members' settings. For others, nobody is asked.
        let running = self
            .service
            .ask_each(|_| shows_keys, &Request::Running, STATUS_TIMEOUT);
        let (survey, running) = tokio::join!(self.ask_all(false), running);
        let mut status = Status::new(&survey?, self.service.health_summary(), shows_keys);
        for member in &mut status.members {
            member.settings = response_of(&running, member.id).cloned();
        }
        Ok(status)
    }

    /// Asks all nodes for their status, and returns the health of the cluster.
    pub(crate) async fn health(self) -> Result<Health, ServiceError> {
        let survey = self.ask_all(true).await?;
        Ok(survey.health(&self.service.reads))
    }

    /// Returns the health status for the metrics. A learner has none: a hundred learners that each ask all members
    /// at each scrape would cost too much.
    pub(in crate::service) async fn voters_health(self) -> Option<Health> {
        if !self.service.votes() {
            return None;
        }
        let survey = self.shared_survey().await.ok()?;
        Some(survey.health(&self.service.reads))
    }

    /// Returns a cached survey if there is a recent one, so that concurrent requests ask the nodes only once.
    async fn shared_survey(self) -> Result<Survey, ServiceError> {
        let mut last = self.service.report.lock().await;
        match &*last {
            Some((made, survey)) if made.elapsed() < REPORT_DURATION_MAX => Ok(survey.clone()),
            _ => {
                let survey = self.ask_all(true).await?;
                *last = Some((Instant::now(), survey.clone()));
                Ok(survey)
            }
        }
    }

    /// Returns status and health together, for pages that ask again and again.
    pub(crate) async fn report(self) -> Result<ClusterReport, ServiceError> {
        let service = self.service;
        let replica = &service.replica;
        let survey = self.shared_survey().await?;
        let status = Status::new(&survey, service.health_summary(), false);
        Ok(ClusterReport {
            health: survey.health(&service.reads),
            name_health: status.name_health,
            cluster: status.cluster,
            cluster_id: status.cluster_id,
            answered_by: status.answered_by,
            leader: status.leader,
            term: status.term,
            members: status.members,
            revision: Revisions::of(replica).id(replica.latest_event()?),
            reads: service.read_mode().as_str(),
            now: rfc3339(SystemTime::now()),
            nsctl: service.directions.get().cloned().unwrap_or_default(),
        })
    }

    /// Asks all members for what the status needs, and if `with_probes` also for the results of their probes.
    async fn ask_all(self, with_probes: bool) -> Result<Survey, ServiceError> {
        let replica = &self.service.replica;
        let probes = with_probes.then(|| self.service.collect_probe_results(STATUS_TIMEOUT));
        let (reports, enforced_by_member, mut floating, probes) = tokio::join!(
            replica.survey(STATUS_TIMEOUT),
            self.service.enforced_by_member(STATUS_TIMEOUT),
            self.service.floating_reports(STATUS_TIMEOUT),
            OptionFuture::from(probes)
        );
        let (status, mut conditions) = reports?;
        let probes = probes.unwrap_or_default();
        // Prefer the report that came with the results of the probes. It includes the attempts that this request has started.
        for (member, report) in &mut floating {
            if let Some(results) = probes.get(&member.id)
                && let Some(newer_report) = &results.floating
            {
                report.clone_from(newer_report);
            }
        }
        // Read this node's conditions again, because the wait for silent members may have taken seconds.
        conditions.insert(replica.node_id(), replica.conditions());
        // The conditions were collected beside the probes, so they miss a probe that has failed during this request.
        for (id, Conditions(member_conditions)) in &mut conditions {
            if let Some(results) = probes.get(id)
                && results.disk.error().is_some()
            {
                member_conditions.push(DiskHung);
            }
        }
        let mut survey = Survey {
            transfers: [].into(),
            status,
            conditions,
            enforced_by_member,
            floating,
            probes,
        };
        survey.transfers = self.service.transfers(&survey).await.unwrap_or_default();
        Ok(survey)
    }
}

impl Status {
    /// `shows_keys` includes the fingerprints of the keys, with which a reader could test guesses.
    fn new(survey: &Survey, name_health: HealthSummary, shows_keys: bool) -> Self {
        let status = survey.status.clone();
        let member = |status| Member::new(status, survey, shows_keys);
        Self {
            name_health,
            cluster: status.cluster_name,
            cluster_id: status.cluster_id,
            answered_by: status.answered_by,
            leader: survey.leader(),
            term: status.term,
            members: status.members.into_iter().map(member).collect(),
        }
    }
}

impl Member {
    fn new(status: MemberStatus, survey: &Survey, shows_keys: bool) -> Self {
        let id = status.member.id;
        let ready = survey.is_ready(&status.member);
        let mut enforces = response_of(&survey.enforced_by_member, id).cloned();
        if !shows_keys && let Some(enforced) = &mut enforces {
            enforced.keys.clear();
            enforced.hmac_key = None;
        }
        let floating = response_of(&survey.floating, id).map(|report| FloatingAddress {
            address: report.address.ip().to_string(),
            held: report.is_held,
            checked: report.is_checked,
            file: report.file.clone().unwrap_or_default(),
        });
        let report = status.report.as_ref();
        let ns_addr = report.map(|report| ns_addr(&status.member, report));
        Self {
            id,
            peer_addr: status.member.peer_addr,
            ns_addr,
            role: report.map(|report| report.role.to_string()),
            term: report.map(|report| report.term),
            voter: status.member.voter,
            promotes_itself: status.member.promotes_itself,
            last_applied: report.map(|report| report.last_applied),
            last_log_index: report.map(|report| report.last_log_index),
            lag: status.lag,
            received_bytes: survey.transfers.get(&id).copied(),
            state_hash: report.map(|report| report.state_hash.clone()),
            name_count: report.map(|report| report.name_count),
            snapshot_index: report.and_then(|report| report.snapshot_index),
            purged_index: report.and_then(|report| report.purged_index),
            version: report.map(|report| report.version.clone()),
            disk_free: report.and_then(|report| report.disk_free),
            ready,
            alarms: report.map_or_else(Vec::new, |report| report.alarms.clone()),
            reachable: report.is_some(),
            error: status.unreachable,
            enforces,
            floating,
            settings: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use hearth_raft::{ClusterStatus, Condition, NodeReport};
    use serde_json::{Value, json};

    use super::*;
    use crate::service::cluster::health_status::tests::{member_of, report};
    use crate::service::cluster::probes::{Outcome, ProbeResults};
    use crate::service::names::reads::ReadPolicy;

    fn unless_ready(ready: bool, condition: Condition) -> Conditions {
        Conditions(if ready { Vec::new() } else { vec![condition] })
    }

    /// Returns a survey in which all members enforce the same, and all probes have passed.
    fn survey(status: &ClusterStatus) -> Survey {
        let same = Enforced {
            access: "a".into(),
            client_tls: "off".into(),
            keys: vec!["k".into()],
            hmac_key: Some("h".into()),
            certificate_expires: None,
        };
        let enforced_by_member = status
            .members
            .iter()
            .map(|it| (it.member.clone(), same.clone()));
        let ids = || status.members.iter().map(|it| it.member.id);
        let results = ProbeResults {
            disk: Outcome::Passed,
            peers: ids().map(|id| (id, Outcome::Passed)).collect(),
            ..ProbeResults::default()
        };
        Survey {
            probes: ids().map(|id| (id, results.clone())).collect(),
            enforced_by_member: enforced_by_member.collect(),
            floating: Vec::new(),
            conditions: status
                .members
                .iter()
                .filter_map(|it| it.report.as_ref())
                .map(|report| (report.id, unless_ready(report.ready, Condition::Behind)))
                .collect(),
            transfers: [].into(),
            status: status.clone(),
        }
    }

    fn health(status: &ClusterStatus, ready: bool, reads: &ReadPolicy) -> Health {
        let mut survey = survey(status);
        survey
            .conditions
            .insert(1, unless_ready(ready, Condition::CutOff));
        survey.health(reads)
    }

    #[test]
    fn a_voter_whose_link_is_full_is_catching_up_and_not_healthy() {
        let member = |id| MemberStatus {
            member: member_of(id),
            report: (id < 3).then(|| report(id)),
            unreachable: None,
            lag: None,
        };
        let mut survey = survey(&ClusterStatus {
            cluster_name: "hearth".to_owned(),
            cluster_id: "ab".to_owned(),
            answered_by: 1,
            leader: Some(2),
            term: 3,
            members: (1..=3).map(member).collect(),
            alarms: Vec::new(),
        });
        survey.transfers.insert(3, 180_500);
        let status = Status::new(&survey, HealthSummary::default(), false);
        let received = status.members.iter().map(|it| it.received_bytes);
        assert_eq!(Vec::from_iter(received), [None, None, Some(180_500)]);
        let reads = ReadPolicy::new(crate::config::ReadMode::Linearizable, Duration::ZERO);
        let reason = json!(survey.health(&reads))["reason"].to_string();
        assert!(
            reason.contains("it has received 180 kB") && !reason.contains("does not answer"),
            "{reason}"
        );
    }

    #[test]
    fn a_status_has_each_members_report_and_nulls_for_a_silent_member() {
        let members = vec![
            MemberStatus {
                member: member_of(1),
                report: Some(report(1)),
                unreachable: None,
                lag: Some(0),
            },
            MemberStatus {
                member: member_of(2),
                report: None,
                unreachable: Some("connection refused".to_owned()),
                lag: None,
            },
        ];
        let status = ClusterStatus {
            cluster_name: "hearth".to_owned(),
            cluster_id: "ab".to_owned(),
            answered_by: 1,
            leader: Some(2),
            term: 3,
            members,
            alarms: Vec::new(),
        };
        let value = json!(Status::new(
            &survey(&status),
            HealthSummary::default(),
            false
        ));
        assert_eq!(
            value["members"][0]["enforces"],
            json!({"access": "a", "client_tls": "off", "keys": []})
        );
        assert_eq!(value["leader"], Value::Null);
        assert_eq!(value["term"], json!(3));
        let Value::Array(members) = &value["members"] else {
            panic!("a list");
        };
        let [first, second] = members.as_slice() else {
            panic!("two members");
        };
        for (key, expected) in [
            ("ns_addr", "h1:9090".into()),
            ("role", "follower".into()),
            ("voter", Value::Bool(true)),
            ("last_applied", json!(10)),
            ("snapshot_index", Value::Null),
            ("purged_index", json!(5)),
            ("disk_free", json!(1_u64 << 40)),
            (
                "alarms",
                Value::Array(vec!["the disk is nearly full".into()]),
            ),
            ("reachable", Value::Bool(true)),
            ("error", Value::Null),
        ] {
            assert_eq!(first[key], expected, "{key}");
        }
        for (key, expected) in [
            ("peer_addr", "h2:9092".into()),
            ("ns_addr", Value::Null),
            ("role", Value::Null),
            ("state_hash", Value::Null),
            ("ready", Value::Bool(false)),
            ("alarms", Value::Array(Vec::new())),
            ("reachable", Value::Bool(false)),
            ("error", "connection refused".into()),
        ] {
            assert_eq!(second[key], expected, "{key}");
        }
    }

    #[test]
    fn nodes_that_hold_different_states_are_not_healthy() {
        let member_status = |id| MemberStatus {
            member: member_of(id),
            report: Some(NodeReport {
                alarms: Vec::new(),
                ..report(id)
            }),
            unreachable: None,
            lag: Some(0),
        };
        let mut status = ClusterStatus {
            cluster_name: "hearth".to_owned(),
            cluster_id: "ab".to_owned(),
            answered_by: 1,
            leader: Some(2),
            term: 3,
            members: vec![member_status(1), member_status(2)],
            alarms: Vec::new(),
        };
        let reads = ReadPolicy::new(crate::config::ReadMode::Linearizable, Duration::ZERO);
        assert_eq!(
            json!(health(&status, true, &reads))["healthy"],
            Value::Bool(true)
        );
        let mut odd = survey(&status);
        odd.enforced_by_member.clear();
        odd.status.members[0].member.voter = false;
        odd.status.members[0].report = Some(NodeReport {
            ready: false,
            ..report(1)
        });
        odd.status.members[1].report = Some(report(2));
        odd.status.answered_by = 2;
        odd.conditions
            .insert(1, Conditions(vec![Condition::Behind]));
        let value = json!(odd.health(&reads));
        assert_eq!(
            value["reason"],
            "node 1 (h1), node 2 (h2): the disk is nearly full"
        );
        for note in [
            "(h1), a learner, runs but cannot serve",
            "(h2) does not report",
        ] {
            assert!(value["alarms"].to_string().contains(note), "{value}");
        }
        let alarm = "at log index 10 node 1 the state aa, node 2 the state bb";
        status.alarms.push(alarm.to_owned());
        let value = json!(health(&status, true, &reads));
        assert_eq!(value["healthy"], Value::Bool(false));
        assert_eq!(value["reason"], alarm);
        assert_eq!(value["alarms"], Value::Array(vec![alarm.into()]));
    }

    #[test]
    fn a_voter_that_is_not_ready_is_an_alarm_and_may_not_fail() {
        let health_with = |readies: &[bool]| {
            let member_status = |(id, &ready)| MemberStatus {
                member: member_of(id),
                report: Some(NodeReport {
                    alarms: Vec::new(),
                    ready,
                    ..report(id)
                }),
                unreachable: None,
                lag: Some(0),
            };
            let status = ClusterStatus {
                cluster_name: "hearth".to_owned(),
                cluster_id: "ab".to_owned(),
                answered_by: 1,
                leader: Some(1),
                term: 3,
                members: (1..).zip(readies).map(member_status).collect(),
                alarms: Vec::new(),
            };
            let reads = ReadPolicy::new(crate::config::ReadMode::Linearizable, Duration::ZERO);
            json!(health(&status, true, &reads))
        };
        for (readies, healthy, may_fail) in [
            (&[true][..], true, 0),
            (&[true; 2], true, 0),
            (&[true; 3], true, 1),
            (&[true; 5], true, 2),
            (&[true, true, false], false, 0),
            (&[true, true, false, true, true], false, 1),
        ] {
            let value = health_with(readies);
            assert_eq!(value["healthy"], Value::Bool(healthy), "{readies:?}");
            assert_eq!(value["may_fail"], json!(may_fail), "{readies:?}");
            let reason = value["reason"].as_str().unwrap_or_default();
            assert_eq!(
                reason.contains("nsctl cluster remove 3"),
                !healthy,
                "{reason}"
            );
        }
    }

    #[test]
    fn without_a_majority_no_node_leads() {
        let silent = |id| MemberStatus {
            member: member_of(id),
            report: None,
            unreachable: Some("connection refused".to_owned()),
            lag: None,
        };
        let mut members = vec![silent(1), silent(2), silent(3)];
        members[0].report = Some(NodeReport {
            alarms: Vec::new(),
            ..report(1)
        });
        // The node that answers led until the others went.
        let status = ClusterStatus {
            cluster_name: "hearth".to_owned(),
            cluster_id: "ab".to_owned(),
            answered_by: 1,
            leader: Some(1),
            term: 3,
            members,
            alarms: Vec::new(),
        };
        let reads = ReadPolicy::new(crate::config::ReadMode::Linearizable, Duration::ZERO);
        let value = json!(health(&status, false, &reads));
        assert_eq!(value["leader"], Value::Null);
        let reason = value["reason"].as_str().unwrap_or_default();
        assert_eq!(
            reason,
            "no majority: 1 of 3 voters can be reached, and 2 are needed; node 2 (h2) does not answer: connection refused; \
             node 3 (h3) does not answer: connection refused"
        );
    }
}
