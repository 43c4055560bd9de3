//! Proposes to this node's own Raft.
//!
//! Each node of a cluster packs the commands of its own clients into lists ([`crate::write`]); the leader proposes
//! the lists of all nodes here. There is no second layer of batching: openraft merges the proposals that wait for it
//! into one append, and the log syncs the appends that are under way together.
//!
//! The leader does not wait for further proposals either. A wait of a millisecond makes the groups larger and each
//! command a sixth cheaper, but then nothing runs while the disks sync, and the rate rises by only 3 %.

use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use openraft::raft::ClientWriteResult;
use tokio::task::coop::unconstrained;

use crate::leader::fence::Fence;
use crate::leader::router::propose_answer;
use crate::rpc::message::ProposeAnswer;
use crate::store::Raft;
use crate::types::{Callback, Proposal, TypeConfig};

/// The outcome of a proposal; `None` if Raft stopped, so that the outcome stays unknown.
pub(crate) type Proposed = Option<ClientWriteResult<TypeConfig>>;

/// Hands a proposal to Raft, which calls the callback.
type Submit = dyn Fn(Proposal, Callback<ClientWriteResult<TypeConfig>>) + Send + Sync;

/// The handle through which this node proposes to its Raft. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposals {
    submit: Arc<Submit>,
    fence: Fence,
}

impl fmt::Debug for Proposals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposals").finish_non_exhaustive()
    }
}

impl Proposals {
    pub(crate) fn new(raft: Raft, fence: Fence) -> Self {
        Self::through(fence, move |proposal, done| {
            let raft = raft.clone();
            // Unconstrained, because tasks may overtake each other: only a full queue leaves the proposal to one.
            let mut submitting = Box::pin(unconstrained(async move {
                // If Raft has stopped, it drops the callback, which calls it with `None`.
                let _ = raft.client_write_ff(proposal, Some(done)).await;
            }));
            // Raft's queue is rarely full, so poll the proposal once here. Spawn a task only if it has to wait.
            if (&mut submitting).now_or_never().is_none() {
                tokio::spawn(submitting);
            }
        })
    }

    /// Creates a handle that proposes by `submit`.
    pub(crate) fn through(
        fence: Fence,
        submit: impl Fn(Proposal, Callback<ClientWriteResult<TypeConfig>>) + Send + Sync + 'static,
    ) -> Self {
        let submit = Arc::new(submit);
        Self { submit, fence }
    }

    /// Proposes, unless the fence stands. `done` is called exactly once, on the task that learns the outcome, and must
    /// not block; with `None` if Raft has stopped. Must be called on the Raft runtime.
    pub(crate) fn submit(
        &self,
        proposal: Proposal,
        done: impl FnOnce(Option<ProposeAnswer>) + Send + 'static,
    ) {
        if let Err(reason) = self.fence.admits(&proposal) {
            return done(Some(ProposeAnswer::NotProposed(reason)));
        }
        let done = Callback::new(move |proposed| done(propose_answer(proposed)));
        (self.submit)(proposal, done);
    }
}
