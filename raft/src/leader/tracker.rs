//! The leader that this node knows, and the evidence that it works.
//!
//! openraft names a leader until it learns of another one, even if the named one died long ago. This module
//! therefore records the signs of life: the time of the leader's last append, the success of read rounds, and,
//! if this node leads, the time of the last answer of a majority. No node answers for a moment while the leader
//! changes, so a node counts as cut off only after a silence that would have made it campaign.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::progress::Progress;
use crate::node::Node;
use crate::roles::Roles;
use crate::time::Moment;

/// The known leader. See the module's documentation. Cheap to clone; all clones are the same one.
#[derive(Clone)]
pub(crate) struct Leadership {
    shared: Arc<Shared>,
}

struct Shared {
    node_id: u64,
    leader: watch::Sender<Option<u64>>,
    /// Number of times that a leader became known.
    change_count: AtomicU64,
    /// The longest silence after which this node does not count as cut off yet.
    silence_max: Duration,
    /// The time without a sign of life after which this node asks for another leader, at present.
    timeout: Mutex<Duration>,
    /// The last message from a leader.
    contact: Moment,
    /// The last append or heartbeat from a leader.
    append: Moment,
    /// The last time at which this node has given up the lease of a leader.
    suspicion: Moment,
    rivals: Rivals,
    progress: Mutex<Progress>,
    /// The last time at which this node ran, was not cut off, and had no absence to make up for.
    presence: Moment,
    /// Notified of each append after an absence.
    returned: Notify,
    /// The time of the first failure since a read round last succeeded.
    failing: Moment,
    /// Returns the time since a majority last acknowledged this node as its leader. `None` if there was no such
    /// moment.
    quorum_age: Box<dyn Fn() -> Option<Duration> + Send + Sync>,
}

/// The signs that other nodes campaign.
#[derive(Debug, Default)]
pub(crate) struct Rivals {
    /// The last pre-vote that this node granted.
    pub(crate) pre_vote: Moment,
    /// The last request for this node's vote.
    pub(crate) vote: Moment,
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership")
            .field("leader", &self.leader())
            .finish_non_exhaustive()
    }
}

impl Leadership {
    /// Creates a state in which no leader is known and none was heard.
    pub(crate) fn new(
        node_id: u64,
        silence_max: Duration,
        quorum_age: impl Fn() -> Option<Duration> + Send + Sync + 'static,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                node_id,
                leader: watch::Sender::new(None),
                change_count: AtomicU64::new(0),
                silence_max,
                timeout: Mutex::default(),
                contact: Moment::default(),
                append: Moment::default(),
                suspicion: Moment::default(),
                rivals: Rivals::default(),
                progress: Mutex::new(Progress::new(silence_max)),
                presence: Moment::default(),
                returned: Notify::new(),
                failing: Moment::default(),
                quorum_age: Box::new(quorum_age),
            }),
        }
    }

    /// Creates the state for `node`. It is kept up to date while [`Self::follow`] runs.
    pub(super) fn of(node: &Node, silence_max: Duration) -> Self {
        let (metrics, node_id) = (node.raft.metrics(), node.id());
        Self::new(node_id, silence_max, move || {
            let metrics = metrics.borrow_watched();
            let mut voters = metrics.membership_config.membership().voter_ids();
            if voters.next() == Some(node_id) && voters.next().is_none() {
                return Some(Duration::ZERO);
            }
            let acked = metrics.last_quorum_acked.as_ref()?;
            let age: Duration = openraft::Instant::elapsed(&**acked);
            Some(age)
        })
    }

    /// Publishes changes of the leader until Raft ends.
    pub(super) async fn follow(self, mut roles: watch::Receiver<Roles>) {
        loop {
            let leader = roles.borrow_and_update().leader;
            self.set_leader(leader);
            if roles.changed().await.is_err() {
                self.set_leader(None);
                return;
            }
        }
    }

    /// Publishes the leader. A new one counts as just heard.
    pub(crate) fn set_leader(&self, leader: Option<u64>) {
        if leader.is_some() {
            // Record the contact before the change is visible, so that a new leader does not look silent.
            let news = *self.shared.leader.borrow() != leader;
            if news {
                self.heard();
            }
        }
        let is_new = self.shared.leader.send_if_modified(|known| {
            let news = *known != leader;
            *known = leader;
            news
        });
        if is_new && leader.is_some() {
            self.shared.change_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of times that a leader became known.
    pub(crate) fn change_count(&self) -> u64 {
        self.shared.change_count.load(Ordering::Relaxed)
    }

    /// Returns the time without a sign of life after which this node asks for another leader.
    pub(crate) fn timeout(&self) -> Duration {
        *self.shared.timeout.lock()
    }

    /// Publishes the value of [`Self::timeout`].
    pub(super) fn set_timeout(&self, timeout: Duration) {
        *self.shared.timeout.lock() = timeout;
    }

    /// Returns the id of this node.
    pub(crate) fn node_id(&self) -> u64 {
        self.shared.node_id
    }

    /// Returns the id of the leader, if one is known.
    pub(crate) fn leader(&self) -> Option<u64> {
        *self.shared.leader.borrow()
    }

    /// Returns a receiver of the leader and its changes.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<u64>> {
        self.shared.leader.subscribe()
    }

    /// Resolves with the new leader when a node other than `former` leads.
    pub(crate) async fn passes_from(&self, former: u64) -> u64 {
        let mut leader = self.watch();
        let next = leader
            .wait_for(|&leader| leader.is_some_and(|id| id != former))
            .await;
        match next.ok().and_then(|next| *next) {
            Some(next) => next,
            // The sender lives as long as `self`, so this is never reached.
            None => std::future::pending().await,
        }
    }

    /// Records that a message from a leader has arrived just now.
    pub(crate) fn heard(&self) {
        self.shared.contact.set();
    }

    /// Records that this node gives up the lease of its leader.
    pub(super) fn suspect(&self) {
        self.shared.suspicion.set();
    }

    /// Returns true if this node hears its leader again, after it has given up the lease. openraft keeps a lease off
    /// for the rest of the term.
    pub(crate) fn has_heard_suspect(&self) -> bool {
        let shared = &self.shared;
        let follows = self.leader().is_some_and(|id| id != shared.node_id);
        let ages = self.silence().zip(shared.suspicion.age());
        follows && ages.is_some_and(|(silence, age)| silence < age.min(shared.silence_max))
    }

    /// Returns the signs that other nodes campaign.
    pub(crate) fn rivals(&self) -> &Rivals {
        &self.shared.rivals
    }

    /// Records an append of the leader: `committed` is the index up to which the leader has committed, `applied`
    /// the one up to which this node has applied.
    pub(crate) fn heard_append(&self, committed: u64, applied: u64) {
        self.shared.progress.lock().heard(committed, applied);
        self.shared.append.set();
        self.heard();
        if self.was_away() {
            self.shared.returned.notify_one();
        }
    }

    /// Ends each absence with a linearizable read, until the future is dropped. `read` returns true if it succeeded.
    ///
    /// The first appends after a pause or a partition may have waited in the network all that time. They name an old
    /// commit index, by which this node would seem to be up to date.
    pub(crate) async fn confirm_returns<F: Future<Output = bool>>(&self, read: impl Fn() -> F) {
        let mut leader = self.watch();
        self.shared.presence.set();
        loop {
            tokio::select! {
                biased;
                _ = leader.changed() => {}
                () = self.shared.returned.notified() => {}
                () = tokio::time::sleep(self.presence_interval()) => {}
            }
            if !self.is_cut_off() && (!self.was_away() || read().await) {
                self.shared.presence.set();
            }
        }
    }

    fn presence_interval(&self) -> Duration {
        self.shared.silence_max / 4
    }

    /// Returns true if this node was paused or cut off for a while, and cannot tell yet what it has missed.
    fn was_away(&self) -> bool {
        let age_max = self.shared.silence_max + self.presence_interval();
        self.shared.presence.age().is_some_and(|age| age > age_max) && !self.leads_a_majority()
    }

    /// Returns true if this node leads a majority, or gets appends. A leader that it only remembers from before its start
    /// does not count.
    pub(crate) fn has_working_leader(&self) -> bool {
        let is_recent = |age| age <= self.shared.silence_max;
        self.shared.append.age().is_some_and(is_recent) || self.leads_a_majority()
    }

    fn leads_a_majority(&self) -> bool {
        let shared = &self.shared;
        self.leader() == Some(shared.node_id)
            && (shared.quorum_age)().is_some_and(|age| age <= shared.silence_max)
    }

    /// Records the time that this node's syncs take, by which it may be behind.
    pub(crate) fn set_sync_duration(&self, duration: Duration) {
        self.shared.progress.lock().sync_duration = duration;
    }

    /// Returns true if this node lacks commands that were committed a while ago, so that a linearizable read would
    /// have to wait for them: log entries, or a snapshot. `applied` is the index up to which it has applied.
    /// After an absence, that is assumed until a read has shown otherwise.
    pub(crate) fn is_behind(&self, applied: u64) -> bool {
        let follows = self.leader() != Some(self.shared.node_id);
        follows && self.shared.progress.lock().is_behind(applied) || self.was_away()
    }

    /// Returns the time since the last message from a leader. `None` if there was none.
    pub(super) fn silence(&self) -> Option<Duration> {
        self.shared.contact.age()
    }

    /// Records that a read round has succeeded or failed.
    pub(crate) fn round(&self, succeeded: bool) {
        let failing = &self.shared.failing;
        if succeeded {
            failing.clear();
        } else if failing.age().is_none() {
            failing.set();
        }
    }

    /// Returns true if the last read round failed.
    pub(crate) fn rounds_fail(&self) -> bool {
        self.shared.failing.age().is_some()
    }

    /// Returns true if this node can serve neither linearizable reads nor writes, and could not do so for a
    /// while. Uses local knowledge only, without asking other nodes.
    pub(crate) fn is_cut_off(&self) -> bool {
        let shared = &self.shared;
        let Some(silence) = self.silence() else {
            return true;
        };
        let failing = shared.failing.age();
        if failing.is_some_and(|age| age > shared.silence_max) {
            return true;
        }
        // A leader that was just elected has no acknowledgement yet.
        silence > shared.silence_max && !self.leads_a_majority()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    const SILENCE: Duration = Duration::from_millis(1000);

    fn leadership() -> (Leadership, Arc<Mutex<Option<Duration>>>) {
        let age = Arc::new(Mutex::new(None));
        let known = Arc::clone(&age);
        let quorum_age = move || *known.lock().unwrap();
        let leadership = Leadership::new(1, SILENCE, quorum_age);
        (leadership, age)
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_cut_off_by_silence() {
        let (leadership, _) = leadership();
        assert!(leadership.is_cut_off(), "nobody was ever heard");
        leadership.set_leader(Some(2));
        assert!(!leadership.is_cut_off());
        tokio::time::advance(SILENCE).await;
        assert!(!leadership.is_cut_off());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(leadership.is_cut_off());
        leadership.heard();
        assert!(!leadership.is_cut_off());
        // The moments of an election do not count.
        leadership.set_leader(None);
        assert!(!leadership.is_cut_off());
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_behind_until_it_has_what_was_committed_in_its_absence() {
        let (leadership, _) = leadership();
        leadership.set_leader(Some(2));
        leadership.heard_append(10, 0);
        assert!(leadership.is_behind(9));
        assert!(!leadership.is_behind(10));
        // Under load it never has the newest, but always what was committed a moment ago.
        for committed in (20..200).step_by(10) {
            tokio::time::advance(SILENCE / 4).await;
            leadership.heard_append(committed, committed - 10);
            assert!(!leadership.is_behind(committed - 10));
        }
        // The commands that it has missed during a silence are missed at once.
        tokio::time::advance(2 * SILENCE).await;
        leadership.heard_append(500, 190);
        assert!(leadership.is_behind(190));
        tokio::time::advance(SILENCE / 2).await;
        leadership.heard_append(520, 190);
        assert!(leadership.is_behind(499));
        assert!(!leadership.is_behind(500));
        // A leader has everything that it has committed.
        tokio::time::advance(2 * SILENCE).await;
        leadership.heard_append(900, 500);
        leadership.set_leader(Some(1));
        assert!(!leadership.is_behind(500));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_may_be_behind_by_the_time_of_its_sync() {
        let (leadership, _) = leadership();
        leadership.set_leader(Some(2));
        leadership.set_sync_duration(2 * SILENCE);
        leadership.heard_append(10, 10);
        let mut seen = Vec::new();
        for committed in 11..16 {
            tokio::time::advance(SILENCE).await;
            leadership.heard_append(committed, 10);
            seen.push(leadership.is_behind(10));
        }
        assert_eq!(seen, [false, false, false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_needs_one_snapshot_after_another_stays_behind() {
        let (leadership, _) = leadership();
        leadership.set_leader(Some(2));
        let (mut committed, mut applied) = (100, 0);
        leadership.heard_append(committed, applied);
        for _ in 0..3 {
            let snapshot = committed + 10;
            for _ in 0..8 {
                tokio::time::advance(SILENCE / 4).await;
                committed += 10;
                leadership.heard_append(committed, applied);
                assert!(leadership.is_behind(applied));
            }
            applied = snapshot;
            assert!(leadership.is_behind(applied));
        }
        // Once it has everything, the next write does not put it behind again.
        assert!(!leadership.is_behind(committed));
        leadership.heard_append(committed + 10, committed);
        assert!(!leadership.is_behind(committed));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_cut_off_when_no_majority_answers() {
        let (leadership, age) = leadership();
        leadership.set_leader(Some(1));
        assert!(!leadership.is_cut_off(), "it was elected just now");
        tokio::time::advance(SILENCE * 2).await;
        assert!(leadership.is_cut_off());
        *age.lock().unwrap() = Some(SILENCE);
        assert!(!leadership.is_cut_off());
        *age.lock().unwrap() = Some(SILENCE * 2);
        assert!(leadership.is_cut_off());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_heard_and_answers_no_reads_is_as_good_as_none() {
        let (leadership, _) = leadership();
        leadership.set_leader(Some(2));
        leadership.round(false);
        assert!(leadership.rounds_fail() && !leadership.is_cut_off());
        tokio::time::advance(SILENCE / 2).await;
        leadership.round(false);
        leadership.heard();
        tokio::time::advance(SILENCE / 2 + Duration::from_millis(1)).await;
        assert!(leadership.is_cut_off(), "counted from the first failure");
        leadership.round(true);
        assert!(!leadership.rounds_fail() && !leadership.is_cut_off());
    }

    #[tokio::test]
    async fn a_leader_is_waited_for_that_is_another_one() {
        let (leadership, ..) = leadership();
        leadership.set_leader(Some(2));
        let next = leadership.passes_from(2);
        tokio::pin!(next);
        for same in [None, Some(2)] {
            leadership.set_leader(same);
            assert!(futures::poll!(&mut next).is_pending());
        }
        leadership.set_leader(Some(3));
        assert_eq!(next.await, 3);
        // Node 2, node 2 again after a time without a leader, and node 3.
        assert_eq!(leadership.change_count(), 3);
    }
}
