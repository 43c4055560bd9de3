//! Changes of the registry after a revision: one page of them, or a stream of pages.
//!
//! A stream reads the next page once its client has taken the last one. So a slow client costs one page of memory, whatever
//! happens meanwhile.

use std::sync::Arc;
use std::time::Duration;

use hearth_raft::Replica;
use hearth_storage::{Event, EventId, Events, Revision, StoreError, Tags};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::revisions::{Revisions, is_of_other_registry};
use super::timeline::rfc3339;
use super::{Caller, Place, Reader, Service, ServiceError, pages};
use crate::config::ReadMode;

/// Number of reads of events at once.
pub(super) const TURN_COUNT: usize = 2;

/// Maximum number of streams to other hosts, and to one of them.
pub(super) const STREAM_COUNT_MAX: usize = 64;
pub(super) const STREAM_SHARE_MAX: usize = 16;

/// The shortest time between two pages of one stream, and the approximate maximum of their bytes.
const STREAM_INTERVAL: Duration = Duration::from_millis(50);
const STREAM_PAGE_LEN_MAX: usize = 256 << 10;

/// The longest silence of a stream. Proxies close connections that are silent for a minute.
const SILENCE_DURATION_MAX: Duration = Duration::from_secs(15);

/// Interval at which a silent stream checks that its node reaches a majority.
const MAJORITY_LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The longest time that a stream waits for a majority. It outlasts an election.
const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(5);

/// Maximum number of earlier changes with which a stream begins.
const RECENT_COUNT_MAX: usize = 100;

/// Changes in their order.
#[derive(Debug, Serialize)]
pub(crate) struct EventPage {
    /// The id after which the next page begins.
    pub(crate) revision: String,
    /// The same text on all nodes of a registry.
    pub(crate) run: String,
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

/// A client's position among the events.
#[derive(Debug)]
struct Cursor {
    service: Arc<Service>,
    revisions: Revisions,
    /// All events up to this one were read.
    after: EventId,
}

/// A stream of events.
#[derive(Debug)]
pub(crate) struct Feed {
    cursor: Cursor,
    caller: Caller,
    /// The start of the names whose events the client wants.
    prefix: String,
    applied_index: watch::Receiver<u64>,
    next_read: Instant,
    _place: Place,
}

impl Reader<'_> {
    /// Returns the changes after `since` that this node has applied so far, also without a majority. Without `since`
    /// there are none, and the page tells where to go on.
    pub(crate) async fn events(
        self,
        since: Option<&str>,
        limit: Option<i64>,
    ) -> Result<EventPage, ServiceError> {
        let mut cursor = Cursor::at(self.service, since)?;
        let (before, count_max) = (cursor.after, pages::count_max(limit)?);
        let page = cursor.read(self.caller, count_max, pages::LEN_MAX).await?;
        if page.reset || cursor.after != before {
            return Ok(page);
        }
        Ok(cursor.leave_other_registry().await?.unwrap_or(page))
    }

    /// Opens a stream of the changes after `since`, or from now on, of the names that start with `prefix`. It begins
    /// up to `recent_count` changes earlier.
    ///
    /// # Errors
    /// [`ServiceError::TooMany`] streams. With linearizable reads, those of the read policy.
    pub(crate) async fn follow(
        self,
        since: Option<&str>,
        recent_count: usize,
        prefix: String,
    ) -> Result<Feed, ServiceError> {
        if recent_count > RECENT_COUNT_MAX {
            let text = format!("invalid recent {recent_count}: expected 0 to {RECENT_COUNT_MAX}");
            return Err(ServiceError::Invalid(text));
        }
        let service = self.service;
        let mut cursor = Cursor::at(service, since)?;
        if service.read_mode() == ReadMode::Linearizable {
            service.read_point().await?;
            cursor = Cursor::at(service, since)?;
        }
        let place = service.streams.take(self.caller.peer()).ok_or_else(|| {
            let text = "too many event streams; close another one, or ask another node";
            ServiceError::TooMany(text.to_owned())
        })?;
        if recent_count > 0 {
            let (replica, end) = (service.replica.clone(), cursor.after);
            let look = move |_: &_| start_before(&replica, end, recent_count);
            let turns = &service.event_reads;
            cursor.after = turns.run_soon(self.caller.presence(), look).await??;
        }
        Ok(Feed {
            cursor,
            caller: self.caller.clone(),
            prefix,
            applied_index: service.replica.applied_index(),
            next_read: Instant::now(),
            _place: place,
        })
    }
}

impl Cursor {
    fn at(service: &Arc<Service>, since: Option<&str>) -> Result<Self, ServiceError> {
        let revisions = Revisions::of(&service.replica);
        let after = match since.map(|text| revisions.parse(text)) {
            Some(id) => id.map_err(|error| ServiceError::Invalid(error.to_string()))?,
            None => service.replica.latest_event()?,
        };
        Ok(Self {
            service: Arc::clone(service),
            revisions,
            after,
        })
    }

    /// Reads the next events.
    async fn read(
        &mut self,
        caller: &Caller,
        count_max: usize,
        len_max: usize,
    ) -> Result<EventPage, ServiceError> {
        let (replica, after) = (self.service.replica.clone(), self.after);
        let read = move |_: &_| replica.events(after, count_max, len_max);
        let turns = &self.service.event_reads;
        Ok(match turns.run_soon(caller.presence(), read).await?? {
            Events::Next { events, upto } => self.advance(upto, false, events),
            Events::Reset { from } => self.advance(from, true, Vec::new()),
        })
    }

    /// Returns a reset if the client has seen a change that this registry never had, and would wait for it in vain. It
    /// comes from another registry, which a backup may have replaced since.
    async fn leave_other_registry(&mut self) -> Result<Option<EventPage>, ServiceError> {
        if !is_of_other_registry(&self.service.replica, self.after).await {
            return Ok(None);
        }
        let latest = self.service.replica.latest_event()?;
        Ok(Some(self.advance(latest, true, Vec::new())))
    }

    fn advance(&mut self, upto: EventId, reset: bool, events: Vec<Event>) -> EventPage {
        self.after = upto;
        let (revisions, timeline) = (self.revisions, &self.service.timeline);
        let record = |event: Event| EventRecord {
            id: revisions.id(event.id),
            revision: revisions.revision(event.id.revision),
            event: event.kind.as_str(),
            name: event.name,
            uri: event.uri,
            metadata: event.tags,
            changed_at: timeline.time_of(event.id.revision).map(rfc3339),
        };
        EventPage {
            revision: revisions.id(upto),
            run: revisions.run(),
            reset,
            events: events.into_iter().map(record).collect(),
        }
    }
}

impl Feed {
    /// Returns a page without events, which tells where the stream is.
    pub(crate) fn position(&mut self) -> EventPage {
        self.cursor.advance(self.cursor.after, false, Vec::new())
    }

    /// Waits for the next events, or returns the position after a long silence. Returns `None` at the end of the stream:
    /// the node stops, is cut off or is busy, or the client may no longer read.
    pub(crate) async fn next(&mut self) -> Option<EventPage> {
        let silent_until = Instant::now() + SILENCE_DURATION_MAX;
        while Instant::now() < silent_until {
            sleep_until(self.next_read).await;
            self.next_read = Instant::now() + STREAM_INTERVAL;
            // Marked before the events are read, so that a change in between leads to another read.
            self.applied_index.mark_unchanged();
            // The access rules may have changed since the last read.
            self.cursor.service.reader(&self.caller).ok()?;
            let before = self.cursor.after;
            let read = self
                .cursor
                .read(&self.caller, pages::COUNT_MAX, STREAM_PAGE_LEN_MAX);
            let mut page = read.await.ok()?;
            // A store without a history, such as that of an embedding program, answers each read with a reset.
            if self.cursor.after != before {
                let events = &mut page.events;
                events.retain(|event| event.name.starts_with(&self.prefix));
                if page.reset || !events.is_empty() {
                    return Some(page);
                }
                continue;
            }
            if let Some(reset) = self.cursor.leave_other_registry().await.ok()? {
                return Some(reset);
            }
            tokio::select! {
                () = cut_off(&self.cursor.service) => return None,
                changed = self.applied_index.changed() => changed.ok()?,
                () = sleep_until(silent_until) => {}
            }
        }
        Some(self.position())
    }
}

/// Returns the earliest id after which the node has all events up to `end`, and at most `count_max` of them. The history
/// can only be read forwards, so this bisects the ids, in at most 128 short reads.
fn start_before(replica: &Replica, end: EventId, count_max: usize) -> Result<EventId, StoreError> {
    let id = |number: u128| EventId {
        revision: Revision::new((number >> 64) as u64, (number >> 32) as u32),
        part: number as u32,
    };
    let Revision { index, position } = end.revision;
    let mut low = 0;
    let mut high = u128::from(index) << 64 | u128::from(position) << 32 | u128::from(end.part);
    while low < high {
        let middle = low.midpoint(high);
        match replica.events(id(middle), count_max, STREAM_PAGE_LEN_MAX)? {
            Events::Next { upto, .. } if upto >= end => high = middle,
            _ => low = middle + 1,
        }
    }
    Ok(id(high))
}

/// Resolves when a node with linearizable reads has lost its majority. Its silence would pass for the absence of changes,
/// and the client should go to another node.
async fn cut_off(service: &Service) {
    if service.read_mode() != ReadMode::Linearizable {
        return std::future::pending().await;
    }
    let replica = &service.replica;
    while replica.is_ready() || replica.read_barrier(MAJORITY_WAIT_MAX).await.is_ok() {
        sleep(MAJORITY_LOOK_INTERVAL).await;
    }
}
