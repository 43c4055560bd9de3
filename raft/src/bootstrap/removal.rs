//! Detects that the cluster has removed this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::bootstrap::data_dir::DataDir;
use crate::leader::tracker::Leadership;
use crate::node::Node;
use crate::rpc::LinkState;
use crate::rpc::message::ReportAsk;
use crate::rpc::refusal::RefusalCode;
use crate::store::roster::{Rejection, Roster};

/// Interval at which another member is sent a request, to find out whether this node was removed.
const REMOVAL_INTERVAL: Duration = Duration::from_millis(500);

/// The time without a leader after which a learner counts as having been away.
const ABSENCE_MIN: Duration = Duration::from_secs(10);

/// The time after its return in which it learns that it was removed meanwhile.
const RETURN_DURATION_MAX: Duration = Duration::from_secs(15);

/// Publishes that this node's part in its cluster has ended. Cheap to clone; all clones are the same one.
#[derive(Debug, Clone, Default)]
pub(super) struct Farewell {
    pub(super) reason: watch::Sender<Option<String>>,
    pub(super) may_rejoin: Arc<AtomicBool>,
}

impl Farewell {
    /// Publishes the reason. Only the first one counts.
    pub(super) fn removed(&self, reason: String, may_rejoin: bool) {
        self.reason.send_if_modified(|known| {
            if known.is_some() {
                return false;
            }
            if !may_rejoin {
                tracing::error!("{reason}");
            }
            self.may_rejoin.store(may_rejoin, Ordering::Release);
            *known = Some(reason);
            true
        });
    }
}

/// Starts to watch for the removal of `node`.
pub(super) fn start(
    data_dir: Arc<DataDir>,
    roster: Arc<Roster>,
    node: Node,
    leadership: Leadership,
    tasks: &mut JoinSet<()>,
) -> Farewell {
    let farewell = Farewell::default();
    let watch = RemovalWatch {
        data_dir,
        roster,
        node,
        leadership,
    };
    tasks.spawn(watch.run(farewell.clone()));
    farewell
}

/// Tells a node that was removed while it was away from one that was removed while it served. It goes by the clock of the
/// day, because the other one stands still while a machine sleeps.
struct Absence {
    served: SystemTime,
    noticed: Option<Instant>,
}

impl Absence {
    /// Returns true if this node is away, or has just returned. Must be called often.
    fn is_recent(&mut self, is_cut_off: bool) -> bool {
        if self.served.elapsed().is_ok_and(|time| time >= ABSENCE_MIN) {
            self.noticed = Some(Instant::now());
        }
        if !is_cut_off {
            self.served = SystemTime::now();
        }
        let noticed = self.noticed;
        noticed.is_some_and(|at| at.elapsed() <= RETURN_DURATION_MAX)
    }
}

/// The watch for the removal of this node: either this node has applied the removal, or a majority of
/// the other voters reports it.
struct RemovalWatch {
    data_dir: Arc<DataDir>,
    roster: Arc<Roster>,
    node: Node,
    leadership: Leadership,
}

impl RemovalWatch {
    /// Runs until this node is removed, and then publishes the reason.
    async fn run(self, farewell: Farewell) {
        let me = &self.node.me;
        let mut changes = self.roster.changes();
        let mut asked = 0;
        let mut last_count = 0;
        let mut absence = Absence {
            served: SystemTime::now(),
            noticed: None,
        };
        let mut was_away;
        let turned = loop {
            was_away = absence.is_recent(self.leadership.is_cut_off());
            // An entry that is replayed may be older than this node's membership.
            let turned = self.roster.rejection(me.node_id, me.incarnation);
            if let Some(turned @ Rejection::Removed(_)) = turned {
                if let Err(error) = self.data_dir.set_removed(&turned.to_string()) {
                    tracing::warn!(
                        %error,
                        "cannot record in the data directory that its node was removed"
                    );
                }
                break turned;
            }
            let verdict = self.verdict(me.node_id);
            // The verdict is not stored in the data directory: other nodes reported it, and this node has not
            // applied it.
            if let Some(turned) = verdict.by_majority() {
                break turned;
            }
            if verdict.count != last_count {
                last_count = verdict.count;
                let (count, voters) = (verdict.count, verdict.voter_count);
                tracing::warn!(
                    count,
                    voters,
                    "some of the other voters report that this node was removed, but not a \
                     majority of them"
                );
            }
            // The entry that removes a node does not reach that node, and afterwards no member sends it
            // requests. Peers check the roster again with each request, so this node sends one from time to
            // time.
            let members = self.roster.members().into_keys();
            let others: Vec<u64> = members.filter(|&id| self.node.link(id).is_some()).collect();
            let next = others.get(asked % others.len().max(1)).copied();
            asked += 1;
            let ask = async {
                if let Some(id) = next {
                    let _ = self.node.peers.call(id, ReportAsk, REMOVAL_INTERVAL).await;
                }
                tokio::time::sleep(REMOVAL_INTERVAL).await;
            };
            tokio::select! {
                () = ask => {}
                () = changes.next() => {}
            }
        };
        if was_away && self.node.is_learner_in_memory() {
            let reason = format!("node {} was removed while it was away", me.node_id);
            return farewell.removed(reason, true);
        }
        farewell.removed(turned.to_string(), false);
    }

    /// Counts the voters, of the last membership that this node knows, that report its removal. A removal is in
    /// force once a majority of the remaining voters has it, so only these are counted, and each must have
    /// proved its identity. A single voter that lies, or a stranger at the address of a former voter, cannot
    /// end this node.
    fn verdict(&self, me: u64) -> Verdict {
        let metrics = self.node.metrics();
        let membership = metrics.membership_config.membership();
        let others = membership.voter_ids().filter(|&id| id != me);
        let mut verdict = Verdict::default();
        for id in others {
            verdict.voter_count += 1;
            if let Some(LinkState::Rejected {
                refusal,
                by_peer: true,
            }) = self.node.link(id)
                && refusal.code.is_final()
            {
                verdict.count += 1;
                verdict.turned = Some(match refusal.code {
                    RefusalCode::Replaced => Rejection::Replaced(me),
                    _ => Rejection::Removed(me),
                });
            }
        }
        verdict
    }
}

/// The reports of the other voters; see [`RemovalWatch::verdict`].
#[derive(Debug, Default)]
struct Verdict {
    voter_count: usize,
    /// Voters that report that this node was removed or replaced.
    count: usize,
    turned: Option<Rejection>,
}

impl Verdict {
    fn by_majority(&self) -> Option<Rejection> {
        let turned = self.turned.clone()?;
        (self.count > self.voter_count / 2).then_some(turned)
    }
}
