//! Questions from node to node whose bytes mean nothing here, and the handler that answers them.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Maximum number of bytes of a question, and of its answer.
const QUESTION_LEN_MAX: usize = 1 << 20;

type Handler = dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync;

/// A handler, and the runtime on which it runs.
type Placed = (Arc<Handler>, Handle);

/// The handler of questions. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Questions(Arc<Mutex<Option<Placed>>>);

impl Questions {
    /// Sets the handler, which will run on the caller's runtime.
    pub(crate) fn set(&self, handler: Arc<Handler>) {
        *self.0.lock() = Some((handler, Handle::current()));
    }

    /// Drops the handler.
    pub(crate) fn clear(&self) {
        let handler = self.0.lock().take();
        drop(handler);
    }

    /// Returns the handler's answer; `None` if there is no handler.
    ///
    /// # Errors
    /// The reason why the handler has given no answer that can be sent.
    pub(crate) async fn answer(&self, question: Vec<u8>) -> Result<Option<Vec<u8>>, String> {
        let Some((handler, runtime)) = self.0.lock().clone() else {
            return Ok(None);
        };
        check_len("question", &question)?;
        // The set ends the task if the connection does.
        let mut task = JoinSet::new();
        task.spawn_on(async move { handler(question).await }, &runtime);
        let Some(Ok(answer)) = task.join_next().await else {
            return Err("its handler has stopped".to_owned());
        };
        check_len("answer", &answer)?;
        Ok(Some(answer))
    }
}

/// Refuses a question or an answer that is too long.
pub(crate) fn check_len(what: &str, bytes: &[u8]) -> Result<(), String> {
    match bytes.len() {
        ..=QUESTION_LEN_MAX => Ok(()),
        len => Err(format!(
            "the {what} is {len} bytes, limit {QUESTION_LEN_MAX}"
        )),
    }
}
