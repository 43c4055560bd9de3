use std::time::Duration;

use hearth_raft::NodeReport;

use super::super::tests::{member, member_of, report};
use super::super::*;
use crate::config::ReadMode;
use crate::service::cluster::floating::tests::reports;
use crate::service::cluster::probes::{Fault, Outcome, ProbeResults};

/// Returns the health status on `count` voters. `faults` has `d1` for a disk, `1>2` for a connection, `c1` for a client port,
/// `a1` for a client that has arrived, and `?1` for a voter whose results are missing.
/// `n1` is a nearly full disk, `b1` a voter that is behind, `v1` a diverged one, and `x1` a dead one. `=h-u` describes the
/// floating address, as for [`reports`]. Node 1 leads.
fn health_with(count: u64, faults: &str) -> Health {
    let has = |word: String| faults.split(' ').any(|it| it == word);
    let outcome = |word| match has(word) {
        true => Outcome::Failed(Fault::Error("no".into())),
        false => Outcome::Passed,
    };
    let results = |id| ProbeResults {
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
    let responses = responses.map(|id| (id, results(id))).collect();
    let letters = [
        ('v', Condition::Diverged),
        ('d', Condition::DiskHung),
        ('b', Condition::Behind),
        ('n', Condition::DiskNearlyFull),
    ];
    let conditions = |id| {
        let present = letters
            .iter()
            .filter(|(letter, _)| has(format!("{letter}{id}")));
        Conditions(present.map(|(_, condition)| *condition).collect())
    };
    let living = (1..=count).filter(|id| !has(format!("x{id}")));
    let quiet = |id| NodeReport {
        alarms: Vec::new(),
        ..report(id)
    };
    let (_, address_letters) = faults.split_once('=').unwrap_or_default();
    let survey = Survey {
        status: ClusterStatus {
            cluster_name: String::new(),
            cluster_id: String::new(),
            answered_by: 1,
            leader: Some(1),
            term: 1,
            members: (1..=count).map(|id| member(id, quiet(id))).collect(),
            alarms: Vec::new(),
        },
        conditions: living.map(|id| (id, conditions(id))).collect(),
        enforced_by_member: (1..=count)
            .map(|id| (member_of(id), Default::default()))
            .collect(),
        floating: reports(address_letters),
        probes: responses,
        transfers: [].into(),
    };
    survey.health(&ReadPolicy::new(ReadMode::Linearizable, Duration::ZERO))
}

#[test]
fn a_voter_may_stop_if_the_cluster_works_as_well_without_it() {
    for (count, faults, may_fail, may_stop) in [
        (3, "", 1, &[1, 2, 3][..]),
        (3, "n2", 0, &[2]),
        (3, "d3", 0, &[3]),
        (3, "d1", 0, &[1]),
        (3, "d1 2>3", 0, &[]),
        (3, "d1 x3", 0, &[]),
        (3, "d2 x3", 0, &[]),
        (3, "d1 d2 d3", 0, &[2, 3]),
        (1, "d1", 0, &[1]),
        (3, "n1 n2 n3 =huu", 0, &[2, 3]),
        (3, "v3", 0, &[3]),
        (3, "x3", 0, &[3]),
        (3, "d2 d3", 0, &[2, 3]),
        (3, "n2 n3", 0, &[2, 3]),
        (3, "n1 n2 n3", 0, &[1, 2, 3]),
        (3, "n2 x3", 0, &[3]),
        (3, "b2 x3", 0, &[]),
        (3, "1>2 3>2", 0, &[2]),
        (3, "=h--", 1, &[1, 2, 3]),
        (3, "=h-u", 1, &[1, 2, 3]),
        (3, "=huu", 0, &[2, 3]),
        (3, "=hoo", 0, &[1, 2, 3]),
        (3, "=aaa", 0, &[1, 2, 3]),
        (5, "n2", 1, &[1, 2, 3, 4, 5]),
        (5, "n2 d3", 0, &[2, 3]),
        (5, "=h-uuu", 1, &[1, 2, 3, 4, 5]),
        (5, "d2 =h-uuu", 0, &[2, 3, 4, 5]),
    ] {
        let health = health_with(count, faults);
        assert_eq!(
            (health.may_fail, &health.may_stop[..]),
            (may_fail, may_stop),
            "{count}: {faults}"
        );
    }
}

#[test]
fn a_node_with_a_hung_disk_does_not_blame_the_silent_members() {
    let health = health_with(3, "d1 x2 x3").findings;
    assert_eq!(
        Vec::from_iter(health.iter().map(|it| (it.kind, it.node))),
        [(Kind::Disk, Some(1))]
    );
}

#[test]
fn may_fail_counts_only_voters_whose_disk_and_connection_probes_pass() {
    for (count, faults, ready, may_fail, failed) in [
        (1, "", 1, 0, 0),
        (1, "d1", 0, 0, 1),
        (3, "", 3, 1, 0),
        (3, "d2", 2, 0, 1),
        (3, "d2 d3", 1, 0, 2),
        (3, "1>2", 3, 0, 1),
        (3, "1>2 3>2", 3, 0, 1),
        (3, "?2", 3, 0, 0),
        (5, "", 5, 2, 0),
        (5, "d5", 4, 1, 1),
        (5, "1>2", 5, 1, 1),
        (5, "2>1 3>1 4>1 5>1", 5, 0, 1),
        (5, "2>1 3>1 4>1 5>1 1>2 1>3 1>4 1>5", 5, 1, 5),
        (5, "d1 1>2", 4, 1, 2),
        (5, "d3 1>2", 4, 0, 2),
        (9, "", 9, 4, 0),
    ] {
        let health = health_with(count, faults);
        assert_eq!(
            (
                health.voters_ready,
                health.may_fail,
                health.failed_trials.len()
            ),
            (ready, may_fail, failed),
            "{count}: {faults}"
        );
    }
}

#[test]
fn a_closed_client_port_is_a_warning_unless_a_client_has_arrived() {
    let health = health_with(3, "c2");
    assert!(
        health.healthy && health.alarms[0].contains("node 2 (h2) at h2:9090"),
        "{health:?}"
    );
    assert_eq!(health.unreached, ["h2:9090"]);
    assert_eq!(health_with(3, "c2 a2").findings, []);
}

#[test]
fn missing_probe_results_are_pending_and_no_alarm() {
    let health = health_with(3, "?2");
    assert_eq!(
        (health.not_known.len(), health.alarms.len()),
        (3, 0),
        "{health:?}"
    );
}
