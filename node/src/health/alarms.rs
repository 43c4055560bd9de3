//! The conditions of health checks that need an operator's attention.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hearth_raft::Replica;
use parking_lot::Mutex;

/// Minimum interval between two log lines about one topic.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The subject of an alarm. There is at most one alarm about each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// Another node has other settings.
    Settings,
    /// The fault may be this node's.
    Guard,
    /// Marks cannot be written.
    Writes,
    /// There are more daemons or objects than are checked.
    Limit,
}

/// Reports alarms in the status of the cluster and in the log.
#[derive(Debug)]
pub(super) struct Alarms {
    replica: Replica,
    raised: Mutex<BTreeMap<Topic, String>>,
    warned: Mutex<BTreeMap<Topic, Instant>>,
}

impl Alarms {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            raised: Mutex::default(),
            warned: Mutex::default(),
        }
    }

    /// Raises, replaces or ends the alarm about `topic`.
    pub(super) fn set(&self, topic: Topic, alarm: Option<String>) {
        let mut raised = self.raised.lock();
        if raised.get(&topic) == alarm.as_ref() {
            return;
        }
        if let Some(text) = alarm {
            let mut warned = self.warned.lock();
            if warned
                .get(&topic)
                .is_none_or(|last| last.elapsed() >= WARN_INTERVAL)
            {
                tracing::warn!("{text}");
                warned.insert(topic, Instant::now());
            }
            raised.insert(topic, text);
        } else {
            raised.remove(&topic);
        }
        self.replica
            .set_alarms("health", raised.values().cloned().collect());
    }

    /// Ends the alarms that only a leader has.
    pub(super) fn clear_leaders(&self) {
        for topic in [Topic::Guard, Topic::Writes, Topic::Limit] {
            self.set(topic, None);
        }
    }
}
