//! Rolling restarts: every node is stopped and started again, one after the other, and no call fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::{ClientError, Record, Registry};
use hearth_jepsen_tests::client::{Client, NO_ADDRESS, Recorder};
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT, until};
use hearth_jepsen_tests::load::{Load, Pattern, failures, longest_gap};
use hearth_jepsen_tests::node::Settings;
use hearth_jepsen_tests::volume::Volume;

use crate::support::{alone, amount, assert_linearizable, figure, patient};

/// The duration of a lease, which outlasts the test.
const LEASE: Duration = Duration::from_secs(3600);

async fn restart_all(cluster: &mut Cluster, rounds: u64, new: Option<&Settings>) {
    let recorder = Arc::new(Recorder::default());
    let clients = (0..10).map(|client| cluster.endpoints_from(client % 5 + 1));
    let pattern = Pattern {
        names_per_client: 1_000_000,
        lookups: 1,
        rest: Duration::from_millis(2),
    };
    let load = Load::start(&recorder, clients.collect(), pattern);
    let begin = Instant::now();
    for _ in 0..rounds {
        for number in cluster.numbers() {
            let status = cluster
                .node(number)
                .terminate(RECOVERY_TIMEOUT)
                .await
                .unwrap();
            assert!(status.success(), "node {number}: {status}");
            if let Some(new) = new {
                cluster.node(number).settings = new.clone();
            }
            cluster.bring_back(number, RECOVERY_TIMEOUT).await.unwrap();
        }
    }
    let end = recorder.now();
    load.stop().await;
    let history = recorder.operations();
    recorder
        .write_to(&cluster.run().folder().join("history.jsonl"))
        .unwrap();
    let failed = failures(&history, 0, end);
    let gap = longest_gap(&history, 0, end, |_| true).unwrap();
    figure(format!(
        "5 nodes restarted one after the other {rounds} times in {:.1} s under {} calls: {} failed, longest \
         pause of a client {:.0} ms",
        begin.elapsed().as_secs_f64(),
        history.len(),
        failed.len(),
        gap.as_secs_f64() * 1e3
    ));
    assert!(failed.is_empty(), "{failed:#?}");
    assert_linearizable(&history);
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rolling_restart_fails_no_call() {
    let _alone = alone().await;
    let mut cluster = Cluster::found("rolling restart", 5, patient())
        .await
        .unwrap();
    restart_all(&mut cluster, amount(1, 5), None).await;
}

/// Returns `new` with the programs of the last release.
pub(crate) fn of_last_release(new: &Settings) -> Settings {
    let mut old = new.clone();
    old.programs = hearth_test_support::last_release();
    old
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_cluster_of_the_last_release_is_upgraded_node_by_node() {
    let _alone = alone().await;
    let new = patient();
    let mut cluster = Cluster::found("upgrade", 5, of_last_release(&new))
        .await
        .unwrap();
    cluster.settings().programs = new.programs.clone();
    let mut client = Client::new(0, cluster.endpoints(), &Arc::default());
    let held = hold(&mut client, "held").await.unwrap();
    let mut tokens = vec![held.fencing_token().unwrap()];
    tokio::select! {
        () = restart_all(&mut cluster, 1, Some(&new)) => {}
        () = keep(&mut client, &held, &mut tokens) => {}
    }
    client.move_on();
    let last = hold(&mut client, "turns").await.unwrap();
    tokens.extend(last.fencing_token());
    assert!(tokens.is_sorted_by(|one, other| one < other), "{tokens:?}");
    let now = Registry::on(client.connection().await.unwrap())
        .get("held")
        .await;
    assert_eq!(now.unwrap().fencing_token(), held.fencing_token());
}

/// A cluster of the last release that has never had a lease runs under rules 2.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_cluster_without_leases_is_upgraded_while_leaders_die_and_goes_back() {
    let _alone = alone().await;
    let new = patient();
    let old = of_last_release(&new);
    let mut cluster = Cluster::found("upgrade from rules 2", 3, old.clone())
        .await
        .unwrap();
    let recorder = Arc::new(Recorder::default());
    let clients = (0..6).map(|client| cluster.endpoints_from(client % 3 + 1));
    let pattern = Pattern {
        names_per_client: 1_000_000,
        lookups: 1,
        rest: Duration::from_millis(5),
    };
    let load = Load::start(&recorder, clients.collect(), pattern);
    let mut client = Client::new(0, cluster.endpoints(), &Arc::default());
    let mut tokens = Vec::new();
    for settings in [&new, &old] {
        for number in cluster.numbers() {
            cluster.node(number).settings = settings.clone();
            let leader = cluster.leader().await.unwrap();
            for killed in [number, leader] {
                cluster.kill(&[killed]);
                cluster.start(&[killed]).unwrap();
                cluster
                    .node(killed)
                    .wait_until_it_serves(RECOVERY_TIMEOUT)
                    .await
                    .unwrap();
                cluster
                    .wait_until_healthy(killed, RECOVERY_TIMEOUT)
                    .await
                    .unwrap();
            }
            // Nodes of both releases propose their own commands for these.
            for at in cluster.numbers() {
                succeed(&cluster, at, "register gone.1 PYRO:o@h:1").await;
                succeed(&cluster, at, "--yes removematching gone").await;
                assert!(
                    !succeed(&cluster, at % 3 + 1, "list gone")
                        .await
                        .contains("gone.1")
                );
            }
        }
        client.move_on();
        tokens.push(
            hold(&mut client, "turns")
                .await
                .unwrap()
                .fencing_token()
                .unwrap(),
        );
    }
    load.stop().await;
    assert!(tokens[0] < tokens[1], "{tokens:?}");
    assert_linearizable(&recorder.operations());
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_cluster_with_nearly_full_disks_is_upgraded_and_still_removes_names() {
    if let Some(reason) = Volume::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let mut new = patient();
    new.volume_len = Some(512 << 20);
    let mut cluster = Cluster::found("upgrade with full disks", 3, of_last_release(&new))
        .await
        .unwrap();
    for name in [
        "kept", "one.1", "one.2", "one.3", "some.1", "some.2", "some.3",
    ] {
        succeed(&cluster, 1, &format!("register {name} PYRO:o@h:1")).await;
    }
    for node in cluster.nodes() {
        node.volume().unwrap().fill(30 << 20).unwrap();
    }
    let is_refused = async |cluster: &Cluster, at| {
        let ran = cluster
            .nsctl(at, &["register", "kept", "PYRO:o@h:2"])
            .await
            .unwrap();
        let ran = ran.printed + &ran.errors;
        ran.contains("disk full").then_some(()).ok_or(ran)
    };
    for number in cluster.numbers() {
        until("a refusal", RECOVERY_TIMEOUT, || {
            is_refused(&cluster, number)
        })
        .await
        .unwrap();
        cluster.node(number).settings = new.clone();
        cluster
            .node(number)
            .restart(RECOVERY_TIMEOUT)
            .await
            .unwrap();
        succeed(&cluster, number, &format!("remove one.{number}")).await;
        succeed(
            &cluster,
            number,
            &format!("--yes removematching s.me.{number}"),
        )
        .await;
    }
    let listed = succeed(&cluster, 1, "list").await;
    assert!(
        listed.contains("kept") && !listed.contains("one.") && !listed.contains("some."),
        "{listed}"
    );
    for node in cluster.nodes() {
        node.volume().unwrap().clear().unwrap();
    }
    let has_room = async || match cluster.nsctl(1, &["cluster", "health"]).await.unwrap() {
        ran if ran.code == Some(0) && !ran.printed.contains("full") => Ok(()),
        ran => Err(ran.printed),
    };
    until("room", RECOVERY_TIMEOUT, has_room).await.unwrap();
    let mut client = Client::new(0, cluster.endpoints(), &Arc::default());
    assert!(
        hold(&mut client, "held")
            .await
            .unwrap()
            .fencing_token()
            .is_some()
    );
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
}

/// Runs `nsctl` at a node, and returns what it has printed.
async fn succeed(cluster: &Cluster, number: u64, line: &str) -> String {
    let ran = cluster
        .nsctl(number, &Vec::from_iter(line.split(' ')))
        .await
        .unwrap();
    assert_eq!(ran.code, Some(0), "{line}: {}{}", ran.printed, ran.errors);
    ran.printed
}

async fn hold(client: &mut Client, name: &str) -> Result<Record, ClientError> {
    let mut registry = Registry::on(client.connection().await?);
    let lease = registry.grant_lease(LEASE).await?;
    registry
        .register(name, NO_ADDRESS, &[], Some(&lease), None)
        .await
}

/// Renews a lease and takes new tokens, at old and new nodes in turn.
async fn keep(client: &mut Client, held: &Record, tokens: &mut Vec<u64>) {
    loop {
        client.move_on();
        let round = async {
            let lease = held.lease.as_deref().unwrap_or_default();
            let mut registry = Registry::on(client.connection().await?);
            assert_eq!(registry.renew_lease(lease).await?, LEASE);
            hold(client, "turns").await
        };
        match round.await {
            Ok(record) => tokens.extend(record.fencing_token()),
            Err(error) => assert!(error.is_communication(), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}
