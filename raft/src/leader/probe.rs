//! Detects a leader that gives no sign of life at all, sooner than the election timeout does.
//!
//! Heartbeats cannot show that: they wait for the Raft thread, and behind large entries. So a voter pings its leader, and counts
//! as a sign of life each answer, each byte that the leader sends, and each connection that it opens (see
//! [`super::stall`]). A leader that gives such signs but sends no heartbeats is left to the election timeout.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Fuse, FusedFuture, FutureExt};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::timeout::Timeout;
use super::tracker::Leadership;
use crate::node::Node;

/// Interval of pings. One is in flight at most.
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(50);

/// Interval at which a learner looks whether it has become a voter.
const LEARNER_INTERVAL: Duration = Duration::from_secs(1);

/// Pings the leaders of a node.
pub(super) struct Probe {
    node: Node,
    leadership: Leadership,
    /// The minimum election timeout.
    timeout_max: Duration,
    timeout: Mutex<Timeout>,
}

impl Probe {
    pub(super) fn new(node: Node, leadership: Leadership, timeout_max: Duration) -> Self {
        Self {
            node,
            leadership,
            timeout_max,
            timeout: Mutex::new(Timeout::new(timeout_max, Instant::now())),
        }
    }

    /// Resolves when `leader` has given no sign of life for the timeout. It must first have answered one ping, so
    /// that the round trip is known. A distant node runs `doubt` earlier, when a near one may need its vote.
    pub(super) async fn loss_of<F: Future>(&self, leader: u64, doubt: impl Fn() -> F) {
        let sign = self.node.peers.callers().last_sign(leader);
        let mut ping = pin!(Fuse::terminated());
        let (mut has_answered, mut silence) = (false, Duration::ZERO);
        let mut step = PING_INTERVAL;
        loop {
            while !self.node.is_voter() {
                ping.set(Fuse::terminated());
                has_answered = false;
                self.leadership.set_timeout(self.timeout_max);
                sleep(LEARNER_INTERVAL).await;
            }
            if ping.is_terminated() {
                ping.set(self.ping(leader).fuse());
            }
            let due = Instant::now() + step;
            let answer = async {
                if ping.as_mut().await {
                    has_answered = true;
                    sign.set();
                }
                pending::<()>().await;
            };
            let _ = timeout_at(due, answer).await;

            // The time by which this node is late does not count as silence: it could not listen, and the leader
            // may have been paused with it.
            silence = (silence + step).min(sign.age().unwrap_or_default());
            let now = Instant::now();
            self.timeout.lock().record(now - due, now);
            let timeout = match has_answered {
                true => self.timeout.lock().get(now),
                false => self.timeout_max,
            };
            self.leadership.set_timeout(timeout);
            if timeout < self.timeout_max && silence >= timeout {
                return;
            }
            let early = self.timeout.lock().without_distance(now);
            if has_answered && silence >= early {
                doubt().await;
            }
            let ahead = [early, timeout].into_iter().filter(|it| *it > silence);
            step = ahead
                .map(|it| it - silence)
                .fold(PING_INTERVAL, Duration::min);
        }
    }

    /// Returns the usual round trip to the leader.
    pub(super) fn round_trip(&self) -> Duration {
        self.timeout.lock().distance
    }

    /// Returns true if `leader` has answered, and records the round trip.
    async fn ping(&self, leader: u64) -> bool {
        let sent = Instant::now();
        let is_answered = self.node.peers.ping(leader, self.timeout_max).await;
        if is_answered {
            self.timeout
                .lock()
                .record_round_trip(sent.elapsed(), Instant::now());
        }
        is_answered
    }
}
