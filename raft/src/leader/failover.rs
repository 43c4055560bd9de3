//! Replacement of lost leaders: at once when the leader's process has ended, after a measured timeout when
//! it gives no sign of life ([`Probe`]), and after the election timeout when it sends no heartbeats.
//!
//! When a process ends, for whatever reason, its operating system closes its connections and refuses new ones.
//! Silence looks different. If the link to the leader is closed and refused ([`LinkState::Down`]), this node
//! forgets the leader's lease and asks for pre-votes repeatedly until there is a leader.
//!
//! Any other leader keeps its lease for the minimum election timeout. This node asks for pre-votes
//! after a time between the minimum and the maximum, chosen at random so that nodes do not all ask at once.
//! openraft alone would first wait for the maximum, which is its lease, and then for a random time.
//!
//! A wrong suspicion is harmless. A node that still hears the leader refuses the pre-vote, and no term changes
//! (Ongaro's dissertation, section 9.6). Reads do not rely on leases, so forgetting one costs nothing. By
//! Raft's own rules a node still votes for one candidate per term only.
//!
//! An election takes two syncs in a row, the candidate's and a voter's. On slow disks that is longer than the timers here
//! and in openraft, so a node neither grants nor requests pre-votes while it
//! [awaits an election](LogStore::awaits_election).

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use rand::RngExt;
use tokio::time::Instant;

use crate::leader::probe::Probe;
use crate::leader::tracker::Leadership;
use crate::node::Node;
use crate::rpc::LinkState;
use crate::store::log_store::LogStore;
use crate::time::Moment;
use crate::types::TypeConfig;

/// Range of the random pause between two rounds of pre-votes. Other nodes may notice the loss of the leader a
/// little later.
const ROUND_INTERVAL: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(45));

/// After this time without a leader there is probably no majority, and the pauses become longer.
const HURRY_DURATION_MAX: Duration = Duration::from_secs(5);

/// The longest time that a candidate with this node's vote may take before this node asks for votes itself.
const CANDIDATE_DURATION_MAX: Duration = Duration::from_millis(250);

/// A node id that no node has. A follower that is told to expect this leader forgets the lease and does nothing
/// else.
const NOBODY: u64 = 0;

/// Watches the leader and replaces it when it is lost, for as long as Raft runs.
pub(super) struct Watch {
    pub(super) node: Node,
    pub(super) leadership: Leadership,
    pub(super) log_store: LogStore,
    /// The minimum and the maximum.
    pub(super) election_timeout: (Duration, Duration),
    /// `None` if only the election timeout counts.
    pub(super) probe: Option<Probe>,
}

type Stopped = Fatal<TypeConfig>;

impl Watch {
    /// Runs until Raft ends, which is reported elsewhere.
    pub(super) async fn run(self) {
        let _ = self.watch().await;
    }

    async fn watch(&self) -> Result<(), Stopped> {
        loop {
            self.leadership.set_timeout(self.election_timeout.0);
            match self.leader() {
                Some(leader) if leader != self.node.id() => {
                    // openraft's own timer would campaign too early once the lease is forgotten, and ignores rivals.
                    let pause = self.node.pause_election_timer();
                    let loss = self.loss(leader).await?;
                    drop(pause);
                    if let Some(reason) = loss {
                        tracing::info!(leader, reason, "requesting another leader");
                        self.replace(leader).await?;
                    }
                }
                other => self.leader_changes(other).await?,
            }
        }
    }

    /// Returns the round trip to the last leader, as an estimate for the other voters.
    fn round_trip(&self) -> Duration {
        self.probe
            .as_ref()
            .map_or(Duration::ZERO, Probe::round_trip)
    }

    fn leader(&self) -> Option<u64> {
        self.node.roles.borrow().leader
    }

    /// Resolves when another leader was elected or none.
    async fn leader_changes(&self, before: Option<u64>) -> Result<(), Stopped> {
        let mut roles = self.node.roles.clone();
        while roles.borrow_and_update().leader == before {
            roles.changed().await.map_err(|_| Stopped::Stopped)?;
        }
        Ok(())
    }

    /// Resolves with the reason when `leader` should be replaced, or with `None` when the leader has changed.
    async fn loss(&self, leader: u64) -> Result<Option<&'static str>, Stopped> {
        let probed = async {
            match &self.probe {
                Some(probe) => probe.loss_of(leader, || self.forget_lease(leader)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = probed => Ok(Some("it gives no sign of life")),
            ended = self.end_of(leader) => Ok(ended.then_some("its process has exited")),
            () = self.silence_of(leader) => Ok(Some("it is silent")),
            changed = self.leader_changes(Some(leader)) => changed.map(|()| None),
        }
    }

    /// Resolves with true when the process of `leader` has ended, and with false if the caller must check
    /// again.
    async fn end_of(&self, leader: u64) -> bool {
        let Some(mut state) = self.node.peers.link_state(leader) else {
            // The link is opened a moment after the membership is known, or never.
            tokio::time::sleep(ROUND_INTERVAL.1).await;
            return false;
        };
        let ended = state.wait_for(|state| matches!(state, LinkState::Down { closed: true, .. }));
        // An error means that the link was replaced.
        ended.await.is_ok()
    }

    /// Resolves when `leader` has been silent long enough for this node to ask for another one.
    async fn silence_of(&self, leader: u64) {
        let (min, max) = self.election_timeout;
        self.silence_reaches(min).await;
        self.forget_lease(leader).await;
        // Each node chooses its own timeout, and a new one each time.
        let timeout = rand::rng().random_range(min..max);
        self.silence_reaches(timeout).await;
    }

    async fn silence_reaches(&self, limit: Duration) {
        let began = Instant::now();
        loop {
            // A leader that has never sent anything to this node gets the same time.
            let silence = self.leadership.silence().unwrap_or_else(|| began.elapsed());
            let Some(left) = limit.checked_sub(silence).filter(|left| !left.is_zero()) else {
                return;
            };
            tokio::time::sleep(left).await;
        }
    }

    /// Lets this node vote for another candidate until it hears `leader` again.
    async fn forget_lease(&self, leader: u64) {
        let vote = {
            let metrics = self.node.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_leader == Some(leader)).then_some(metrics.vote)
        };
        if let Some(vote) = vote {
            self.leadership.suspect();
            let forget = TransferLeaderRequest::new(vote, NOBODY, None);
            // A refusal means that the vote has changed meanwhile, which has the same effect.
            let _ = self.node.raft.handle_transfer_leader(forget).await;
        }
    }

    async fn replace(&self, leader: u64) -> Result<(), Stopped> {
        let began = Instant::now();
        let mut voted_since: Option<Instant> = None;
        loop {
            match self.leader() {
                Some(id) if id != leader => {
                    let took = began.elapsed();
                    tracing::info!(leader = id, ?took, "another leader was elected");
                    return Ok(());
                }
                None => {
                    let since = *voted_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > CANDIDATE_DURATION_MAX + self.round_trip() {
                        voted_since = None;
                        self.ask().await?;
                    }
                }
                Some(_) => {
                    let silence = self.leadership.silence();
                    if silence.is_some_and(|silence| silence < began.elapsed()) {
                        tracing::info!(leader, "the leader is back");
                        return Ok(());
                    }
                    self.forget_lease(leader).await;
                    self.ask().await?;
                }
            }
            let (min, max) = ROUND_INTERVAL;
            let mut pause = rand::rng().random_range(min..max);
            if began.elapsed() > HURRY_DURATION_MAX {
                pause *= 10;
            }
            if let Ok(changed) =
                tokio::time::timeout(pause, self.leader_changes(self.leader())).await
            {
                changed?;
            }
        }
    }

    async fn ask(&self) -> Result<(), Stopped> {
        // A second candidate may depose the first without winning. Raft's metrics show a vote too late to prevent that:
        // only once it is on disk.
        let rivals = self.leadership.rivals();
        let is_over = |moment: &Moment, limit| moment.age().is_none_or(|age| age > limit);
        let round_trip = self.round_trip();
        if self.node.is_voter()
            && !self.log_store.awaits_election()
            && is_over(&rivals.pre_vote, ROUND_INTERVAL.0 + 2 * round_trip)
            && is_over(&rivals.vote, CANDIDATE_DURATION_MAX + round_trip)
        {
            self.node.raft.trigger().elect(true).await?;
        }
        Ok(())
    }
}
