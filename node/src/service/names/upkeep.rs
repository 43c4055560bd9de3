//! The operations of autoclean and of health checks. They are no clients: no right, limit or audit log applies to them.

use std::time::{Duration, Instant};

use hearth_raft::{Replica, WriteError};
use hearth_storage::health::MARKS_LEN_MAX;
use hearth_storage::{Command, Entry, EventId, EventKind, Events, HealthMark, Reply, Revision};

use crate::service::{Presence, Service, ServiceError};

/// The longest time that a removal waits for the cluster.
const WRITE_DEADLINE: Duration = Duration::from_secs(10);

/// An entry at the time when it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) name: String,
    pub(crate) uri: String,
    pub(crate) revision: Revision,
    pub(crate) is_leased: bool,
}

impl Registered {
    fn new(name: String, entry: Entry, replica: &Replica) -> Self {
        Self {
            name,
            is_leased: replica.lease_of(&entry).is_some(),
            uri: entry.uri,
            revision: entry.revision,
        }
    }
}

impl Service {
    /// Reads entries from the name `from` on, and passes each to `examine` on a thread that may block. Returns what
    /// `examine` keeps, and the name at which the next part begins.
    pub(crate) async fn sweep<T: Send + 'static>(
        &self,
        from: String,
        (count_max, len_max): (usize, usize),
        examine: impl Fn(Registered) -> Option<T> + Send + 'static,
    ) -> Result<(Vec<T>, Option<String>), ServiceError> {
        let replica = self.replica.clone();
        let read = move |_: &Presence| {
            let (entries, next) = replica.page(&from, count_max, len_max)?;
            let kept = entries
                .into_iter()
                .filter_map(|(name, entry)| examine(Registered::new(name, entry, &replica)));
            Ok((kept.collect(), next))
        };
        self.long_work.run(&Presence::default(), read).await
    }

    /// Returns the next registrations after `after`, and the id at which to continue. `None` if the history
    /// no longer has them.
    pub(crate) async fn registered_after(
        &self,
        after: EventId,
        (count_max, len_max): (usize, usize),
    ) -> Result<Option<(Vec<Registered>, EventId)>, ServiceError> {
        let replica = self.replica.clone();
        let read = move |_: &Presence| {
            let Events::Next { mut events, upto } = replica.events(after, count_max, len_max)?
            else {
                return Ok(None);
            };
            events.retain(|event| event.kind == EventKind::Register);
            let registered = events.into_iter().map(|event| {
                let entry = Entry {
                    uri: event.uri,
                    tags: event.tags,
                    revision: event.id.revision,
                    created: event.id.revision,
                    owner: None,
                };
                Registered::new(event.name, entry, &replica)
            });
            Ok(Some((registered.collect(), upto)))
        };
        self.long_work.run(&Presence::default(), read).await
    }

    /// Sets the health marks of targets, and drops those that are `None`.
    pub(crate) async fn mark_health(
        &self,
        marks: Vec<(String, Option<HealthMark>)>,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        match self
            .replica
            .write(Command::MarkHealth(marks), deadline)
            .await?
        {
            Reply::Refused(_) => Err(WriteError::NotProposed(format!(
                "they would exceed {MARKS_LEN_MAX} bytes; remove the names of objects that are gone"
            ))),
            _ => Ok(()),
        }
    }

    /// Removes those of `entries` that have not changed since they were read, and passes each of those to `removed`.
    pub(crate) async fn remove_unchanged(
        &self,
        entries: &[Registered],
        removed: impl Fn(&Registered),
    ) -> Result<(), ServiceError> {
        let removal = |entry: &Registered| Command::RemoveIfUnchanged {
            name: entry.name.clone(),
            revision: entry.revision,
        };
        let removals = entries.iter().map(removal).collect();
        let deadline = Instant::now() + WRITE_DEADLINE;
        let (replies, error) = self.replica.write_all(removals, deadline).await;
        let replies = entries.iter().zip(replies);
        for (entry, _) in replies.filter(|(_, reply)| *reply == Reply::Removed(1)) {
            removed(entry);
        }
        error.map_or(Ok(()), |error| Err(error.into()))
    }
}
