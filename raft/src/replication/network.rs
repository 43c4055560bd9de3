//! openraft's network: RPCs to other nodes, sent through [`Peers`].
//!
//! An RPC that cannot be sent fails with [`Unreachable`], as openraft expects. A pre-vote that no peer has
//! answered is therefore never granted (openraft's own default would grant it).

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{BoxStream, Stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde_bytes::ByteBuf;
use tokio::time::Instant;

use crate::codec::{self, LogIdRecord};
use crate::divergence::Divergence;
use crate::replication::commits::Awaited;
use crate::replication::portion::{self, Portion};
use crate::replication::reversions::Reversions;
use crate::replication::rivals::PreVotes;
use crate::replication::snapshot_send::Outgoing;
use crate::rpc::message::{
    AppendAnswer, AppendAsk, PreVoteAsk, Rpc, TransferAsk, VoteAnswer, VoteAsk,
};
use crate::rpc::{CallError, Peers};
use crate::store::log_store::LogStore;
use crate::store::snapshot::{Snapshot, SnapshotData};
use crate::types::{APPEND_DURATION_MAX, LogEntry, LogId, Member, TypeConfig, Vote};

/// Pause before the next RPC to an unreachable member. It can be short: the link knows whether there is a
/// connection, and refuses at once while there is none.
const BACKOFF: Duration = Duration::from_millis(50);

/// The pause grows up to this factor while a member refuses what it is sent, as with a full disk.
const BACKOFF_FACTOR_MAX: u32 = 40;

/// Creates the RPC clients that openraft uses.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    peers: Peers,
    snapshots: Outgoing,
    reversions: Reversions,
    log_store: LogStore,
    pub(crate) awaited: Awaited,
    pub(crate) pre_votes: PreVotes,
    pub(crate) divergence: Divergence,
}

impl Network {
    /// Returns the network over `peers`, which sends snapshots through `snapshots`.
    pub(crate) fn new(
        peers: Peers,
        snapshots: Outgoing,
        reversions: Reversions,
        log_store: LogStore,
    ) -> Self {
        Self {
            peers,
            snapshots,
            reversions,
            log_store,
            awaited: Awaited::default(),
            pre_votes: PreVotes::default(),
            divergence: Divergence::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &Member) -> Client {
        Client {
            target,
            network: self.clone(),
            sends_heartbeats: false,
            portion: Portion::default(),
            next_heartbeat: Instant::now(),
            refusal_count: Arc::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Client {
        Client {
            sends_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

/// openraft's RPC client for one member.
#[derive(Debug)]
pub(crate) struct Client {
    target: u64,
    network: Network,
    sends_heartbeats: bool,
    portion: Portion,
    /// The earliest time of the next heartbeat to a learner.
    next_heartbeat: Instant,
    /// The number of requests in a row that the member has refused.
    refusal_count: Arc<AtomicU32>,
}

type Called<T> = Result<T, RPCError<TypeConfig>>;

impl Client {
    async fn call<R: Rpc>(&self, request: R, timeout: Duration) -> Called<R::Answer> {
        if self.network.divergence.0.initialized() {
            return Err(self.unreachable("a node that has diverged asks for no votes"));
        }
        let called = self.network.peers.call(self.target, request, timeout).await;
        match called {
            Err(CallError::Unavailable(_)) => self.refusal_count.fetch_add(1, Ordering::Relaxed),
            _ => self.refusal_count.swap(0, Ordering::Relaxed),
        };
        called.map_err(|error| match error {
            CallError::Unavailable(reason) | CallError::Unreachable(reason) => {
                self.unreachable(&reason)
            }
            error => RPCError::Network(NetworkError::from_string(error.to_string())),
        })
    }

    /// Sends entries or a heartbeat, and notes what the answer shows about the member's log.
    async fn append(&self, request: AppendAsk, timeout: Duration) -> Called<AppendAnswer> {
        let index = |id: LogIdRecord| LogId::from(id).index;
        let (id, term) = (self.target, Vote::from(request.vote).leader_id.term);
        let (prev, count) = (request.prev_log_id.map(index), request.entries.len() as u64);
        let committed = request.leader_commit.map(index);
        let must_have = self.network.reversions.must_have(id, term, committed);
        let answer = self.call(request, timeout).await?;
        match (&answer, prev) {
            (AppendAnswer::Success, _) if count > 0 => {
                let last = prev.map_or(count - 1, |prev| prev + count);
                self.network.reversions.confirmed(id, term, last);
            }
            (AppendAnswer::Conflict, Some(prev)) if Some(prev) <= must_have => {
                self.network.reversions.lost(id, prev);
            }
            _ => {}
        }
        Ok(answer)
    }

    /// Sends `len` bytes of entries between two pings. These need no sync, so their answers are as far apart as the
    /// entries have occupied the link.
    async fn append_measured(&mut self, request: AppendAsk, len: usize) -> Called<AppendAnswer> {
        let (peers, target, began) = (&self.network.peers, self.target, Instant::now());
        let ping = || async move {
            peers.ping(target, APPEND_DURATION_MAX).await;
            Instant::now()
        };
        let append = self.append(request, APPEND_DURATION_MAX);
        let (before, answer, after) = tokio::join!(biased; ping(), append, ping());
        let total = began.elapsed();
        // A ping that has timed out tells only that the link is slow.
        let is_late = after - began >= APPEND_DURATION_MAX;
        let busy = if is_late { total } else { after - before };
        self.portion.learn(len, busy, total);
        answer
    }

    /// Returns the timeout of a request that takes a round trip, and as long again for a sync.
    fn vote_timeout(&self, option: &RPCOption) -> Duration {
        option
            .hard_ttl()
            .max(2 * self.network.peers.round_trip_max())
    }

    fn unreachable(&self, reason: &str) -> RPCError<TypeConfig> {
        Unreachable::from_string(format!("node {}: {reason}", self.target)).into()
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Called<AppendResult<TypeConfig>> {
        // Each read round asks all members, although a learner's answer counts for nothing. openraft merges the
        // heartbeats that wait meanwhile, and warns of one that takes a whole interval.
        if self.sends_heartbeats && !self.network.peers.votes(self.target) {
            if Instant::now() < self.next_heartbeat {
                tokio::time::sleep_until(self.next_heartbeat).await;
            }
            self.next_heartbeat = Instant::now() + option.hard_ttl() * 3 / 4;
        }
        // The next heartbeat waits for this one.
        let timeout = match self.sends_heartbeats {
            true => option.hard_ttl().max(self.network.peers.round_trip_max()),
            false => APPEND_DURATION_MAX,
        };
        let (mut entries, mut len) = (Vec::new(), 0);
        // Only a backlog is cut. Clients wait for the other entries, and each part would cost them a sync.
        let is_backlog = |entry: &LogEntry| Some(entry.log_id) <= rpc.leader_commit;
        let has_backlog = rpc.entries.first().is_some_and(is_backlog);
        for entry in &rpc.entries {
            let (may_wait, entry) = (is_backlog(entry), codec::encode_log_entry(entry));
            if may_wait && len + entry.len() > self.portion.0 && len >= portion::LEN_MIN {
                break;
            }
            len += entry.len();
            entries.push(ByteBuf::from(entry));
        }
        // openraft sends the rest when it hears of the partial success.
        rpc.entries.truncate(entries.len());
        let request = AppendAsk {
            vote: (&rpc.vote).into(),
            prev_log_id: rpc.prev_log_id.as_ref().map(LogIdRecord::from),
            entries,
            leader_commit: rpc.leader_commit.as_ref().map(LogIdRecord::from),
        };
        let (prev, last) = (rpc.prev_log_id, last_log_id(&rpc));
        drop(rpc);
        let answer = match !has_backlog || len < portion::LEN_MIN {
            true => self.append(request, timeout).await,
            false => Box::pin(self.append_measured(request, len)).await,
        };
        if let Err(RPCError::Unreachable(_)) = answer {
            // It may return over another link.
            self.portion = Portion::default();
        }
        match answer? {
            AppendAnswer::Success => Ok(Ok(last)),
            AppendAnswer::PartialSuccess(id) => Ok(Ok(id.map(LogId::from))),
            AppendAnswer::Conflict => match prev {
                Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
                None => Err(self.unreachable("it reports a conflict with the start of the log")),
            },
            AppendAnswer::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
            AppendAnswer::Stopped(reason) => Err(self.unreachable(&reason)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Called<BoxStream<'s, Called<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let input: BoxStream<'static, _> = match self.sends_heartbeats {
            true => Box::pin(input),
            false => Box::pin(self.network.awaited.thin(self.target, input)),
        };
        stream_append_sequential(self, input, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Called<VoteResponse<TypeConfig>> {
        // The voter may first have to sync its vote for another candidate.
        let timeout = self.vote_timeout(&option).max(APPEND_DURATION_MAX);
        let answer = self.call(ask(&rpc), timeout).await?;
        Ok(vote_response(answer))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Called<VoteResponse<TypeConfig>> {
        // openraft's timer runs out during a slow sync of this node's vote. A voter with a fast disk would grant this.
        if self.network.log_store.awaits_election() {
            return Err(self.unreachable("it is not asked while an election is under way"));
        }
        let Network {
            peers, pre_votes, ..
        } = &self.network;
        let (began, timeout) = (Instant::now(), self.vote_timeout(&option));
        let mut answer = self.call(PreVoteAsk(ask(&rpc)), timeout).await?;
        let rivals = pre_votes
            .rivals()
            .into_iter()
            .filter(|id| answer.vote_granted && *id != self.target);
        let rivals =
            join_all(rivals.map(|id| peers.call(id, PreVoteAsk(ask(&rpc)), timeout))).await;
        answer.vote_granted &= !rivals
            .iter()
            .any(|it| matches!(it, Err(CallError::Unavailable(_))))
            && !pre_votes.has_higher(rpc.vote.leader_id.node_id, began);
        Ok(vote_response(answer))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.network
            .snapshots
            .send(&self.network.peers, self.target, vote, snapshot, cancel)
            .await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Called<TransferLeaderResponse<TypeConfig>> {
        let request = TransferAsk {
            from_leader: req.from_leader().into(),
            to: *req.to_node_id(),
            last_log_id: req.last_log_id().map(LogIdRecord::from),
        };
        if let Err(reason) = self.call(request, self.vote_timeout(&option)).await? {
            // The request was delivered, and all that openraft does with a refusal is to log it.
            tracing::info!(node = self.target, reason, "the member refused leadership");
        }
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        let count = Arc::clone(&self.refusal_count);
        let pause = move || BACKOFF * count.load(Ordering::Relaxed).clamp(1, BACKOFF_FACTOR_MAX);
        Some(Backoff::new(std::iter::repeat_with(pause)))
    }
}

/// Returns the id up to which a successful response to `request` confirms the log.
pub(crate) fn last_log_id(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    let last = request.entries.last().map(|entry| entry.log_id);
    last.or(request.prev_log_id)
}

fn ask(rpc: &VoteRequest<TypeConfig>) -> VoteAsk {
    VoteAsk {
        vote: (&rpc.vote).into(),
        last_log_id: rpc.last_log_id.as_ref().map(LogIdRecord::from),
        leadership_transfer: rpc.leadership_transfer_from.is_some(),
    }
}

fn vote_response(answer: VoteAnswer) -> VoteResponse<TypeConfig> {
    let mut response = VoteResponse::new(
        Vote::from(answer.vote),
        answer.last_log_id.map(LogId::from),
        answer.vote_granted,
    );
    // The field is public and must hold what the peer sent.
    response.vote_granted = answer.vote_granted;
    response
}
