//! The tasks that follow the membership and report failures.

use super::Failure;
use crate::node::Node;
use crate::read::Reads;
use crate::replication::reversions::Reversions;
use crate::rpc::{IDLE_DURATION_MAX, LinkState};
use crate::store::sole_voter::FastPath;
use hearth_storage::Home;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The longest time that openraft's core may take to end after the state machine has ended.
const CORE_END_DURATION_MAX: Duration = Duration::from_secs(1);

/// Poll interval of the link to the leader.
const LINK_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the connections that the members need. Another member at this node's own address is one whose place this node
/// has taken, such as a learner in memory before its restart.
pub(super) async fn follow_members(node: Node, own_addr: String, reversions: Reversions) {
    let mut roles = node.roles.clone();
    loop {
        {
            let now = roles.borrow_and_update();
            let membership = now.members.membership();
            reversions.keep(|id| membership.get_node(&id).is_some());
            let nodes = membership.nodes();
            let others = nodes.filter(|(_, member)| member.peer_addr != own_addr);
            let others = others.map(|(&id, member)| (id, member.clone())).collect();
            let coming = membership.nodes().filter(|(_, it)| it.promotes_itself);
            let voters = membership.voter_ids().chain(coming.map(|(&id, _)| id));
            // A member that lags may take its leader for a learner.
            node.peers
                .follow(&others, voters.chain(now.leader).collect());
        }
        // A learner closes its idle links, so it must wake up even if the membership does not change.
        let patience = if node.is_voter() {
            Duration::MAX
        } else {
            IDLE_DURATION_MAX
        };
        if let Ok(Err(_)) = tokio::time::timeout(patience, roles.changed()).await {
            return;
        }
    }
}

/// Begins a read round while the link to the leader is down. A node that hears its leader and cannot call back then counts as
/// cut off, also if no client reads.
pub(super) async fn watch_link(node: Node, reads: Arc<Reads>) {
    loop {
        tokio::time::sleep(LINK_INTERVAL).await;
        let link = node.leader().and_then(|id| node.link(id));
        if link.is_some_and(|link| link != LinkState::Up) {
            let _ = reads.index().await;
        }
    }
}

/// Reports a failure when openraft's core or the state machine ends for any reason but a shutdown.
pub(super) async fn watch_core(node: Node, end: oneshot::Receiver<!>, failure: Failure) {
    let mut roles = node.roles.clone();
    let core_ended = async { while roles.changed().await.is_ok() {} };
    tokio::pin!(core_ended);
    tokio::select! {
        () = &mut core_ended => {}
        Err(_) = end => {
            // If the state machine ended because of an error, the core ends too and has the error.
            let _ = tokio::time::timeout(CORE_END_DURATION_MAX, core_ended).await;
        }
    }
    let state = node.raft.metrics().borrow_watched().running_state.clone();
    match state {
        Err(Fatal::Stopped) => {}
        Err(error) => report(&failure, format!("Raft has stopped: {error}")),
        Ok(()) => report(&failure, "Raft stopped unexpectedly".to_owned()),
    }
}

pub(super) fn stop_on_failure(store: &dyn Home, fast_path: &Arc<FastPath>, failure: &Failure) {
    let (fast_path, failure) = (Arc::clone(fast_path), Arc::clone(failure));
    store.on_failure(Box::new(move |reason| {
        fast_path.stop();
        report(&failure, format!("storage: {reason}"));
    }));
}

/// Records the reason of a failure. Only the first reason counts.
pub(super) fn report(failure: &Failure, reason: String) {
    failure.send_if_modified(|known| {
        let first = known.is_none();
        known.get_or_insert(reason);
        first
    });
}

/// Waits for the first value. Never returns if the sender is gone.
pub(crate) async fn until_some(mut reason: watch::Receiver<Option<String>>) -> String {
    let reason = reason.wait_for(Option::is_some).await;
    match reason.ok().and_then(|reason| reason.clone()) {
        Some(reason) => reason,
        None => std::future::pending().await,
    }
}
