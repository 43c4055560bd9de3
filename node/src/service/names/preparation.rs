//! Lets all members do the long work for a large removal before it is proposed, so that nobody waits behind it in the log.

use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::{join, join_all};
use hearth_storage::removed::REMOVED_COUNT_MAX;
use hearth_storage::{NameSet, RemovalPart};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard};

use crate::service::cluster::messages::Request;
use crate::service::{Caller, Presence, Service, ServiceError, Turns};

/// Number of names up to which a removal needs no preparation. It must read as many anyway, for `undo`.
pub(super) const SMALL_COUNT_MAX: usize = REMOVED_COUNT_MAX;

/// Once this node is ready, the others get this multiple of its time, and a little more. One that is not ready by then
/// makes only its own clients wait.
const PATIENCE_FACTOR: u32 = 3;
const PATIENCE_MIN: Duration = Duration::from_millis(500);

/// The longest time for which a request to another member stays open.
const ASK_TIMEOUT: Duration = Duration::from_secs(600);

/// The turns of the work that precedes removals.
#[derive(Debug)]
pub(in crate::service) struct Preparations {
    counts: Turns,
    /// One at a time, which leaves processors for the clients.
    scans: Turns,
    /// Held from the preparation of a removal to its end, because another removal may void that preparation.
    order: Mutex<()>,
}

impl Default for Preparations {
    fn default() -> Self {
        Self {
            counts: Turns::per_processor(),
            scans: Turns::new(1),
            order: Mutex::default(),
        }
    }
}

/// A [`RemovalPart`] in a message between nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Part {
    Prefixes(Vec<String>),
    /// The bytes of a [`NameSet`], in Base64.
    Set(String),
}

impl Service {
    /// Returns the number of names with these prefixes in this node's own copy, or more. `None` if that is not small.
    pub(super) async fn count_if_small(
        &self,
        caller: &Caller,
        prefixes: &[String],
    ) -> Result<Option<usize>, ServiceError> {
        let (replica, part) = (self.replica.clone(), RemovalPart::prefixes(prefixes));
        let count = move |_: &Presence| replica.count_upto(&part, SMALL_COUNT_MAX + 1);
        let count = self
            .preparations
            .counts
            .run(caller.presence(), count)
            .await?;
        Ok(Some(count).filter(|count| *count <= SMALL_COUNT_MAX))
    }

    /// Has all members prepare the removal of these names. The caller must hold the result until that has ended.
    pub(super) async fn prepare_removal(
        &self,
        prefixes: &[String],
        sets: &[NameSet],
    ) -> MutexGuard<'_, ()> {
        let order = self.preparations.order.lock().await;
        let sets = sets
            .iter()
            .map(|set| Part::Set(BASE64_STANDARD.encode(set.as_bytes())));
        let parts = sets.chain((!prefixes.is_empty()).then(|| Part::Prefixes(prefixes.to_vec())));
        let requests = Vec::from_iter(parts.map(Request::PrepareRemoval));
        let prepare_at = async |id| {
            for request in &requests {
                if !matches!(self.ask(id, request, ASK_TIMEOUT).await, Ok(Some(true))) {
                    return;
                }
            }
        };
        let (own_id, began) = (self.replica.node_id(), Instant::now());
        let ids = self
            .replica
            .members()
            .unwrap_or_default()
            .into_iter()
            .map(|it| it.id);
        let others = join_all(ids.filter(|id| *id != own_id).map(prepare_at));
        let (is_ready, ready) = tokio::sync::oneshot::channel();
        let own = async {
            prepare_at(own_id).await;
            let _ = is_ready.send(PATIENCE_MIN + PATIENCE_FACTOR * began.elapsed());
        };
        let patience = async { tokio::time::sleep(ready.await.unwrap_or_default()).await };
        let others = async {
            tokio::select! {
                _ = others => {}
                () = patience => {}
            }
        };
        join(own, others).await;
        order
    }

    /// Prepares a part of a removal on this node. Returns true if it is ready.
    pub(in crate::service) async fn prepare_part(&self, part: Part) -> bool {
        let replica = self.replica.clone();
        let prepare = move |_: &Presence| {
            let part = match part {
                Part::Prefixes(prefixes) => RemovalPart::prefixes(&prefixes),
                Part::Set(text) => {
                    RemovalPart::set(NameSet::from_bytes(&BASE64_STANDARD.decode(text).ok()?).ok()?)
                }
            };
            replica.prepare_removal(part).ok()
        };
        self.preparations
            .scans
            .run(&Presence::default(), prepare)
            .await
            .is_some()
    }
}
