//! Brings this node's questions about leases to the leader. All that wait for another node go there in one request.

use std::time::Duration;

use hearth_storage::LeaseId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::handlers::leases::LeaseKeeper;
use crate::leader::router::{NO_LEADER, ReadRoute};
use crate::leader::tracker::Leadership;
use crate::rpc::message::LeasesAsk;
use crate::types::Standing;

/// Maximum number of leases in one request, and of questions that wait for the next. Further callers wait in line.
const ASK_COUNT_MAX: usize = 4096;

/// Limit on the wait for the response to one request.
const CALL_DURATION_MAX: Duration = Duration::from_secs(2);

const STOPPING: &str = "this node is stopping";

/// A lease, true if it is to be renewed, and the caller.
type Waiting = ((LeaseId, bool), oneshot::Sender<Result<Standing, String>>);

/// The route of renewals.
pub(crate) struct Renewals {
    pub(crate) leadership: Leadership,
    keeper: LeaseKeeper,
    queue: mpsc::Sender<Waiting>,
}

impl Renewals {
    /// Starts the task that sends the requests.
    pub(crate) fn start(keeper: LeaseKeeper, route: ReadRoute, tasks: &mut JoinSet<()>) -> Self {
        let (queue, waiting) = mpsc::channel(ASK_COUNT_MAX);
        let leadership = route.leadership.clone();
        tasks.spawn(forward(route, waiting));
        Self {
            leadership,
            keeper,
            queue,
        }
    }

    /// Asks the leader once for the standing of a lease, which it renews first if `renews`.
    ///
    /// # Errors
    /// The reason why no leader has answered.
    pub(crate) async fn ask(&self, id: LeaseId, renews: bool) -> Result<Standing, String> {
        if self.leadership.leader() == Some(self.leadership.node_id()) {
            let mut standings = self.keeper.answer(&[(id, renews)], None).await?;
            return standings.pop().ok_or_else(|| STOPPING.to_owned());
        }
        let (caller, answer) = oneshot::channel();
        let sent = self.queue.send(((id, renews), caller)).await;
        sent.map_err(|_| STOPPING)?;
        answer.await.map_err(|_| STOPPING)?
    }
}

async fn forward(route: ReadRoute, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, ASK_COUNT_MAX).await > 0 {
        waiting.retain(|(_, caller)| !caller.is_closed());
        let asks = waiting.iter().map(|&(ask, _)| ask).collect();
        let answer = call(&route, asks).await;
        for (index, (_, caller)) in waiting.drain(..).enumerate() {
            let standing = answer.as_ref().map_err(String::clone).and_then(|all| {
                let missing = || "the leader answered another question".to_owned();
                all.get(index).copied().ok_or_else(missing)
            });
            // A caller whose deadline has passed has dropped the receiver.
            let _ = caller.send(standing);
        }
    }
}

async fn call(route: &ReadRoute, asks: Vec<(LeaseId, bool)>) -> Result<Vec<Standing>, String> {
    let to = route.leadership.leader().ok_or(NO_LEADER)?;
    // The vote is read after the callers came, as `Acknowledgement` requires.
    let vote = route.log_store.promised_vote().as_ref().map(Into::into);
    let request = LeasesAsk { vote, asks };
    tokio::select! {
        biased;
        called = route.node.peers.call(to, request, CALL_DURATION_MAX) => {
            called.map_err(|error| format!("the leader, node {to}: {error}"))
        }
        next = route.leadership.passes_from(to) => {
            Err(format!("node {next} leads in place of node {to}"))
        }
    }
}
