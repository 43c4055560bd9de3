//! The levels of a disk, and the free bytes at which each begins and ends.

use hearth_storage::DiskSpace;

use crate::config::DiskLimits;
use crate::rpc::message::Level;

impl DiskLimits {
    pub(super) fn low(&self, total: u64) -> u64 {
        let share = u128::from(total) * u128::from(self.low_percent) / 100;
        u64::try_from(share).map_or(self.low_len_max, |share| share.min(self.low_len_max))
    }

    pub(super) fn reserve(&self, total: u64) -> u64 {
        self.reserve_len_max.min(self.low(total) / 4)
    }

    pub(super) fn full(&self, total: u64) -> u64 {
        self.reserve(total) / 2
    }

    /// Returns the level of a disk that was at `before`. `missing` is the number of bytes of the reserve that
    /// will be taken when there is room. They do not count as free.
    pub(super) fn level(&self, before: Level, space: DiskSpace, missing: u64) -> Level {
        // Leaving a level takes a quarter more free bytes than entering it.
        let below = |limit: u64, inside: bool| {
            if inside {
                limit.saturating_add(limit / 4)
            } else {
                limit
            }
        };
        let full = below(self.full(space.total), before == Level::Full);
        let low = below(self.low(space.total), before != Level::Fine);
        if space.free < full {
            Level::Full
        } else if space.free.saturating_sub(missing) < low {
            Level::Low
        } else {
            Level::Fine
        }
    }
}

impl Level {
    /// Returns the level of a disk on which each write takes `write_len` bytes.
    pub(super) fn for_writes(write_len: u64, free: u64) -> Self {
        match free.checked_div(write_len) {
            Some(0) => Self::Full,
            Some(1) => Self::Low,
            _ => Self::Fine,
        }
    }

    pub(super) fn of(number: u8) -> Self {
        match number {
            0 => Self::Fine,
            1 => Self::Low,
            _ => Self::Full,
        }
    }
}
