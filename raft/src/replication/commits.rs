//! Lets the commit index ride on the next append.
//!
//! openraft announces each commit with an empty AppendEntries, which doubles the messages of a lone client. Such a request
//! is held for a moment, and dropped if another follows. openraft never gets a response that the member did not give, so
//! the confirmation of reads is not affected. A member that waits for the commit gets it at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::types::TypeConfig;

/// The longest time that a commit is held. Watchers and stale reads at a follower are late by as much.
const HOLD_MAX: Duration = Duration::from_millis(5);

type Request = AppendEntriesRequest<TypeConfig>;

/// The log index that each member is waiting to apply. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Awaited(Arc<Mutex<BTreeMap<u64, Weak<watch::Sender<u64>>>>>);

impl Awaited {
    /// Records that `member` needs `index` to answer a client.
    pub(crate) fn set(&self, member: Option<u64>, index: u64) {
        if let Some(awaited) = member.and_then(|id| self.0.lock().get(&id)?.upgrade()) {
            awaited.send_if_modified(|known| std::mem::replace(known, index.max(*known)) < index);
        }
    }

    /// Returns the requests to `member` without those that a later one replaces.
    pub(super) fn thin<S>(&self, member: u64, requests: S) -> impl Stream<Item = Request> + use<S>
    where
        S: Stream<Item = Request> + Unpin,
    {
        let awaited = Arc::new(watch::Sender::new(0));
        let mut all = self.0.lock();
        all.retain(|_, it| it.strong_count() > 0);
        all.insert(member, Arc::downgrade(&awaited));
        // `told` is the commit index that the member was sent. The first request probes its log, and is never held.
        stream::unfold(
            (requests.fuse(), awaited, None),
            |(mut requests, awaited, told)| async move {
                let mut request = requests.next().await?;
                if let Some(told) = told.filter(|_| request.entries.is_empty()) {
                    let mut awaited = awaited.subscribe();
                    tokio::select! {
                        biased;
                        next = requests.next() => request = next.unwrap_or(request),
                        _ = awaited.wait_for(|index| *index > told) => {}
                        () = tokio::time::sleep(HOLD_MAX) => {}
                    }
                }
                let told = request.leader_commit.map_or(0, |id| id.index);
                Some((request, (requests, awaited, Some(told))))
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use tokio::time::Instant;

    use super::*;
    use crate::codec::log_id;
    use crate::types::Vote;

    fn commit(index: u64) -> Request {
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: Some(log_id(1, 1, index)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_held_until_another_follows_or_the_member_waits() {
        let (awaited, (requests, input)) = (Awaited::default(), mpsc::unbounded());
        let mut sent = std::pin::pin!(awaited.thin(2, input));
        let mut send = async |indexes: &[u64]| {
            let began = Instant::now();
            for &index in indexes {
                requests.unbounded_send(commit(index)).unwrap();
            }
            let request = sent.next().await.unwrap();
            (request.leader_commit.unwrap().index, began.elapsed())
        };
        assert_eq!(send(&[1]).await, (1, Duration::ZERO));
        assert_eq!(send(&[2]).await, (2, HOLD_MAX));
        assert_eq!(send(&[3, 4]).await, (4, Duration::ZERO));
        awaited.set(Some(2), 5);
        assert_eq!(send(&[5]).await, (5, Duration::ZERO));
        assert_eq!(send(&[6]).await, (6, HOLD_MAX));
    }
}
