//! One client's subscription to changes.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use hearth_admin::access::Ask;
use hearth_storage::{Event, EventId};
use prometheus_client::metrics::gauge::Gauge;

use super::index::Topic;
use super::table::{Item, Signal};
use super::{
    SUBSCRIPTION_COUNT_MAX, SUBSCRIPTION_SHARE_MAX, TOPIC_KIB_MAX, TOPIC_KIB_SHARE_MAX, feeder,
    stopping,
};
use crate::config::ReadMode;
use crate::service::names::revisions::is_of_other_registry;
use crate::service::{Caller, EventRecord, Place, Reader, Revisions, Service, ServiceError};

/// The intervals at which a client may ask for progress, in seconds.
const PROGRESS_SECONDS: RangeInclusive<f64> = 0.1..=3600.0;

/// The changes of some names after a revision, each once and in order. Dropping it frees all that it holds.
///
/// [`Self::ready`] and [`Self::take`] are apart, so that a front end can wait for memory before it takes a large item.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(super) service: Arc<Service>,
    caller: Caller,
    pub(super) revisions: Revisions,
    id: u64,
    signal: Arc<Signal>,
    gauge: Gauge,
    /// The time without a change after which the client is told its position.
    progress: Option<Duration>,
    _places: (Place, Place),
}

impl Reader<'_> {
    /// Subscribes to the changes after `since`, or from now on, of the names that start with `prefix`.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] for `since`, [`ServiceError::TooMany`] subscriptions, and with linearizable reads those of
    /// the read policy.
    pub(crate) async fn watch(
        self,
        prefix: &str,
        since: Option<&str>,
    ) -> Result<Subscription, ServiceError> {
        self.watch_after(prefix, self.start_of_stream(since).await?)
    }

    /// Returns the position after which a stream begins.
    pub(in crate::service) async fn start_of_stream(
        self,
        since: Option<&str>,
    ) -> Result<EventId, ServiceError> {
        let service = self.service;
        let since = since.map(|text| service.event_id(text)).transpose()?;
        if service.read_mode() == ReadMode::Linearizable {
            service.read_point().await?;
        }
        since.map_or_else(|| Ok(service.replica.latest_event()?), Ok)
    }

    pub(in crate::service) fn watch_after(
        self,
        prefix: &str,
        after: EventId,
    ) -> Result<Subscription, ServiceError> {
        self.subscribe(Topic::Prefix(prefix.as_bytes().into()), after)
    }

    pub(super) fn subscribe(
        self,
        topic: Topic,
        after: EventId,
    ) -> Result<Subscription, ServiceError> {
        let service = self.service;
        let (hub, metrics) = (&service.hub, &service.metrics);
        let (len, gauge) = match &topic {
            Topic::Prefix(prefix) => (prefix.len(), metrics.watchers()),
            Topic::Name(name) => (name.len(), metrics.waits()),
        };
        let peer = self.caller.peer();
        let room = hub.long_topics.take_many(peer, len / 1024);
        let places = hub.places.take(peer).zip(room).ok_or_else(|| {
            ServiceError::TooMany(format!(
                "too many watches and waits (max={SUBSCRIPTION_COUNT_MAX}, from one remote address \
                 {SUBSCRIPTION_SHARE_MAX}; names and prefixes of 1 KiB or more may have {TOPIC_KIB_MAX} KiB \
                 together, from one remote address {TOPIC_KIB_SHARE_MAX}); close some, or ask another node"
            ))
        })?;
        let (signal, latest) = (Arc::default(), service.replica.latest_event()?);
        let id = {
            let mut state = hub.state.lock();
            if state.is_stopping {
                return Err(stopping());
            }
            if !std::mem::replace(&mut state.has_feeder, true) {
                state.table.start_at(latest);
                tokio::spawn(feeder::run(Arc::clone(service)));
            }
            state.table.join(topic, after, latest, Arc::clone(&signal))
        };
        hub.work.notify_one();
        gauge.inc();
        Ok(Subscription {
            service: Arc::clone(service),
            caller: self.caller.clone(),
            revisions: service.revisions(),
            id,
            signal,
            gauge: gauge.clone(),
            progress: None,
            _places: places,
        })
    }
}

impl Subscription {
    /// Waits for the next item, and returns the approximate number of its bytes. Nothing is lost if the future is dropped.
    /// Only one task at a time may wait.
    ///
    /// # Errors
    /// The reason why the subscription has ended: the node stops or is cut off, or the client may no longer read.
    pub(crate) async fn ready(&self) -> Result<usize, ServiceError> {
        let (hub, replica) = (&self.service.hub, &self.service.replica);
        loop {
            self.check()?;
            let position = {
                let table = &mut hub.state.lock().table;
                if let Some(item) = table.first(self.id) {
                    return Ok(item.len);
                }
                if table.resume(self.id) {
                    hub.work.notify_one();
                }
                table.position(self.id).unwrap_or_default()
            };
            // The client has seen a change that this node lacks: the node lags, or a backup has replaced the registry.
            let is_ahead = position.revision.index > *replica.applied_index().borrow();
            // Its future is large, and is made only if it is polled.
            let is_lost = async { Box::pin(is_of_other_registry(replica, position)).await };
            tokio::select! {
                () = self.signal.bell.notified() => {}
                is_lost = is_lost, if is_ahead => if is_lost {
                    let latest = replica.latest_event()?;
                    hub.state.lock().table.restart(self.id, position, latest);
                    hub.work.notify_one();
                },
            }
        }
    }

    /// Lets the stream have a `progress` item after each such time without a change.
    pub(crate) fn report_progress(&mut self, seconds: f64) -> Result<(), ServiceError> {
        if !PROGRESS_SECONDS.contains(&seconds) {
            let (min, max) = PROGRESS_SECONDS.into_inner();
            return Err(ServiceError::Invalid(format!(
                "invalid progress {seconds:?}: expected {min} to {max} seconds"
            )));
        }
        self.progress = Some(Duration::from_secs_f64(seconds));
        Ok(())
    }

    /// As [`Self::ready`], but also returns when progress is due, and a majority has confirmed that nothing is missing.
    pub(crate) async fn ready_or_quiet(&self) -> Result<usize, ServiceError> {
        let Some(interval) = self.progress else {
            return self.ready().await;
        };
        let quiet = Box::pin(async {
            tokio::time::sleep(interval).await;
            self.service.confirm().await?;
            // Progress must not cut short the look of `ready` at a position that this node lacks.
            let position = self.service.hub.state.lock().table.position(self.id);
            let index = position.unwrap_or_default().revision.index;
            let mut applied = self.service.replica.applied_index();
            let _ = applied.wait_for(|applied| *applied >= index).await;
            Ok(0)
        });
        tokio::select! {
            biased;
            ready = self.ready() => ready,
            quiet = quiet => quiet,
        }
    }

    /// Returns the item after [`Self::ready_or_quiet`].
    pub(crate) fn take_or_progress(&self) -> Option<EventRecord> {
        let position = || self.progress.and_then(|_| self.position());
        self.take()
            .or_else(|| position().map(EventRecord::progress))
    }

    /// Removes the next item. There may be none even after [`Self::ready`], if the node has run short of memory.
    pub(crate) fn take(&self) -> Option<EventRecord> {
        let item = self.pop()?;
        Some(match item.event.clone() {
            Some(event) => self.service.event_record(event, self.revisions),
            None => EventRecord::reset(self.revisions.id(item.id)),
        })
    }

    /// Returns the revision up to which the client has taken all of its items; `None` after the end.
    pub(crate) fn position(&self) -> Option<String> {
        let position = self.service.hub.state.lock().table.position(self.id)?;
        Some(self.revisions.id(position))
    }

    /// Ends the subscription, also for a task that waits in [`Self::ready`].
    pub(crate) fn close(&self) {
        let (hub, reason) = (&self.service.hub, "the stream was closed");
        let reason = ServiceError::refused(reason);
        hub.state.lock().table.end(self.id, &reason);
    }

    /// Returns true if `caller` is the client that has subscribed, on this connection or another one.
    pub(crate) fn belongs_to(&self, caller: &Caller) -> bool {
        let (own, other) = (self.caller.identity(), caller.identity());
        own.address == other.address
            && own.has_key == other.has_key
            && own.certificate_names == other.certificate_names
    }

    /// Checks that the subscription has not ended, and that the access rules still let the client read.
    pub(super) fn check(&self) -> Result<(), ServiceError> {
        match self.signal.end.get() {
            Some(reason) => Err(reason.clone()),
            None => self.service.permit(&self.caller, Ask::Read).map(drop),
        }
    }

    /// Removes the resets before the next change. Returns the number of bytes of that change, if there is one.
    pub(super) fn skip_resets(&self) -> Option<usize> {
        let table = &mut self.service.hub.state.lock().table;
        while table.first(self.id)?.event.is_none() {
            table.pop(self.id);
        }
        table.first(self.id).map(|item| item.len)
    }

    /// Removes the next change.
    pub(super) fn take_event(&self) -> Option<Event> {
        self.skip_resets()?;
        self.pop()?.event.clone()
    }

    fn pop(&self) -> Option<Arc<Item>> {
        self.service.hub.state.lock().table.pop(self.id)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let hub = &self.service.hub;
        let table = &mut hub.state.lock().table;
        table.leave(self.id);
        if table.is_empty() {
            hub.work.notify_one();
        }
        self.gauge.dec();
    }
}
