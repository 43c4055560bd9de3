//! Tracks the leader, replaces lost ones, and routes proposals and reads to it.

pub(crate) mod fence;
pub(crate) mod proposals;
pub(crate) mod router;
pub(crate) mod tracker;

mod failover;
mod probe;
mod progress;
mod stall;
mod timeout;

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinSet;

use crate::node::Node;
use crate::store::log_store::LogStore;
use failover::Watch;
use probe::Probe;
use tracker::Leadership;

/// Starts to track the leader of `node`, and to replace lost ones. `election_timeout` is the minimum and the maximum.
/// With `probes`, a leader without a sign of life is given up sooner.
pub(crate) fn start(
    node: &Node,
    log_store: &LogStore,
    election_timeout: (Duration, Duration),
    probes: bool,
    tasks: &mut JoinSet<()>,
) -> Leadership {
    let (min, max) = election_timeout;
    // A member that is slow to answer must get the next heartbeat before it suspects the leader.
    node.peers.set_round_trip_max(min / 2);
    let leadership = Leadership::of(node, max);
    leadership.set_timeout(min);
    tasks.spawn(leadership.clone().follow(node.roles.clone()));
    // A simulation has one thread only.
    if probes && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        let (node, leadership) = (node.clone(), leadership.clone());
        tasks.spawn(stall::cover_while_leading(node, leadership, max));
    }
    let watch = Watch {
        node: node.clone(),
        leadership: leadership.clone(),
        log_store: log_store.clone(),
        election_timeout,
        probe: probes.then(|| Probe::new(node.clone(), leadership.clone(), min)),
    };
    tasks.spawn(watch.run());
    leadership
}
