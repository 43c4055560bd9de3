//! The task that numbers and proposes the commands of this node's clients.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::codec;
use crate::error::WriteError;
use crate::leader::router::Route;
use crate::rpc::message::{ProposalRecord, ProposeAnswer};
use crate::store::receipts::Number;
use crate::store::session::WINDOW;
use crate::store::state_machine::Counters;
use crate::time::Backoff;
use crate::types::{NumberedCommand, NumberedReply};
use crate::window::Window;
use crate::write::backlog::{Backlog, Reign};
use crate::write::crowd::Crowd;
use crate::write::limits::{ENTRY_COMMANDS_MAX, ENTRY_LEN_MAX};
use crate::write::outcome::{Group, Package, Replied, Stage};
use crate::write::{NO_MEMBER, Obstacle, Pace, Progress};

/// The first and the longest pause before a refused proposal is made again to the same leader.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

/// Pause before a node that is not a member asks again for a session.
const NO_MEMBER_DELAY: Duration = Duration::from_millis(500);

/// The number of entries that are proposed without a pause. With one or two, three nodes take about a fifth fewer
/// registrations.
const BURST_COUNT: usize = 4;

/// The bytes of entries in flight from which the next one waits.
const IN_FLIGHT_LEN_MAX: usize = BURST_COUNT * ENTRY_LEN_MAX;

/// Maximum number of lists that the leader has applied and this node has not.
pub(super) const ANSWERING_COUNT_MAX: usize = 64;

/// The longest time that [`Writer::stop`] lets the batcher finish the writes under way.
pub(super) const DRAIN_DURATION_MAX: Duration = Duration::from_secs(5);

/// The numbers of a session: those given out, and those whose commands have had their final reply.
#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Numbers {
    /// The highest number that was given out.
    last: u64,
    /// The number up to which all are final.
    pub(crate) acked_upto: u64,
    /// Final numbers above `acked_upto`.
    pub(super) final_beyond: BTreeSet<u64>,
    /// The highest number that was given up without a reply.
    given_up_upto: u64,
}

impl Numbers {
    /// Returns how many more numbers may be given out before an open one becomes final.
    pub(super) fn room(&self) -> usize {
        usize::try_from(WINDOW - (self.last - self.acked_upto)).unwrap_or(usize::MAX)
    }

    /// Returns the number that is given out next.
    fn next(&self) -> u64 {
        self.last + 1
    }

    pub(crate) fn give(&mut self) -> u64 {
        self.last = self.next();
        self.last
    }

    pub(crate) fn finish(&mut self, seq: u64) {
        if seq != self.acked_upto + 1 {
            self.final_beyond.insert(seq);
            return;
        }
        self.acked_upto = seq;
        while self.final_beyond.remove(&(self.acked_upto + 1)) {
            self.acked_upto += 1;
        }
    }

    /// Makes a number final without a reply, although a copy of its command may still be on its way.
    pub(crate) fn give_up(&mut self, seq: u64) {
        self.given_up_upto = self.given_up_upto.max(seq);
        self.finish(seq);
    }

    /// Returns true if the next command would acknowledge all numbers that were given up. Once it is applied, the state
    /// machine refuses their late copies as stale.
    fn acknowledges_given_up(&self) -> bool {
        self.acked_upto >= self.given_up_upto
    }
}

/// The state of opening this node's session.
#[derive(Debug, Default)]
struct Opening {
    /// The nonce of all attempts, so that two of them open one session.
    nonce: Option<u64>,
    /// True while a proposal for the session is under way.
    under_way: bool,
    /// True if the cluster does not have this node as a member.
    no_member: bool,
}

/// The time of the next retry.
#[derive(Debug)]
struct Retry {
    at: Option<Instant>,
    backoff: Backoff,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            at: None,
            backoff: Backoff::new(RETRY_PAUSE),
        }
    }
}

impl Retry {
    /// Retries at once, and with short pauses again after that.
    fn now(&mut self) {
        *self = Self {
            at: Some(Instant::now()),
            ..Self::default()
        };
    }

    /// Retries after a pause, which grows each time, unless a retry is already scheduled.
    fn later(&mut self) {
        if self.at.is_none() {
            let pause = self.backoff.next();
            self.after(pause);
        }
    }

    fn after(&mut self, pause: Duration) {
        self.at = Some(Instant::now() + pause);
    }
}

/// The error of a step after this node's Raft has stopped.
#[derive(Debug)]
struct RaftStopped;

/// The end of a proposal.
struct Answered {
    /// The number of the package; `None` for a proposal to open a session.
    package: Option<Number>,
    /// The node that was asked to propose.
    leader: u64,
    /// `None` if this node's Raft has stopped.
    answer: Option<ProposeAnswer>,
}

/// The task behind a [`crate::write::Writer`], which numbers and proposes the commands.
pub(crate) struct Batcher {
    route: Route,
    leader: watch::Receiver<Option<u64>>,
    counters: Arc<Counters>,
    progress: Arc<Progress>,
    /// The clients of a slow store.
    crowd: Option<Crowd>,
    queue: mpsc::Receiver<Group>,
    stop: watch::Receiver<bool>,
    session: watch::Sender<Option<u64>>,
    opening: Opening,
    answers_sender: mpsc::UnboundedSender<Answered>,
    answers: mpsc::UnboundedReceiver<Answered>,
    numbers: Numbers,
    /// Groups that were taken from the queue and have no numbers yet; at most [`ENTRY_COMMANDS_MAX`].
    gathered: VecDeque<Group>,
    /// The packages without a final reply; at most `entries_in_flight_max`.
    backlog: Backlog,
    /// The time at which to propose the failed packages, or a session, again. Not needed while no leader is
    /// known: a new leader is an event.
    retry: Retry,
    /// Packages that the leader has applied and this node has not, with their log index.
    answering: Vec<(u64, Replied)>,
}

impl Batcher {
    pub(super) fn new(
        route: Route,
        counters: Arc<Counters>,
        progress: Arc<Progress>,
        pace: Pace,
        queue: mpsc::Receiver<Group>,
        stop: watch::Receiver<bool>,
        session: watch::Sender<Option<u64>>,
    ) -> Self {
        // Bounded all the same: one answer for each proposal under way.
        let (answers_sender, answers) = mpsc::unbounded_channel();
        let (entries_in_flight_max, crowd) = match pace {
            Pace::Entries(count) => (count, None),
            Pace::OneSlowEntry => (1, Some(Crowd::default())),
        };
        Self {
            leader: route.leadership.watch(),
            route,
            counters,
            progress,
            crowd,
            queue,
            stop,
            session,
            opening: Opening::default(),
            answers_sender,
            answers,
            numbers: Numbers::default(),
            gathered: VecDeque::new(),
            backlog: Backlog::new(Window::new(BURST_COUNT, entries_in_flight_max)),
            retry: Retry::default(),
            answering: Vec::new(),
        }
    }

    /// Runs until [`crate::write::Writer::stop`] and until all accepted writes are done, or until Raft stops.
    pub(crate) async fn run(mut self) {
        let mut drain_until = None;
        while let Ok(()) = self.step(&mut drain_until).await {
            let idle = self.backlog.is_empty()
                && self.answering.is_empty()
                && self.gathered.is_empty()
                && self.queue.is_empty();
            let late = drain_until.is_some_and(|until| Instant::now() >= until);
            if drain_until.is_some() && (idle || late) {
                break;
            }
        }
        // The commands that still wait were never proposed. Their callers notice that the reply channel is
        // closed.
        self.queue.close();
    }

    async fn step(&mut self, drain_until: &mut Option<Instant>) -> Result<(), RaftStopped> {
        let draining = drain_until.is_some();
        if self.retry.at.is_some_and(|at| Instant::now() >= at) {
            self.retry.at = None;
        }
        // Decided once for the step, so that the packages after a failure go together.
        let reign = self.reign_for_sending();
        if let Some(reign) = reign
            && self.retry.at.is_none()
            && self.backlog.has_failed()
        {
            self.propose_again(reign);
            self.gather();
        }
        if self.session.borrow().is_none() && self.retry.at.is_none() {
            self.open_session();
        }
        if self.opening.no_member {
            self.refuse_gathered();
        }
        let now = Instant::now();
        let mut opens_at = self.opens_at(now);
        while let Some(reign) = reign
            && opens_at == Some(now)
            && self.propose_gathered(reign)
        {
            opens_at = self.opens_at(now);
        }
        let room = self.room();
        let exhausted = self.queue.is_closed() && self.queue.is_empty();
        let is_open =
            opens_at == Some(now) && self.reign_for_sending().is_some() && self.may_propose();
        let takes = (is_open || self.opening.no_member)
            && self.gathered.is_empty()
            && room > 0
            && !exhausted;
        let wake_at = [self.retry.at, *drain_until, opens_at.filter(|at| *at > now)];
        let wake_at = wake_at.into_iter().flatten().min();
        let awaited = self.answering.iter().map(|&(index, _)| index).min();
        tokio::select! {
            biased;
            () = self.counters.applied.reaches(awaited.unwrap_or_default()), if awaited.is_some() => {
                let applied = self.counters.applied.index();
                for (_, replied) in self.answering.extract_if(.., |(index, _)| *index <= applied) {
                    replied.answer();
                }
            }
            // The channel stays open: this batcher holds a sender.
            Some(answered) = self.answers.recv() => {
                self.handle(answered)?;
                while let Ok(answered) = self.answers.try_recv() {
                    self.handle(answered)?;
                }
            }
            // The channel stays open: `route` holds its sender.
            Ok(()) = self.leader.changed() => {
                // The new leader may accept a proposal that the last one refused.
                if self.leader.borrow_and_update().is_some() {
                    self.retry.now();
                }
            }
            () = queued(&self.queue, &self.progress), if takes => {
                self.gather();
                if let Some(crowd) = &self.crowd {
                    crowd.gather(&mut self.queue, &mut self.gathered, room);
                }
            }
            () = requested(&mut self.stop), if !draining => {
                self.queue.close();
                *drain_until = Some(Instant::now() + DRAIN_DURATION_MAX);
            }
            () = sleep_until(wake_at) => {}
        }
        Ok(())
    }

    /// Returns the number of commands that the next entry may have.
    fn room(&self) -> usize {
        self.numbers.room().min(ENTRY_COMMANDS_MAX)
    }

    /// Takes groups from the queue, unless some are gathered already.
    fn gather(&mut self) {
        if self.gathered.is_empty() {
            let room = self.room();
            let taken = std::iter::from_fn(|| self.queue.try_recv().ok());
            self.gathered.extend(taken.take(room));
        }
    }

    /// Returns the reign of the known leader, if packages may be sent to it now.
    fn reign_for_sending(&self) -> Option<Reign> {
        let reign = Reign {
            leader: self.leader()?,
            change_count: self.route.leadership.change_count(),
        };
        self.backlog.may_send(reign).then_some(reign)
    }

    /// Returns the time from which the window takes another entry. While no majority responds it takes only a few,
    /// because the outcome of each would stay unknown.
    fn opens_at(&self, now: Instant) -> Option<Instant> {
        let window = self.backlog.window();
        let spacing = match self.leader()? {
            _ if window.count() < BURST_COUNT => Duration::ZERO,
            leader if self.leads(leader) => self.route.peers.majority_spacing()?,
            leader => self.route.peers.spacing(leader)?,
        };
        window.opens_at(now, IN_FLIGHT_LEN_MAX, spacing)
    }

    /// Returns true if new commands may be numbered and proposed. Failed packages go first, because they are older.
    fn may_propose(&self) -> bool {
        self.answering.len() < ANSWERING_COUNT_MAX
            && !self.backlog.has_failed()
            && self.numbers.room() > 0
            && self.numbers.acknowledges_given_up()
            && self.session.borrow().is_some()
            && !self.backlog.is_held_up()
    }

    fn leader(&self) -> Option<u64> {
        *self.leader.borrow()
    }

    fn leads(&self, leader: u64) -> bool {
        leader == self.route.leadership.node_id()
    }

    /// Proposes to open a session, unless such a proposal is under way.
    fn open_session(&mut self) {
        let Some(leader) = self.leader() else {
            return;
        };
        if std::mem::replace(&mut self.opening.under_way, true) {
            return;
        }
        let node = self.route.leadership.node_id();
        let nonce = *self.opening.nonce.get_or_insert_with(rand::random);
        self.submit(leader, ProposalRecord::OpenSession { node, nonce }, None);
    }

    /// Has `leader` propose `record`. The answer comes to [`Self::handle`], together with `package`.
    fn submit(&self, leader: u64, record: ProposalRecord, package: Option<Number>) {
        let answers = self.answers_sender.clone();
        let done = move |answer| {
            // If the batcher is gone, the answer is not needed.
            let _ = answers.send(Answered {
                package,
                leader,
                answer,
            });
        };
        if self.leads(leader) {
            return self.route.propose_here(record.into(), done);
        }
        let answered = move |answer| done(Some(answer));
        self.route.propose_at(leader, record, answered);
    }

    fn opened(&mut self, answer: ProposeAnswer, asked: u64) {
        self.opening.under_way = false;
        match answer {
            ProposeAnswer::Session { id: Some(id), .. } => {
                self.numbers = Numbers::default();
                self.opening = Opening::default();
                self.progress.done();
                self.session.send_replace(Some(id));
                self.retry = Retry::default();
            }
            ProposeAnswer::Session { id: None, .. } => {
                if !std::mem::replace(&mut self.opening.no_member, true) {
                    tracing::warn!("{NO_MEMBER}, so it cannot write");
                }
                self.progress.set_obstacle(Obstacle::NoMember);
                self.retry.after(NO_MEMBER_DELAY);
            }
            answer => {
                let reason = obstacle(answer);
                tracing::debug!(reason, "no session yet");
                self.progress.set_obstacle(Obstacle::Other(reason));
                self.ask_again(asked);
            }
        }
    }

    /// Schedules a retry after the node `asked` gave no usable answer.
    fn ask_again(&mut self, asked: u64) {
        match self.leader() {
            Some(leader) if leader != asked => self.retry.now(),
            Some(_) => self.retry.later(),
            None => {}
        }
    }

    /// Refuses the gathered commands of a node that is not a member and therefore cannot write.
    fn refuse_gathered(&mut self) {
        for waiting in self.gathered.drain(..) {
            let refusal = WriteError::NotProposed(NO_MEMBER.to_owned());
            waiting.caller.answer(Err(refusal));
        }
    }

    /// Numbers the gathered groups, as many as fit into one entry and into the window, and proposes them. Returns
    /// false if there is none, or if they have to wait.
    fn propose_gathered(&mut self, reign: Reign) -> bool {
        if self.gathered.is_empty() || !self.may_propose() {
            return false;
        }
        let Some(session) = *self.session.borrow() else {
            return false;
        };
        let count_max = self.room();
        let mut list = Vec::new();
        let mut callers = Vec::with_capacity(self.gathered.len().min(count_max));
        let mut len = 0;
        let acked_upto = self.numbers.acked_upto;
        while len < ENTRY_LEN_MAX {
            let fits = |waiting: &mut Group| list.len() + waiting.commands.len() <= count_max;
            let Some(Group {
                commands,
                mut caller,
            }) = self.gathered.pop_front_if(fits)
            else {
                break;
            };
            if !caller.propose() {
                continue;
            }
            if let Some(receipt) = caller.receipt.clone() {
                let number = (session, self.numbers.next());
                caller.filed = Some(self.counters.receipts.file(number, receipt));
            }
            callers.push((caller, commands.len()));
            for command in commands {
                let numbered = NumberedCommand {
                    session,
                    seq: self.numbers.give(),
                    acked_upto,
                    command,
                };
                len += codec::numbered_len(&numbered);
                list.push(numbered);
            }
        }
        if list.is_empty() {
            return false;
        }
        if let Some(crowd) = &mut self.crowd {
            crowd.proposed(callers.len());
        }
        self.propose(Package::new(list, callers), reign);
        true
    }

    /// Proposes the failed packages again, oldest first, without the commands whose callers no longer wait. The
    /// groups of a session that has ended are gathered again, before all others.
    fn propose_again(&mut self, reign: Reign) {
        let mut unnumbered = VecDeque::new();
        while let Some(package) = self.backlog.take_failed() {
            let has_session = package.session() == *self.session.borrow();
            if !has_session && package.is_in_doubt() {
                // An earlier proposal of the package may have been executed while the session was open.
                package.give_up("the session ended while the write was under way");
            } else if !has_session {
                unnumbered.extend(package.into_unnumbered());
            } else {
                let rest = self.without_given_up(package);
                if !rest.list.is_empty() {
                    self.propose(rest, reign);
                }
            }
        }
        unnumbered.append(&mut self.gathered);
        self.gathered = unnumbered;
    }

    fn without_given_up(&mut self, package: Package) -> Package {
        let mut list = Vec::with_capacity(package.list.len());
        let mut callers = Vec::with_capacity(package.callers.len());
        for (caller, group) in package.into_groups() {
            if caller.propose() {
                callers.push((caller, group.len()));
                list.extend(group);
            } else {
                for numbered in group {
                    self.numbers.give_up(numbered.seq);
                }
            }
        }
        Package::new(list, callers)
    }

    /// Marks the numbers of these commands as final.
    fn finish(&mut self, list: &[NumberedCommand]) {
        let session = *self.session.borrow();
        for numbered in list {
            if Some(numbered.session) == session {
                self.numbers.finish(numbered.seq);
            }
        }
    }

    /// Has the leader propose a package. Its commands must be claimed.
    fn propose(&mut self, package: Package, reign: Reign) {
        let count = match self.leads(reign.leader) {
            true => &self.progress.local_count,
            false => &self.progress.forwarded_count,
        };
        count.fetch_add(1, Ordering::Relaxed);
        let record = ProposalRecord::Commands {
            again: package.is_in_doubt(),
            list: Arc::clone(&package.list),
        };
        self.submit(reign.leader, record, Some(package.number()));
        self.backlog.add_in_flight(package, reign);
    }

    fn handle(&mut self, answered: Answered) -> Result<(), RaftStopped> {
        let number = answered.package;
        let package = number.and_then(|number| self.backlog.take_in_flight(number));
        match (package, answered.answer) {
            (Some(package), Some(answer)) => self.proposed(package, answer, answered.leader),
            (None, Some(answer)) => self.opened(answer, answered.leader),
            (package, None) => {
                if let Some(package) = package {
                    package.give_up("Raft stopped while the write was under way");
                }
                return Err(RaftStopped);
            }
        }
        Ok(())
    }

    fn proposed(&mut self, package: Package, answer: ProposeAnswer, asked: u64) {
        match answer {
            ProposeAnswer::Replies { index, replies } if replies.len() == package.list.len() => {
                // All commands of a package belong to one session, so either all of them see it expired or none.
                if replies.contains(&NumberedReply::SessionExpired) {
                    return self.after_expiry(package);
                }
                self.retry.backoff.reset();
                self.progress.done();
                self.finish(&package.list);
                self.backlog.note_applied();
                if let Some(crowd) = &mut self.crowd {
                    crowd.answered(self.queue.len());
                }
                if self.leads(asked) {
                    return package.with_replies(replies).answer();
                }
                package.note_places(index);
                if replies
                    .iter()
                    .all(|reply| matches!(reply, NumberedReply::Applied(_)))
                {
                    package.advance(Stage::Applied);
                }
                self.answering.push((index, package.with_replies(replies)));
            }
            ProposeAnswer::DiskFull(reason) if !package.is_in_doubt() => {
                self.after_disk_full(package, asked, reason);
            }
            ProposeAnswer::NotProposed(reason) => self.keep_for_later(package, asked, reason),
            answer => {
                package.advance(Stage::InDoubt);
                self.keep_for_later(package, asked, obstacle(answer));
            }
        }
    }

    /// Keeps a package for the next retry. Unless it is in doubt, its callers may withdraw until then.
    fn keep_for_later(&mut self, package: Package, asked: u64, reason: String) {
        package.advance(Stage::Waiting);
        self.progress.set_obstacle(Obstacle::Other(reason));
        self.backlog.add_failed(package);
        self.ask_again(asked);
    }

    /// Handles a list that the leader refused because of a full disk. A leader refuses a list as a whole, so
    /// the removals, which need no room, are proposed again without the other commands.
    fn after_disk_full(&mut self, package: Package, asked: u64, reason: String) {
        let mut list = Vec::new();
        let mut callers = Vec::new();
        for (caller, group) in package.into_groups() {
            if group.iter().all(|numbered| numbered.command.is_removal()) {
                callers.push((caller, group.len()));
                list.extend(group);
            } else {
                caller.answer(Err(WriteError::DiskFull(reason.clone())));
                self.finish(&group);
            }
        }
        if !list.is_empty() {
            let removals = Package::new(list, callers);
            self.keep_for_later(removals, asked, reason);
        }
    }

    fn after_expiry(&mut self, package: Package) {
        tracing::warn!(
            session = package.session(),
            "this node's session was replaced"
        );
        if package.session() == *self.session.borrow() {
            self.session.send_replace(None);
        }
        package.advance(Stage::Waiting);
        self.backlog.add_failed(package);
    }
}

/// Returns the reason why an answer does not help.
fn obstacle(answer: ProposeAnswer) -> String {
    match answer {
        ProposeAnswer::NotProposed(reason)
        | ProposeAnswer::DiskFull(reason)
        | ProposeAnswer::Unknown(reason) => reason,
        ProposeAnswer::Session { .. } | ProposeAnswer::Replies { .. } => {
            "the leader answered another question".to_owned()
        }
    }
}

/// Waits until groups are in the queue.
async fn queued(queue: &mpsc::Receiver<Group>, progress: &Progress) {
    while queue.is_empty() {
        progress.queued.notified().await;
    }
    // A queue that is never empty must not keep Raft's other tasks from running.
    tokio::task::coop::consume_budget().await;
}

/// Waits until `stop` is requested or all writers are gone.
async fn requested(stop: &mut watch::Receiver<bool>) {
    // An error means that all writers are gone, which also stops the batcher.
    let _ = stop.wait_for(|&stop| stop).await;
}

/// Sleeps until `at`; pending forever if it is `None`.
async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
