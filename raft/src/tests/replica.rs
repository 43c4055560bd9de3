//! Conditions that only this crate can cause: a log that is ahead of the state, a session that is replaced, a
//! lost majority, a state machine that fails.

use std::collections::BTreeSet;

use hearth_storage::{EventKind, IfTaken, Location, RocksStore};
use openraft::storage::{IOFlushed, RaftLogStorage};

use hearth_storage::{Answer, EventId, Events, Name, Query, Revision};

use super::*;
use crate::bootstrap::data_dir::DataDir;
use crate::codec::log_id;
use crate::config::StorageLocation;
use crate::store::Raft;
use crate::store::log_store::LogStore;
use crate::store::sole_voter::FastPath;
use crate::types::{LogEntry, Member, Membership, NumberedCommand, Payload, Proposal, Vote};

fn config(storage: StorageLocation) -> ReplicaConfig {
    ReplicaConfig {
        node_id: Some(1),
        cluster_name: "hearth".to_owned(),
        storage,
        cluster: None,
    }
}

fn soon() -> Instant {
    Instant::now() + hearth_test_support::PATIENCE
}

fn register(name: &str) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: format!("PYRO:{name}@localhost:1"),
        tags: BTreeSet::new(),
        if_taken: IfTaken::Refuse,
    }
}

fn raft(replica: &Replica) -> Raft {
    let running = replica.shared.running.lock();
    let (_, running) = running.as_ref().expect("it runs");
    running.node.raft.clone()
}

fn has(replica: &Replica, name: &str) -> bool {
    let answer = replica.answer(&Query::Lookup(name.to_owned())).unwrap();
    matches!(answer, Answer::Entry(Some(_)))
}

fn data_dir(dir: &tempfile::TempDir) -> (StorageLocation, Location) {
    let path = dir.path().join("data");
    (
        StorageLocation::Rocks(path.clone()),
        Location::Directory(path),
    )
}

#[tokio::test]
async fn entries_that_were_appended_and_not_applied_are_applied_before_it_serves() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, location) = data_dir(&dir);
    {
        let store = RocksStore::open(&location, &Tuning::default().rocks).unwrap();
        DataDir::open(store.log(), &config(storage.clone()), Arc::default()).unwrap();
        let fast_path = Arc::new(FastPath::new(1));
        let mut log_store = LogStore::open(store.log(), fast_path).unwrap();
        let payloads = [
            Payload::Membership(Membership::new_with_defaults(vec![[1].into()], [])),
            Payload::Blank,
            Payload::Normal(Proposal::OpenSession { node: 1, nonce: 4 }),
            Payload::Normal(Proposal::Commands(
                (1..=100)
                    .map(|seq| NumberedCommand {
                        session: 2,
                        seq,
                        acked_upto: 0,
                        command: register(&format!("name{seq}")),
                    })
                    .collect(),
            )),
        ];
        let entries = payloads
            .into_iter()
            .zip(0..)
            .map(|(payload, index)| LogEntry {
                log_id: log_id(u64::from(index > 0), 1, index),
                payload,
            });
        let vote = Vote::new_committed(1, 1);
        log_store.save_vote(&vote).await.unwrap();
        log_store.append(entries, IOFlushed::noop()).await.unwrap();
        store.close().unwrap();
    }
    let replica = Replica::start(config(storage)).await.unwrap();
    assert!((1..=100).all(|seq| has(&replica, &format!("name{seq}"))));
    let status = replica.status();
    // One more command activates newer rules.
    assert_eq!(status.command_count, 101);
    assert_eq!(replica.rules().unwrap(), hearth_storage::START_RULES);
    assert!(status.term > 1 && status.reads_are_local);
    replica.shutdown().await;
}

#[tokio::test]
async fn metrics_count_what_was_written_and_what_failed() {
    let replica = Replica::start(config(StorageLocation::Memory))
        .await
        .unwrap();
    let before = replica.metrics();
    let written = replica.write(register("a"), soon()).await;
    assert_eq!(written, Ok(Reply::Done));
    let now = replica.metrics();
    assert_eq!((before.name_count, now.name_count), (Some(0), Some(1)));
    assert_eq!((now.role, now.lags.len()), (crate::status::Role::Leader, 0));
    assert!(now.is_ready && now.leader_change_count > 0 && now.log_entry_count > 0);
    assert!(now.local_proposal_count > before.local_proposal_count);
    let sync_count = |counts: hearth_storage::DurationCounts| counts.buckets.iter().sum::<u64>();
    assert!(sync_count(now.syncs) > sync_count(before.syncs));
    assert!(now.engine.is_some());
    replica.shutdown().await;
    assert!(replica.write(register("b"), soon()).await.is_err());
    assert_eq!(replica.metrics().failed_writes.not_proposed, 1);
}

#[tokio::test]
async fn a_log_that_ends_before_the_state_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, location) = data_dir(&dir);
    let replica = Replica::start(config(storage.clone())).await.unwrap();
    for index in 0..5 {
        let written = replica.write(register(&index.to_string()), soon()).await;
        assert_eq!(written, Ok(Reply::Done));
    }
    let last = replica.status().last_log_index;
    replica.shutdown().await;
    {
        let store = RocksStore::open(&location, &Tuning::default().rocks).unwrap();
        store.log().truncate_after(Some(last - 1)).unwrap();
        store.close().unwrap();
    }
    let error = Replica::start(config(storage)).await.unwrap_err();
    let damaged = matches!(&error, StartError::Store(StoreError::Damaged { .. }));
    assert!(damaged, "{error}");
}

#[tokio::test]
async fn a_session_that_was_taken_away_is_opened_again() {
    let replica = Replica::start(config(StorageLocation::Memory))
        .await
        .unwrap();
    let written = replica.write(register("a"), soon()).await;
    assert_eq!(written, Ok(Reply::Done));
    let first = replica.shared.services.writer.session().await;
    let other = Proposal::OpenSession { node: 1, nonce: 0 };
    raft(&replica).client_write(other).await.unwrap();
    // The old session did not execute the command, so it can be executed, once, in a new session.
    for name in ["b", "c"] {
        let written = replica.write(register(name), soon()).await;
        assert_eq!(written, Ok(Reply::Done));
    }
    assert_ne!(replica.shared.services.writer.session().await, first);
    // One more command activated the newest rules at the start.
    assert_eq!(replica.status().command_count, 4);
    replica.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_nothing_is_read_or_written() {
    let replica = Replica::start(config(StorageLocation::Memory))
        .await
        .unwrap();
    let written = replica.write(register("a"), soon()).await;
    assert_eq!(written, Ok(Reply::Done));
    assert!(replica.status().reads_are_local);
    let raft = raft(&replica);
    raft.add_learner(2, Member::default(), false).await.unwrap();
    replica.read_barrier(Duration::ZERO).await.unwrap();
    // The new voter does not exist, so the change is appended and never committed.
    let change = tokio::spawn({
        let raft = raft.clone();
        async move { raft.change_membership(BTreeSet::from([1, 2]), false).await }
    });
    let until = soon();
    while replica.status().reads_are_local {
        assert!(Instant::now() < until, "local reads go on");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let read = replica.read_barrier(Duration::from_millis(200)).await;
    assert!(matches!(read, Err(ReadError::NoQuorum(_))), "{read:?}");
    // Until the leader notices, a write is appended and its outcome is unknown. After that it is refused before
    // it is appended.
    let until = soon();
    loop {
        let deadline = Instant::now() + Duration::from_millis(100);
        match replica.write(register("b"), deadline).await {
            Err(WriteError::NotProposed(_) | WriteError::NoQuorum(_)) => break,
            Err(WriteError::Unknown(_)) => assert!(Instant::now() < until, "it never notices"),
            other => panic!("{other:?}"),
        }
    }
    assert!(!has(&replica, "b"));
    replica.shutdown().await;
    drop(raft);
    let _ = change.await;
}

#[tokio::test]
async fn rounds_are_shared_by_all_who_wait() {
    let replica = Replica::start(config(StorageLocation::Memory))
        .await
        .unwrap();
    // The path of a cluster of several, although the sole-voter fast path is open.
    let reads = &replica.shared.services.reads;
    let barriers = (0..100).map(|_| reads.barrier(hearth_test_support::PATIENCE));
    let results = futures::future::join_all(barriers).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    replica.shutdown().await;
}

#[tokio::test]
async fn a_state_machine_that_fails_takes_the_replica_down() {
    let replica = Replica::start(config(StorageLocation::Memory))
        .await
        .unwrap();
    let raft = raft(&replica);
    raft.with_state_machine(|state_machine| {
        state_machine.break_for_test();
        Box::pin(async {})
    })
    .await
    .unwrap();
    let written = replica.write(register("a"), soon()).await;
    assert!(
        matches!(written, Err(WriteError::Unknown(_))),
        "{written:?}"
    );
    let reason = tokio::time::timeout(hearth_test_support::PATIENCE, replica.failed()).await;
    assert!(reason.is_ok_and(|reason| reason.contains("could not be applied")));
    replica.shutdown().await;
}

#[tokio::test]
async fn a_state_machine_that_panics_takes_the_replica_down() {
    let replica = Replica::start(config(StorageLocation::Memory))
        .await
        .unwrap();
    let raft = raft(&replica);
    let panics = raft
        .with_state_machine(|_| -> openraft::base::BoxFuture<'_, ()> {
            Box::pin(async { panic!("a test wants it so") })
        })
        .await;
    assert!(panics.is_err());
    let reason = tokio::time::timeout(hearth_test_support::PATIENCE, replica.failed()).await;
    assert!(reason.is_ok(), "nobody noticed");
    replica.shutdown().await;
}

fn keeps_events() -> Tuning {
    Tuning {
        keeps_events: true,
        ..Tuning::default()
    }
}

/// Reads all events after `after` that there are, two at a time, and moves `after` behind them.
fn follow(replica: &Replica, after: &mut EventId) -> Vec<(EventKind, Name)> {
    let mut found = Vec::new();
    loop {
        match replica.events(*after, 2, 1 << 20).unwrap() {
            Events::Next { events, upto } if events.is_empty() => {
                assert_eq!(upto, *after);
                return found;
            }
            Events::Next { events, upto } => {
                assert!(events.is_sorted_by_key(|event| event.id) && events[0].id > *after);
                *after = upto;
                found.extend(events.into_iter().map(|event| (event.kind, event.name)));
            }
            Events::Reset { from } => panic!("reset to {from}"),
        }
    }
}

#[tokio::test]
async fn a_reader_gets_each_change_once_over_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = data_dir(&dir);
    let mut after = None;
    let mut found = Vec::new();
    for round in 0..3 {
        let config = config(storage.clone());
        let replica = Replica::start_with(config, keeps_events()).await.unwrap();
        let after = after.get_or_insert_with(|| replica.latest_event().unwrap());
        // What was written behind the reader's back, before the restart.
        found.extend(follow(&replica, after));
        let applied = replica.applied_index();
        for number in 0..5 {
            let name = format!("{round}.{number}");
            let written = replica.write(register(&name), soon()).await;
            assert_eq!(written, Ok(Reply::Done));
            if number == 2 {
                assert!(applied.has_changed().unwrap());
                found.extend(follow(&replica, after));
                assert_eq!(*after, replica.latest_event().unwrap());
            }
        }
        replica.shutdown().await;
    }
    let replica = Replica::start_with(config(storage.clone()), keeps_events())
        .await
        .unwrap();
    let mut after = after.unwrap();
    found.extend(follow(&replica, &mut after));
    let expected = (0..15).map(|number| format!("{}.{}", number / 5, number % 5));
    let expected = expected.map(|name| (EventKind::Register, name));
    assert_eq!(found, expected.collect::<Vec<_>>());
    let future = EventId::after_all_of(Revision::new(1_000_000, 0));
    let reset = Events::Reset { from: after };
    assert_eq!(replica.events(future, 9, 9).unwrap(), reset);
    replica.shutdown().await;

    // A start without the history leaves a hole.
    let replica = Replica::start(config(storage.clone())).await.unwrap();
    let answer = replica.events(after, 9, 9).unwrap();
    assert!(matches!(answer, Events::Reset { from } if from > after));
    replica.shutdown().await;
    let replica = Replica::start_with(config(storage), keeps_events())
        .await
        .unwrap();
    let answer = replica.events(after, 9, 9).unwrap();
    let mut from = replica.latest_event().unwrap();
    assert_eq!(answer, Events::Reset { from });
    assert!(follow(&replica, &mut from).is_empty());
    replica.shutdown().await;
}
