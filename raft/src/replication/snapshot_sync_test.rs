//! Tests that a receiver confirms nothing that a power failure could take from it.

use std::ops::Bound;

use hearth_storage::{Log, LogHome, LogStats, SyncDone};

use super::*;
use crate::types::{LogEntry, Payload};

/// A log whose appends are reported as durable only when the test says so.
struct SlowLog {
    log: LogHome,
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

    pass_on! {
        truncate_after(last: Option<u64>) -> Stored<()>;
        purge(upto: u64, record: &[u8]) -> Stored<()>;
        last_purged() -> Stored<Option<(u64, Vec<u8>)>>;
        first_index() -> Option<u64>;
        last_index() -> Option<u64>;
        read_entries(range: (Bound<u64>, Bound<u64>), len_max: u64) -> Stored<Records>;
        save_vote(vote: &[u8]) -> Stored<()>;
        save_vote_then(vote: &[u8], done: SyncDone) -> Stored<()>;
        vote() -> Stored<Option<Vec<u8>>>;
        save_identity(identity: &[u8]) -> Stored<()>;
        identity() -> Stored<Option<Vec<u8>>>;
        sync() -> Stored<()>;
        sync_count() -> u64;
        stats() -> LogStats;
        failure() -> Option<String>;
    }
}

/// Sends a snapshot of index 70 to a node that has applied the entries up to `last` and not synced them.
async fn a_snapshot_waits_for_the_log(last: u64) {
    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let unsynced = Arc::<Mutex<Vec<SyncDone>>>::default();
    let log = SlowLog {
        log: store.log(),
        unsynced: Arc::clone(&unsynced),
    };
    let to = Target::over(store, Arc::new(log)).await;
    let blank = |index| LogEntry {
        log_id: log_id(1, 1, index),
        payload: Payload::Blank,
    };
    let request = AppendEntriesRequest {
        vote: leader(),
        prev_log_id: None,
        entries: (0..=last).map(blank).collect(),
        leader_commit: Some(log_id(1, 1, last)),
    };
    let raft = to.raft.clone();
    tokio::spawn(async move { raft.append_entries(request).await });
    let metrics = to.raft.metrics();
    let applied = || metrics.borrow_watched().last_applied.map(|id| id.index);
    until("the entries are applied", || applied() == Some(last)).await;

    let (outgoing, from) = (Outgoing::new(SMALL), source(10, 70));
    let pipe = Pipe::new(to.receiver(), |_, _| Fate::Arrives);
    let mut sent = std::pin::pin!(send(&outgoing, &pipe, &from));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut sent).await;
    assert!(early.is_err(), "done before the sync: {early:?}");
    assert_eq!(applied(), Some(last));
    for done in std::mem::take(&mut *unsynced.lock().unwrap()) {
        done(Ok(()));
    }
    assert_eq!(sent.await.unwrap(), leader());
    until("it has the state", || applied() == Some(70)).await;
}

#[test]
fn a_snapshot_that_is_not_needed_is_confirmed_only_after_the_sync() {
    on_one_thread(a_snapshot_waits_for_the_log(70));
}

#[test]
fn a_snapshot_is_not_installed_while_earlier_appends_are_under_way() {
    on_one_thread(a_snapshot_waits_for_the_log(30));
}
