//! Tests that a node confirms nothing that a power failure could take from it.

use std::ops::Bound;

use futures::FutureExt;
use openraft::storage::RaftLogStorage;

use hearth_storage::{Log, LogHome, LogStats, SyncDone};

use super::*;
use crate::types::{LogEntry, Payload};

/// A log whose appends are reported as durable only when the test says so.
struct SlowLog {
    log: LogHome,
    /// True if the same holds for its votes.
    holds_votes: bool,
    unsynced: Arc<Mutex<Vec<SyncDone>>>,
}

/// Implements methods by those of the inner log.
macro_rules! pass_on {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result {
            self.log.$name($($argument),*)
        })*
    };
}

type Records = Vec<(u64, Vec<u8>)>;
type Stored<T> = Result<T, StoreError>;

impl Log for SlowLog {
    fn append_entries(&self, entries: Records, done: SyncDone) -> Stored<()> {
        self.unsynced.lock().unwrap().push(done);
        self.log.append_entries(entries, Box::new(drop))
    }

    fn save_vote_then(&self, vote: &[u8], done: SyncDone) -> Stored<()> {
        if !self.holds_votes {
            return self.log.save_vote_then(vote, done);
        }
        self.unsynced.lock().unwrap().push(done);
        self.log.save_vote_then(vote, Box::new(drop))
    }

    pass_on! {
        truncate_after(last: Option<u64>) -> Stored<()>;
        purge(upto: u64, record: &[u8]) -> Stored<()>;
        last_purged() -> Stored<Option<(u64, Vec<u8>)>>;
        first_index() -> Option<u64>;
        last_index() -> Option<u64>;
        read_entries(range: (Bound<u64>, Bound<u64>), len_max: u64) -> Stored<Records>;
        save_vote(vote: &[u8]) -> Stored<()>;
        vote() -> Stored<Option<Vec<u8>>>;
        save_identity(identity: &[u8]) -> Stored<()>;
        identity() -> Stored<Option<Vec<u8>>>;
        sync() -> Stored<()>;
        sync_count() -> u64;
        stats() -> LogStats;
        failure() -> Option<String>;
    }
}

fn blank(index: u64) -> LogEntry {
    LogEntry {
        log_id: log_id(1, 1, index),
        payload: Payload::Blank,
    }
}

/// Returns a node that has applied the entries up to `last`, and the callbacks that report them as synced.
async fn unsynced_up_to(last: u64) -> (Target, Arc<Mutex<Vec<SyncDone>>>) {
    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let unsynced = Arc::<Mutex<Vec<SyncDone>>>::default();
    let log = SlowLog {
        log: store.log(),
        holds_votes: false,
        unsynced: Arc::clone(&unsynced),
    };
    let to = Target::over(store, Arc::new(log)).await;
    let request = AppendEntriesRequest {
        vote: leader(),
        prev_log_id: None,
        entries: (0..=last).map(blank).collect(),
        leader_commit: Some(log_id(1, 1, last)),
    };
    let raft = to.raft.clone();
    tokio::spawn(async move { raft.append_entries(request).await });
    until("the entries are applied", || applied(&to) == Some(last)).await;
    (to, unsynced)
}

fn report_synced(unsynced: &Mutex<Vec<SyncDone>>) {
    for done in std::mem::take(&mut *unsynced.lock().unwrap()) {
        done(Ok(()));
    }
}

fn applied(node: &Target) -> Option<u64> {
    let metrics = node.raft.metrics();
    let applied = metrics.borrow_watched().last_applied;
    applied.map(|id| id.index)
}

#[test]
fn a_snapshot_that_is_not_needed_is_confirmed_only_after_the_sync() {
    for last in [70, 90] {
        on_one_thread(async move {
            let (to, unsynced) = unsynced_up_to(last).await;
            let (outgoing, from) = (Outgoing::new(SMALL), source(10, 70));
            let pipe = Pipe::new(to.receiver(), |_, _| Fate::Arrives);
            let mut sent = std::pin::pin!(send(&outgoing, &pipe, &from));
            let early = tokio::time::timeout(Duration::from_secs(1), &mut sent).await;
            assert!(early.is_err(), "done before the sync: {early:?}");
            report_synced(&unsynced);
            assert_eq!(sent.await.unwrap(), leader());
            assert_eq!(applied(&to), Some(last));
        });
    }
}

/// The install syncs the state, which therefore does not depend on the entries that it replaces.
#[test]
fn a_snapshot_is_installed_while_earlier_appends_are_under_way() {
    on_one_thread(async {
        let (to, unsynced) = unsynced_up_to(30).await;
        let (outgoing, from) = (Outgoing::new(SMALL), source(10, 70));
        let pipe = Pipe::new(to.receiver(), |_, _| Fate::Arrives);
        assert_eq!(send(&outgoing, &pipe, &from).await.unwrap(), leader());
        assert_eq!(to.state_hash(), from.state_hash().unwrap());
        report_synced(&unsynced);
        let request = AppendEntriesRequest {
            vote: leader(),
            prev_log_id: Some(log_id(1, 1, 70)),
            entries: vec![blank(71)],
            leader_commit: Some(log_id(1, 1, 71)),
        };
        let raft = to.raft.clone();
        tokio::spawn(async move { raft.append_entries(request).await });
        until("the next entry is applied", || applied(&to) == Some(71)).await;
    });
}

#[tokio::test]
async fn a_vote_waits_for_its_sync_unless_only_the_result_of_the_election_is_new() {
    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let unsynced = Arc::<Mutex<Vec<SyncDone>>>::default();
    let log = Arc::new(SlowLog {
        log: store.log(),
        holds_votes: true,
        unsynced: Arc::clone(&unsynced),
    });
    let mut log = LogStore::open(log, Arc::new(FastPath::new(2))).unwrap();
    for (vote, waits) in [
        (Vote::new(1, 1), true),
        (Vote::new_committed(1, 1), false),
        (Vote::new(2, 1), true),
        (Vote::new_committed(2, 3), true),
        (Vote::new_committed(3, 3), true),
    ] {
        let mut saved = log.save_vote(&vote).boxed();
        let at_once = futures::poll!(&mut saved);
        assert_eq!(at_once.is_pending(), waits, "{vote}");
        report_synced(&unsynced);
        if waits {
            saved.await.unwrap();
        }
        assert_eq!(store.log().vote().unwrap(), Some(codec::encode_vote(&vote)));
    }
}

#[test]
fn a_snapshot_that_contradicts_a_committed_entry_is_refused() {
    on_one_thread(async {
        let (to, unsynced) = unsynced_up_to(90).await;
        report_synced(&unsynced);
        // A later leader's snapshot that ends before the committed entry 90.
        let from = source(10, 70);
        let mut change = from.begin().unwrap();
        change.put_meta(LAST_APPLIED, codec::encode_log_id(&log_id(2, 1, 70)));
        from.commit(change).unwrap();
        let part = begin(&from, Vote::new_committed(2, 1));
        let answer = to.receiver().handle(part).await;
        let is_refused =
            matches!(&answer, SnapshotAnswer::Refused(why) if why.contains("committed here"));
        assert!(is_refused, "{answer:?}");
        assert_eq!(applied(&to), Some(90));
    });
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_other_slow_disks_is_bounded_and_does_not_follow_a_stall() {
    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let unsynced = Arc::<Mutex<Vec<SyncDone>>>::default();
    let log = Arc::new(SlowLog {
        log: store.log(),
        holds_votes: true,
        unsynced: Arc::clone(&unsynced),
    });
    let mut log = LogStore::open(log, Arc::new(FastPath::new(2))).unwrap();
    for (sync_seconds, expected) in [(1, 2), (4, 5), (15, 0), (600, 0)] {
        let vote = Vote::new(sync_seconds, 1);
        let mut saved = log.save_vote(&vote).boxed();
        assert!(futures::poll!(&mut saved).is_pending());
        tokio::time::advance(Duration::from_secs(sync_seconds)).await;
        report_synced(&unsynced);
        saved.await.unwrap();
        let mut waited = 0;
        while log.awaits_election() {
            tokio::time::advance(Duration::from_secs(1)).await;
            waited += 1;
        }
        assert_eq!(waited, expected, "{sync_seconds}");
    }
}
