//! Rolling restarts: every node is stopped and started again, one after the other, and no call fails.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::{ClientError, Record, Registry};
use hearth_jepsen_tests::client::{Client, NO_ADDRESS, Recorder};
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT};
use hearth_jepsen_tests::load::{Load, Pattern, failures, longest_gap};
use hearth_jepsen_tests::node::Settings;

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
            cluster.node(number).start().unwrap();
            cluster
                .node(number)
                .wait_until_it_serves(RECOVERY_TIMEOUT)
                .await
                .unwrap();
            cluster
                .wait_until_healthy(number, RECOVERY_TIMEOUT)
                .await
                .unwrap();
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_cluster_of_the_last_release_is_upgraded_node_by_node() {
    upgrade_from(vec![hearth_test_support::release("last")]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn clusters_of_older_releases_are_upgraded_node_by_node() {
    let mut older = hearth_test_support::releases();
    older.pop();
    assert!(!older.is_empty(), "HEARTH_PREVIOUS_BIN_DIR names only one");
    upgrade_from(older).await;
}

async fn upgrade_from(previous: Vec<PathBuf>) {
    let _alone = alone().await;
    let mut lease_release_count = 0;
    for folder in previous {
        eprintln!("from {}", folder.display());
        let new = patient();
        let mut old = new.clone();
        old.programs = folder;
        let mut cluster = Cluster::found("upgrade", 5, old).await.unwrap();
        cluster.settings().programs = new.programs.clone();
        let mut client = Client::new(0, cluster.endpoints(), &Arc::default());
        // The first two releases have no leases.
        if cluster
            .nsctl(1, &["lease", "grant", "2"])
            .await
            .unwrap()
            .code
            != Some(0)
        {
            restart_all(&mut cluster, 1, Some(&new)).await;
            continue;
        }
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
        lease_release_count += 1;
    }
    figure(format!(
        "a term outlasted the upgrade from {lease_release_count} releases"
    ));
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
