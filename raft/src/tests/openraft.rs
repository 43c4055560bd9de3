//! Tests of what Hearth assumes about openraft. `raft/README.md` says what rests on each.
//!
//! Node 1 is a bare Raft over Hearth's storage and settings. The test plays the other members.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::{Config, RaftNetworkFactory, RaftNetworkV2, ReadPolicy, ServerState};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use hearth_storage::{Location, Registry, RocksOptions, RocksStore};
use hearth_test_support::PATIENCE;

use crate::codec::{encode_vote, log_id};
use crate::config::Tuning;
use crate::replication::network::last_log_id;
use crate::roles::Roles;
use crate::store::Raft;
use crate::store::log_store::LogStore;
use crate::store::snapshot::{Snapshot, SnapshotData};
use crate::store::sole_voter::FastPath;
use crate::store::state_machine::StateMachine;
use crate::types::{
    Callback, LogEntry, LogId, Member, Membership, Payload, Proposal, TypeConfig, Vote,
};

/// A lease that ends at once, and one that outlasts any test.
const SHORT_LEASE: Duration = Duration::from_millis(60);
const LONG_LEASE: Duration = Duration::from_secs(3600);

/// Much longer than the heartbeat interval, the short lease, and openraft's timeouts of calls.
const A_WHILE: Duration = Duration::from_millis(500);

type Append = AppendEntriesRequest<TypeConfig>;
type Called<T> = Result<T, RPCError<TypeConfig>>;

/// A call of node 1 to another member. Dropping the sender makes it fail.
#[derive(Debug)]
enum Call {
    Append(Append, oneshot::Sender<AppendResult<TypeConfig>>),
    Vote(Vote, oneshot::Sender<VoteResponse<TypeConfig>>),
    PreVote(oneshot::Sender<VoteResponse<TypeConfig>>),
}

impl Call {
    /// Responds as a member that agrees. Returns the request of an append.
    fn accept(self) -> Option<Append> {
        match self {
            Self::Append(request, reply) => {
                reply.send(Ok(last_log_id(&request))).unwrap();
                return Some(request);
            }
            Self::Vote(vote, reply) => reply.send(VoteResponse::new(vote, None, true)).unwrap(),
            Self::PreVote(_) => panic!("an unexpected pre-vote"),
        }
        None
    }
}

/// Hands the calls to the test. It drops each empty append but the first of its stream, as `replication::commits` may.
#[derive(Clone)]
struct Wire {
    calls: mpsc::UnboundedSender<Call>,
    /// The commit index of the append that was dropped last.
    dropped: watch::Sender<Option<LogId>>,
}

impl Wire {
    async fn call<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Called<T> {
        let (reply, response) = oneshot::channel();
        let _ = self.calls.send(call(reply));
        let response = response.await;
        response.map_err(|error| Unreachable::new(&error).into())
    }
}

impl RaftNetworkFactory<TypeConfig> for Wire {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &Member) -> Self {
        self.clone()
    }
}

impl RaftNetworkV2<TypeConfig> for Wire {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: Append,
        _: RPCOption,
    ) -> Called<AppendResult<TypeConfig>> {
        self.call(|reply| Call::Append(request, reply)).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Called<BoxStream<'s, Called<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        let dropped = self.dropped.clone();
        let thinned = input.enumerate().filter_map(move |(number, request)| {
            let is_sent = number == 0 || !request.entries.is_empty();
            if !is_sent {
                dropped.send_replace(request.leader_commit);
            }
            ready(is_sent.then_some(request))
        });
        stream_append_sequential(self, thinned, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Called<VoteResponse<TypeConfig>> {
        self.call(|reply| Call::Vote(request.vote, reply)).await
    }

    async fn pre_vote(
        &mut self,
        _: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Called<VoteResponse<TypeConfig>> {
        self.call(Call::PreVote).await
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        panic!("an unexpected snapshot");
    }
}

struct Bare {
    raft: Raft,
    store: RocksStore,
    calls: mpsc::UnboundedReceiver<Call>,
    dropped: watch::Receiver<Option<LogId>>,
}

/// The vote of node 2 as the leader of term 1.
fn leader() -> Vote {
    Vote::new_committed(1, 2)
}

impl Bare {
    /// Starts node 1, with neither elections nor heartbeats of its own.
    async fn start(store: RocksStore, lease: Duration) -> Self {
        let tuning = Tuning {
            election_timeout: (lease, 2 * lease),
            heartbeat_interval: Duration::from_millis(10),
            ..Tuning::default()
        };
        let config = Config {
            enable_elect: false,
            enable_heartbeat: false,
            ..Config::clone(&tuning.to_openraft("test").unwrap())
        };
        let fast_path = Arc::new(FastPath::new(1));
        let log = LogStore::open(store.log(), Arc::clone(&fast_path)).unwrap();
        let registry = Registry::new(Arc::new(store.clone()));
        let state = StateMachine::open(registry, fast_path, Arc::default(), Arc::default());
        let (sender, calls) = mpsc::unbounded_channel();
        let (last_dropped, dropped) = watch::channel(None);
        let wire = Wire {
            calls: sender,
            dropped: last_dropped,
        };
        let raft = Raft::new(1, Arc::new(config), wire, log, state.unwrap()).await;
        Self {
            raft: raft.unwrap(),
            store,
            calls,
            dropped,
        }
    }

    /// Returns a follower of node 2. These two are the voters.
    async fn follower(lease: Duration) -> Self {
        let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
        let node = Self::start(store, lease).await;
        let voters = Membership::new_with_defaults(vec![[1, 2].into()], []);
        node.hears(vec![LogEntry {
            log_id: log_id(1, 2, 0),
            payload: Payload::Membership(voters),
        }])
        .await;
        node
    }

    /// Returns a leader that has committed its first entry, and has no call under way.
    async fn leader(vote_delay: Duration) -> Self {
        let mut node = Self::follower(LONG_LEASE).await;
        node.raft.trigger().elect(false).await.unwrap();
        let vote = node.next_call().await;
        sleep(vote_delay).await;
        assert!(vote.accept().is_none());
        while node.next_call().await.accept().unwrap().entries.is_empty() {}
        let written = node.write();
        while node.next_call().await.accept().unwrap().entries.is_empty() {}
        node.announces(written.await.unwrap()).await;
        node
    }

    async fn hears(&self, entries: Vec<LogEntry>) {
        let request = Append {
            vote: leader(),
            prev_log_id: None,
            entries,
            leader_commit: None,
        };
        self.raft.append_entries(request).await.unwrap().unwrap();
    }

    async fn next_call(&mut self) -> Call {
        timeout(PATIENCE, self.calls.recv()).await.unwrap().unwrap()
    }

    async fn stays_silent(&mut self) {
        let call = timeout(A_WHILE, self.calls.recv()).await;
        assert!(call.is_err(), "{call:?}");
    }

    /// Waits until the leader has announced the commit of `id` with an empty append.
    async fn announces(&mut self, id: LogId) {
        let announced = self.dropped.wait_for(|commit| *commit == Some(id));
        timeout(PATIENCE, announced).await.unwrap().unwrap();
    }

    fn write(&self) -> JoinHandle<LogId> {
        let raft = self.raft.clone();
        tokio::spawn(async move {
            let proposal = Proposal::OpenSession { node: 1, nonce: 7 };
            let (done, result) = oneshot::channel();
            let callback = Callback::new(move |outcome| drop(done.send(outcome)));
            raft.write(proposal).responder(callback).await.unwrap();
            let written = timeout(PATIENCE, result).await.unwrap().unwrap();
            written.unwrap().unwrap().log_id
        })
    }

    /// Returns the request of a candidate of term 2 whose log is up to date.
    fn candidate() -> VoteRequest<TypeConfig> {
        VoteRequest::new(Vote::new(2, 3), Some(log_id(1, 2, 0)))
    }

    async fn grants_pre_vote(&self) -> bool {
        let response = self.raft.pre_vote(Self::candidate()).await.unwrap();
        assert_eq!(response.vote, leader());
        response.vote_granted
    }

    async fn vote(&self) -> Vote {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref());
        vote.await.unwrap()
    }
}

#[tokio::test]
async fn with_its_timer_off_a_follower_campaigns_only_when_it_is_told_to() {
    let mut node = Bare::follower(SHORT_LEASE).await;
    node.raft.runtime_config().elect(true);
    assert!(matches!(node.next_call().await, Call::PreVote(_)));
    node.raft.runtime_config().elect(false);
    node.hears(Vec::new()).await;
    // Calls that began before the switch may still arrive.
    let silence = async { while timeout(A_WHILE, node.calls.recv()).await.is_ok() {} };
    timeout(PATIENCE, silence).await.expect("the timer stops");
    node.raft.trigger().elect(true).await.unwrap();
    assert!(matches!(node.next_call().await, Call::PreVote(_)));
    node.stays_silent().await;
}

#[tokio::test]
async fn a_transfer_to_nobody_ends_the_lease_and_does_nothing_else() {
    let mut node = Bare::follower(LONG_LEASE).await;
    assert!(!node.grants_pre_vote().await);
    let forget = TransferLeaderRequest::new(leader(), 0, None);
    let forgotten = node.raft.handle_transfer_leader(forget).await;
    forgotten.unwrap().unwrap();
    assert!(node.grants_pre_vote().await);
    node.stays_silent().await;
    assert_eq!(node.vote().await, leader());

    // The leader's next message does not renew the lease, which is why `has_heard_suspect` exists.
    node.hears(Vec::new()).await;
    assert!(node.grants_pre_vote().await);
}

#[tokio::test]
async fn a_transfer_in_the_name_of_the_own_leader_overrides_the_lease() {
    let node = Bare::follower(LONG_LEASE).await;
    for (leadership_transfer_from, is_granted) in [(None, false), (Some(leader()), true)] {
        let request = VoteRequest {
            leadership_transfer_from,
            ..Bare::candidate()
        };
        let response = node.raft.vote(request).await.unwrap();
        assert_eq!(response.vote_granted, is_granted);
    }
}

#[tokio::test]
async fn a_pre_vote_that_is_refused_or_fails_changes_nothing() {
    let mut node = Bare::follower(SHORT_LEASE).await;
    sleep(A_WHILE).await;
    for is_answered in [true, false] {
        node.raft.trigger().elect(true).await.unwrap();
        let Call::PreVote(reply) = node.next_call().await else {
            panic!("it campaigns without a pre-vote");
        };
        match is_answered {
            true => reply
                .send(VoteResponse::new(leader(), None, false))
                .unwrap(),
            false => drop(reply),
        }
        node.stays_silent().await;
        assert_eq!(node.vote().await, leader());
    }
}

#[tokio::test]
async fn the_next_append_carries_a_commit_whose_announcement_was_dropped() {
    let mut node = Bare::leader(Duration::ZERO).await;
    for _ in 0..3 {
        let committed = *node.dropped.borrow();
        let written = node.write();
        let request = node.next_call().await.accept().unwrap();
        assert_eq!(request.leader_commit, committed);
        node.announces(written.await.unwrap()).await;
    }
}

#[tokio::test]
async fn only_the_response_to_a_later_request_confirms_a_read_however_late_it_is() {
    let mut node = Bare::leader(Duration::ZERO).await;
    let written = node.write();
    let earlier = node.next_call().await;
    let raft = node.raft.clone();
    let read = async move { raft.get_read_linearizer(ReadPolicy::ReadIndex).await };
    let mut read = tokio::spawn(read);
    let later = node.next_call().await;
    earlier.accept();
    node.announces(written.await.unwrap()).await;
    assert!(timeout(A_WHILE, &mut read).await.is_err());
    later.accept();
    assert!(timeout(PATIENCE, read).await.unwrap().unwrap().is_ok());
}

#[tokio::test]
async fn a_late_vote_still_counts() {
    let node = Bare::leader(A_WHILE).await;
    assert_eq!(node.vote().await, Vote::new_committed(2, 1));
}

#[tokio::test]
async fn a_restarted_leader_neither_leads_nor_campaigns_at_once() {
    let Bare { raft, store, .. } = Bare::leader(Duration::ZERO).await;
    raft.shutdown().await.unwrap();
    let mut node = Bare::start(store, LONG_LEASE).await;
    assert_eq!(node.vote().await, Vote::new(2, 1));
    node.stays_silent().await;
    assert_ne!(
        node.raft.metrics().borrow_watched().state,
        ServerState::Leader
    );
}

#[tokio::test]
async fn a_node_that_forgot_the_result_of_an_election_keeps_its_promise() {
    let Bare { raft, store, .. } = Bare::follower(LONG_LEASE).await;
    raft.shutdown().await.unwrap();
    let (promise, winner) = (Vote::new(3, 2), Vote::new_committed(3, 2));
    store.log().save_vote(&encode_vote(&promise)).unwrap();
    let node = Bare::start(store, LONG_LEASE).await;
    let response = node.raft.vote(Bare::candidate()).await.unwrap();
    assert!(!response.vote_granted);
    for (vote, is_accepted) in [(leader(), false), (winner, true)] {
        let request = Append {
            vote,
            prev_log_id: Some(log_id(1, 2, 0)),
            entries: Vec::new(),
            leader_commit: None,
        };
        let response = node.raft.append_entries(request).await.unwrap();
        assert_eq!(response.is_ok(), is_accepted, "{vote}");
    }
    assert_eq!(node.vote().await, winner);
}

#[tokio::test]
async fn appends_wake_no_watcher_of_roles_but_a_new_leader_and_the_end_do() {
    let node = Bare::follower(LONG_LEASE).await;
    let mut tasks = JoinSet::new();
    let wait = node.raft.wait(Some(PATIENCE));
    wait.vote(leader(), "the vote is durable").await.unwrap();
    let mut roles = Roles::watch(&node.raft, &mut tasks);
    let settled = roles.wait_for(|it| it.leader == Some(2) && it.members.log_id().is_some());
    drop(timeout(PATIENCE, settled).await.unwrap().unwrap());

    let mut server = node.raft.server_metrics();
    for _ in 0..10 {
        drop(server.borrow_and_update());
        node.hears(Vec::new()).await;
        // If this fails, openraft's own watch has become quiet, and `Roles` can go.
        timeout(PATIENCE, server.changed()).await.unwrap().unwrap();
    }
    assert!(timeout(A_WHILE, roles.changed()).await.is_err());

    let next_leader = Append {
        vote: Vote::new_committed(2, 3),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    node.raft
        .append_entries(next_leader)
        .await
        .unwrap()
        .unwrap();
    let changed = roles.wait_for(|it| it.leader != Some(2));
    drop(timeout(PATIENCE, changed).await.unwrap().unwrap());

    node.raft.shutdown().await.unwrap();
    let ended = roles.wait_for(|_| false);
    assert!(timeout(PATIENCE, ended).await.unwrap().is_err());
}
