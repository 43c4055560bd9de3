//! The right to read, and the reads of single entries. Lists, pages, events and the status have files of their own.

use std::sync::Arc;
use std::time::Duration;

use hearth_admin::access::Ask;
use hearth_storage::{Answer, Entry, Name, Query};

use crate::metrics::Metrics;
use crate::service::{Caller, Service, ServiceError, names::reads::refusal};

/// The time after which a node with a hung disk only tells that it is not ready. A blocked write holds the storage's locks.
const HUNG_SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);

/// A client that may read. Every read is a method of this type, so none can leave out the check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(in crate::service) service: &'a Arc<Service>,
    pub(in crate::service) caller: &'a Caller,
}

impl Service {
    /// Checks that `caller` may read, for one request.
    ///
    /// # Errors
    /// [`ServiceError::Denied`].
    pub(crate) fn reader<'a>(
        self: &'a Arc<Self>,
        caller: &'a Caller,
    ) -> Result<Reader<'a>, ServiceError> {
        self.permit(caller, Ask::Read)?;
        let service = self;
        Ok(Reader { service, caller })
    }

    /// Returns once the state that this node has applied may be shown.
    pub(in crate::service) async fn read_point(&self) -> Result<(), ServiceError> {
        self.reads.admit(&self.replica).await
    }

    /// Returns once this node has applied all acknowledged changes, whatever `--reads` says.
    pub(in crate::service) async fn catch_up(&self) -> Result<(), ServiceError> {
        let barrier = self.replica.read_barrier(self.config.clients.call_timeout);
        barrier.await.map_err(|it| refusal(it, &self.replica))
    }

    /// Returns the name and its entry in the state that this node has applied.
    pub(in crate::service) fn applied_entry(
        &self,
        name: Name,
    ) -> Result<(Name, Entry), ServiceError> {
        let query = Query::Lookup(name);
        match (self.replica.answer(&query)?, query) {
            (Answer::Entry(Some(entry)), Query::Lookup(name)) => Ok((name, entry)),
            (Answer::Entry(None), Query::Lookup(name)) => Err(ServiceError::UnknownName(name)),
            (other, _) => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns the number of names in the state that this node has applied.
    pub(in crate::service) fn applied_count(&self) -> Result<u64, ServiceError> {
        match self.replica.answer(&Query::Count)? {
            Answer::Count(count) => Ok(count),
            other => Err(ServiceError::unexpected(&other)),
        }
    }
}

impl Reader<'_> {
    /// Returns the name and its entry.
    ///
    /// # Errors
    /// [`ServiceError::UnknownName`], and those of the read policy.
    pub(crate) async fn lookup(self, name: Name) -> Result<(Name, Entry), ServiceError> {
        self.service.read_point().await?;
        self.service.applied_entry(name)
    }

    /// Returns the number of names in the registry.
    pub(crate) async fn count(self) -> Result<u64, ServiceError> {
        self.service.read_point().await?;
        self.service.applied_count()
    }

    /// Returns the metrics in the format of [`Metrics::CONTENT_TYPE`].
    pub(crate) async fn scrape(self) -> Result<String, ServiceError> {
        let service = Arc::clone(self.service);
        let verdict = self.voters_health().await;
        *service.metrics.verdict.lock() = verdict.map(|it| (it.healthy, it.may_fail));
        let scrape = move |_: &_| Metrics::scrape(&service.metrics, &service.replica);
        let turns = &self.service.event_reads;
        let mut scraped = std::pin::pin!(turns.run_soon(self.caller.presence(), scrape));
        loop {
            match tokio::time::timeout(HUNG_SCRAPE_TIMEOUT, &mut scraped).await {
                Ok(text) => return text,
                Err(_) if self.service.disk_fault().is_none() => {}
                Err(_) => return Ok(self.service.metrics.scrape_before_the_start()),
            }
        }
    }
}
