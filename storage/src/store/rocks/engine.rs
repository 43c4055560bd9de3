//! The few numbers of RocksDB that tell an operator whether it keeps up with the writes.

use std::sync::Arc;

use rocksdb::properties::{self, PropName};

use super::Shared;
use super::database::Family;
use crate::error::StoreError;
use crate::store::log::EngineStats;

impl Shared {
    /// Reads the numbers. The cost does not depend on the number of names.
    ///
    /// # Errors
    /// [`StoreError`].
    pub(super) fn engine_stats(&self) -> Result<EngineStats, StoreError> {
        self.database().health.check()?;
        let generation = Arc::clone(&self.current().generation);
        let fixed = self.families();
        // All column families share one cache and one brake.
        let any = &fixed.log;
        let mut stats = EngineStats {
            cache_len: self.number(any, properties::BLOCK_CACHE_USAGE)? + self.cache.len() as u64,
            slows_writers: self.number(any, properties::IS_WRITE_STOPPED)? > 0
                || self.number(any, properties::ACTUAL_DELAYED_WRITE_RATE)? > 0,
            ..EngineStats::default()
        };
        let families = generation.families().all().into_iter();
        for family in families.chain(fixed.all()) {
            stats.memtable_len += self.number(family, properties::SIZE_ALL_MEM_TABLES)?;
            stats.compaction_len +=
                self.number(family, properties::ESTIMATE_PENDING_COMPACTION_BYTES)?;
            stats.live_len += self.number(family, properties::ESTIMATE_LIVE_DATA_SIZE)?;
        }
        Ok(stats)
    }

    fn number(&self, family: &Family<'_>, property: &PropName) -> Result<u64, StoreError> {
        let database = self.database();
        let found = database
            .db
            .property_int_value_cf(family, property.as_c_str());
        database.read(found).map(|found| found.unwrap_or(0))
    }
}
