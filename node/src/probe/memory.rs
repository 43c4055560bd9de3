//! What earlier checks have shown about each daemon.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::handshake::Manner;
use super::report::Finding;
use crate::service::health::Address;

/// Maximum number of daemons. Further ones are checked as if for the first time.
const DAEMON_COUNT_MAX: usize = 100_000;

/// Time after which a daemon that was not checked is forgotten.
const LIFETIME: Duration = Duration::from_secs(3600);

/// The daemons that were checked lately.
#[derive(Debug, Default)]
pub(super) struct Memory {
    daemons: HashMap<Address, Known>,
}

/// The knowledge about one daemon.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) manner: Manner,
    /// The last finding of a health check, and its time.
    pub(super) shared: Option<(Instant, Finding)>,
    /// The task with a connection that the daemon has not answered. Dropping it closes the connection.
    ///
    /// A daemon that accepts no connections leaves them in its queue, and once that is full, new ones time out as if its
    /// host were gone. While this connection stands, the process exists.
    pub(super) witness: JoinSet<()>,
    used: Instant,
}

impl Known {
    /// Returns true if the connection of [`Self::witness`] stands.
    pub(super) fn has_witness(&mut self) -> bool {
        while self.witness.try_join_next().is_some() {}
        !self.witness.is_empty()
    }
}

impl Memory {
    /// Passes the knowledge about a daemon to `visit`.
    pub(super) fn with<T>(&mut self, address: &Address, visit: impl FnOnce(&mut Known) -> T) -> T {
        let used = Instant::now();
        if let Some(known) = self.daemons.get_mut(address) {
            known.used = used;
            return visit(known);
        }
        let mut known = Known {
            manner: Manner::FIRST,
            shared: None,
            witness: JoinSet::new(),
            used,
        };
        let result = visit(&mut known);
        if self.daemons.len() < DAEMON_COUNT_MAX {
            self.daemons.insert(address.clone(), known);
        }
        result
    }

    /// Returns the finding of a health check that is younger than `age_max`.
    pub(super) fn shared(&self, address: &Address, age_max: Duration) -> Option<Finding> {
        let (time, finding) = self.daemons.get(address)?.shared?;
        (time.elapsed() < age_max).then_some(finding)
    }

    pub(super) fn tidy(&mut self, now: Instant) {
        self.daemons.retain(|_, known| now < known.used + LIFETIME);
    }
}
