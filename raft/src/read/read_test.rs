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

const SILENCE: Duration = Duration::from_secs(1);

/// Starts node 1 under `leader`, with nothing applied. The cluster has committed up to index 9.
async fn returning(leader: u64, quorum_age: Option<Duration>) -> (Arc<Reads>, JoinSet<()>) {
    let leadership = Leadership::new(1, SILENCE, move || quorum_age);
    leadership.set_leader(Some(leader));
    let mut tasks = JoinSet::new();
    let read_index = || std::future::ready(Ok(9));
    let reads = Reads::start_with(Arc::default(), leadership, read_index, &mut tasks);
    tasks.spawn(Arc::clone(&reads).confirm_returns());
    tokio::task::yield_now().await;
    (reads, tasks)
}

#[tokio::test(start_paused = true)]
async fn old_heartbeats_after_an_absence_do_not_make_a_node_ready() {
    for (leader, is_paused) in [(2, true), (2, false), (1, true), (1, false)] {
        let (reads, _tasks) = returning(leader, None).await;
        let leadership = &reads.leadership;
        match is_paused {
            true => tokio::time::advance(2 * SILENCE).await,
            false => tokio::time::sleep(3 * SILENCE).await,
        }
        for _ in 0..5 {
            leadership.heard_append(0, 0);
            assert!(leadership.is_behind(0), "{leader}, {is_paused}");
            tokio::time::sleep(SILENCE / 10).await;
            leadership.set_leader(Some(2));
        }
        reads.counters.applied.raise(9);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(!leadership.is_behind(9) && !leadership.is_cut_off());
        assert_eq!(reads.read_counts(), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_missed_nothing_is_ready_after_one_round() {
    let (reads, _tasks) = returning(2, None).await;
    reads.counters.applied.raise(9);
    tokio::time::sleep(3 * SILENCE + SILENCE / 10).await;
    reads.leadership.heard_append(9, 9);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(!reads.leadership.is_behind(9));
    assert_eq!(reads.round_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_in_touch_with_the_cluster_needs_no_round() {
    let (follower, _tasks) = returning(2, None).await;
    let (leader, _tasks) = returning(1, Some(Duration::ZERO)).await;
    for _ in 0..20 {
        tokio::time::sleep(SILENCE).await;
        follower.leadership.heard_append(0, 0);
        assert!(!follower.leadership.is_behind(0));
    }
    tokio::time::advance(3 * SILENCE).await;
    assert!(!leader.leadership.is_behind(0));
    tokio::time::sleep(SILENCE).await;
    assert_eq!((follower.round_count(), leader.round_count()), (0, 0));
}
