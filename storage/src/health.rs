//! Health marks: the replicated results of health checks, by a target text that means nothing here.
//!
//! | key of the extra record | value |
//! |---|---|
//! | `health/mark/`, target UTF-8 | is_healthy u8, since_ms u64, reason_len u32, reason UTF-8 |
//! | `health/len` | bytes that all marks count for, u64; no record while there is no mark |
//!
//! All integers are big-endian.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::change::Change;
use crate::command::{Refusal, Reply};
use crate::error::StoreError;
use crate::format::{self, Reader};
use crate::registry::Registry;

/// Maximum number of bytes that all marks count for. They are in memory. All nodes must agree on this value and the next.
pub const MARKS_LEN_MAX: u64 = 128 << 20;

/// Bytes that a mark counts for besides its target and its value.
const MARK_LEN: u64 = 128;

const PREFIX: &[u8] = b"health/";
const MARK_PREFIX: &[u8] = b"health/mark/";
const LEN_KEY: &[u8] = b"health/len";

/// The state of one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthMark {
    /// True if the target passes its checks.
    pub is_healthy: bool,
    /// The time of the last transition, in milliseconds since 1970.
    pub since_ms: u64,
    /// The reason for the state, for operators.
    pub reason: String,
}

/// Marks by their targets.
pub type HealthMarks = BTreeMap<String, HealthMark>;

impl HealthMark {
    fn encode(&self) -> Vec<u8> {
        let mut value = vec![u8::from(self.is_healthy)];
        value.extend_from_slice(&self.since_ms.to_be_bytes());
        format::write_bytes(&mut value, self.reason.as_bytes());
        value
    }

    fn decode(value: &[u8]) -> Result<Self, StoreError> {
        let mut reader = Reader(value);
        let mut read = || {
            let mark = Self {
                is_healthy: reader.u8()? != 0,
                since_ms: reader.u64()?,
                reason: reader.text()?.to_owned(),
            };
            reader.end().map(|()| mark)
        };
        read().map_err(|reason| StoreError::corrupt("a health mark", reason))
    }
}

impl Change {
    /// Returns the marks that the change so far has set, or dropped with `None`.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`].
    pub fn mark_changes(&self) -> Result<Vec<(String, Option<HealthMark>)>, StoreError> {
        self.extra_changes(MARK_PREFIX)
            .map(|(key, _, after)| Ok((target(key), after.map(HealthMark::decode).transpose()?)))
            .collect()
    }

    /// Drops all marks.
    pub fn clear_marks(&mut self) {
        for key in self.extras(PREFIX).keys() {
            self.remove_extra(key);
        }
    }

    pub(crate) fn mark_health(
        &mut self,
        marks: &[(String, Option<HealthMark>)],
    ) -> Result<Reply, StoreError> {
        let mut records = BTreeMap::new();
        for (target, mark) in marks {
            let key = [MARK_PREFIX, target.as_bytes()].concat();
            records.insert(key, mark.as_ref().map(HealthMark::encode));
        }
        let mut len = self.number(LEN_KEY)?;
        for (key, after) in &records {
            let len_of = |value: &[u8]| (key.len() + value.len()) as u64 + MARK_LEN;
            len += after.as_deref().map_or(0, len_of);
            len = len.saturating_sub(self.extra(key).map_or(0, len_of));
        }
        if len > MARKS_LEN_MAX {
            return Ok(Reply::Refused(Refusal::MarkLimit));
        }
        self.put_number(LEN_KEY, len);
        for (key, after) in records {
            match after {
                Some(value) => self.put_extra(&key, value),
                None => self.remove_extra(&key),
            }
        }
        Ok(Reply::Done)
    }
}

impl Registry {
    /// Returns the marks of the committed state.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn health_marks(&self) -> Result<HealthMarks, StoreError> {
        let records = self.extras(MARK_PREFIX)?.into_iter();
        records
            .map(|(key, value)| Ok((target(&key), HealthMark::decode(&value)?)))
            .collect()
    }
}

fn target(key: &[u8]) -> String {
    String::from_utf8_lossy(key.get(MARK_PREFIX.len()..).unwrap_or_default()).into_owned()
}
