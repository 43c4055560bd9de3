//! Asks the nodes that `--join` or `--initial-cluster` names to which cluster they belong.
//!
//! A data directory with a cluster needs neither option. But if the nodes that they name serve another registry, programs
//! that reach different nodes do not find each other, and that is an alarm. Nodes that do not answer prove nothing: after
//! a restore or a recovery they are gone.
//!
//! One of the two registries will be given up, with all that was registered there. So a node that is the only voter of its
//! registry also accepts no writes and no new members while the other one has a leader. The same holds while the leader of
//! another one calls it as a member, and for a node that has founded a cluster alone, while any member of an earlier one
//! calls it: its data directory was emptied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::bootstrap::removal::Farewell;
use crate::bootstrap::sole_founder::founds_alone;
use crate::config::{Bootstrap, ClusterConfig};
use crate::node::Node;
use crate::report::{CHOOSE_A_REGISTRY, Reporter, namesake_alarm};
use crate::rpc::{LinkState, Met};
use crate::types::Membership;

/// Interval at which the nodes are asked.
const ASK_INTERVAL: Duration = Duration::from_secs(2);

/// Interval at which a node decides whether it accepts writes.
const FENCE_INTERVAL: Duration = Duration::from_millis(250);

/// The time without a leader after which a learner in memory leaves its cluster for the one that the nodes belong to now.
const ORPHAN_DELAY: Duration = Duration::from_secs(4);

/// The longest time that a start waits for the first answers: on a node that may have to refuse writes, and on any other.
const SOLE_VOTER_WAIT_MAX: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The time in which each running member of an earlier cluster calls. A link tries once a second.
const CALL_WAIT: Duration = Duration::from_secs(2);

/// Interval at which a start looks whether it knows all who call.
const ACCEPT_WAIT: Duration = Duration::from_millis(50);

/// Waits until a node that `began` to ask knows of a second registry, so that it neither calls itself healthy nor
/// acknowledges a write before that.
pub(super) async fn await_first_look(
    reporter: &Reporter,
    asked: oneshot::Receiver<()>,
    began: Instant,
    is_new: bool,
) {
    let node = &reporter.node;
    let is_sole_voter = node.raft.voter_ids().eq([node.id()]);
    let wait = if is_sole_voter {
        SOLE_VOTER_WAIT_MAX
    } else {
        WAIT_MAX
    };
    let _ = timeout_at(began + wait, asked).await;
    // The settings of a sole founder or a restored node may name nobody.
    if is_sole_voter && is_new {
        let _ = timeout_at(began + SOLE_VOTER_WAIT_MAX, await_calls(node, began)).await;
        if let Some(reason) = fence(node, None) {
            reporter.fence.send_replace(Some(reason));
        }
    }
}

/// Waits until the members of an earlier cluster would have called. On a busy machine their first handshakes may time out.
async fn await_calls(node: &Node, began: Instant) {
    sleep_until(began + CALL_WAIT).await;
    loop {
        // Also lets a process that was stalled accept the connections that have queued up.
        sleep(ACCEPT_WAIT).await;
        if !node.peers.callers().has_unknown(CALL_WAIT) || fence(node, None).is_some() {
            return;
        }
    }
}

/// Returns the option that stands for `bootstrap`.
pub(super) fn option(bootstrap: &Bootstrap) -> &'static str {
    match bootstrap {
        Bootstrap::Found { .. } => "--initial-cluster",
        Bootstrap::Join { .. } | Bootstrap::Done => "--join",
    }
}

/// Returns the peer addresses that the settings name besides this node's own.
pub(super) fn others(cluster: &ClusterConfig) -> Vec<String> {
    let mut all: Vec<String> = match &cluster.bootstrap {
        Bootstrap::Found { founders } => founders.values().cloned().collect(),
        Bootstrap::Join { seeds, .. } => seeds.clone(),
        Bootstrap::Done => Vec::new(),
    };
    all.retain(|addr| *addr != cluster.peer_addr);
    all
}

/// Warns that an option has no effect, where it describes another cluster than that of the data directory.
pub(super) fn tell_ignored(cluster: &ClusterConfig, membership: &Membership, node_id: u64) {
    let voters: Vec<u64> = membership.voter_ids().collect();
    let differs = match &cluster.bootstrap {
        // `sole_founder.rs` has more to say of other voters.
        Bootstrap::Found { .. } if founds_alone(cluster) && voters.len() > 1 => false,
        Bootstrap::Found { founders } => !voters.is_empty() && !voters.iter().eq(founders.keys()),
        // A sole founder gets this option before the members that wait for it get their votes.
        Bootstrap::Join { .. } => {
            let is_awaited = membership
                .nodes()
                .any(|(&id, it)| id != node_id && it.promotes_itself);
            voters == [node_id] && !is_awaited
        }
        Bootstrap::Done => false,
    };
    if differs {
        tracing::warn!(
            "ignoring {}: the data directory already belongs to a cluster, with the voters {voters:?}",
            option(&cluster.bootstrap)
        );
    }
}

/// The watch over the named nodes.
pub(super) struct NamedNodes {
    cluster: ClusterConfig,
    reporter: Arc<Reporter>,
    farewell: Farewell,
    /// The addresses that have answered for this cluster.
    ours: BTreeSet<String>,
    /// The addresses that answer for another one.
    foreign: BTreeMap<String, Foreign>,
    /// The last time at which this node was known to have a leader.
    led: Instant,
}

/// A named node of another cluster.
struct Foreign {
    alarm: String,
    /// True if its cluster has the name of this one, and a leader.
    serves: bool,
}

impl NamedNodes {
    pub(super) fn new(cluster: ClusterConfig, reporter: Arc<Reporter>, farewell: Farewell) -> Self {
        Self {
            cluster,
            reporter,
            farewell,
            ours: BTreeSet::new(),
            foreign: BTreeMap::new(),
            led: Instant::now(),
        }
    }

    /// Asks the nodes again and again. Drops `asked` when each was asked once. Never returns.
    pub(super) async fn run(mut self, asked: oneshot::Sender<()>) {
        let reporter = Arc::clone(&self.reporter);
        // The alarm about a named node whose registry has a leader.
        let rival = Mutex::new(None);
        let asking = async {
            let mut asked = Some(asked);
            loop {
                self.ask().await;
                let serving = self.foreign.values().find(|it| it.serves);
                *rival.lock() = serving.map(|it| it.alarm.clone());
                update_fence(&reporter, &rival);
                asked.take();
                sleep(ASK_INTERVAL).await;
            }
        };
        // Apart from the questions, which may wait long for a resolver.
        let fencing = async {
            loop {
                update_fence(&reporter, &rival);
                sleep(FENCE_INTERVAL).await;
            }
        };
        tokio::join!(biased; asking, fencing);
    }

    async fn ask(&mut self) {
        let reporter = Arc::clone(&self.reporter);
        let is_cut_off = reporter.leadership.is_cut_off();
        if !is_cut_off {
            self.led = Instant::now();
        }
        let is_orphan = self.led.elapsed() >= ORPHAN_DELAY;
        let members = reporter.members();
        let mut due = others(&self.cluster);
        due.retain(|addr| {
            // The link to a member asks by itself.
            let is_member = members.iter().any(|member| member.peer_addr == *addr);
            is_orphan || self.foreign.contains_key(addr) || !is_member && !self.ours.contains(addr)
        });
        let strangers = reporter.node.peers.strangers();
        let answers = join_all(due.iter().map(|addr| strangers.meet(addr))).await;
        for (addr, met) in due.into_iter().zip(answers) {
            let known = self.foreign.remove(&addr);
            match met {
                Met::Refusal { refusal, .. } if refusal.code.is_of_another_cluster() => {
                    let alarm = format!(
                        "{} names {addr}, which belongs to another registry ({refusal}); {CHOOSE_A_REGISTRY}",
                        option(&self.cluster.bootstrap)
                    );
                    if known.is_none() {
                        tracing::error!("{alarm}");
                    }
                    let serves = strangers.finds_leader(&addr).await;
                    self.foreign.insert(addr, Foreign { alarm, serves });
                }
                // A node that knows no member that it could ask believes those that it has joined through.
                Met::Refusal { refusal, by_peer }
                    if by_peer && refusal.code.is_final() && members.is_empty() =>
                {
                    self.farewell.removed(refusal.text, false);
                }
                Met::Member => {
                    self.ours.insert(addr);
                }
                Met::Refusal { .. } | Met::Nobody => {}
            }
        }
        let alarms = self.foreign.values().map(|it| it.alarm.clone());
        reporter.raise("registry", alarms.collect());
        if let Some((addr, _)) = self.foreign.iter().find(|(_, it)| it.serves)
            && is_orphan
            && reporter.node.is_learner_in_memory()
            && !self.reaches_majority()
        {
            let reason = format!(
                "the cluster of this learner is gone, and the node at {addr} serves a restored or recovered one"
            );
            self.farewell.removed(reason, true);
        }
    }

    fn reaches_majority(&self) -> bool {
        let node = &self.reporter.node;
        let voters: Vec<u64> = node.raft.voter_ids().collect();
        let is_there = |id: &&u64| node.link(**id) == Some(LinkState::Up);
        voters.iter().filter(is_there).count() > voters.len() / 2
    }
}

/// Decides whether this node accepts writes, and whether it tells those that it calls that it leads.
fn update_fence(reporter: &Reporter, rival: &Mutex<Option<String>>) {
    let node = &reporter.node;
    let leads = node.leads() && !reporter.leadership.is_cut_off();
    node.peers.credentials().set_leads(leads);
    reporter
        .fence
        .send_replace(fence(node, rival.lock().clone()));
}

/// Returns the reason why this node accepts no writes, if there is one.
fn fence(node: &Node, rival: Option<String>) -> Option<String> {
    if !node.raft.voter_ids().eq([node.id()]) {
        return None;
    }
    if rival.is_some() {
        return rival;
    }
    let callers = node.peers.callers();
    if let Some(from) = callers.leading_namesake() {
        return Some(namesake_alarm(from));
    }
    let from = callers.namesakes().pop()?;
    let membership = node.metrics().membership_config;
    let is_first = membership.log_id().is_none_or(|id| id.index == 0);
    is_first.then(|| namesake_alarm(from))
}
