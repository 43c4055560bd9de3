//! What earlier checks have shown about each daemon.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::handshake::Manner;
use crate::service::health::Address;

/// Maximum number of daemons. Further ones are checked as if for the first time.
const DAEMON_COUNT_MAX: usize = 100_000;

/// Time after which a daemon that was not checked is forgotten.
const LIFETIME: Duration = Duration::from_secs(3600);

/// The daemons that were checked lately.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The manner of each, and the time when it was last used.
    daemons: HashMap<Address, (Manner, Instant)>,
}

impl Memory {
    /// Returns the way to greet a daemon.
    pub(super) fn manner(&mut self, address: &Address) -> Manner {
        let Some((manner, used)) = self.daemons.get_mut(address) else {
            return Manner::FIRST;
        };
        *used = Instant::now();
        *manner
    }

    pub(super) fn remember(&mut self, address: &Address, manner: Manner) {
        if manner == Manner::FIRST {
            self.daemons.remove(address);
        } else if self.daemons.len() < DAEMON_COUNT_MAX || self.daemons.contains_key(address) {
            self.daemons
                .insert(address.clone(), (manner, Instant::now()));
        }
    }

    pub(super) fn tidy(&mut self, now: Instant) {
        self.daemons.retain(|_, (_, used)| now < *used + LIFETIME);
    }
}
