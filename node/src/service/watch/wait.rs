//! Waiting until a name is registered.

use std::time::Duration;

use hearth_storage::{Entry, Event, Name};
use tokio::time::{Instant, sleep_until};

use super::index::Topic;
use super::{Subscription, feeder};
use crate::service::{NAME_SERVER, NameRecord, Reader, ServiceError, entry_len};

/// A wait of this length has no limit in practice, and its deadline does not overflow.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// The wait for a name that a lookup has not found. Dropping it frees all that it holds.
#[derive(Debug)]
pub(crate) struct Wait {
    subscription: Subscription,
    name: Name,
    began: Instant,
    timeout: Duration,
}

/// Returns the duration of a wait for so many seconds, which may be infinite.
///
/// # Errors
/// [`ServiceError::Invalid`] if `seconds` is negative or not a number.
pub(crate) fn wait_duration(seconds: f64) -> Result<Duration, ServiceError> {
    if seconds.is_nan() || seconds < 0.0 {
        let text = format!("invalid timeout {seconds}: expected 0 or more seconds");
        return Err(ServiceError::Invalid(text));
    }
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or(FOREVER))
}

impl Reader<'_> {
    /// Returns the record of a name as soon as it is registered.
    ///
    /// # Errors
    /// [`ServiceError::TimedOut`], and those of [`Self::get`], [`Self::begin_wait`] and [`Wait::ready`].
    pub(crate) async fn wait(
        self,
        name: Name,
        timeout: Duration,
    ) -> Result<NameRecord, ServiceError> {
        let wait = match self.get(name).await {
            // The name server's own name is never registered.
            Err(ServiceError::UnknownName(name)) if name != NAME_SERVER => {
                self.begin_wait(name, timeout)?
            }
            other => return other,
        };
        loop {
            wait.ready().await?;
            if let Some(record) = wait.take_record()? {
                return Ok(record);
            }
        }
    }

    /// Returns the record of an entry that is not in the registry.
    pub(crate) fn record_of(self, found: (Name, Entry)) -> NameRecord {
        self.service.record(found, self.service.revisions())
    }

    /// Begins to wait for a name. The lookup that has not found it has passed the read policy for this call.
    ///
    /// # Errors
    /// [`ServiceError::TimedOut`] if `timeout` is zero, and [`ServiceError::TooMany`] subscriptions.
    pub(crate) fn begin_wait(self, name: Name, timeout: Duration) -> Result<Wait, ServiceError> {
        if timeout.is_zero() {
            return Err(timed_out(&name, timeout));
        }
        let topic = Topic::Name(name.as_bytes().into());
        Ok(Wait {
            subscription: self.subscribe(topic, self.service.replica.latest_event()?)?,
            name,
            began: Instant::now(),
            timeout: timeout.min(FOREVER),
        })
    }
}

impl Wait {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Waits until the name is registered, or was in the meantime. Returns the approximate number of bytes of its entry.
    ///
    /// # Errors
    /// [`ServiceError::TimedOut`], and those of [`Subscription::ready`].
    pub(crate) async fn ready(&self) -> Result<usize, ServiceError> {
        let mut has_expired = false;
        loop {
            self.subscription.check()?;
            // In this order, so that the registry is read after each reset.
            let queued_len = self.subscription.skip_resets();
            if let Some(len) = self.entry()?.as_ref().map(entry_len).or(queued_len) {
                return Ok(self.name.len() + len);
            }
            if has_expired {
                return Err(timed_out(&self.name, self.timeout));
            }
            has_expired = tokio::select! {
                ready = self.subscription.ready() => ready.map(|_| false)?,
                expired = self.expiry() => expired.map(|()| true)?,
            };
        }
    }

    /// Returns the entry of the name, or the one that it was registered with if it is gone again. Like
    /// [`Subscription::take`], it may return `None` even after [`Self::ready`].
    pub(crate) fn take(&self) -> Result<Option<Entry>, ServiceError> {
        let registered = || self.subscription.take_event().map(entry_of);
        Ok(self.entry()?.or_else(registered))
    }

    /// Like [`Self::take`], but returns a record.
    pub(crate) fn take_record(&self) -> Result<Option<NameRecord>, ServiceError> {
        let (service, revisions) = (&self.subscription.service, self.subscription.revisions);
        let record = |entry| service.record((self.name.clone(), entry), revisions);
        Ok(self.take()?.map(record))
    }

    fn entry(&self) -> Result<Option<Entry>, ServiceError> {
        match self.subscription.service.applied_entry(self.name.clone()) {
            Ok((_, entry)) => Ok(Some(entry)),
            Err(ServiceError::UnknownName(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Resolves at the deadline. A node that is cut off fails instead, because the name may be registered elsewhere.
    async fn expiry(&self) -> Result<(), ServiceError> {
        sleep_until(self.began + self.timeout).await;
        feeder::check_majority(&self.subscription.service).await
    }
}

/// Returns the entry that the registration of a new name has made.
fn entry_of(event: Event) -> Entry {
    Entry {
        uri: event.uri,
        tags: event.tags,
        revision: event.id.revision,
        created: event.id.revision,
        owner: None,
    }
}

fn timed_out(name: &str, timeout: Duration) -> ServiceError {
    let seconds = timeout.as_secs_f64();
    ServiceError::TimedOut(format!("{name} was not registered within {seconds} s"))
}
