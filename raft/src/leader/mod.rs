//! Tracks the leader, replaces lost ones, and routes proposals and reads to it.

pub(crate) mod proposals;
pub(crate) mod router;
pub(crate) mod tracker;

mod failover;

use std::time::Duration;

use tokio::task::JoinSet;

use crate::node::Node;
use failover::Watch;
use tracker::Leadership;

/// Starts to track the leader of `node`, and to replace lost ones. `election_timeout` is the minimum and the maximum.
pub(crate) fn start(
    node: &Node,
    election_timeout: (Duration, Duration),
    tasks: &mut JoinSet<()>,
) -> Leadership {
    // A member that is slow to answer must get the next heartbeat before it suspects the leader.
    node.peers.set_round_trip_max(election_timeout.0 / 2);
    let leadership = Leadership::of(node, election_timeout.1);
    tasks.spawn(leadership.clone().follow(node.raft.clone()));
    let watch = Watch {
        node: node.clone(),
        leadership: leadership.clone(),
        election_timeout,
    };
    tasks.spawn(watch.run());
    leadership
}
