//! openraft's network: RPCs to other nodes, sent through [`Peers`].
//!
//! An RPC that cannot be sent fails with [`Unreachable`], as openraft expects. A pre-vote that no peer has
//! answered is therefore never granted (openraft's own default would grant it).

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::time::Instant;

use crate::codec::LogIdRecord;
use crate::divergence::Divergence;
use crate::replication::commits::Awaited;
use crate::replication::pipeline::{Append, Appended, Pipeline, Receiver};
use crate::replication::portion::Portion;
use crate::replication::reversions::Reversions;
use crate::replication::rivals::PreVotes;
use crate::replication::snapshot_send::Outgoing;
use crate::rpc::message::{AppendAnswer, PreVoteAsk, Rpc, TransferAsk, VoteAnswer, VoteAsk};
use crate::rpc::{CallError, Peers, congestion};
use crate::store::log_store::LogStore;
use crate::store::snapshot::{Snapshot, SnapshotData};
use crate::types::{APPEND_DURATION_MAX, LogId, Member, TypeConfig, Vote};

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
            peer: Peer {
                target,
                network: self.clone(),
                refusal_count: Arc::default(),
            },
            sends_heartbeats: false,
            pipeline: Pipeline::default(),
            next_heartbeat: Instant::now(),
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
    peer: Peer,
    sends_heartbeats: bool,
    pipeline: Pipeline,
    /// The earliest time of the next heartbeat to a learner.
    next_heartbeat: Instant,
}

/// The calls to one member, which may overlap.
#[derive(Debug)]
struct Peer {
    target: u64,
    network: Network,
    /// The number of requests in a row that the member has refused.
    refusal_count: Arc<AtomicU32>,
}

pub(super) type Called<T> = Result<T, RPCError<TypeConfig>>;

impl Peer {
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

impl Receiver for Peer {
    /// Sends entries or a heartbeat, and notes what the answer shows about the member's log.
    async fn append(&self, Append { ask, last, .. }: Append, timeout: Duration) -> Appended {
        let (id, term) = (self.target, Vote::from(ask.vote).leader_id.term);
        let (prev, reversions) = (ask.prev_log_id.map(LogId::from), &self.network.reversions);
        let committed = ask.leader_commit.map(|id| LogId::from(id).index);
        let must_have = reversions.must_have(id, term, committed);
        match self.call(ask, timeout).await? {
            AppendAnswer::Success => {
                if let Some(last) = last.filter(|_| last != prev) {
                    reversions.confirmed(id, term, last.index);
                }
                Ok(Ok(last))
            }
            AppendAnswer::PartialSuccess(id) => Ok(Ok(id.map(LogId::from))),
            AppendAnswer::Conflict => {
                let Some(log_id) = prev else {
                    return Err(self.unreachable("it reports a conflict with the start of the log"));
                };
                if Some(log_id.index) <= must_have {
                    reversions.lost(id, log_id.index);
                }
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            AppendAnswer::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
            AppendAnswer::Stopped(reason) => Err(self.unreachable(&reason)),
        }
    }

    fn spacing(&self) -> Duration {
        let spacing = self.network.peers.spacing(self.target);
        spacing.unwrap_or(congestion::SPACING_MAX)
    }

    async fn ping(&self, timeout: Duration) -> bool {
        self.network.peers.ping(self.target, timeout).await
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Appended {
        // Each read round asks all members, although a learner's answer counts for nothing. openraft merges the
        // heartbeats that wait meanwhile, and warns of one that takes a whole interval.
        if self.sends_heartbeats && !self.peer.network.peers.votes(self.peer.target) {
            if Instant::now() < self.next_heartbeat {
                tokio::time::sleep_until(self.next_heartbeat).await;
            }
            self.next_heartbeat = Instant::now() + option.hard_ttl() * 3 / 4;
        }
        // The next heartbeat waits for this one.
        let timeout = match self.sends_heartbeats {
            true => option
                .hard_ttl()
                .max(self.peer.network.peers.round_trip_max()),
            false => APPEND_DURATION_MAX,
        };
        let append = Append::new(rpc, Portion::default());
        self.peer.append(append, timeout).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Called<BoxStream<'s, Appended>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.sends_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let requests = self.peer.network.awaited.thin(self.peer.target, input);
        let responses = self.pipeline.run(&self.peer, requests.boxed());
        Box::pin(std::future::ready(Ok(responses)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Called<VoteResponse<TypeConfig>> {
        // The voter may first have to sync its vote for another candidate.
        let timeout = self.peer.vote_timeout(&option).max(APPEND_DURATION_MAX);
        let answer = self.peer.call(ask(&rpc), timeout).await?;
        Ok(vote_response(answer))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Called<VoteResponse<TypeConfig>> {
        // openraft's timer runs out during a slow sync of this node's vote. A voter with a fast disk would grant this.
        if self.peer.network.log_store.awaits_election() {
            return Err(self
                .peer
                .unreachable("it is not asked while an election is under way"));
        }
        let Network {
            peers, pre_votes, ..
        } = &self.peer.network;
        let (began, timeout) = (Instant::now(), self.peer.vote_timeout(&option));
        let mut answer = self.peer.call(PreVoteAsk(ask(&rpc)), timeout).await?;
        let rivals = pre_votes
            .rivals()
            .into_iter()
            .filter(|id| answer.vote_granted && *id != self.peer.target);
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
        self.peer
            .network
            .snapshots
            .send(
                &self.peer.network.peers,
                self.peer.target,
                vote,
                snapshot,
                cancel,
            )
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
        if let Err(reason) = self
            .peer
            .call(request, self.peer.vote_timeout(&option))
            .await?
        {
            // The request was delivered, and all that openraft does with a refusal is to log it.
            tracing::info!(
                node = self.peer.target,
                reason,
                "the member refused leadership"
            );
        }
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        let count = Arc::clone(&self.peer.refusal_count);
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
