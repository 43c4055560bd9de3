//! The log lines for refused and dropped connections, and for denied and slow calls: one line each, up to a limit
//! on their rate.

use std::fmt;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::excerpt;

/// Maximum number of lines per [`WINDOW`] and cause. Further lines are counted, and the count is logged with
/// the next line of that cause.
const LINE_COUNT_MAX: u32 = 20;
/// The period over which lines are counted.
const WINDOW: Duration = Duration::from_secs(1);

/// The reason for a line. Each cause has a window of its own, so that a flood of one cause does not hide
/// another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The connection was dropped; the client may not have been told why.
    Dropped,
    /// The client's handshake was refused, with the reason.
    Refused,
    /// There was no slot for the connection.
    NoPlace,
    /// The connection had been idle for longest when a slot was needed.
    GaveWay,
    /// A call was denied. The connection stays open.
    Denied,
    /// A call took too long.
    Slow,
}

const CAUSE_COUNT: usize = 6;

impl Cause {
    fn what(self) -> &'static str {
        match self {
            Self::Dropped => "dropped",
            Self::Refused => "refused",
            Self::NoPlace => "turned away",
            Self::GaveWay => "closed",
            Self::Denied => "denied",
            Self::Slow => "slow",
        }
    }
}

/// Writes the lines, at a limited rate so that a misbehaving peer cannot fill the disk with them.
#[derive(Debug, Default)]
pub(crate) struct DropLog {
    windows: Mutex<[Window; CAUSE_COUNT]>,
}

#[derive(Debug, Default)]
struct Window {
    began: Option<Instant>,
    line_count: u32,
    suppressed_count: u64,
}

impl DropLog {
    /// Logs the end of the connection of `peer`.
    pub(crate) fn note(
        &self,
        cause: Cause,
        peer: &dyn fmt::Display,
        reason: &str,
        fix: Option<&str>,
    ) {
        let Some(suppressed_count) = self.take_line(cause, Instant::now()) else {
            return;
        };
        let what = cause.what();
        tell_suppressed(suppressed_count, "connection", what);
        let text = excerpt(reason);
        tracing::warn!(%peer, reason = &*text, fix, "connection {what}");
    }

    /// Logs that `peer` was denied a call. `name` is the name, prefix or pattern that it sent.
    pub(crate) fn note_denial(&self, peer: &dyn fmt::Display, call: &str, name: Option<&str>) {
        let Some(suppressed_count) = self.take_line(Cause::Denied, Instant::now()) else {
            return;
        };
        tell_suppressed(suppressed_count, "call", "denied");
        let name = name.map(excerpt);
        tracing::warn!(%peer, call, name = name.as_deref(), "denied");
    }

    /// Logs that a call of `peer` took long. `call` and `name` are excerpts of what it sent.
    pub(crate) fn note_slow(
        &self,
        peer: &dyn fmt::Display,
        call: &str,
        name: Option<&str>,
        duration: Duration,
    ) {
        let Some(suppressed_count) = self.take_line(Cause::Slow, Instant::now()) else {
            return;
        };
        tell_suppressed(suppressed_count, "call", "slow");
        tracing::warn!(%peer, call, name, ?duration, "slow call");
    }

    /// Returns the number of lines suppressed since the last one, if a line may be written now, or `None` if
    /// this line is suppressed as well.
    fn take_line(&self, cause: Cause, now: Instant) -> Option<u64> {
        let mut windows = self.windows.lock();
        let window = &mut windows[cause as usize];
        if window.began.is_none_or(|began| now >= began + WINDOW) {
            window.began = Some(now);
            window.line_count = 0;
        }
        if window.line_count == LINE_COUNT_MAX {
            window.suppressed_count += 1;
            return None;
        }
        window.line_count += 1;
        Some(std::mem::take(&mut window.suppressed_count))
    }
}

/// Logs the number of lines that were left out, if any.
fn tell_suppressed(count: u64, noun: &str, what: &str) {
    match count {
        0 => {}
        1 => tracing::warn!("1 more {noun} was {what}"),
        _ => tracing::warn!("{count} more {noun}s were {what}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_cut_and_counted_and_hides_no_other_cause() {
        let log = DropLog::default();
        let start = Instant::now();
        let take = |now| log.take_line(Cause::Dropped, now);
        let written = (0..100).filter(|_| take(start).is_some()).count();
        assert_eq!(written, LINE_COUNT_MAX as usize);
        assert_eq!(log.take_line(Cause::GaveWay, start), Some(0));
        assert_eq!(take(start + WINDOW), Some(80));
        assert_eq!(take(start + WINDOW), Some(0));
    }
}
