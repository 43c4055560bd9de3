//! Slow links, slow disks and many learners, in virtual time.

use hearth_raft::{ClusterChange, ClusterReply};

use super::*;

impl Cluster {
    pub(super) fn node(&self, id: u64) -> &Replica {
        self.nodes.iter().find(|it| it.node_id() == id).unwrap()
    }

    /// Returns a new learner when it serves.
    async fn learner(&self, id: u64) -> Replica {
        let bootstrap = Bootstrap::Join {
            seeds: vec![addr(1)],
            learner: true,
        };
        let config = ReplicaConfig {
            node_id: Some(id),
            cluster_name: "hearth".to_owned(),
            storage: StorageLocation::Memory,
            cluster: Some(ClusterConfig {
                peer_addr: addr(id),
                ns_addr: addr(id),
                bootstrap,
                keys: ClusterKeys::default(),
            }),
        };
        let disk = Disk::new(Box::new(|_| {}));
        tokio::spawn(disk.clone().serve(|_, most| most));
        let (addr, wires) = (addr(id), Arc::clone(&self.wires));
        let environment =
            Environment::simulated(Arc::new(disk.open()), Arc::new(Host { addr, wires }));
        Replica::start_on(config, Tuning::default(), environment)
            .await
            .unwrap()
    }

    /// Registers `count` names of `len` bytes, and narrows the links of node `id`. Returns the time that the names take there.
    async fn backlog(&self, id: u64, count: u32, len: u32, kbits: u32) -> Duration {
        for number in 0..count {
            let name = format!("{number}{}", "x".repeat(len as usize));
            register(self.node(self.leader()), &name).await;
        }
        let byte_time = MILLIS(8) / kbits;
        self.wires.lock().narrow = Some((addr(id), byte_time));
        byte_time * count * len
    }

    pub(super) async fn transfer(&self, to: Option<u64>) -> Result<ClusterReply, String> {
        let deadline = (Instant::now() + PATIENCE).into_std();
        let change = ClusterChange::TransferLeader { to };
        let done = self
            .node(self.leader())
            .change_cluster(change, deadline)
            .await;
        done.map_err(|error| error.to_string())
    }

    pub(super) fn set_syncs(&self, ids: impl IntoIterator<Item = usize>, sync: Duration) {
        for id in ids {
            self.disks[id - 1].set_sync_duration(sync, sync);
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_voter_behind_a_slow_link_catches_up_and_shows_its_progress() {
    for (kbits, count, sync, is_needed) in [
        (256, 200, 1, false),
        (3000, 900, 1, true),
        (1000, 600, 600, false),
    ] {
        let cluster = Cluster::of(3, LAN).await;
        let (leader, others) = (cluster.node(cluster.leader()), cluster.followers());
        let (id, back) = (others[0].node_id(), Instant::now() + MILLIS(15_000));
        cluster.silence(id, MILLIS(15_000));
        let transfer = cluster.backlog(id, count, 4000, kbits).await;
        cluster.set_syncs([usize::try_from(id).unwrap()], MILLIS(sync));
        assert!(Instant::now() < back);
        tokio::time::sleep_until(back).await;
        if is_needed {
            cluster.silence(others[1].node_id(), 10 * transfer);
        }
        let mut lags = BTreeSet::new();
        while others[0].read_barrier(MILLIS(500)).await.is_err() {
            assert!(back.elapsed() < 2 * transfer, "{kbits} kbit/s: {lags:?}");
            let status = leader.cluster_status(MILLIS(2000)).await.unwrap();
            let answered = status
                .members
                .iter()
                .find(|it| it.member.id == id && it.report.is_some());
            lags.extend(answered.and_then(|it| it.lag));
            sleep(MILLIS(100)).await;
        }
        assert!(lags.len() >= 5, "{kbits} kbit/s: {lags:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_large_entry_or_a_snapshot_passes_the_slowest_link_once() {
    let mut short_log = Tuning::default();
    (
        short_log.snapshot_entry_count,
        short_log.log_keep_entry_count,
        short_log.purge_entry_count,
    ) = (10, 1, 1);
    for (tuning, count, len) in [(Tuning::default(), 1, 1_000_000), (short_log, 100, 10_000)] {
        let cluster = Cluster::with(vec![tuning; 3], LAN).await;
        let transfer = cluster.backlog(4, count, len, 256).await;
        sleep(MILLIS(2000)).await;
        let watch = async {
            sleep(transfer / 2).await;
            cluster.node(cluster.leader()).received_len(4, MILLIS(2000))
        };
        let (served, received) = tokio::join!(timeout(2 * transfer, cluster.learner(4)), watch);
        assert!(served.is_ok(), "{count} entries");
        assert!(
            (300_000..520_000).contains(&received.unwrap()),
            "{received:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_hand_over_on_slow_disks_takes_one_election() {
    for (count, slow_count) in [(3, 3), (3, 1), (5, 5)] {
        let cluster = Cluster::of(count, LAN).await;
        for (sync, to) in [(300, None), (1200, None), (1200, Some(1)), (2000, Some(1))] {
            // Among candidates of one term the highest id wins.
            cluster.set_syncs(1..=count, MILLIS(1));
            cluster.transfer(Some(count as u64)).await.unwrap();
            sleep(MILLIS(1000)).await;
            cluster.set_syncs(1..=slow_count, MILLIS(sync));
            let (term, case) = (
                cluster.leaders()[0].1,
                format!("{slow_count} of {count}, {sync} ms, to {to:?}"),
            );
            let hand_over = async {
                sleep(MILLIS(20)).await;
                cluster.transfer(to).await
            };
            let ((), reply) = tokio::join!(register(&cluster.nodes[0], &case), hand_over);
            sleep(3 * MILLIS(sync)).await;
            let next = cluster.leader();
            assert_eq!(reply, Ok(ClusterReply::LeaderIs(next)), "{case}");
            assert_ne!(next, count as u64, "{case}");
            assert_eq!(
                cluster.leaders(),
                vec![(Some(next), term + 1); count],
                "{case}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_fails_leaves_a_leader_and_no_false_success() {
    for (dies, limit) in [(true, 4000), (false, 12_000)] {
        let cluster = Cluster::of(3, LAN).await;
        cluster.transfer(Some(3)).await.unwrap();
        sleep(MILLIS(1000)).await;
        cluster.set_syncs([1], 2 * PATIENCE);
        let (began, death) = (Instant::now(), async {
            sleep(MILLIS(100)).await;
            cluster.silence(1, u32::from(dies) * PATIENCE);
        });
        let (reply, ()) = tokio::join!(cluster.transfer(None), death);
        assert_ne!(reply, Ok(ClusterReply::LeaderIs(3)));
        register(cluster.node(2), "afterwards").await;
        assert!(began.elapsed() < MILLIS(limit), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_learner_talks_only_to_the_voters_unless_it_is_asked_for_a_status() {
    let cluster = Cluster::of(3, LAN).await;
    let (mut learners, mut counts) = (Vec::new(), Vec::new());
    for ids in [4..6, 6..16] {
        for id in ids {
            learners.push(cluster.learner(id).await);
        }
        let status = learners[0].cluster_status(MILLIS(2000)).await.unwrap();
        let answers = status.members.iter().filter(|it| it.report.is_some());
        assert_eq!(answers.count(), 3 + learners.len());
        sleep(MILLIS(7000)).await;
        cluster.wires.lock().packets.clear();
        sleep(MILLIS(5000)).await;
        let mut sent = cluster.wires.lock().packets.clone();
        sent.retain(|[from, _], _| *from == addr(4));
        assert_eq!(
            Vec::from_iter(sent.keys().map(|[_, to]| to.clone())),
            [1, 2, 3].map(addr)
        );
        counts.push(sent.values().sum::<u64>());
    }
    assert!(counts[1] <= counts[0] * 11 / 10, "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn the_stop_of_the_only_leader_with_a_fast_disk_takes_one_election() {
    for sync in [900, 1200, 1500, 2000] {
        let cluster = Cluster::of(3, LAN).await;
        cluster.transfer(Some(3)).await.unwrap();
        sleep(MILLIS(1000)).await;
        cluster.set_syncs([1, 2], MILLIS(sync));
        let term = cluster.leaders()[0].1;
        cluster.node(3).hand_over(MILLIS(9000)).await;
        cluster.node(3).shutdown().await;
        register(cluster.node(2), "afterwards").await;
        assert_eq!(cluster.node(2).status().term, term + 1, "{sync} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_large_writes_waits_for_no_further_syncs() {
    let cluster = Cluster::of(3, LAN).await;
    cluster.set_syncs(1..=3, MILLIS(1000));
    let (began, mut writes) = (Instant::now(), JoinSet::new());
    for number in 0..4 {
        let leader = cluster.node(cluster.leader()).clone();
        writes.spawn(async move {
            register(&leader, &number.to_string().repeat(100_000 * number + 1)).await
        });
        sleep(MILLIS(10)).await;
    }
    writes.join_all().await;
    assert!(began.elapsed() < MILLIS(2500), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_reads_at_one_learner_cost_another_few_packets() {
    let cluster = Cluster::of(3, LAN).await;
    let (reader, _other) = (cluster.learner(4).await, cluster.learner(5).await);
    sleep(MILLIS(1000)).await;
    cluster.wires.lock().packets.clear();
    for _ in 0..300 {
        reader.read_barrier(PATIENCE).await.unwrap();
    }
    let count = cluster.wires.lock().packets[&[addr(cluster.leader()), addr(5)]];
    assert!(count < 60, "{count}");
}
