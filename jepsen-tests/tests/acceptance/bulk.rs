//! Large removals, and batches that fail midway: while nodes are killed, and in a cluster that is half upgraded.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hearth_cli::wire::Value;
use hearth_cli::{
    BatchCall, ClientError, ConnectOptions, Filter, NAME_SERVER, NameServer, Removal,
};
use hearth_jepsen_tests::client::Recorder;
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT, until};
use hearth_jepsen_tests::load::{Load, Pattern};

use crate::rolling::of_last_release;
use crate::support::{alone, amount, assert_linearizable, patient};

/// Just above the number from which a removal is prepared.
const COUNT: u64 = 10_100;

/// It matches a long run of names, and scattered ones behind it: all but 9 of [`COUNT`].
const PATTERN: &str = r"bulk\.(0\d+|100\d[1-9]|10000)$";

async fn connect(cluster: &Cluster, number: u64) -> Result<NameServer, ClientError> {
    let options = ConnectOptions {
        timeout: Some(RECOVERY_TIMEOUT),
        ..ConnectOptions::default()
    };
    NameServer::connect(&cluster.endpoints_from(number)[0].1, &options).await
}

/// Registers names in one batch, and returns the number of calls that have succeeded.
async fn register(
    server: &mut NameServer,
    numbers: impl Iterator<Item = u64>,
    safe: bool,
) -> usize {
    let call = |number| BatchCall {
        method: "register".into(),
        args: vec![
            format!("bulk.{number:05}").into(),
            "PYRO:o@h:1".into(),
            Value::Bool(safe),
        ],
        kwargs: vec![],
    };
    let connection = server.connection().await.unwrap();
    let replies = connection
        .batch(NAME_SERVER, numbers.map(call).collect())
        .await
        .unwrap();
    replies.iter().filter(|it| it.is_ok()).count()
}

async fn fill(cluster: &Cluster, at: u64, numbers: Range<u64>) {
    let server = &mut connect(cluster, at).await.unwrap();
    for start in numbers.clone().step_by(2000) {
        let some = start..numbers.end.min(start + 2000);
        assert_eq!(register(server, some.clone(), false).await, some.count());
    }
}

async fn count(cluster: &Cluster, at: u64) -> u64 {
    let listed = async || {
        connect(cluster, at)
            .await?
            .list(Filter::Prefix("bulk."))
            .await
    };
    let listed = || async { listed().await.map_err(|error| error.to_string()) };
    until("a list", RECOVERY_TIMEOUT, listed)
        .await
        .unwrap()
        .len() as u64
}

/// Sends a batch that fails at its fourth call to each node.
async fn fail_midway(cluster: &Cluster) {
    for at in cluster.numbers() {
        let server = &mut connect(cluster, at).await.unwrap();
        let numbers = [1, 2, 3, 2, 4].map(|it| 90_000 + it);
        assert_eq!(register(server, numbers.into_iter(), true).await, 3);
        assert_eq!(server.remove(Removal::Prefix("bulk.9")).await.unwrap(), 3);
    }
}

async fn restart(cluster: &mut Cluster, number: u64) {
    cluster.kill(&[number]);
    cluster.bring_back(number, RECOVERY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_large_removal_is_one_step_while_nodes_are_killed() {
    let _alone = alone().await;
    let mut cluster = Cluster::found("large removals", 3, patient())
        .await
        .unwrap();
    fail_midway(&cluster).await;
    let recorder = Arc::new(Recorder::default());
    let clients = (1..=3).map(|first| cluster.endpoints_from(first)).collect();
    let rest = Duration::from_millis(20);
    let load = Load::start(
        &recorder,
        clients,
        Pattern {
            rest,
            ..Pattern::default()
        },
    );
    for round in 0..amount(2, 24) {
        let (at, victim) = (round % 3 + 1, (round + round / 3 + 1) % 3 + 1);
        fill(&cluster, at, 0..COUNT).await;
        let (removal, left) = match round % 2 {
            0 => (Removal::Regex(PATTERN), 9),
            _ => (Removal::Prefix("bulk."), 0),
        };
        let mut server = connect(&cluster, at).await.unwrap();
        let kill = async {
            tokio::time::sleep(Duration::from_millis(round * 37 % 300)).await;
            restart(&mut cluster, victim).await;
        };
        let (removed, ()) = tokio::join!(server.remove(removal), kill);
        for number in cluster.numbers() {
            let found = count(&cluster, number).await;
            assert!(
                found == left || found == COUNT && removed.is_err(),
                "{found} after {removed:?}"
            );
        }
        assert!(removed.is_err() || removed.unwrap() == COUNT - left);
    }
    load.stop().await;
    assert_linearizable(&recorder.operations());
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_rules_change_only_when_no_member_runs_the_last_release() {
    let _alone = alone().await;
    let (new, old) = (patient(), of_last_release(&patient()));
    let mut cluster = Cluster::found("half upgraded", 3, old).await.unwrap();
    for number in [1, 2] {
        cluster.node(number).settings = new.clone();
        restart(&mut cluster, number).await;
    }
    fail_midway(&cluster).await;
    fill(&cluster, 1, 0..COUNT).await;
    let mut server = connect(&cluster, 2).await.unwrap();
    assert_eq!(
        server.remove(Removal::Regex(PATTERN)).await.unwrap(),
        COUNT - 9
    );

    // A member that is switched off may come back with the last release.
    cluster.kill(&[3]);
    // After a restart, the node asks the members again at once.
    cluster.node(1).restart(RECOVERY_TIMEOUT).await.unwrap();
    let mut server = connect(&cluster, 1).await.unwrap();
    assert_eq!(
        register(&mut server, [1, 2, 2, 3].into_iter(), true).await,
        2
    );
    restart(&mut cluster, 3).await;
    assert_eq!(count(&cluster, 3).await, 11);
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();

    cluster.node(3).settings = new;
    restart(&mut cluster, 3).await;
    fail_midway(&cluster).await;
    cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
    let logs = cluster
        .nodes()
        .map(|node| std::fs::read_to_string(node.log()).unwrap());
    assert!(
        logs.collect::<String>()
            .contains("registry rules 7 are now in force")
    );
}
