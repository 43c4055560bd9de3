//! When a leader is replaced, and when it stays, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use hearth_raft::{
    Bootstrap, ClusterConfig, ClusterKeys, Environment, Replica, ReplicaConfig, StorageLocation,
    Tuning,
};
use hearth_storage::{Answer, Command, IfTaken, Query, Reply};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, advance, sleep, timeout};

use super::disk::Disk;
use super::wires::{Host, Wires};

#[path = "divergence_test.rs"]
mod divergence;
#[path = "lab_test.rs"]
mod lab;
#[path = "pipeline_test.rs"]
mod pipeline;

const MILLIS: fn(u64) -> Duration = Duration::from_millis;
const PATIENCE: Duration = Duration::from_secs(30);

/// The round trip of a LAN, as short as the virtual clock allows.
const LAN: Duration = Duration::from_millis(2);

struct Cluster {
    nodes: Vec<Replica>,
    disks: Vec<Disk>,
    wires: Arc<Mutex<Wires>>,
}

fn addr(id: u64) -> String {
    format!("n{id}:1")
}

fn registration(name: &str) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: "PYRO:object@localhost:1".to_owned(),
        tags: BTreeSet::new(),
        if_taken: IfTaken::Refuse,
    }
}

async fn register(node: &Replica, name: &str) {
    let deadline = (Instant::now() + PATIENCE).into_std();
    assert_eq!(
        node.write(registration(name), deadline).await,
        Ok(Reply::Done)
    );
}

fn fixed() -> Tuning {
    let mut tuning = Tuning::default();
    tuning.has_fixed_timeout = true;
    tuning
}

fn with_timeout(min: u64, max: u64) -> Tuning {
    let mut tuning = Tuning::default();
    tuning.election_timeout = (MILLIS(min), MILLIS(max));
    tuning
}

/// Starts node `id`, which is one of the `founders`, on `disk`.
fn start_founder(
    id: u64,
    founders: RangeInclusive<u64>,
    mut tuning: Tuning,
    disk: &Disk,
    wires: &Arc<Mutex<Wires>>,
) -> impl Future<Output = Replica> + use<> {
    tuning.memory_may_vote = true;
    let founders: BTreeMap<_, _> = founders.map(|id| (id, addr(id))).collect();
    let config = ReplicaConfig {
        node_id: Some(id),
        cluster_name: "hearth".to_owned(),
        storage: StorageLocation::Memory,
        cluster: Some(ClusterConfig {
            peer_addr: addr(id),
            ns_addr: addr(id),
            bootstrap: Bootstrap::Found { founders },
            keys: ClusterKeys::default(),
        }),
    };
    tokio::spawn(disk.clone().serve(|_, most| most));
    let host = Arc::new(Host {
        addr: addr(id),
        wires: Arc::clone(wires),
    });
    let environment = Environment::simulated(Arc::new(disk.open()), host);
    async move {
        Replica::start_on(config, tuning, environment)
            .await
            .unwrap()
    }
}

impl Cluster {
    async fn of(count: usize, round_trip: Duration) -> Self {
        Self::with(vec![Tuning::default(); count], round_trip).await
    }

    /// Starts one node for each tuning, and lets the cluster settle.
    async fn with(tunings: Vec<Tuning>, round_trip: Duration) -> Self {
        let wires = Arc::<Mutex<Wires>>::default();
        wires.lock().round_trip = round_trip;
        let ids = 1..=tunings.len() as u64;
        let (mut starts, mut disks) = (JoinSet::new(), Vec::new());
        for (id, tuning) in ids.clone().zip(tunings) {
            let disk = Disk::new(Box::new(|_| {}));
            starts.spawn(start_founder(id, ids.clone(), tuning, &disk, &wires));
            disks.push(disk);
        }
        let started = timeout(2 * PATIENCE, starts.join_all()).await;
        let nodes = started.expect("a cluster forms");
        let cluster = Self {
            nodes,
            disks,
            wires,
        };
        cluster.settle("start").await;
        cluster
    }

    async fn settle(&self, name: &str) {
        register(&self.nodes[0], name).await;
        sleep(MILLIS(2000)).await;
    }

    /// Returns the leader and the term that each node knows.
    fn leaders(&self) -> Vec<(Option<u64>, u64)> {
        let statuses = self.nodes.iter().map(Replica::status);
        Vec::from_iter(statuses.map(|status| (status.leader, status.term)))
    }

    fn leader(&self) -> u64 {
        self.nodes[0].status().leader.unwrap()
    }

    fn followers(&self) -> Vec<Replica> {
        let follows = |node: &&Replica| node.node_id() != self.leader();
        self.nodes.iter().filter(follows).cloned().collect()
    }

    fn silence(&self, id: u64, duration: Duration) {
        let end = Instant::now() + duration;
        self.wires.lock().silent_until.insert(addr(id), end);
    }

    /// Checks that all nodes write and read.
    async fn check_service(&self, name: &str) {
        for (number, node) in self.nodes.iter().enumerate() {
            let name = format!("{name} {number}");
            register(&self.nodes[(number + 1) % self.nodes.len()], &name).await;
            node.read_barrier(PATIENCE).await.unwrap();
            let found = node.answer(&Query::Lookup(name)).unwrap();
            assert!(matches!(found, Answer::Entry(Some(_))));
        }
    }

    /// Checks that there is no election during `events`, nor while the cluster serves afterwards.
    async fn check_leader_stays(&self, name: &str, events: impl Future<Output = ()>) {
        let before = self.leaders();
        events.await;
        self.check_service(name).await;
        sleep(MILLIS(1000)).await;
        assert_eq!(self.leaders(), before, "{name}");
    }

    /// Silences the leader for three seconds. Returns the longest time that a write or a read takes which another node
    /// sends to it at that moment.
    async fn outage(&self, name: &str) -> Duration {
        let began = Instant::now();
        self.silence(self.leader(), MILLIS(3000));
        let mut calls = JoinSet::new();
        for node in self.followers() {
            let (writer, name) = (node.clone(), format!("{name} {}", node.node_id()));
            calls.spawn(async move { register(&writer, &name).await });
            calls.spawn(async move { node.read_barrier(PATIENCE).await.unwrap() });
        }
        calls.join_all().await;
        began.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn clients_wait_less_than_half_a_second_for_a_silent_leader() {
    for count in [3, 5] {
        let cluster = Cluster::of(count, LAN).await;
        for round in 0..4 {
            let term = cluster.leaders()[0].1;
            let outage = cluster.outage(&format!("round {round}")).await;
            assert!(outage < MILLIS(500), "{outage:?} with {count} nodes");
            // The former leader returns, and disturbs nobody.
            sleep(MILLIS(4000 + 17 * round)).await;
            assert_eq!(cluster.leaders()[0].1, term + 1, "one election is enough");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_that_falls_silent_is_replaced_as_soon() {
    let mut cluster = Cluster::of(5, LAN).await;
    let first = cluster.leader();
    cluster.outage("first").await;
    sleep(MILLIS(100)).await;
    cluster.nodes.retain(|node| node.node_id() != first);
    let outage = cluster.outage("second").await;
    assert!(outage < MILLIS(500), "{outage:?}");
}

#[tokio::test(start_paused = true)]
async fn a_chosen_election_timeout_is_waited_for() {
    for tunings in [
        vec![fixed(); 3],
        vec![with_timeout(1000, 1500); 3],
        // Like a cluster in the middle of an upgrade: no majority suspects the leader early.
        vec![fixed(), fixed(), Tuning::default()],
    ] {
        let cluster = Cluster::with(tunings, LAN).await;
        let silence = async { cluster.silence(cluster.leader(), MILLIS(700)) };
        cluster.check_leader_stays("short", silence).await;
        let outage = cluster.outage("long").await;
        assert!((MILLIS(750)..MILLIS(2500)).contains(&outage), "{outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_through_sudden_trouble() {
    let cluster = Cluster::of(3, LAN).await;
    let hiccup = async { cluster.silence(cluster.leader(), MILLIS(280)) };
    cluster.check_leader_stays("hiccup", hiccup).await;

    let cluster = Cluster::of(3, LAN).await;
    let far = async { cluster.wires.lock().round_trip = MILLIS(200) };
    cluster.check_leader_stays("far", far).await;

    let cluster = Cluster::of(3, LAN).await;
    let deaf = async { cluster.silence(cluster.followers()[0].node_id(), MILLIS(3000)) };
    cluster.check_leader_stays("one follower", deaf).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_hears_its_leader_again_defends_it_again() {
    let cluster = Cluster::of(3, LAN).await;
    let ids: Vec<_> = cluster.followers().iter().map(Replica::node_id).collect();
    let hiccups = async {
        cluster.silence(ids[0], MILLIS(600));
        sleep(MILLIS(3000)).await;
        // The other follower still reaches the first one.
        let link = [addr(ids[1]), addr(cluster.leader())].into();
        let end = Instant::now() + MILLIS(3000);
        cluster.wires.lock().cut_until.insert(link, end);
        sleep(MILLIS(4000)).await;
    };
    cluster.check_leader_stays("hiccups", hiccups).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_leader_is_replaced_within_three_seconds_when_syncs_take_600_ms() {
    for count in [3, 5] {
        check_slow_disks(Cluster::of(count, LAN).await, MILLIS(600)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_new_leader_stays_when_syncs_outlast_its_lease() {
    for (count, sync) in [(3, 900), (5, 900), (3, 1500), (5, 1500)] {
        check_slow_disks(Cluster::of(count, LAN).await, MILLIS(sync)).await;
    }
}

async fn check_slow_disks(cluster: Cluster, sync: Duration) {
    for disk in &cluster.disks {
        disk.set_sync_duration(sync, sync);
    }
    for round in 0..4 {
        let (term, others, began) = (cluster.leaders()[0].1, cluster.followers(), Instant::now());
        cluster.silence(cluster.leader(), 10 * sync);
        let leads = |node: &Replica| node.status().leader == Some(node.node_id());
        while !others.iter().any(leads) {
            assert!(began.elapsed() < 5 * sync, "in round {round}");
            sleep(MILLIS(10)).await;
        }
        sleep(10 * sync + MILLIS(2000 + 17 * round)).await;
        cluster.check_service(&format!("round {round}")).await;
        assert_eq!(cluster.leaders()[0].1, term + 1, "one election is enough");
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_with_a_slow_disk_takes_over_without_an_election_timeout() {
    // A third voter could campaign by itself.
    let cluster = Cluster::with(vec![with_timeout(10_000, 20_000); 2], LAN).await;
    for disk in &cluster.disks {
        disk.set_sync_duration(MILLIS(600), MILLIS(600));
    }
    let leads = |node: &&Replica| node.node_id() == cluster.leader();
    let leader = cluster.nodes.iter().find(leads).unwrap();
    let (successor, term) = (cluster.followers()[0].node_id(), leader.status().term);
    let hand_over = async {
        sleep(MILLIS(10)).await;
        leader.hand_over(MILLIS(5000)).await;
        assert_eq!(leader.status().leader, Some(successor));
        assert_eq!(leader.status().term, term + 1);
    };
    tokio::join!(register(leader, "still syncing"), hand_over);
    cluster.check_service("afterwards").await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_when_all_syncs_turn_slow() {
    let cluster = Cluster::of(3, LAN).await;
    let slow = async {
        for disk in &cluster.disks {
            disk.set_sync_duration(MILLIS(700), MILLIS(700));
        }
    };
    cluster.check_leader_stays("slow", slow).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_while_a_large_entry_occupies_the_wire() {
    let cluster = Cluster::of(3, LAN).await;
    let leads = |node: &&Replica| node.node_id() == cluster.leader();
    let large = async {
        cluster.wires.lock().byte_time = Duration::from_micros(10);
        let (leader, began) = (cluster.nodes.iter().find(leads).unwrap(), Instant::now());
        register(leader, &"x".repeat(65_000)).await;
        assert!(began.elapsed() > MILLIS(650));
    };
    cluster.check_leader_stays("large", large).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_when_all_nodes_were_paused_and_it_resumes_last() {
    let cluster = Cluster::of(3, LAN).await;
    let pause = async {
        cluster.silence(cluster.leader(), MILLIS(700));
        advance(MILLIS(550)).await;
    };
    cluster.check_leader_stays("pause", pause).await;
}

#[tokio::test(start_paused = true)]
async fn delays_lengthen_the_timeout_for_a_while() {
    let cluster = Cluster::of(3, LAN).await;
    let timeout = || cluster.followers()[0].leader_timeout().unwrap();
    assert_eq!(timeout(), MILLIS(350));
    let overload = async {
        advance(MILLIS(220)).await;
        sleep(MILLIS(300)).await;
        cluster.silence(cluster.leader(), MILLIS(550));
    };
    cluster.check_leader_stays("overload", overload).await;
    sleep(MILLIS(10_000)).await;
    assert_eq!(timeout(), MILLIS(350));

    cluster.wires.lock().round_trip = MILLIS(200);
    sleep(MILLIS(1000)).await;
    assert!((MILLIS(975)..MILLIS(995)).contains(&timeout()));
}

async fn check_distance(mut cluster: Cluster) {
    cluster
        .check_leader_stays("before", sleep(MILLIS(10_000)))
        .await;

    // An answer to an earlier heartbeat does not confirm a read.
    let round_trip = cluster.wires.lock().round_trip;
    let leads = |node: &Replica| node.node_id() == cluster.leader();
    let place = cluster.nodes.iter().position(leads).unwrap();
    let leader = cluster.nodes.swap_remove(place);
    for pause in 0..10 {
        sleep(MILLIS(37 * pause)).await;
        let began = Instant::now();
        leader.read_barrier(PATIENCE).await.unwrap();
        assert!(began.elapsed() >= round_trip, "{:?}", began.elapsed());
    }

    leader.shutdown().await;
    drop(leader);
    cluster.settle("elected").await;
    cluster
        .check_leader_stays("after", sleep(MILLIS(10_000)))
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_stays_at_a_round_trip_of_200_ms() {
    check_distance(Cluster::of(3, MILLIS(200)).await).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_of_five_stays_at_a_round_trip_of_400_ms() {
    check_distance(Cluster::of(5, MILLIS(400)).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_longer_election_timeout_allows_a_longer_round_trip() {
    let tunings = vec![with_timeout(2000, 4000); 3];
    check_distance(Cluster::with(tunings, MILLIS(700)).await).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_distant_node_hands_over_and_does_not_set_the_timeout() {
    let cluster = Cluster::of(3, LAN).await;
    let far = cluster.leader();
    cluster.wires.lock().distant = Some((addr(far), MILLIS(150)));
    for round in 0..3 {
        sleep(MILLIS(25_000 + 37 * round)).await;
        assert_ne!(cluster.leader(), far);
        let mut near = cluster.followers();
        near.retain(|it| it.node_id() != far);
        let began = Instant::now();
        cluster.silence(cluster.leader(), MILLIS(3000));
        register(&near[0], &format!("round {round}")).await;
        assert!(began.elapsed() < MILLIS(1200), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_rides_on_the_next_append_and_nobody_waits_for_it() {
    let cluster = Cluster::of(3, LAN).await;
    cluster
        .disks
        .iter()
        .for_each(|it| it.set_sync_duration(Duration::ZERO, Duration::ZERO));
    let leader = cluster
        .nodes
        .iter()
        .find(|it| it.node_id() == cluster.leader())
        .unwrap();
    let (follower, before) = (&cluster.followers()[0], cluster.wires.lock().packet_count);
    for number in 0..100 {
        register(leader, &number.to_string()).await;
    }
    let count = cluster.wires.lock().packet_count - before;
    assert!(count < 500, "{count} packets");
    sleep(MILLIS(10)).await;
    assert!(matches!(
        follower.answer(&Query::Lookup("99".into())),
        Ok(Answer::Entry(Some(_)))
    ));

    register(leader, "read at once").await;
    let began = Instant::now();
    follower.read_barrier(PATIENCE).await.unwrap();
    assert_eq!(began.elapsed(), LAN);
    sleep(MILLIS(10)).await;
    let began = Instant::now();
    register(follower, "forwarded").await;
    assert_eq!(began.elapsed(), 2 * LAN);
}
