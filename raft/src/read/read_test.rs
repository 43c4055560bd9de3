//! Tests of the rounds, against leaders that only name an index.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_read_asks_for_a_new_index_when_the_leader_changes() {
    let leadership = Leadership::new(1, Duration::from_secs(2), || None);
    leadership.set_leader(Some(2));
    let asked = leadership.clone();
    // Node 2 names an entry that only it has, and the log of node 3 is applied here already.
    let read_index = move || std::future::ready(Ok(if asked.leader() == Some(2) { 9 } else { 0 }));
    let mut tasks = JoinSet::new();
    let reads = Reads::start_with(Arc::default(), leadership.clone(), read_index, &mut tasks);
    let mut read = std::pin::pin!(reads.barrier(Duration::from_secs(10)));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut read).await;
    assert!(early.is_err(), "it does not wait for its index: {early:?}");
    leadership.set_leader(Some(3));
    read.await.unwrap();
}
