//! Who counts as diverged when two histories meet, and that nobody does in one history, in virtual time.

use hearth_raft::ClusterChange;

use super::*;

/// Longer than each test.
const FOR_GOOD: Duration = Duration::from_secs(3600);

impl Cluster {
    /// Returns a cluster of three after it has elected `leader`.
    async fn led_by(leader: u64, tuning: Tuning) -> Self {
        let cluster = Self::with(vec![tuning; 3], LAN).await;
        cluster.hand_to(leader).await;
        cluster
    }

    async fn hand_to(&self, leader: u64) {
        if self.leader() != leader {
            self.transfer(Some(leader)).await.unwrap();
        }
        sleep(MILLIS(300)).await;
    }

    async fn fill(&self, prefix: &str, count: u32) {
        for number in 0..count {
            register(&self.nodes[0], &format!("{prefix} {number}")).await;
        }
        sleep(MILLIS(300)).await;
    }

    /// Holds back what is sent between two nodes, until `duration` has passed.
    fn delay(&self, one: u64, other: u64, duration: Duration) {
        let link = [addr(one), addr(other)].into();
        let end = Instant::now() + duration;
        self.wires.lock().cut_until.insert(link, end);
    }

    /// Drops what is sent between two nodes from now on.
    fn cut(&self, one: u64, other: u64) {
        self.delay(one, other, FOR_GOOD);
    }

    /// Lets new connections between two nodes work.
    fn mend(&self, one: u64, other: u64) {
        let link = [addr(one), addr(other)].into();
        self.wires.lock().cut_until.remove(&link);
    }

    /// Cuts node 3 off, and starts the nodes 1 and 2 on `images`. Returns node 3, which still runs.
    async fn restore_two(&mut self, images: &[Disk; 2]) -> Replica {
        self.cut(1, 3);
        self.cut(2, 3);
        let third = self.node(3).clone();
        for id in [1, 2] {
            self.node(id).shutdown().await;
        }
        let start = |id, image| start_founder(id, 1..=3, Tuning::default(), image, &self.wires);
        let (one, two) = tokio::join!(start(1, &images[0]), start(2, &images[1]));
        self.nodes = vec![one, two];
        third
    }

    async fn check_nobody_diverges(&self) {
        sleep(MILLIS(5000)).await;
        for node in &self.nodes {
            assert_eq!(node.divergence(), None);
        }
        self.check_service("sound").await;
    }

    fn images(&self) -> [Disk; 2] {
        [self.disks[0].image(), self.disks[1].image()]
    }

    /// Checks that the two nodes go on under their leader while `latecomer` arrives, and that it alone has diverged.
    async fn check_latecomer(&self, latecomer: impl Future<Output = Replica>, case: &str) {
        let arrival = async {
            let latecomer = timeout(PATIENCE, latecomer).await.expect(case);
            sleep(MILLIS(8000)).await;
            for node in &self.nodes {
                assert_eq!(node.divergence(), None, "{case}");
            }
            assert!(latecomer.divergence().is_some(), "{case}");
        };
        self.check_leader_stays(case, arrival).await;
    }
}

/// Returns two restored nodes that have taken `write_count` writes, and node 3, which is cut off. That has a later
/// term, has seen 40 writes since the images were taken, and follows or is `last_leader`.
async fn two_histories(tuning: Tuning, last_leader: u64, write_count: u32) -> (Cluster, Replica) {
    let mut cluster = Cluster::led_by(3, tuning).await;
    let images = cluster.images();
    for leader in [1, 2, 3, 1, 2, 3, last_leader] {
        cluster.hand_to(leader).await;
    }
    cluster.fill("forgotten", 40).await;
    let third = cluster.restore_two(&images).await;
    cluster.fill("new", write_count).await;
    assert!(third.status().term > cluster.nodes[0].status().term);
    (cluster, third)
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_returns_with_a_later_term_diverges_alone() {
    let mut short_log = Tuning::default();
    short_log.snapshot_entry_count = 10;
    short_log.log_keep_entry_count = 1;
    short_log.purge_entry_count = 1;
    for (case, tuning, write_count) in [
        ("its log is longer", Tuning::default(), 1),
        ("its log is shorter", Tuning::default(), 80),
        ("its log is purged", short_log, 1),
    ] {
        let (cluster, third) = two_histories(tuning.clone(), 3, write_count).await;
        third.shutdown().await;
        cluster.mend(1, 3);
        cluster.mend(2, 3);
        let start = start_founder(3, 1..=3, tuning, &cluster.disks[2].image(), &cluster.wires);
        cluster.check_latecomer(start, case).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_returning_voter_that_asks_for_votes_first_diverges_alone() {
    let (cluster, third) = two_histories(Tuning::default(), 1, 1).await;
    let arrival = async {
        let follower = cluster.followers()[0].node_id();
        cluster.mend(follower, 3);
        sleep(MILLIS(8000)).await;
        cluster.mend(cluster.leader(), 3);
        third
    };
    cluster.check_latecomer(arrival, "campaigning").await;
}

/// The leader of the forgotten history still runs, and reaches the follower of the two before their leader reaches it.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_majority_was_restored_makes_no_other_node_diverge() {
    let mut cluster = Cluster::led_by(3, Tuning::default()).await;
    let images = cluster.images();
    cluster.fill("forgotten", 40).await;
    let earlier_term = cluster.restore_two(&images).await;
    cluster.fill("new", 1).await;
    assert!(earlier_term.status().term < cluster.nodes[0].status().term);
    let later_term = two_histories(Tuning::default(), 3, 80).await;

    for (case, (cluster, third)) in [
        ("earlier term", (cluster, earlier_term)),
        ("later term", later_term),
    ] {
        let arrival = async {
            assert_eq!(third.status().leader, Some(3), "{case}");
            let follower = cluster.followers()[0].node_id();
            cluster.mend(follower, 3);
            sleep(MILLIS(15_000)).await;
            cluster.mend(cluster.leader(), 3);
            third
        };
        cluster.check_latecomer(arrival, case).await;
    }
}

/// The entries were never committed, and the others have applied those of its successor in their place.
#[tokio::test(start_paused = true)]
async fn the_late_entries_of_a_deposed_leader_make_no_node_diverge() {
    let cluster = Cluster::led_by(3, Tuning::default()).await;
    let began = Instant::now();
    cluster.silence(3, MILLIS(1500));
    let succession = async {
        register(cluster.node(1), "committed").await;
        assert!(began.elapsed() < MILLIS(1400));
    };
    tokio::join!(register(cluster.node(3), "uncommitted"), succession);
    cluster.check_nobody_diverges().await;
}

/// A majority confirms the sender, although the request is from a term that is over.
#[tokio::test(start_paused = true)]
async fn the_late_entries_of_a_leader_that_was_elected_again_make_no_node_diverge() {
    let cluster = Cluster::led_by(3, Tuning::default()).await;
    let began = Instant::now();
    cluster.delay(1, 3, MILLIS(1800));
    register(cluster.node(3), "late").await;
    for (from, to) in [(3, 2), (2, 3)] {
        let deadline = (Instant::now() + PATIENCE).into_std();
        let change = ClusterChange::TransferLeader { to: Some(to) };
        cluster
            .node(from)
            .change_cluster(change, deadline)
            .await
            .unwrap();
        register(cluster.node(to), &format!("under {to}")).await;
        sleep(MILLIS(100)).await;
    }
    let found = cluster.node(1).answer(&Query::Lookup("under 2".to_owned()));
    assert!(matches!(found, Ok(Answer::Entry(Some(_)))));
    assert!(began.elapsed() < MILLIS(1800));
    cluster.check_nobody_diverges().await;
}

/// Only the follower's response can tell the deposed leader of the later term.
#[tokio::test(start_paused = true)]
async fn a_deposed_leader_that_reaches_only_a_follower_helps_to_replace_its_successor() {
    let mut cluster = Cluster::led_by(3, Tuning::default()).await;
    let deposed = cluster.node(3).clone();
    cluster.nodes.retain(|node| node.node_id() != 3);
    cluster.cut(1, 3);
    cluster.cut(2, 3);
    let uncommitted = register(&deposed, "uncommitted");
    let events = async {
        cluster.fill("new", 20).await;
        let follower = cluster.followers()[0].clone();
        let messages = async {
            cluster.mend(follower.node_id(), 3);
            sleep(MILLIS(4000)).await;
            assert_eq!(deposed.status().term, follower.status().term);
            sleep(MILLIS(6000)).await;
        };
        cluster.check_leader_stays("deposed", messages).await;
        cluster.silence(cluster.leader(), FOR_GOOD);
        let began = Instant::now();
        register(&follower, "replaced").await;
        assert!(began.elapsed() < MILLIS(1000), "{:?}", began.elapsed());
    };
    tokio::join!(uncommitted, events);
    for node in cluster.nodes.iter().chain([&deposed]) {
        assert_eq!(node.divergence(), None);
    }
}
