//! Stops a replica in order.

use super::{Replica, STOP_DURATION_MAX};

impl Replica {
    /// Stops accepting commands, finishes those under way, syncs the log and closes the storage. A learner in
    /// memory leaves its cluster. The data directory is free when this returns. A second call waits for the first.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        let running = shared.running.lock().take();
        let Some((runtime, mut running)) = running else {
            // The sender is in `shared`, so the wait cannot fail.
            let _ = shared
                .stopped
                .subscribe()
                .wait_for(|&stopped| stopped)
                .await;
            return;
        };
        shared.services.writer.stop();
        if shared.services.failure.borrow().is_some() {
            // No write can finish on this node any more.
            running.batcher.abort();
        } else {
            let is_done = tokio::select! {
                biased;
                done = tokio::time::timeout(STOP_DURATION_MAX, &mut running.batcher) => done.is_ok(),
                () = self.majority_lost() => false,
            };
            if !is_done {
                tracing::warn!("writes are still under way; stopping without them");
                running.batcher.abort();
            }
        }
        shared.services.fast_path.stop();
        running.incoming.stop();
        running.tasks.abort_all();
        if running.node.is_learner_in_memory()
            && shared.services.removed.borrow().is_none()
            && let Some(admin) = shared.open().and_then(|open| open.admin.clone())
        {
            admin.leave().await;
        }
        running.node.peers.close();
        if let Err(error) = running.node.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop in order");
        }
        drop(running.node);
        let open = shared.open.write().take();
        if let Some(open) = open {
            // The handler may hold this replica.
            open.questions.clear();
        }
        let store = running.store;
        let on_callers_runtime = runtime.0.is_none();
        let close = move || {
            // Stop all tasks first, so that no other user of the storage is left.
            runtime.stop();
            store.close()
        };
        let closed = if on_callers_runtime {
            Ok(close())
        } else {
            tokio::task::spawn_blocking(close).await
        };
        match closed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "the storage did not close in order"),
            Err(error) => tracing::error!(%error, "the storage did not close"),
        }
        shared.stopped.send_replace(true);
    }
}
