//! The bytes that a member is sent at once, which follow the speed of its link.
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

/// The bytes of a backlog in one append, and the bytes on the link from which the next append waits. A single entry may
/// exceed them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Portion(pub(super) usize);

impl Default for Portion {
    fn default() -> Self {
        Self(LEN_FIRST)
    }
}

/// What one append has shown about its link.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measurement {
    pub(super) len: usize,
    /// The time for which it occupied the link, and the rest of the time until its response.
    pub(super) busy: Duration,
    pub(super) idle: Duration,
}

impl Portion {
    pub(super) fn learn(&mut self, append: Measurement) {
        let wanted = BUSY_DURATION.max(append.idle * BUSY_PER_IDLE);
        let fitting = append.len as u128 * wanted.as_micros() / append.busy.as_micros().max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        let allowed = self.0.max(append.len * GROWTH_MAX);
        self.0 = fitting.clamp(LEN_MIN, allowed);
    }
}
