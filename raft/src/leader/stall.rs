//! Signs of life from a leader whose Raft thread is blocked.
//!
//! That thread answers the pings of [`super::probe`], but it also writes to RocksDB, which may wait for the disk. To the
//! followers this would look like a power failure. So a second thread of the leader opens connections to them
//! meanwhile, and the leader keeps the whole election timeout.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::runtime::Builder;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::probe::PING_INTERVAL;
use super::tracker::Leadership;
use crate::node::Node;
use crate::rpc::Strangers;
use crate::time::Moment;

/// The time without a turn of its timer after which the Raft thread counts as blocked.
const STALL_MIN: Duration = PING_INTERVAL.saturating_mul(2);

/// Covers the stalls of the calling thread whenever `node` leads, each for up to `stall_max`.
pub(super) async fn cover_while_leading(node: Node, leadership: Leadership, stall_max: Duration) {
    let (mut leader, me) = (leadership.watch(), node.id());
    while leader.wait_for(|&id| id == Some(me)).await.is_ok() {
        let server = node.raft.server_metrics();
        let followers = move || {
            let stored = Arc::clone(&server.borrow_watched().membership_config);
            let members = stored.membership();
            let voters = members.voter_ids().filter(|&id| id != me);
            let addrs = voters.filter_map(|id| Some(members.get_node(&id)?.peer_addr.clone()));
            addrs.collect()
        };
        tokio::select! {
            () = cover(node.peers.strangers(), followers, stall_max) => {}
            _ = leader.wait_for(|&id| id != Some(me)) => {}
        }
    }
}

/// Connects to the addresses of `followers` whenever the calling thread is blocked, until the future is dropped.
async fn cover(
    strangers: Strangers,
    followers: impl Fn() -> Vec<String> + Send + 'static,
    stall_max: Duration,
) {
    let turn = Arc::new(Moment::default());
    turn.set();
    let watched = Arc::downgrade(&turn);
    let watch = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(watch(watched, strangers, followers, stall_max)),
        Err(error) => warn(&error),
    };
    let thread = std::thread::Builder::new().name("raft-stall".to_owned());
    if let Err(error) = thread.spawn(watch) {
        warn(&error);
    }
    loop {
        sleep(PING_INTERVAL).await;
        turn.set();
    }
}

async fn watch(
    turn: Weak<Moment>,
    strangers: Strangers,
    followers: impl Fn() -> Vec<String>,
    stall_max: Duration,
) {
    // One attempt for each follower at a time: one that is gone must not use up the node's files.
    let mut attempts: BTreeMap<String, JoinHandle<_>> = BTreeMap::new();
    while let Some(stall) = turn.upgrade().and_then(|turn| turn.age()) {
        if (STALL_MIN..stall_max).contains(&stall) {
            attempts.retain(|_, attempt| !attempt.is_finished());
            for addr in followers() {
                attempts.entry(addr).or_insert_with_key(|addr| {
                    let (strangers, addr) = (strangers.clone(), addr.clone());
                    tokio::spawn(timeout(stall_max, async move {
                        drop(strangers.meet(&addr).await)
                    }))
                });
            }
        }
        sleep(STALL_MIN.saturating_sub(stall).max(PING_INTERVAL)).await;
    }
}

fn warn(error: &std::io::Error) {
    tracing::warn!(%error, "cannot start a thread; a slow disk may cause an election");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::net::{Net, addr};

    #[tokio::test]
    async fn a_blocked_thread_is_heard_by_the_followers() {
        let patience = Duration::from_secs(60);
        let net = Net::default();
        let ports = [2, 3].map(|id| net.port(&addr(id)));
        let strangers = net.connected(&[]).await.strangers();
        let covered = cover(strangers, || vec![addr(2), addr(3)], patience);
        let mut covered = std::pin::pin!(covered);
        assert!(futures::poll!(&mut covered).is_pending());

        // The future gets no further turn.
        for _ in 0..3 {
            for port in &ports {
                let accepted = timeout(patience, port.accept()).await;
                // Closing the connection ends the attempt, so that another follows.
                assert!(matches!(accepted, Ok(Ok(_))));
            }
        }
    }
}
