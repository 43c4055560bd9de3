//! Autoclean in clusters of real nodes: while the leader changes, and with many names.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use crate::support::client::{Client, Entry};
use crate::support::cluster::Cluster;
use hearth_wire::Value;

/// Number of names whose objects answer, each at an address of its own.
const ALIVE_COUNT: usize = 10_000;

/// Number of names whose objects are gone.
const DEAD_COUNT: usize = 100;

/// The time after which autoclean removes a name at the earliest.
const GRACE: Duration = Duration::from_secs(20);

/// The time within which the next dead name must go. All go within 40 seconds where the machine does nothing else.
const REMOVAL_DURATION_MAX: Duration = Duration::from_secs(300);

/// Returns a port at which every address of the loopback network accepts connections.
fn listen_everywhere() -> u16 {
    let listener = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    port
}

/// Registers `count` names that begin with `prefix`, each at another address of `127.NETWORK.0.0/16`.
fn register(node: u16, prefix: &str, network: u8, port: u16, count: usize) {
    const WRITER_COUNT: usize = 16;
    std::thread::scope(|scope| {
        for writer in 0..WRITER_COUNT {
            scope.spawn(move || {
                let mut client = Client::connect(node).unwrap();
                for number in (writer..count).step_by(WRITER_COUNT) {
                    let host = format!("127.{network}.{}.{}", number / 250, number % 250 + 1);
                    let uri = format!("PYRO:o@{host}:{port}");
                    let tags = BTreeSet::new();
                    let entry = Entry { uri, tags };
                    client
                        .register(&format!("{prefix}.{number}"), &entry)
                        .unwrap();
                }
            });
        }
    });
}

fn count(client: &mut Client, prefix: &str) -> usize {
    let prefix = vec![("prefix", prefix.into())];
    match client.call("list", vec![], prefix).unwrap() {
        Value::Dict(names) => names.len(),
        other => panic!("no dict: {other:?}"),
    }
}

#[test]
#[ignore = "slow"]
fn what_is_dead_goes_and_what_answers_stays_when_the_leader_dies() {
    let dir = tempfile::tempdir().unwrap();
    let settings = dir.path().join("hearth.toml");
    std::fs::write(
        &settings,
        "autoclean = 3\nlog-level = \"warn,hearth_node::autoclean=debug\"\n",
    )
    .unwrap();
    let settings: &'static str = settings.display().to_string().leak();
    let mut cluster = Cluster::found_with(3, |_| vec!["--config", settings]);
    let port = cluster.node(cluster.leader(1) % 3 + 1).port();
    register(port, "alive", 1, listen_everywhere(), ALIVE_COUNT);
    // No program has port 1.
    register(port, "dead", 2, 1, DEAD_COUNT);
    // The leader has found them dead several times when it is killed.
    std::thread::sleep(GRACE / 2);
    assert_eq!(count(&mut cluster.client(1), "dead"), DEAD_COUNT);
    // On a busy machine, another node may lead by now.
    let leader = cluster.leader(1);
    let left = leader % 3 + 1;
    let mut client = cluster.client(left);
    cluster.take(leader).kill();
    let killed = Instant::now();

    let mut first = None;
    let (mut left_count, mut since) = (DEAD_COUNT, killed);
    loop {
        let dead_count = count(&mut client, "dead");
        if dead_count < left_count {
            first.get_or_insert(killed.elapsed());
            (left_count, since) = (dead_count, Instant::now());
        }
        if dead_count == 0 {
            break;
        }
        let elapsed = since.elapsed();
        assert!(elapsed < REMOVAL_DURATION_MAX, "{dead_count} are left");
        std::thread::sleep(Duration::from_millis(200));
    }
    let (first, last) = (first.unwrap(), killed.elapsed());
    println!("the dead went {first:?} to {last:?} after the leader was killed");
    // The next leader begins its own count.
    assert!(first >= GRACE, "after {first:?}");

    // The others outlast their own grace.
    std::thread::sleep(GRACE + GRACE / 2);
    assert_eq!(count(&mut client, "alive"), ALIVE_COUNT);
    let leader = cluster.leader(left);
    let (_, _, log) = cluster.take(leader).stop();
    let rounds: Vec<&str> = log
        .lines()
        .filter_map(|line| line.split("milliseconds=").nth(1))
        .collect();
    println!("milliseconds of each round: {}", rounds.join(" "));
    assert!(rounds.len() >= 3, "{log}");
}
