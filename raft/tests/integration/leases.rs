//! Tests of leases, health marks and questions between members. The simulation checks leases under faults.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use futures::future::join_all;
use hearth_raft::offline::{self, Recovery, RestoreAs};
use hearth_raft::{AskMemberError, ClusterChange, Replica, ReplicaConfig, StorageLocation, Tuning};
use hearth_storage::{
    Action, ChunkCursor, Command, Edit, HealthMark, LeaseCommand, LeaseId, Refusal, Reply, Term,
};
use tokio::time::Instant;

use crate::support::{PATIENCE, TestCluster, folder, has, start, started, until};

const HOUR: Duration = Duration::from_secs(3600);
const LONG: LeaseId = LeaseId(1);
const SHORT: LeaseId = LeaseId(2);

/// Returns a deadline on tokio's clock, which a test may have moved.
fn soon() -> std::time::Instant {
    (Instant::now() + PATIENCE).into_std()
}

fn grant(id: LeaseId, duration: Duration) -> Command {
    Command::Lease(LeaseCommand::Grant {
        id,
        duration,
        client: "me".to_owned(),
        count_max: 100_000,
        client_count_max: 100_000,
    })
}

fn attach(name: &str, id: LeaseId) -> Command {
    let (uri, tags) = ("PYRO:o@h:1".to_owned(), [].into());
    Command::Edit(Edit {
        name: name.to_owned(),
        action: Action::Register { uri, tags },
        terms: vec![Term::Lease(id)],
    })
}

fn mark(target: &str) -> Command {
    let mark = HealthMark {
        is_healthy: false,
        since_ms: 1,
        reason: "refused".to_owned(),
    };
    Command::MarkHealth(vec![(target.to_owned(), Some(mark))])
}

/// Grants a lease and registers a name under it, in one log entry.
pub(crate) async fn lease(replica: &Replica, name: &str, id: LeaseId, duration: Duration) {
    let commands = vec![grant(id, duration), attach(name, id)];
    let written = replica.write_all(commands, soon()).await;
    assert_eq!(written, (vec![Reply::Done; 2], None));
}

/// Lets another node lead. On a busy machine, that may take several attempts.
pub(crate) async fn hand_over(cluster: &TestCluster) {
    until("another node leads", || async {
        let changed = cluster.change(1, ClusterChange::TransferLeader { to: None });
        changed.await.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

pub(crate) async fn expires(replica: &Replica, name: &str) {
    until("the lease expires", || async {
        (!has(replica, name)).then_some(()).ok_or(name.to_owned())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_renews_without_the_log_and_a_new_leader_gives_full_time() {
    let mut cluster = TestCluster::in_memory(3);
    cluster.start_all().await;
    let learner = cluster.join(None, true).await;
    for id in cluster.ids() {
        let node = cluster.node(id);
        assert_eq!(node.renew_lease(LONG, soon()).await, Ok(None));
        let revoke = Command::Lease(LeaseCommand::Revoke { id: LONG });
        for command in [revoke, attach("a", LONG)] {
            let reply = node.write(command, soon()).await;
            assert_eq!(reply, Ok(Reply::Refused(Refusal::UnknownLease)));
        }
    }
    lease(cluster.node(learner), "long", LONG, HOUR).await;
    cluster.settle().await;
    let before = cluster.node(1).status().command_count;
    for id in cluster.ids() {
        let renewals = (0..200).map(|_| cluster.node(id).renew_lease(LONG, soon()));
        assert_eq!(join_all(renewals).await, vec![Ok(Some(HOUR)); 200]);
    }
    cluster.settle().await;
    assert_eq!(cluster.node(1).status().command_count, before);

    let granted = Instant::now();
    let duration = Duration::from_millis(500);
    lease(cluster.node(learner), "short", SHORT, duration).await;
    expires(cluster.node(learner), "short").await;
    assert!(granted.elapsed() >= duration);
    let node = cluster.node(learner);
    assert_eq!(node.renew_lease(SHORT, soon()).await, Ok(None));
    assert_eq!((node.lease_count(), node.expired_lease_count()), (1, 1));

    let handed_over = Instant::now();
    hand_over(&cluster).await;
    let left = node.lease_time_left(LONG, soon()).await.unwrap().unwrap();
    assert!(left + handed_over.elapsed() >= HOUR, "{left:?}");

    // This is how an expiry of the first leader arrives if the writer has passed it on.
    let (ids, decided_by) = (vec![LONG], (0, 1));
    let stale = Command::Lease(LeaseCommand::Expire { ids, decided_by });
    let reply = node.write(stale, soon()).await;
    assert_eq!(reply, Ok(Reply::Refused(Refusal::Unmet)));
    assert!(has(node, "long"));

    // A leader without a majority acknowledges nothing.
    let leader = cluster.leader().await;
    for id in [1, 2, 3].into_iter().filter(|&id| id != leader) {
        cluster.stop(id).await;
    }
    for id in [leader, learner] {
        let briefly = (Instant::now() + Duration::from_millis(300)).into_std();
        assert!(cluster.node(id).renew_lease(LONG, briefly).await.is_err());
    }
}

#[tokio::test]
async fn the_time_for_which_a_leader_was_paused_does_not_count() {
    let config = ReplicaConfig {
        node_id: None,
        cluster_name: "hearth".to_owned(),
        storage: StorageLocation::Memory,
        cluster: None,
    };
    let replica = Replica::start(config).await.unwrap();
    lease(&replica, "long", LONG, HOUR).await;
    tokio::time::pause();
    tokio::time::sleep(HOUR / 60).await;
    tokio::time::advance(2 * HOUR).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    tokio::time::resume();
    let left = replica.lease_time_left(LONG, soon()).await.unwrap();
    assert!(
        left > Some(HOUR / 2) && left < Some(HOUR - HOUR / 61),
        "{left:?}"
    );

    // More than fit into one command expire together.
    let grants = (10..5000).map(|id| grant(LeaseId(id), Duration::from_millis(100)));
    assert_eq!(replica.write_all(grants.collect(), soon()).await.1, None);
    until("all have expired", || async {
        let count = replica.lease_count();
        (count == 1).then_some(()).ok_or(count.to_string())
    })
    .await;
    assert!(has(&replica, "long"));
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn leases_outlive_snapshots_a_recovery_and_a_restore_and_marks_all_but_the_last() {
    let mut cluster = TestCluster::new(2);
    cluster.tuning.snapshot_entry_count = 5;
    cluster.tuning.log_keep_entry_count = 1;
    cluster.tuning.purge_entry_count = 1;
    cluster.tuning.log_len_max = 1;
    cluster.start_all().await;
    let mut marks = cluster.node(2).health_marks();
    lease(cluster.node(1), "long", LONG, HOUR).await;
    cluster.settle().await;
    assert!(!marks.has_changed().unwrap());
    cluster.node(2).write(mark("t"), soon()).await.unwrap();
    assert!(marks.has_changed().unwrap());
    assert!(marks.borrow_and_update().contains_key("t"));
    until("the logs are shortened", || async {
        cluster.node(1).write(mark("t"), soon()).await.unwrap();
        let is_short = |id| cluster.node(id).status().purged_index.is_some();
        (is_short(1) && is_short(2))
            .then_some(())
            .ok_or(String::new())
    })
    .await;
    assert!(!marks.has_changed().unwrap());

    let check = async |replica: &Replica, mark_count| {
        assert_eq!(replica.renew_lease(LONG, soon()).await, Ok(Some(HOUR)));
        assert_eq!(replica.lease(LONG).unwrap().unwrap().names, ["long"]);
        assert_eq!(replica.health_marks().borrow().len(), mark_count);
    };
    let learner = cluster.join(None, true).await;
    assert!(cluster.node(learner).status().install_count > 0);
    check(cluster.node(learner), 1).await;

    let base = |replica: &Replica| {
        let id = u128::from_str_radix(&replica.cluster_id().unwrap(), 16);
        hearth_raft::revision_base(id.unwrap())
    };
    let last = base(cluster.node(1)) + cluster.node(1).status().last_log_index;
    let (dir, state) = (tempfile::tempdir(), cluster.node(1).save_state());
    let (dir, state) = (dir.unwrap(), state.unwrap());
    let mut cursor = ChunkCursor::default();
    let mut chunks = std::iter::from_fn(|| {
        let (chunk, next) = state.chunk(&cursor).unwrap()?;
        cursor = next;
        Some(Ok(chunk))
    });
    let who = RestoreAs {
        node_id: 1,
        cluster_name: "hearth".to_owned(),
    };
    offline::restore(0, dir.path(), who, &state.header(), &mut chunks).unwrap();
    drop(state);

    for id in cluster.ids() {
        cluster.stop(id).await;
    }
    let config = cluster.nodes[&1].config.clone();
    let survivor = folder(&config);
    let verified = offline::verify(&survivor).unwrap();
    assert_eq!(verified.problems, Vec::<String>::new());
    for line in ["1 lease with 1 name", "1 health mark"] {
        assert!(verified.lines.iter().any(|it| it == line), "{verified:?}");
    }
    let mut dumped = Vec::new();
    let mut found = |name: &str, _: &_, lease| {
        dumped.push((name.to_owned(), lease));
        Ok(())
    };
    offline::dump(&survivor, &mut found, &mut |why| panic!("{why}")).unwrap();
    assert_eq!(dumped, [("long".to_owned(), Some(LONG))]);
    Recovery::open(&survivor).unwrap().carry_out().unwrap();

    for (path, mark_count) in [(survivor, 1), (dir.path().to_owned(), 0)] {
        let config = ReplicaConfig {
            storage: StorageLocation::Rocks(path),
            cluster: None,
            ..config.clone()
        };
        let replica = started(start(config, Tuning::default())).await.unwrap();
        check(&replica, mark_count).await;
        assert!(base(&replica) > last, "fencing tokens would fall");
        replica.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_answers_questions_once_it_has_a_handler() {
    let mut cluster = TestCluster::in_memory(2);
    cluster.start_all().await;
    let ask = |to, question: &[u8]| cluster.node(1).ask_member(to, question.into(), PATIENCE);
    until("node 2 is connected", || async {
        match ask(2, b"").await {
            Err(AskMemberError::Unsupported(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let twice = |question: Vec<u8>| async move { question.repeat(2) };
    cluster.node(2).answer_members(twice);
    assert_eq!(ask(2, b"ab").await.unwrap(), b"abab");
    for (to, len, text) in [
        (9, 0, "no member has node id 9"),
        (2, 1 << 20, "the answer is 2097152 bytes, limit 1048576"),
        (2, 2 << 20, "the question is 2097152 bytes, limit 1048576"),
    ] {
        let error = ask(to, &vec![0; len]).await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_that_end_together_expire_in_steps_of_ten_thousand_names() {
    let folder = tempfile::tempdir().unwrap();
    let config = ReplicaConfig {
        node_id: None,
        cluster_name: "hearth".to_owned(),
        storage: StorageLocation::Rocks(folder.path().join("data")),
        cluster: None,
    };
    let replica = Replica::start(config.clone()).await.unwrap();
    replica.stop_expiry();
    for id in [1, 2, 3].map(LeaseId) {
        let names = (0..3400).map(|number| attach(&format!("{id}.{number}"), id));
        let commands = [grant(id, Duration::from_millis(1))].into_iter();
        let (replies, _) = replica
            .write_all(commands.chain(names).collect(), soon())
            .await;
        assert!(replies == vec![Reply::Done; 3401]);
    }
    replica.shutdown().await;

    let replica = Replica::start(config).await.unwrap();
    until("all have expired, by two commands", || async {
        let counts = (
            replica.expired_lease_count(),
            replica.status().command_count,
        );
        (counts == (3, 2))
            .then_some(())
            .ok_or(format!("{counts:?}"))
    })
    .await;
    replica.shutdown().await;
}
