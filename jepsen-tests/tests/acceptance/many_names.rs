//! Many names: a new member catches up while clients write, a killed node restarts, and memory stays
//! bounded.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::{Address, BatchCall, ConnectOptions, NAME_SERVER, NameServer};
use hearth_jepsen_tests::client::Recorder;
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT, summary, until};
use hearth_jepsen_tests::load::{Load, Pattern, failures};
use tokio::task::JoinSet;

use crate::support::{alone, amount, figure, is_full, is_ok, patient};

/// The number of connections that fill the cluster, and of registrations in each of their messages.
const FILLERS: u64 = 150;
const BATCH: u64 = 100;

/// Limit on the resident memory of a node, in bytes.
const MEMORY_MAX: u64 = 400 << 20;

async fn fill(endpoints: &[(u64, Address)], count: u64) {
    let mut fillers = JoinSet::new();
    for filler in 0..FILLERS {
        let (_, address) = endpoints[filler as usize % endpoints.len()].clone();
        fillers.spawn(async move {
            let options = ConnectOptions {
                timeout: Some(RECOVERY_TIMEOUT),
                ..ConnectOptions::default()
            };
            let mut server = NameServer::connect(&address, &options).await.unwrap();
            let own = (filler..count).step_by(FILLERS as usize);
            let numbers: Vec<u64> = own.collect();
            for batch in numbers.chunks(BATCH as usize) {
                let calls = batch
                    .iter()
                    .map(|number| BatchCall {
                        method: "register".into(),
                        args: vec![
                            format!("many.{number:08}").as_str().into(),
                            format!("PYRO:obj_{number}@machine.example:41234")
                                .as_str()
                                .into(),
                        ],
                        kwargs: vec![],
                    })
                    .collect();
                let connection = server.connection().await.unwrap();
                let replies = connection.batch(NAME_SERVER, calls).await.unwrap();
                assert!(replies.iter().all(Result::is_ok), "{replies:?}");
            }
        });
    }
    while let Some(filled) = fillers.join_next().await {
        filled.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_member_joins_and_restarts_among_many_names() {
    let _alone = alone().await;
    let mut cluster = Cluster::found("many names", 3, patient()).await.unwrap();
    let count = amount(20_000, 1_000_000);
    let begin = Instant::now();
    fill(&cluster.endpoints(), count).await;
    let filled = begin.elapsed();
    figure(format!(
        "{count} names registered through 3 nodes in {:.1} s ({:.0}/s)",
        filled.as_secs_f64(),
        count as f64 / filled.as_secs_f64()
    ));

    let (recorder, load) = start_load(&cluster);
    member_joins(&mut cluster, &recorder, count).await;
    let history = recorder.operations();
    let failed = failures(&history, 0, recorder.now());
    assert!(failed.is_empty(), "{failed:?}");
    load.stop().await;
    killed_node_restarts(&mut cluster, count).await;

    let state = cluster.same_state(1, RECOVERY_TIMEOUT).await.unwrap();
    assert_eq!(state.nodes, 4);
    for number in cluster.numbers() {
        let memory = cluster.node(number).memory().unwrap();
        figure(format!(
            "{count} names: node {number} holds {} MB, at most {} MB",
            memory.resident >> 20,
            memory.resident_max >> 20
        ));
        assert!(
            memory.resident_max < MEMORY_MAX,
            "node {number}: {memory:?}"
        );
    }
}

/// Starts about 200 registrations a second, or 1,000 in a full run: each client pauses for about 100 ms between two.
fn start_load(cluster: &Cluster) -> (Arc<Recorder>, Load) {
    let clients = amount(20, 100);
    let recorder = Arc::new(Recorder::default());
    let endpoints = (0..clients).map(|client| cluster.endpoints_from(client % 3 + 1));
    let pattern = Pattern {
        rest: Duration::from_millis(if is_full() { 95 } else { 100 }),
        ..Pattern::default()
    };
    let load = Load::start(&recorder, endpoints.collect(), pattern);
    (recorder, load)
}

/// Adds node 4, and waits until it votes and has all names.
async fn member_joins(cluster: &mut Cluster, recorder: &Recorder, count: u64) {
    let begin = Instant::now();
    let from = recorder.now();
    let timeout = RECOVERY_TIMEOUT;
    let node = cluster.add_joining(4, None, false).unwrap();
    node.start().unwrap();
    let serves = node.wait_until_it_serves(timeout).await.unwrap();
    until("the new member votes", timeout, || async {
        let status = cluster.status_at(1).await;
        let status = status.map_err(|error| error.to_string())?;
        let votes = cluster
            .member_at(&status, 4)
            .is_some_and(|new| new.voter && new.ready && new.name_count >= Some(count));
        votes.then_some(()).ok_or_else(|| summary(&status))
    })
    .await
    .unwrap();
    let caught_up = begin.elapsed();
    let span = Duration::from_nanos(recorder.now() - from);
    let written = recorder
        .operations()
        .iter()
        .filter(|o| is_ok(o) && o.action.is_write() && o.call >= from)
        .count();
    figure(format!(
        "{count} names, {:.0} registrations a second going on: a new member serves after {:.1} s and votes \
         after {:.1} s",
        written as f64 / span.as_secs_f64(),
        serves.as_secs_f64(),
        caught_up.as_secs_f64()
    ));
}

/// Kills a follower and starts it again.
async fn killed_node_restarts(cluster: &mut Cluster, count: u64) {
    let victim = match cluster.leader().await.unwrap() {
        2 => 3,
        _ => 2,
    };
    let node = cluster.node(victim);
    node.kill();
    node.start().unwrap();
    let serves = node.wait_until_it_serves(RECOVERY_TIMEOUT).await.unwrap();
    figure(format!(
        "{count} names: a killed node serves {:.0} ms after its start",
        serves.as_secs_f64() * 1e3
    ));
}
