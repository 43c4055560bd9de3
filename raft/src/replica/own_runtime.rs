//! The runtime of Raft's thread.

use super::STOP_DURATION_MAX;
use crate::error::StartError;
use std::future::Future;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// A runtime that may be dropped in any context: a bare [`Runtime`] panics if it is dropped where blocking is
/// not allowed. `None` if the replica runs on its caller's runtime, which it must not stop.
pub(super) struct OwnRuntime(pub(super) Option<Runtime>);

impl OwnRuntime {
    pub(super) fn build() -> Result<Self, StartError> {
        let built = Builder::new_multi_thread()
            .worker_threads(1)
            // For long changes, which release the only worker thread while they run.
            .max_blocking_threads(8)
            .thread_name("raft")
            .enable_all()
            .build();
        match built {
            Ok(runtime) => Ok(Self(Some(runtime))),
            Err(error) => Err(StartError::Raft(format!(
                "cannot start its threads: {error}"
            ))),
        }
    }

    pub(super) fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match &self.0 {
            Some(runtime) => runtime.spawn(task),
            None => tokio::spawn(task),
        }
    }

    /// Stops all tasks. Blocks.
    pub(super) fn stop(mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_timeout(STOP_DURATION_MAX);
        }
    }
}

impl Drop for OwnRuntime {
    /// Stops the runtime of a start that failed or was cancelled. Waits for its threads, on a thread of its own
    /// because blocking may not be allowed here: a process that exits before them would tear RocksDB down under
    /// their feet.
    fn drop(&mut self) {
        let Some(runtime) = self.0.take() else {
            return;
        };
        let stop = move || runtime.shutdown_timeout(STOP_DURATION_MAX);
        // If no thread can be created, the runtime is dropped with the closure and stops in the background.
        if let Ok(stopping) = std::thread::Builder::new().spawn(stop) {
            // The thread cannot panic.
            let _ = stopping.join();
        }
    }
}
