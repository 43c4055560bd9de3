//! A home for a store that has no log of its own.

use std::sync::Arc;

use super::file::Room;
use super::rocks::{Location, RocksOptions, RocksStore};
use super::{Batch, Home, Install, LogHome, Store, View};
use crate::error::StoreError;
use crate::history::History;
use crate::model::Entry;
use crate::summary::Summary;

/// Any [`Store`], with a log in memory beside it. The log is gone when the process ends, so only a node alone can
/// use this home: it has nobody to whom it could owe the log. What survives is what the store keeps.
pub struct StoreWithLog {
    store: Arc<dyn Store>,
    log: RocksStore,
}

impl StoreWithLog {
    /// Creates an empty log beside `store`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn new(store: Arc<dyn Store>) -> Result<Self, StoreError> {
        let log = RocksStore::open(&Location::Memory, &RocksOptions::default())?;
        Ok(Self { store, log })
    }
}

impl Store for StoreWithLog {
    fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        self.store.entry(name)
    }

    fn extra(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.extra(key)
    }

    fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.meta(key)
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        self.store.summary()
    }

    fn view(&self) -> Result<Box<dyn View>, StoreError> {
        self.store.view()
    }

    fn brief_view(&self) -> Result<Box<dyn View>, StoreError> {
        self.store.brief_view()
    }

    fn room(&self) -> Option<Room> {
        self.store.room()
    }

    fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        self.store.commit(batch)
    }

    fn begin_install(&self) -> Result<Box<dyn Install>, StoreError> {
        self.store.begin_install()
    }

    fn history(&self) -> Option<&dyn History> {
        self.store.history()
    }

    fn close(&self) -> Result<(), StoreError> {
        let closed = self.store.close();
        self.log.close()?;
        closed
    }
}

impl Home for StoreWithLog {
    fn log(&self) -> LogHome {
        self.log.log()
    }

    /// Reports failures of the log. A failure of the store is the error of its call.
    fn on_failure(&self, hook: Box<dyn FnOnce(&str) + Send>) {
        self.log.on_failure(hook);
    }

    fn free_logs(&self, _: u64) -> Result<bool, StoreError> {
        Ok(false)
    }
}
