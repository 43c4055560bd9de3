//! The parts of a replica that health checks use: the replicated marks, and questions to other members.

use std::sync::Arc;
use std::time::Duration;

use hearth_storage::HealthMarks;
use serde_bytes::ByteBuf;
use tokio::sync::watch;

use super::Replica;
use crate::error::AskMemberError;
use crate::handlers::questions::check_len;
use crate::rpc::message::Question;

impl Replica {
    /// Returns the health marks of this node's own copy, as a receiver that is notified only when they change. A change
    /// copies all marks while a clone of the `Arc` exists.
    pub fn health_marks(&self) -> watch::Receiver<Arc<HealthMarks>> {
        self.shared.services.counters.marks.subscribe()
    }

    /// Sends a question of up to 1 MiB to another member, and returns the answer of its [handler](Self::answer_members).
    ///
    /// # Errors
    /// [`AskMemberError`]: also after `timeout`.
    pub async fn ask_member(
        &self,
        node_id: u64,
        question: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, AskMemberError> {
        let failed = |why: &str| AskMemberError::NoAnswer(format!("node {node_id}: {why}"));
        let unable = |why: &str| AskMemberError::Unsupported(format!("node {node_id} {why}"));
        check_len("question", &question).map_err(|reason| failed(&reason))?;
        let Some(peers) = self.shared.open().map(|it| it.reporter.node.peers.clone()) else {
            return Err(failed("this node was shut down"));
        };
        let timeout = peers.reach(node_id, timeout).await;
        let question = Question(ByteBuf::from(question));
        match peers.call(node_id, question, timeout).await {
            Ok(Some(answer)) => Ok(answer.into_vec()),
            Ok(None) => Err(unable("answers no questions")),
            Err(error) => Err(failed(&error.to_string())),
        }
    }

    /// Sets the handler of the questions that other members send by [`Self::ask_member`]. It runs on the runtime of
    /// this call, and its answers may have up to 1 MiB. [`Self::shutdown`] drops it.
    pub fn answer_members<F>(&self, handler: impl Fn(Vec<u8>) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        if let Some(open) = self.shared.open() {
            let handler = Arc::new(move |question| Box::pin(handler(question)) as _);
            open.questions.set(handler);
        }
    }
}
