//! Changes of the registry: a page of them after a revision, those of one name, or a stream of pages for HTTP.

use std::time::Duration;

use futures::FutureExt;
use hearth_raft::Replica;
use hearth_storage::{Event, EventId, Events, Name, Revision, StoreError, Tags};
use serde::Serialize;
use tokio::time::timeout;

use crate::service::names::conditions::ABSENT;
use crate::service::names::revisions::{Revisions, is_of_other_registry};
use crate::service::watch::Subscription;
use crate::service::watch::timeline::rfc3339;
use crate::service::{Place, Reader, Service, ServiceError, names::pages};

/// Number of reads of events at once.
pub(in crate::service) const TURN_COUNT: usize = 2;

/// Maximum number of streams to other hosts, and to one of them.
pub(in crate::service) const STREAM_COUNT_MAX: usize = 64;
pub(in crate::service) const STREAM_SHARE_MAX: usize = 16;

/// Approximate maximum number of bytes of the earlier changes with which a stream begins.
const RECENT_LEN_MAX: usize = 256 << 10;

/// The longest silence of a stream. Proxies close connections that are silent for a minute.
const SILENCE_DURATION_MAX: Duration = Duration::from_secs(15);

/// Maximum number of earlier changes with which a stream begins.
const RECENT_COUNT_MAX: usize = 100;

/// Number of bytes with which a page of a stream is full.
const STREAM_PAGE_LEN_MAX: usize = 256 << 10;

/// Number of changes of a name if the client does not say.
const HISTORY_COUNT_DEFAULT: i64 = 20;

/// The kind of the item that tells a subscriber to list the names again.
const RESET: &str = "reset";

/// Changes in their order.
#[derive(Debug, Serialize)]
pub(crate) struct EventPage {
    /// The id after which the next page begins.
    pub(crate) revision: String,
    /// The same text on all nodes of a registry.
    pub(crate) run: String,
    /// The `--reads` of this node. With `run`, it tells a client whether this node can replace another.
    pub(crate) reads: &'static str,
    /// True if the changes up to `revision` are not known, so that the client must list the names again.
    pub(crate) reset: bool,
    pub(crate) events: Vec<EventRecord>,
}

/// One change of one name.
#[derive(Debug, Serialize)]
pub(crate) struct EventRecord {
    #[serde(rename = "revision")]
    pub(crate) id: String,
    /// The revision of the command, which all names of one removal share.
    #[serde(skip)]
    pub(crate) revision: String,
    pub(crate) event: &'static str,
    pub(crate) name: String,
    pub(crate) uri: String,
    pub(crate) metadata: Tags,
    /// The time at which this node applied it, if the node has a record of that. It is left out of Pyro's events,
    /// which are equal on all nodes.
    #[serde(skip)]
    pub(crate) changed_at: Option<String>,
}

impl EventRecord {
    /// Creates the item that stands for the changes up to `id` that this node no longer has.
    pub(in crate::service) fn reset(id: String) -> Self {
        Self {
            revision: id.clone(),
            id,
            event: RESET,
            name: String::new(),
            uri: String::new(),
            metadata: Tags::new(),
            changed_at: None,
        }
    }

    /// Returns the item that tells a watcher that it has all of its changes up to `id`.
    pub(in crate::service) fn progress(id: String) -> Self {
        Self {
            event: "progress",
            ..Self::reset(id)
        }
    }

    /// Returns the form that also has `changed_at`.
    pub(crate) fn with_time(&self) -> impl Serialize {
        #[derive(Serialize)]
        struct Timed<'a> {
            #[serde(flatten)]
            event: &'a EventRecord,
            changed_at: Option<&'a str>,
        }
        Timed {
            event: self,
            changed_at: self.changed_at.as_deref(),
        }
    }

    pub(crate) fn is_reset(&self) -> bool {
        self.event == RESET
    }
}

/// A stream of events.
#[derive(Debug)]
pub(crate) struct Feed {
    /// The id after which the stream begins.
    pub(crate) start: String,
    subscription: Subscription,
    _place: Place,
}

/// The next part of a [`Feed`].
#[derive(Debug)]
pub(crate) enum News {
    /// Changes and resets.
    Events(Vec<EventRecord>),
    /// There was none for a long time, up to this id.
    Silence(String),
}

impl Reader<'_> {
    /// Returns the changes after `since` that this node has applied so far, also without a majority. Without `since`
    /// there are none, and the page tells where to go on.
    pub(crate) async fn events(
        self,
        since: Option<&str>,
        limit: Option<i64>,
    ) -> Result<EventPage, ServiceError> {
        let (service, revisions) = (self.service, self.service.revisions());
        let after = match since {
            Some(text) => service.event_id(text)?,
            None => service.replica.latest_event()?,
        };
        let (replica, count_max) = (service.replica.clone(), pages::count_max(limit)?);
        let read = move |_: &_| replica.events(after, count_max, pages::LEN_MAX);
        let (turns, replica) = (&service.event_reads, &service.replica);
        let (upto, reset, events) = match turns.run_soon(self.caller.presence(), read).await?? {
            Events::Reset { from } => (from, true, Vec::new()),
            // The client would wait in vain for the successors of a change that this registry never had.
            Events::Next { upto, .. }
                if upto == after && is_of_other_registry(replica, after).await =>
            {
                (replica.latest_event()?, true, Vec::new())
            }
            Events::Next { events, upto } => (upto, false, events),
        };
        Ok(EventPage {
            revision: revisions.id(upto),
            run: revisions.run(),
            reads: service.read_mode().as_str(),
            reset,
            events: service.event_records(events),
        })
    }

    /// Returns the last `count` changes of a name among those that this node keeps, newest first.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] for `count`, [`ServiceError::Busy`], and those of the read policy.
    pub(crate) async fn history(
        self,
        name: Name,
        count: Option<i64>,
    ) -> Result<Vec<EventRecord>, ServiceError> {
        let count = count.unwrap_or(HISTORY_COUNT_DEFAULT);
        let count_max = pages::count_max(Some(count)).map_err(|_| {
            let max = pages::COUNT_MAX;
            ServiceError::Invalid(format!("invalid count {count}: expected 1 to {max}"))
        })?;
        let service = self.service;
        service.read_point().await?;
        let replica = service.replica.clone();
        let read = move |_: &_| replica.events_of(&name, count_max);
        // It may read the whole history, which must not delay the metrics, as a turn among the reads of events would.
        let events = service
            .pages
            .run_soon(self.caller.presence(), read)
            .await??;
        let is_unplaced = events.first().is_some_and(|it| it.id == EventId::default());
        let mut records = service.event_records(events);
        if let Some(removal) = records.first_mut().filter(|_| is_unplaced) {
            (removal.id, removal.changed_at) = (ABSENT.to_owned(), None);
        }
        Ok(records)
    }

    /// Checks the arguments of [`Self::follow`] without taking the place of a stream. Returns the position of `since`.
    pub(crate) async fn check_follow(
        self,
        since: Option<&str>,
        recent_count: usize,
    ) -> Result<EventId, ServiceError> {
        if recent_count > RECENT_COUNT_MAX {
            let text = format!("invalid recent {recent_count}: expected 0 to {RECENT_COUNT_MAX}");
            return Err(ServiceError::Invalid(text));
        }
        self.start_of_stream(since).await
    }

    /// Opens a stream of the changes after `since`, or from now on, of the names that start with `prefix`. It begins
    /// up to `recent_count` changes earlier.
    ///
    /// # Errors
    /// [`ServiceError::TooMany`] streams, and those of [`Self::watch`].
    pub(crate) async fn follow(
        self,
        since: Option<&str>,
        recent_count: usize,
        prefix: &str,
    ) -> Result<Feed, ServiceError> {
        let service = self.service;
        let mut start = self.check_follow(since, recent_count).await?;
        let place = service.streams.take(self.caller.peer()).ok_or_else(|| {
            let text = "too many event streams; close a stream, or ask another node";
            ServiceError::TooMany(text.to_owned())
        })?;
        if recent_count > 0 {
            let replica = service.replica.clone();
            let look = move |_: &_| start_before(&replica, start, recent_count);
            let turns = &service.event_reads;
            start = turns.run_soon(self.caller.presence(), look).await??;
        }
        Ok(Feed {
            start: service.revisions().id(start),
            subscription: self.watch_after(prefix, start)?,
            _place: place,
        })
    }
}

impl Service {
    /// Reads the id of an event that a client has sent.
    pub(in crate::service) fn event_id(&self, text: &str) -> Result<EventId, ServiceError> {
        let id = self.revisions().parse(text);
        id.map_err(|error| ServiceError::Invalid(error.to_string()))
    }

    pub(in crate::service) fn event_record(
        &self,
        event: Event,
        revisions: Revisions,
    ) -> EventRecord {
        EventRecord {
            id: revisions.id(event.id),
            revision: revisions.revision(event.id.revision),
            event: event.kind.as_str(),
            name: event.name,
            uri: event.uri,
            metadata: event.tags,
            changed_at: self.timeline.time_of(event.id.revision).map(rfc3339),
        }
    }

    fn event_records(&self, events: Vec<Event>) -> Vec<EventRecord> {
        let revisions = self.revisions();
        let record = |event| self.event_record(event, revisions);
        events.into_iter().map(record).collect()
    }
}

impl Feed {
    /// Waits for the next events, or returns the position after a long silence. Returns `None` at the end of the stream:
    /// the node stops or is cut off, or the client may no longer read.
    pub(crate) async fn next(&self) -> Option<News> {
        let subscription = &self.subscription;
        let (mut events, mut len) = (Vec::new(), 0);
        while len < STREAM_PAGE_LEN_MAX {
            // Only the first event is waited for.
            let ready = match events.is_empty() {
                true => timeout(SILENCE_DURATION_MAX, subscription.ready())
                    .await
                    .ok(),
                false => subscription.ready().now_or_never(),
            };
            match ready {
                Some(ready) => len += ready.ok()?,
                None => break,
            }
            events.extend(subscription.take());
        }
        match events.is_empty() {
            true => subscription.position().map(News::Silence),
            false => Some(News::Events(events)),
        }
    }
}

/// Returns the earliest id after which the node has all events up to `end`, and at most `count_max` of them.
fn start_before(replica: &Replica, end: EventId, count_max: usize) -> Result<EventId, StoreError> {
    bisect(EventId::default(), end, |id| {
        let events = replica.events(id, count_max, RECENT_LEN_MAX)?;
        Ok(matches!(events, Events::Next { upto, .. } if upto >= end))
    })
}

/// Returns the first id from `low` on that is late enough, or else `high`. The history can only be read forwards, so this
/// is how a place in it is found, in at most 128 short reads.
pub(in crate::service) fn bisect(
    low: EventId,
    high: EventId,
    is_late_enough: impl Fn(EventId) -> Result<bool, StoreError>,
) -> Result<EventId, StoreError> {
    let id = |number: u128| EventId {
        revision: Revision::new((number >> 64) as u64, (number >> 32) as u32),
        part: number as u32,
    };
    let number = |EventId { revision, part }| {
        u128::from(revision.index) << 64 | u128::from(revision.position) << 32 | u128::from(part)
    };
    let (mut low, mut high) = (number(low), number(high));
    while low < high {
        let middle = low.midpoint(high);
        match is_late_enough(id(middle))? {
            true => high = middle,
            false => low = middle + 1,
        }
    }
    Ok(id(high))
}
