//! The size of the appends to a member with a backlog, which follows the speed of its link.
//!
//! Heartbeats and questions wait behind an append, and a broken connection loses all of it. So it should occupy the link
//! only briefly. But the link is idle during the round trip and the sync, so it must be long compared with those.

use std::time::Duration;

/// Bytes of entries that any link gets at once. A shorter append is not measured.
pub(super) const LEN_MIN: usize = 8 << 10;

/// The bytes while nothing is known: one second of the slowest link that is supported.
const LEN_FIRST: usize = 32 << 10;

/// The time for which an append should occupy the link, unless this multiple of the idle time is longer.
const BUSY_DURATION: Duration = Duration::from_millis(500);
const BUSY_PER_IDLE: u32 = 3;

/// A limited link may let a burst pass at full speed, so one measurement allows only this multiple of its bytes.
const GROWTH_MAX: usize = 4;

/// The bytes of entries in the next append. A single entry may exceed them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Portion(pub(super) usize);

impl Default for Portion {
    fn default() -> Self {
        Self(LEN_FIRST)
    }
}

impl Portion {
    /// Learns from an append of `len` bytes that was answered after `total`, and occupied the link for `busy` of that.
    pub(super) fn learn(&mut self, len: usize, busy: Duration, total: Duration) {
        let wanted = BUSY_DURATION.max(total.saturating_sub(busy) * BUSY_PER_IDLE);
        let fitting = len as u128 * wanted.as_micros() / busy.as_micros().max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        self.0 = fitting.clamp(LEN_MIN, self.0.max(len * GROWTH_MAX));
    }
}
