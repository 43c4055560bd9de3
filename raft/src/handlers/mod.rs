//! Dispatches the requests of other nodes to the parts of this node that answer them.
//!
//! The peer server runs before Raft does, because nodes that bootstrap or join a cluster receive requests too.
//! A request that cannot be answered yet, or no longer, gets `Unavailable`, which means that nothing was
//! changed.

pub(crate) mod comparison;
pub(crate) mod leader;
pub(crate) mod leases;
pub(crate) mod questions;
pub(crate) mod renewals;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde_bytes::ByteBuf;

use crate::codec::{self, LogIdRecord, VoteRecord};
use crate::disk_space::Disk;
use crate::environment::spawn_blocking;
use crate::handlers::comparison::{Excerpt, Inquiries};
use crate::handlers::leader::{Acknowledgement, Lead};
use crate::handlers::leases::LeaseKeeper;
use crate::handlers::questions::Questions;
use crate::leader::tracker::Leadership;
use crate::membership::Admin;
use crate::replication::network::{Network, last_log_id};
use crate::replication::snapshot_receive::Receiver;
use crate::report::Reporter;
use crate::rpc::message::{
    AppendAnswer, AppendAsk, FoundAnswer, FoundAsk, ProposeAnswer, ReadIndexAnswer, Request,
    Response, SnapshotPart, VoteAnswer, VoteAsk,
};
use crate::rpc::server::{Answer, Caller};
use crate::store::Raft;
use crate::store::log_store::LogStore;
use crate::types::{APPEND_DURATION_MAX, LogEntry, LogId, Payload, TypeConfig, Vote};

/// The longest time that an append waits for its sync. The leader has sent it again long before. At a hung disk, these
/// copies would otherwise take all places of the connection, and leave none for heartbeats and reports.
const APPEND_WAIT_MAX: Duration = Duration::from_secs(60);

/// Answers another founder's question. May block on the disk.
type AnswerFounder = dyn Fn(FoundAsk) -> FoundAnswer + Send + Sync;

/// The dispatcher of requests. See the module's documentation.
pub(crate) struct Incoming {
    answer_founder: Arc<AnswerFounder>,
    services: OnceLock<Services>,
    /// True once no request is answered any more.
    stopped: AtomicBool,
}

/// The parts that answer requests on a node that belongs to a cluster.
pub(crate) struct Services {
    pub(crate) raft: Raft,
    /// `None` on a single-node cluster.
    pub(crate) admin: Option<Arc<Admin>>,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) snapshots: Receiver,
    pub(crate) lead: Lead,
    pub(crate) leases: LeaseKeeper,
    pub(crate) questions: Questions,
    pub(crate) leadership: Leadership,
    pub(crate) log_store: LogStore,
    pub(crate) network: Network,
    pub(crate) inquiries: Inquiries,
}

impl std::fmt::Debug for Incoming {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}

impl Incoming {
    /// Creates the services of a node that is starting: before there is a cluster, other founders may ask it.
    pub(crate) fn new(
        answer_founder: impl Fn(FoundAsk) -> FoundAnswer + Send + Sync + 'static,
    ) -> Self {
        Self {
            answer_founder: Arc::new(answer_founder),
            services: OnceLock::new(),
            stopped: AtomicBool::new(false),
        }
    }

    /// Answers all requests from now on: Raft is running.
    pub(crate) fn runs(&self, services: Services) {
        // Raft starts once, so the services are set once.
        let _ = self.services.set(services);
    }

    /// Answers no request from now on.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
    }
}

impl Answer for Incoming {
    async fn answer(&self, caller: Caller, request: Request) -> Response {
        let answer = self.dispatch(caller, request).await;
        answer.unwrap_or_else(Response::Unavailable)
    }
}

impl Incoming {
    /// Returns the response, or the reason why the request is not handled.
    async fn dispatch(&self, caller: Caller, request: Request) -> Result<Response, String> {
        if self.stopped.load(Ordering::Acquire) {
            return Err("it is stopping".to_owned());
        }
        if let Request::Found(ask) = request {
            let answer = Arc::clone(&self.answer_founder);
            let answered = spawn_blocking(move || answer(ask)).await;
            return answered.map(Response::Found).map_err(text);
        }
        let services = self.services.get().ok_or("it is starting")?;
        if !caller.is_member && !matches!(request, Request::Join(_)) {
            return Err("the caller does not belong to this cluster".to_owned());
        }
        let member = caller.node_id;
        let response = services.answer(caller, request).await?;
        if let Response::Propose(
            ProposeAnswer::Replies { index, .. } | ProposeAnswer::Session { index, .. },
        )
        | Response::ReadIndex(ReadIndexAnswer::Index(index)) = &response
        {
            services.network.awaited.set(member, *index);
        }
        Ok(response)
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl Services {
    async fn answer(&self, caller: Caller, request: Request) -> Result<Response, String> {
        let raft = &self.raft;
        let admin = || self.admin.as_ref().ok_or("it runs alone");
        let report = || self.reporter.report().map_err(text);
        let acknowledgement = |vote: VoteRecord| {
            let vote = vote.into();
            caller.node_id.map(|node| Acknowledgement { node, vote })
        };
        if let Request::Snapshot(SnapshotPart::Begin {
            vote, last_log_id, ..
        }) = request
        {
            let excerpt = Excerpt {
                vote,
                committed: last_log_id,
                previous: None,
                entries: &[],
            };
            self.compare_logs(excerpt).await?;
        }
        if let Request::Vote(_) | Request::PreVote(_) | Request::TransferLeader(_) = request {
            self.network.divergence.check()?;
        }
        Ok(match request {
            Request::Append(ask) => Response::Append(self.append(ask).await?),
            Request::Vote(ask) => {
                self.leadership.rivals().vote.set();
                let request = vote_request(ask, self.log_store.promised_vote());
                let response = raft.vote(request).await.map_err(text)?;
                Response::Vote(vote_answer(&response))
            }
            Request::PreVote(ask) => {
                // A pre-vote changes nothing in Raft, so this node may refuse more than openraft does.
                let check = || match self.log_store.awaits_election() {
                    true => Err("an election is under way"),
                    false => Ok(()),
                };
                check()?;
                let asker = Vote::from(ask.vote).leader_id.node_id;
                let mut response = raft.pre_vote(vote_request(ask, None)).await.map_err(text)?;
                check()?;
                response.vote_granted &= !self.leadership.has_heard_suspect();
                if response.vote_granted {
                    self.leadership.rivals().pre_vote.set();
                    self.network.pre_votes.grant(asker);
                }
                Response::PreVote(vote_answer(&response))
            }
            Request::TransferLeader(ask) => {
                let last_log_id = ask.last_log_id.map(LogId::from);
                let request =
                    TransferLeaderRequest::new(ask.from_leader.into(), ask.to, last_log_id);
                // The leader repeats this in place of heartbeats, so that no other voter competes with a slow successor.
                if self.log_store.promised_vote().as_ref() == Some(request.from_leader()) {
                    self.leadership.heard();
                }
                let result = raft.handle_transfer_leader(request).await.map_err(text)?;
                Response::TransferLeader(result.map_err(text))
            }
            Request::Snapshot(part) => Response::Snapshot(self.snapshots.handle(part).await),
            Request::Report => Response::Report(Box::new(report()?.0)),
            Request::Conditions => Response::Conditions(Box::new(report()?)),
            Request::Join(ask) => {
                // A request with another name only asks whether there is a leader.
                if !caller.is_member
                    && ask.cluster_name == self.reporter.node.me.cluster_name
                    && let Some(reason) = self.reporter.fence.borrow().clone()
                {
                    return Err(reason);
                }
                let is_passed_on = caller.is_member && caller.incarnation != ask.incarnation;
                Response::Join(admin()?.answer_join(ask, is_passed_on).await)
            }
            Request::Change(change) => Response::Change(admin()?.answer_change(change).await?),
            Request::Disk(news) => {
                let term = raft.metrics().borrow_watched().current_term;
                Response::Disk(self.disk.heard(news, term))
            }
            Request::Propose(record) => Response::Propose(self.lead.propose(record).await),
            Request::ReadIndex => Response::ReadIndex(self.lead.read_index(None).await),
            Request::AcknowledgedReadIndex(vote) => {
                Response::ReadIndex(self.lead.read_index(acknowledgement(vote)).await)
            }
            Request::Leases(ask) => {
                let acknowledgement = ask.vote.and_then(acknowledgement);
                Response::Leases(self.leases.answer(&ask.asks, acknowledgement).await?)
            }
            Request::Question(question) => {
                let answer = self.questions.answer(question.into_vec()).await?;
                Response::Question(answer.map(ByteBuf::from))
            }
            Request::Found(_) => return Err("this is answered elsewhere".to_owned()),
        })
    }

    /// Returns true if the disk is full, and takes these entries nevertheless: expiries, and what a new leader needs
    /// before it serves reads and leases. That is its blank entry, and before it the entries that this node has
    /// already, by which the leader finds the end of its log.
    async fn pass_a_full_disk(&self, entries: &[LogEntry]) -> bool {
        if !self.disk.is_full() || !self.disk.has_room_for_expiry() {
            return false;
        }
        let is_vital =
            |entry: &&LogEntry| matches!(entry.payload, Payload::Blank) || leases::is_expiry(entry);
        let Some(id) = entries
            .iter()
            .rfind(|entry| !is_vital(entry))
            .map(|entry| entry.log_id)
        else {
            return true;
        };
        // By Raft's log matching property, it is enough to check the last entry that needs space.
        let has_it = self.raft.with_raft_state(move |raft| {
            let log = &raft.log_ids;
            log.get(id.index) == Some(id) || log.purged().is_some_and(|last| id.index <= last.index)
        });
        has_it.await.unwrap_or(false)
    }

    async fn append(&self, ask: AppendAsk) -> Result<AppendAnswer, String> {
        let len = ask.entries.iter().map(|entry| entry.len() as u64).sum();
        let entries = decode_entries(ask.prev_log_id, &ask.entries).map_err(text)?;
        let excerpt = Excerpt {
            vote: ask.vote,
            committed: ask.leader_commit,
            previous: ask.prev_log_id,
            entries: &entries,
        };
        self.compare_logs(excerpt).await?;
        // Heartbeats pass: they write nothing, and both leader and follower depend on them.
        if !entries.is_empty() && !self.pass_a_full_disk(&entries).await {
            self.disk.takes_entries(len)?;
        }
        let request = AppendEntriesRequest {
            vote: ask.vote.into(),
            prev_log_id: ask.prev_log_id.map(LogId::from),
            entries,
            leader_commit: ask.leader_commit.map(LogId::from),
        };
        // The message counts on its arrival, not when the disk has synced its entries.
        let (vote, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.last_applied.map_or(0, |id| id.index))
        };
        if request.vote >= vote {
            let committed = request.leader_commit.map_or(0, |id| id.index);
            let sync = self.log_store.syncs().present_duration();
            self.leadership
                .set_sync_duration(sync.min(APPEND_DURATION_MAX));
            self.leadership.heard_append(committed, applied);
            self.network.pre_votes.clear();
        }
        let last = last_log_id(&request);
        let appended = tokio::time::timeout(APPEND_WAIT_MAX, self.raft.append_entries(request));
        let Ok(appended) = appended.await else {
            return Ok(AppendAnswer::Stopped("its disk does not sync".to_owned()));
        };
        Ok(match appended {
            Ok(Ok(id)) if id == last => AppendAnswer::Success,
            Ok(Ok(id)) => AppendAnswer::PartialSuccess(id.as_ref().map(LogIdRecord::from)),
            Ok(Err(AppendError::Conflict { .. })) => AppendAnswer::Conflict,
            Ok(Err(AppendError::HigherVote(vote))) => AppendAnswer::HigherVote((&vote).into()),
            Err(error) => AppendAnswer::Stopped(error.to_string()),
        })
    }
}

/// Decodes the entries that follow `prev_log_id`.
fn decode_entries(
    prev_log_id: Option<LogIdRecord>,
    entries: &[ByteBuf],
) -> Result<Vec<LogEntry>, codec::CodecError> {
    let first = prev_log_id.map_or(0, |id| LogId::from(id).index + 1);
    let numbered = (first..).zip(entries);
    numbered
        .map(|(index, bytes)| codec::decode_log_entry(index, bytes))
        .collect()
}

/// `own` is this node's vote. openraft lets a transfer override the lease only if the leader of that vote ordered it, and
/// the peer protocol does not say who did. The restriction protects reads that rely on a lease, and Hearth has none.
fn vote_request(ask: VoteAsk, own: Option<Vote>) -> VoteRequest<TypeConfig> {
    VoteRequest {
        vote: ask.vote.into(),
        last_log_id: ask.last_log_id.map(LogId::from),
        leadership_transfer_from: own.filter(|_| ask.leadership_transfer),
    }
}

fn vote_answer(response: &VoteResponse<TypeConfig>) -> VoteAnswer {
    VoteAnswer {
        vote: (&response.vote).into(),
        vote_granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(LogIdRecord::from),
    }
}
