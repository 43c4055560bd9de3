//! This node's own writes: numbers the commands, packs them into log entries, and proposes these until their
//! outcome is known.
//!
//! A caller submits a group of commands: one, or several that are to be applied one after the other. One task, the
//! batcher, takes groups from a bounded queue, gives each command the next number of this node's session, and has
//! the leader, on whichever node, propose them together as one log entry. While
//! its [window](crate::window) of entries under way is closed, it lets groups gather, so that entries grow with
//! the load. The batcher answers the callers as soon as their entry is applied on this node, so a caller that has
//! its reply can read its write here.
//!
//! A command has one of three outcomes (see [`WriteError`]). A proposal that was refused before it was appended
//! has no effect and is made again. A proposal that may be in a log is made again under the numbers that it
//! has, to the current leader; the state machine keeps the first reply for these numbers.
//!
//! A command is proposed only while its caller waits, because the caller may go on to a change that replaces it, at any
//! node. Before a caller is told "unknown", a proposal that is still on its way to the leader is recalled. A copy that is
//! already in a log either precedes every change that begins later, or is discarded.
//!
//! [`backlog`] has the rules that keep commands in the order in which the batcher takes them.
//!
//! A change of leader ends every wait. Without one, the batcher retries after a pause that grows.

mod backlog;
pub(crate) mod batcher;
mod crowd;
pub(crate) mod limits;
mod outcome;

use std::iter::Peekable;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use hearth_storage::{Command, Reply, Revision};

use crate::codec;
use crate::error::WriteError;
use crate::leader::router::{NO_LEADER, Route};
use crate::leader::tracker::Leadership;
use crate::rpc::Peers;
use crate::store::receipts::Receipt;
use crate::store::state_machine::Counters;
use crate::write::batcher::Batcher;
use crate::write::limits::{COMMAND_LEN_MAX, ENTRY_COMMANDS_MAX, ENTRY_LEN_MAX};
use crate::write::outcome::{Caller, Group, Stage, Tracker};

/// Number of commands that may wait for the batcher. Further callers wait in line.
const QUEUE_LEN: usize = 1024;

/// Bytes of the commands that wait or are under way. Further callers wait in line, too.
const HELD_LEN_MAX: usize = 72 << 20;

/// Length in bytes up to which a command does not count towards [`HELD_LEN_MAX`].
const UNCOUNTED_LEN_MAX: usize = 16 << 10;

// The largest command must fit.
const _: () = assert!(COMMAND_LEN_MAX <= HELD_LEN_MAX);

/// The time without any finished list after which a timeout is reported as a stall and not as overload.
const STALL_DURATION_MIN: Duration = Duration::from_secs(1);

/// The log entries with commands of this node's clients that are under way at once.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    /// As many as this.
    Entries(usize),
    /// One, into a store whose writes take long; see [`crowd::Crowd`].
    OneSlowEntry,
}

/// A reply, and the revision of its command. That is unknown if the command was proposed twice, and reached this node
/// inside a snapshot.
pub(crate) type Placed = (Reply, Option<Revision>);

/// The options of [`Writer::write_until_refusal`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wishes {
    /// True if the rules in force have [`Command::Chain`].
    pub(crate) chains: bool,
    /// True if the receipts must have the entries of registrations.
    pub(crate) entries: bool,
}

const NO_MEMBER: &str = "this node is not a member of the cluster";

/// The handle through which writes are submitted. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Writer {
    queue: mpsc::Sender<Group>,
    session: watch::Receiver<Option<u64>>,
    stop: Arc<watch::Sender<bool>>,
    leadership: Leadership,
    peers: Peers,
    progress: Arc<Progress>,
    /// Permits, one per byte, for further commands that count towards [`HELD_LEN_MAX`].
    room: Arc<Semaphore>,
}

/// What the batcher shares with its writers: the state from which timeout errors are explained, and its counts.
#[derive(Debug, Default)]
struct Progress {
    /// Number of lists that have had their final replies.
    done_count: AtomicU64,
    /// Number of lists that were proposed on this node, and that were sent to another leader.
    local_count: AtomicU64,
    forwarded_count: AtomicU64,
    /// The reason why the last proposal was refused. Cleared when one succeeds.
    obstacle: Mutex<Option<Obstacle>>,
    /// Notified when groups were queued.
    queued: Notify,
}

#[derive(Debug, Clone, thiserror::Error)]
enum Obstacle {
    #[error("{NO_MEMBER}")]
    NoMember,
    #[error("{0}")]
    Other(String),
}

impl Progress {
    /// Wakes the batcher after the other tasks of this thread have queued their groups. Woken at once, its thread would
    /// often take this one's processor, and make a log entry of each command.
    async fn wake_batcher(&self) {
        // The guard also wakes it if the caller gives up meanwhile.
        let _wake = DropGuard::new(&self.queued, Notify::notify_one);
        tokio::task::yield_now().await;
    }

    fn set_obstacle(&self, obstacle: Obstacle) {
        *self.obstacle.lock() = Some(obstacle);
    }

    fn done(&self) {
        self.done_count.fetch_add(1, Ordering::Relaxed);
        *self.obstacle.lock() = None;
    }
}

impl Writer {
    /// Starts a writer. Also returns its batcher, which ends after [`Self::stop`].
    pub(crate) fn start(
        route: Route,
        counters: Arc<Counters>,
        pace: Pace,
    ) -> (Self, JoinHandle<()>) {
        let (queue, waiting) = mpsc::channel(QUEUE_LEN);
        let (session_sender, session) = watch::channel(None);
        let (stop_sender, stop) = watch::channel(false);
        let progress = Arc::<Progress>::default();
        let leadership = route.leadership.clone();
        let peers = route.peers.clone();
        let batcher = Batcher::new(
            route,
            counters,
            Arc::clone(&progress),
            pace,
            waiting,
            stop,
            session_sender,
        );
        let writer = Self {
            queue,
            session,
            stop: Arc::new(stop_sender),
            leadership,
            peers,
            progress,
            room: Arc::new(Semaphore::new(HELD_LEN_MAX)),
        };
        (writer, tokio::spawn(batcher.run()))
    }

    /// Applies a command exactly once. See [`crate::Replica::write`].
    pub(crate) async fn write(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, WriteError> {
        self.write_with(command, None, deadline).await
    }

    /// Applies a command as [`Self::write`] does, and has its `receipt` filled in.
    pub(crate) async fn write_with(
        &self,
        command: Command,
        receipt: Option<Arc<Receipt>>,
        deadline: Instant,
    ) -> Result<Reply, WriteError> {
        let len = check_len(&command)?;
        let replies = self
            .write_group(vec![command], len, receipt, deadline)
            .await?;
        // There are as many replies as commands.
        let lost = || WriteError::Unknown("the reply was lost".to_owned());
        replies.into_iter().next().ok_or_else(lost)
    }

    /// Applies commands exactly once and in order. See [`crate::Replica::write_all`].
    pub(crate) async fn write_all(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> (Vec<Placed>, Option<WriteError>) {
        let mut replies = Vec::new();
        let mut commands = commands.into_iter().peekable();
        while commands.peek().is_some() {
            let (group, len) = match next_group(&mut commands, |_| true) {
                Ok(group) => group,
                Err(error) => return (replies, Some(error)),
            };
            let receipt = Arc::<Receipt>::default();
            let places = (0..).map(|offset| receipt.place(offset));
            match self
                .write_group(group, len, Some(Arc::clone(&receipt)), deadline)
                .await
            {
                Ok(more) => replies.extend(more.into_iter().zip(places)),
                Err(error) => return (replies, Some(error)),
            }
        }
        (replies, None)
    }

    /// Applies commands exactly once and in order, up to the first that is refused. Passes each reply to `take`, with its
    /// receipt and its position there. See [`crate::Replica::write_until_refusal`].
    pub(crate) async fn write_until_refusal(
        &self,
        commands: Vec<Command>,
        wishes: Wishes,
        deadline: Instant,
        mut take: impl FnMut(Reply, &Receipt, u32) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let mut commands = commands.into_iter().peekable();
        let timeout = deadline.saturating_duration_since(Instant::now());
        while commands.peek().is_some() {
            let deadline = Instant::now() + timeout;
            let may_follow = |group: &[Command]| match wishes.chains {
                true => group.len() + 1 < ENTRY_COMMANDS_MAX,
                false => !group.last().is_some_and(Command::may_be_refused),
            };
            let (mut group, len) = next_group(&mut commands, may_follow)?;
            let is_chain = wishes.chains && needs_chain(&group);
            if is_chain {
                let count = group.len() as u32;
                group.insert(0, Command::Chain { count });
            }
            let entry_count = if wishes.entries { group.len() } else { 0 };
            let receipt = Arc::new(Receipt::with_entries(entry_count));
            let written = self.write_group(group, len, Some(Arc::clone(&receipt)), deadline);
            for (offset, reply) in (0..).zip(written.await?).skip(is_chain.into()) {
                let is_refused = matches!(reply, Reply::Refused(_));
                take(reply, &receipt, offset)?;
                if is_refused {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Applies a group of `len` bytes. Either all of its commands are applied, or the error is that of all.
    async fn write_group(
        &self,
        commands: Vec<Command>,
        len: usize,
        receipt: Option<Arc<Receipt>>,
        deadline: Instant,
    ) -> Result<Vec<Reply>, WriteError> {
        let began = (
            Instant::now(),
            self.progress.done_count.load(Ordering::Relaxed),
        );
        let room = if len > UNCOUNTED_LEN_MAX {
            // The length was checked against a limit that fits.
            let len = u32::try_from(len).unwrap_or(u32::MAX);
            let room = Arc::clone(&self.room).acquire_many_owned(len);
            match tokio::time::timeout_at(deadline, room).await {
                Ok(room) => room.ok(),
                Err(_) => return Err(self.not_proposed(began)),
            }
        } else {
            None
        };
        let tracker = Tracker::default();
        let (reply, answer) = oneshot::channel();
        let caller = Caller {
            tracker: tracker.clone(),
            reply,
            runtime: Handle::current(),
            _room: room,
            receipt,
            filed: None,
        };
        let waiting = Group { commands, caller };
        match tokio::time::timeout_at(deadline, self.queue.send(waiting)).await {
            Ok(Ok(())) => self.progress.wake_batcher().await,
            Ok(Err(_)) => return Err(stopping()),
            Err(_) => return Err(self.not_proposed(began)),
        }
        let in_time = match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(result)) => return result,
            Ok(Err(_)) => true,
            Err(_) => false,
        };
        let stage = tracker.advance(Stage::Withdrawn);
        let error = match (stage, in_time) {
            (Stage::Withdrawn, true) => stopping(),
            (Stage::Withdrawn, false) => self.not_proposed(began),
            (_, true) => WriteError::Unknown(STOPPING.to_owned()),
            (Stage::Applied, false) => WriteError::Unknown(
                "the cluster has applied it, and this node has not caught up with that within the deadline"
                    .to_owned(),
            ),
            (_, false) => self.not_confirmed(),
        };
        if matches!(stage, Stage::Proposed | Stage::InDoubt) {
            // Boxed, because this is rare and the future of each write would grow.
            Box::pin(self.peers.recall_proposals()).await;
        }
        Err(error)
    }

    /// Returns the error for a command that was queued at `came` and never proposed. `done_before` is the
    /// number of finished lists at that time.
    fn not_proposed(&self, (came, done_before): (Instant, u64)) -> WriteError {
        let refused = self.progress.obstacle.lock().clone();
        let stalls = self.progress.done_count.load(Ordering::Relaxed) == done_before
            && came.elapsed() >= STALL_DURATION_MIN;
        match (refused, self.leadership.leader()) {
            (_, None) => WriteError::NoQuorum(format!("{NO_LEADER} before the deadline")),
            (Some(Obstacle::NoMember), Some(_)) => WriteError::NotProposed(NO_MEMBER.to_owned()),
            (Some(Obstacle::Other(reason)), Some(_)) => WriteError::NoQuorum(format!(
                "no leader accepted it before the deadline; {reason}"
            )),
            (None, Some(leader)) if stalls => WriteError::NoQuorum(format!(
                "earlier writes of this node have waited for {} until the deadline",
                self.name(leader)
            )),
            (None, Some(_)) => WriteError::NotProposed(
                "too many other writes of this node were waiting until the deadline".to_owned(),
            ),
        }
    }

    /// Returns the error for a command that was proposed and has no reply.
    fn not_confirmed(&self) -> WriteError {
        let reason = match self.leadership.leader() {
            Some(leader) => format!(
                "it was proposed, and {} has not confirmed it within the deadline",
                self.name(leader)
            ),
            None => "it was proposed, the leader was lost, and no other was elected before the \
                     deadline"
                .to_owned(),
        };
        WriteError::Unknown(match &*self.progress.obstacle.lock() {
            Some(obstacle) => format!("{reason}; {obstacle}"),
            None => reason,
        })
    }

    fn name(&self, leader: u64) -> String {
        if leader == self.leadership.node_id() {
            return "a majority (this node leads)".to_owned();
        }
        format!("node {leader}, the leader,")
    }

    /// Waits until this node has a session. Returns `None` if the batcher stopped before that.
    pub(crate) async fn session(&self) -> Option<u64> {
        let mut session = self.session.clone();
        let open = session.wait_for(Option::is_some).await;
        open.ok().and_then(|open| *open)
    }

    /// Returns the numbers of lists that were proposed on this node, and that were sent to another leader.
    pub(crate) fn proposal_counts(&self) -> (u64, u64) {
        (
            self.progress.local_count.load(Ordering::Relaxed),
            self.progress.forwarded_count.load(Ordering::Relaxed),
        )
    }

    /// Accepts no more writes. The batcher ends when all accepted writes are done, or after
    /// [`DRAIN_DURATION_MAX`].
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }
}

/// Returns the length of a command in bytes, or an error if it is too long to be replicated in one peer
/// message.
fn check_len(command: &Command) -> Result<usize, WriteError> {
    let len = codec::command_len(command);
    if len <= COMMAND_LEN_MAX {
        return Ok(len);
    }
    Err(WriteError::NotProposed(format!(
        "the command is {len} bytes, limit {COMMAND_LEN_MAX}"
    )))
}

/// Takes the next commands, as many as go into one log entry: a single one of any length, or several that have at most
/// [`ENTRY_LEN_MAX`] bytes together. Ends earlier where `may_follow` says so of the commands so far. Returns
/// them with their length in bytes.
///
/// # Errors
/// The first command is too long.
fn next_group(
    commands: &mut Peekable<impl Iterator<Item = Command>>,
    may_follow: impl Fn(&[Command]) -> bool,
) -> Result<(Vec<Command>, usize), WriteError> {
    let mut group = Vec::new();
    let mut group_len = 0;
    while let Some(command) = commands.peek() {
        let len = codec::command_len(command);
        let fits = group.len() < ENTRY_COMMANDS_MAX && group_len + len <= ENTRY_LEN_MAX;
        if group.is_empty() {
            check_len(command)?;
        } else if !fits || !may_follow(&group) {
            break;
        }
        group_len += len;
        group.extend(commands.next());
    }
    Ok((group, group_len))
}

/// Returns true if commands that must end at a refusal take fewer log entries with a [`Command::Chain`]: one before the
/// last may be refused, or the last is a removal that would be refused for the names that the others create.
pub fn needs_chain(commands: &[Command]) -> bool {
    let is_listed = matches!(commands, [_, .., Command::RemoveListed { .. }]);
    is_listed || commands.iter().rev().skip(1).any(Command::may_be_refused)
}

const STOPPING: &str = "this node is stopping";

fn stopping() -> WriteError {
    WriteError::NotProposed(STOPPING.to_owned())
}

#[cfg(test)]
#[path = "write_test.rs"]
mod tests;
