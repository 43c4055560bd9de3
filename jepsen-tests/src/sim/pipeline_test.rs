//! The round trips and syncs that overlapping writes take, and faults among them, in virtual time.

use hearth_raft::WriteError;

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(200);

/// Begins `count` registrations of about `len` bytes, `gap` apart. Returns the time of the slowest.
async fn overlap(node: &Replica, count: u32, gap: Duration, len: usize) -> Duration {
    let (mut writes, prefix) = (JoinSet::new(), format!("{:?}", Instant::now()));
    for number in 0..count {
        let name = format!("{prefix} {} {number} {}", node.node_id(), "x".repeat(len));
        let (node, began) = (node.clone(), Instant::now());
        writes.spawn(async move {
            register(&node, &name).await;
            began.elapsed()
        });
        sleep(gap).await;
    }
    writes.join_all().await.into_iter().max().unwrap()
}

impl Cluster {
    fn disk(&self, node: &Replica) -> &Disk {
        &self.disks[usize::try_from(node.node_id()).unwrap() - 1]
    }

    /// Checks that each node has `count` names beside the first, and that none was taken for one that has lost entries.
    async fn check_names(&self, count: u64) {
        for node in &self.nodes {
            node.read_barrier(PATIENCE).await.unwrap();
            assert_eq!(
                node.answer(&Query::Count).unwrap(),
                Answer::Count(count + 1)
            );
        }
        let status = self.node(self.leader()).cluster_status(PATIENCE).await;
        assert_eq!(status.unwrap().alarms, [""; 0]);
    }

    /// Checks that overlapping writes take one round trip at the leader, and two at a follower.
    async fn check_round_trips(&self, count: u32, gap: Duration) {
        for (node, trips) in [(self.node(self.leader()), 1), (&self.followers()[0], 2)] {
            let slowest = overlap(node, count, gap, 0).await;
            assert!(slowest < ROUND_TRIP * trips * 5 / 4, "{count}: {slowest:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn overlapping_writes_take_no_further_round_trip() {
    let cluster = Cluster::of(3, ROUND_TRIP).await;
    for (count, gap) in [(12, 10), (2, 50), (400, 2)] {
        cluster.check_round_trips(count, MILLIS(gap)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_writes_during_one_sync_share_the_next() {
    // Two of the longer syncs outlast the timeout of a single append.
    for sync in [MILLIS(500), MILLIS(4000)] {
        let cluster = Cluster::of(3, LAN).await;
        cluster.set_syncs(1..=3, sync);
        let counts = || cluster.disks.iter().map(Disk::sync_count);
        let expected = Vec::from_iter(counts().map(|count| count + 2));
        let slowest = overlap(cluster.node(cluster.leader()), 40, MILLIS(10), 0).await;
        assert!(slowest < 2 * sync + 5 * LAN, "{slowest:?}");
        sleep(2 * sync).await;
        assert_eq!(Vec::from_iter(counts()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_clients_of_the_one_slow_follower_do_not_wait_for_its_syncs() {
    let (cluster, sync) = (Cluster::of(3, LAN).await, MILLIS(1000));
    let (leader, slow) = (cluster.node(cluster.leader()), &cluster.followers()[0]);
    cluster.disk(slow).set_sync_duration(sync, sync);
    let lookups = async {
        for _ in 0..40 {
            sleep(MILLIS(70)).await;
            slow.read_barrier(sync / 5).await.unwrap();
        }
    };
    let elsewhere = overlap(leader, 600, MILLIS(5), 200);
    let (_, slowest, ()) = tokio::join!(elsewhere, overlap(slow, 30, MILLIS(100), 0), lookups);
    assert!(slowest < sync / 5, "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn connections_that_break_within_a_window_lose_and_repeat_nothing() {
    let cluster = Cluster::with(vec![with_timeout(4000, 8000); 3], ROUND_TRIP).await;
    let write = |node| overlap(node, 40, MILLIS(10), 0);
    let fault = async {
        sleep(MILLIS(250)).await;
        cluster.wires.lock().break_count += 1;
    };
    let follower = &cluster.followers()[0];
    let (slowest, ..) = tokio::join!(
        write(cluster.node(cluster.leader())),
        write(follower),
        fault
    );
    // The lost attempt, four round trips for the connection, one append alone, and the rest.
    assert!(
        (3 * ROUND_TRIP..9 * ROUND_TRIP).contains(&slowest),
        "{slowest:?}"
    );
    cluster.check_names(80).await;
    cluster.check_round_trips(12, MILLIS(10)).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_replaces_the_conflicting_rest_of_a_window() {
    let cluster = Cluster::of(3, ROUND_TRIP).await;
    let (old, follower) = (cluster.leader(), &cluster.followers()[0]);
    let write = |node| overlap(node, 40, MILLIS(10), 0);
    let fault = async {
        sleep(MILLIS(250)).await;
        cluster.silence(old, MILLIS(5000));
    };
    tokio::join!(write(cluster.node(old)), write(follower), fault);
    cluster.check_names(80).await;
    assert_ne!(cluster.leader(), old);
    cluster.check_round_trips(12, MILLIS(10)).await;
}

#[tokio::test(start_paused = true)]
async fn writes_that_outrun_a_slow_link_follow_in_parts_and_leave_room_for_questions() {
    let cluster = Cluster::of(3, LAN).await;
    let (leader, slow) = (cluster.node(cluster.leader()), &cluster.followers()[0]);
    let (byte_time, began) = (MILLIS(8) / 256, Instant::now());
    cluster.wires.lock().narrow = Some((addr(slow.node_id()), byte_time));
    overlap(leader, 200, MILLIS(5), 2000).await;
    while slow.answer(&Query::Count).unwrap() != Answer::Count(201) {
        assert!(began.elapsed() < 2 * byte_time * 200 * 2000);
        let status = leader.cluster_status(MILLIS(2500)).await.unwrap();
        assert!(status.members.iter().all(|it| it.report.is_some()));
    }
    cluster.check_names(200).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_member_whose_disk_hangs_for_long_still_reports() {
    let mut quiet = with_timeout(8000, 16_000);
    quiet.heartbeat_interval = MILLIS(2000);
    let (cluster, hang) = (
        Cluster::with(vec![quiet; 3], LAN).await,
        Duration::from_secs(1500),
    );
    let (leader, hung) = (cluster.node(cluster.leader()), &cluster.followers()[0]);
    cluster.disk(hung).set_sync_duration(2 * hang, 2 * hang);
    overlap(leader, 300, MILLIS(5), 0).await;
    sleep(hang).await;
    let status = leader.cluster_status(MILLIS(2000)).await.unwrap();
    assert!(status.members.iter().all(|it| it.report.is_some()));
}

#[tokio::test(start_paused = true)]
async fn small_writes_gather_instead_of_queuing_on_a_full_link() {
    let cluster = Cluster::of(3, LAN).await;
    let slow = &cluster.followers()[0];
    cluster.wires.lock().narrow = Some((addr(slow.node_id()), MILLIS(8) / 256));
    // The link carries these writes, but not a request for each.
    let slowest = overlap(slow, 600, MILLIS(5), 0).await;
    assert!(slowest < MILLIS(400), "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_connections_leaves_few_outcomes_unknown() {
    let cluster = Cluster::of(3, LAN).await;
    let leader = cluster.node(cluster.leader());
    for follower in cluster.followers() {
        follower.shutdown().await;
    }
    sleep(5 * LAN).await;
    assert_eq!(count_unknown(leader).await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_silent_partition_leaves_few_outcomes_unknown() {
    for leads in [true, false] {
        let cluster = Cluster::of(3, LAN).await;
        let follower = &cluster.followers()[0];
        let node = if leads {
            cluster.node(cluster.leader())
        } else {
            follower
        };
        cluster.silence(node.node_id(), PATIENCE);
        assert_eq!(count_unknown(node).await, 4, "{leads}");
    }
}

/// Begins twenty registrations, 25 ms apart and with one deadline. Returns the number of those whose outcome is unknown.
async fn count_unknown(node: &Replica) -> usize {
    let deadline = (Instant::now() + MILLIS(525)).into_std();
    let mut writes = JoinSet::new();
    for number in 0..20 {
        let (node, command) = (node.clone(), registration(&number.to_string()));
        writes.spawn(async move { node.write(command, deadline).await });
        sleep(MILLIS(25)).await;
    }
    let outcomes = writes.join_all().await.into_iter();
    outcomes
        .filter(|it| matches!(it, Err(WriteError::Unknown(_))))
        .count()
}

/// Registers the name `daemon` at `port`, with a deadline of two seconds.
async fn move_daemon(node: &Replica, port: u16) -> Result<Reply, WriteError> {
    let command = Command::Register {
        name: "daemon".to_owned(),
        uri: format!("PYRO:daemon@localhost:{port}"),
        tags: BTreeSet::new(),
        if_taken: IfTaken::Replace,
    };
    node.write(command, (Instant::now() + MILLIS(2000)).into_std())
        .await
}

#[tokio::test(start_paused = true)]
async fn a_failed_registration_does_not_replace_a_later_one_after_an_outage() {
    for leads in [true, false] {
        for outage in [2300, 3100, 4700, 6500] {
            let cluster = Cluster::of(3, LAN).await;
            let node = match leads {
                true => cluster.node(cluster.leader()).clone(),
                false => cluster.followers()[0].clone(),
            };
            cluster.silence(node.node_id(), MILLIS(outage));
            let first = move_daemon(&node, 1).await;
            assert!(matches!(first, Err(WriteError::Unknown(_))), "{first:?}");
            let mut port = 2;
            while move_daemon(&node, port).await.is_err() {
                port += 1;
                assert!(port < 10, "the node does not return");
            }
            sleep(MILLIS(6000)).await;
            let found = node.answer(&Query::Lookup("daemon".to_owned())).unwrap();
            let Answer::Entry(Some(entry)) = found else {
                panic!("{found:?}");
            };
            let expected = format!("PYRO:daemon@localhost:{port}");
            assert_eq!(entry.uri, expected, "leads: {leads}, {outage} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_writes_keeps_its_order_through_changes_of_leader_and_none_fails() {
    for round_trip in [LAN, MILLIS(20)] {
        let cluster = Cluster::of(3, round_trip).await;
        let faults = async {
            sleep(MILLIS(100)).await;
            cluster.transfer(None).await.unwrap();
            sleep(MILLIS(200)).await;
            cluster.wires.lock().break_count += 1;
            sleep(MILLIS(400)).await;
            cluster.silence(cluster.leader(), MILLIS(900));
        };
        let streams = [1, 2, 3].map(|id| check_stream(cluster.node(id)));
        let [one, two, three] = streams;
        tokio::join!(faults, one, two, three);
    }
}

/// Begins a registration every 7 ms for two seconds, and checks that their revisions rise.
async fn check_stream(node: &Replica) {
    let mut writes = Vec::new();
    for number in 0..300 {
        let command = registration(&format!("{} {number}", node.node_id()));
        let (node, deadline) = (node.clone(), (Instant::now() + PATIENCE).into_std());
        writes.push(tokio::spawn(async move {
            node.register(command, deadline).await
        }));
        sleep(MILLIS(7)).await;
    }
    let mut revisions = Vec::new();
    for write in writes {
        let entry = write.await.unwrap().unwrap().unwrap();
        revisions.push(entry.revision);
    }
    let inversion = revisions.windows(2).find(|pair| pair[0] >= pair[1]);
    assert_eq!(inversion, None, "at node {}", node.node_id());
}
