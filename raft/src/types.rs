//! Type aliases for openraft, and the application's types in the log.
//!
//! The aliases are not part of a disk or wire format: [`crate::codec`] has its own structures for those.
//! [`Member`], [`NumberedCommand`], [`NumberedReply`] and [`Standing`] are serialized as they are.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::responder::Responder;
use openraft::{EntryPayload, OptionalSend, RaftTypeConfig};
use serde::{Deserialize, Serialize};

use hearth_storage::{Command, Reply};

/// Timeout of an append that has arrived. openraft's own would be one heartbeat interval, in which a follower with a
/// busy disk has not synced a large entry: its response would come too late, and the entry would be sent again.
pub(crate) const APPEND_DURATION_MAX: Duration = Duration::from_secs(5);

/// The types that openraft is instantiated with.
///
/// Leader ids are openraft's "advanced" ones, ordered by `(term, node)`: two candidates of the same term do not
/// block each other, which halves the number of split votes among busy nodes. A log id is therefore
/// `(term, node, index)`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = Outcome;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::impls::ChangeMembers<u64, Member>;
    type Payload = Payload;
    type Entry = LogEntry;
    type AsyncRuntime = openraft::TokioRuntime;
    type Responder<T>
        = Callback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// A callback that runs exactly once: with the outcome of a proposal, or with `None` when it is dropped because Raft
/// has stopped.
pub(crate) struct Callback<T>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T> Callback<T> {
    pub(crate) fn new(callback: impl FnOnce(Option<T>) + Send + 'static) -> Self {
        Self(Some(Box::new(callback)))
    }

    fn call(&mut self, outcome: Option<T>) {
        if let Some(callback) = self.0.take() {
            callback(outcome);
        }
    }
}

impl<T> Drop for Callback<T> {
    fn drop(&mut self) {
        self.call(None);
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(mut self, outcome: T) {
        self.call(Some(outcome));
    }
}

pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type Payload = EntryPayload<Proposal, Membership>;
/// An entry of the log. (`Entry` alone is an entry of the registry.)
pub(crate) type LogEntry = openraft::Entry<LeaderId, Payload>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;

/// A member in the membership. All fields are empty in a single-node cluster that was never given addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The peer address, `HOST:PORT`.
    pub(crate) peer_addr: String,
    /// The random number of the member's data directory. A node with another incarnation is not this member,
    /// whatever its id.
    pub(crate) incarnation: u128,
    /// True for a learner that becomes a voter when it has caught up.
    pub(crate) promotes_itself: bool,
}

impl Member {
    /// Returns true if the member keeps its state in memory, and so never returns once its process has exited.
    pub(crate) fn is_in_memory(&self) -> bool {
        is_in_memory(self.incarnation)
    }
}

/// The upper half of the incarnation of a node of a cluster with its state in memory. The lower half is random. To earlier
/// versions it is a number like any other.
pub(crate) const IN_MEMORY: u128 = (u64::from_be_bytes(*b"inmemory") as u128) << 64;

/// Returns true for the incarnation of such a node.
pub(crate) fn is_in_memory(incarnation: u128) -> bool {
    incarnation >> 64 == IN_MEMORY >> 64
}

/// The request that a log entry makes to the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Proposal {
    /// Opens a session for a node, in place of its earlier one. The session's id is the index of this entry, so
    /// an entry opens at most one session.
    OpenSession {
        /// The id of the node that will write.
        node: u64,
        /// A random number, new for each attempt to open a session, and unchanged when the proposal is sent
        /// again.
        nonce: u64,
    },
    /// Executes commands, in this order.
    Commands(Arc<[NumberedCommand]>),
    /// Assigns a node id; see [`crate::store::node_ids`].
    TakeId {
        /// The requested id. `None` requests the next free one.
        wanted: Option<u64>,
        /// The incarnation of the data directory that gets the id. `None` reserves the id.
        holder: Option<u128>,
    },
}

/// A command with its number in a session, by which the state machine recognises a repetition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NumberedCommand {
    /// The id of the session of the node that sends the command.
    pub(crate) session: u64,
    /// The command's number in the session, from 1.
    pub(crate) seq: u64,
    /// The number up to which the node has all final replies; below `seq`.
    pub(crate) acked_upto: u64,
    /// The command.
    pub(crate) command: Command,
}

/// The highest node id. Programs that read numbers as floating-point numbers represent it exactly.
pub const ID_MAX: u64 = 1 << 53;

/// Maximum length of a peer address in bytes.
pub const PEER_ADDR_LEN_MAX: usize = 300;

/// Maximum distance of a requested id above the mark, so that requests cannot use up all ids.
pub(crate) const DISTANCE_MAX: u64 = 1000;

/// Maximum number of reservations at once. A reservation ends when a node joins under it.
pub(crate) const RESERVED_COUNT_MAX: usize = 16;

/// The reason why an id is not given.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IdRefusal {
    #[error("invalid node id {0}: expected 1 to {ID_MAX}")]
    OutOfRange(u64),
    #[error("node id {0} is already reserved")]
    Reserved(u64),
    #[error("node id {0} belongs to another node; omit it to get a free one")]
    Taken(u64),
    #[error("node {0} was removed, and node ids are never reused; omit the id to get a free one")]
    Removed(u64),
    #[error(
        "node id {id} was removed or skipped, and node ids are never reused; omit it to get a free \
         one, or choose one above {mark}"
    )]
    Used { id: u64, mark: u64 },
    #[error(
        "node id {id} is too high: the highest so far is {mark}, limit {DISTANCE_MAX} above it; \
         omit it to get a free one"
    )]
    TooFar { id: u64, mark: u64 },
    #[error(
        "this data directory belongs to node {given}, not {wanted}; start it as node {given}, or \
         empty it"
    )]
    Another { given: u64, wanted: u64 },
    #[error(
        "{RESERVED_COUNT_MAX} node ids are reserved and unused, the lowest is {lowest}; start a \
         node with --node-id {lowest}, or omit the id to get a free one"
    )]
    TooManyReserved { lowest: u64 },
    #[error("no node id is left above the highest, limit {ID_MAX}; choose a free one")]
    Exhausted,
}

/// The result of applying a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The result of a blank or membership entry.
    Nothing,
    /// The id of the opened session; `None` if the node is not a member.
    Session(Option<u64>),
    /// The replies, one for each command, in the order of the commands.
    Replies(Vec<NumberedReply>),
    /// The assigned node id, or the reason for the refusal.
    Id(Result<u64, IdRefusal>),
}

/// The result of a numbered command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum NumberedReply {
    /// The command was executed, now or when it first arrived.
    Applied(Reply),
    /// The session is unknown or was replaced. The command was not executed now.
    SessionExpired,
    /// The node has acknowledged the final reply. The command was not executed now.
    Stale,
    /// Too many unacknowledged numbers precede this one. The command was not executed.
    BeyondWindow,
}

/// The leader's answer about one lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// The lease exists, and has this much time.
    Left(Duration),
    /// There is no such lease.
    Unknown,
    /// Its expiry is decided and not applied yet. The next leader may not get to know of it, so the outcome is open.
    Expiring,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OpenSession { node, .. } => write!(f, "open session of node {node}"),
            Self::Commands(list) => write!(f, "{} commands", list.len()),
            Self::TakeId { wanted, .. } => write!(f, "take node id {wanted:?}"),
        }
    }
}
