//! The appends to one member, of which several are in flight at once.
//!
//! An append does not wait for the response to the one before. So overlapping writes take one round trip each, and a
//! member with a slow disk learns of entries and commits while it syncs. The member starts the requests of a connection
//! in order, and its disk syncs all that have arrived together.
//!
//! Any response but a full success ends the stream. The appends behind it are forgotten, and openraft begins a new stream
//! after the last entry that was confirmed.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, OptionFuture};
use futures::stream::{self, BoxStream, FuturesOrdered, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use serde_bytes::ByteBuf;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until};

use crate::codec::{self, LogIdRecord};
use crate::replication::network::{Called, last_log_id};
use crate::replication::portion::{self, Portion};
use crate::rpc::message::AppendAsk;
use crate::types::{APPEND_DURATION_MAX, LogEntry, LogId, TypeConfig};
use crate::window::{Sent, Window};

/// The appends in flight: half of the requests that a member answers at once.
const COUNT_MAX: usize = 128;

/// The number of them that are sent without a pause.
const BURST_COUNT: usize = 16;

/// The bytes in flight from which no further append is sent.
const LEN_MAX: usize = 4 << 20;

type Request = AppendEntriesRequest<TypeConfig>;
pub(super) type Appended = Called<AppendResult<TypeConfig>>;

/// The calls to a member. Each is sent when it is first polled.
pub(super) trait Receiver: Sync {
    fn append(&self, append: Append, timeout: Duration) -> impl Future<Output = Appended> + Send;

    /// Returns true if a ping is answered.
    fn ping(&self, timeout: Duration) -> impl Future<Output = bool> + Send;

    /// Returns the distance that the link needs between appends.
    fn spacing(&self) -> Duration;
}

/// A request as it is sent.
pub(super) struct Append {
    pub(super) ask: AppendAsk,
    /// The id that a success confirms.
    pub(super) last: Option<LogId>,
    /// The bytes of its entries.
    len: usize,
}

impl Append {
    /// Encodes `request`, but no more of a backlog than `portion`. Clients wait for the other entries, and each part
    /// would cost them a sync.
    pub(super) fn new(mut request: Request, portion: Portion) -> Self {
        let (mut entries, mut len) = (Vec::new(), 0);
        let is_backlog = |entry: &LogEntry| Some(entry.log_id) <= request.leader_commit;
        for entry in &request.entries {
            let (may_wait, entry) = (is_backlog(entry), codec::encode_log_entry(entry));
            if may_wait && len + entry.len() > portion.0 && len >= portion::LEN_MIN {
                break;
            }
            len += entry.len();
            entries.push(ByteBuf::from(entry));
        }
        request.entries.truncate(entries.len());
        let ask = AppendAsk {
            vote: (&request.vote).into(),
            prev_log_id: request.prev_log_id.as_ref().map(LogIdRecord::from),
            entries,
            leader_commit: request.leader_commit.as_ref().map(LogIdRecord::from),
        };
        let last = last_log_id(&request);
        Self { ask, last, len }
    }
}

/// What is known about a member from one stream to the next.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    portion: Portion,
    /// True after a failure. The next append then goes alone, so that retries do not pile up at the member.
    is_probing: bool,
}

/// The end of an append.
struct Answered {
    sent: Sent,
    response: Appended,
    is_whole: bool,
    measured: Option<portion::Measurement>,
}

impl Pipeline {
    /// Sends `requests` to `member`, and returns the responses in their order.
    pub(super) fn run<'a>(
        &'a mut self,
        member: &'a impl Receiver,
        requests: BoxStream<'a, Request>,
    ) -> BoxStream<'a, Appended> {
        let flow = Flow {
            known: self,
            member,
            requests: Some(requests),
            window: Window::new(BURST_COUNT, COUNT_MAX),
            calls: FuturesOrdered::new(),
            link_len: 0,
            arrival: None,
        };
        let responses = stream::unfold(Some(Box::new(flow)), |flow| async {
            let mut flow = flow?;
            let answered = flow.next_answer().await?;
            flow.learn(&answered);
            Some((answered.response, answered.is_whole.then_some(flow)))
        });
        responses.boxed()
    }
}

/// One stream of appends.
struct Flow<'a, R> {
    known: &'a mut Pipeline,
    member: &'a R,
    /// `None` once no further request may be sent.
    requests: Option<BoxStream<'a, Request>>,
    window: Window,
    calls: FuturesOrdered<BoxFuture<'a, Answered>>,
    /// The bytes in flight that are not known to have arrived. Heartbeats wait behind them, so the [`Portion`] limits them.
    link_len: usize,
    /// A ping behind the last append, if that has reached the limit. It shows the arrival without waiting for a sync.
    arrival: Option<BoxFuture<'a, bool>>,
}

impl<R: Receiver> Flow<'_, R> {
    /// Sends what the window allows, until the oldest append ends. Returns `None` if none is left.
    async fn next_answer(&mut self) -> Option<Answered> {
        loop {
            let len_max = if self.known.is_probing { 0 } else { LEN_MAX };
            let (now, is_link_full) = (Instant::now(), self.is_link_full());
            let next_request = async {
                let opens_at = self.window.opens_at(now, len_max, self.member.spacing())?;
                if opens_at > now {
                    sleep_until(opens_at).await;
                }
                Some(self.requests.as_mut()?.next().await)
            };
            tokio::select! {
                biased;
                Some(answered) = self.calls.next() => return Some(answered),
                Some(has_arrived) = OptionFuture::from(self.arrival.as_mut()) => {
                    self.arrival = None;
                    if has_arrived {
                        self.link_len = 0;
                    }
                }
                Some(request) = next_request, if !is_link_full => match request {
                    Some(request) => self.send(request),
                    None => self.requests = None,
                },
                else => return None,
            }
        }
    }

    const fn is_link_full(&self) -> bool {
        self.link_len >= self.known.portion.0
    }

    fn send(&mut self, request: Request) {
        let last = last_log_id(&request);
        let append = Append::new(request, self.known.portion);
        if append.last != last {
            // openraft sends the rest when it hears of the partial success.
            self.requests = None;
        }
        let is_alone = self.window.is_empty();
        let sent = self.window.add(append.len);
        self.link_len += append.len;
        // A call that had to yield before it is sent could be overtaken.
        let call = unconstrained(call(self.member, append, sent, is_alone));
        self.calls.push_back(call.boxed());
        let ping = || self.member.ping(APPEND_DURATION_MAX).boxed();
        self.arrival = self.is_link_full().then(ping);
    }

    fn learn(&mut self, answered: &Answered) {
        self.window.remove(answered.sent);
        self.link_len = self.link_len.min(self.window.len());
        self.known.is_probing = !answered.is_whole;
        if let Err(RPCError::Unreachable(_)) = answered.response {
            // It may return over another link.
            self.known.portion = Portion::default();
        } else if let Some(measured) = answered.measured {
            self.known.portion.learn(measured);
        }
    }
}

/// Sends an append. `is_alone` is true if no other is in flight.
async fn call(member: &impl Receiver, append: Append, sent: Sent, is_alone: bool) -> Answered {
    // The sync of the others may have to end before its own begins.
    let timeout = APPEND_DURATION_MAX * if is_alone { 1 } else { 2 };
    let last = append.last;
    let (response, measured) = if append.len < portion::LEN_MIN {
        (member.append(append, timeout).await, None)
    } else {
        let (response, measured) = Box::pin(measure(member, append, timeout, is_alone)).await;
        (response, Some(measured))
    };
    Answered {
        sent,
        is_whole: matches!(response, Ok(Ok(id)) if id == last),
        response,
        measured,
    }
}

/// Sends an append between two pings. These need no sync, so their answers are as far apart as the entries have occupied
/// the link.
async fn measure(
    member: &impl Receiver,
    append: Append,
    timeout: Duration,
    is_alone: bool,
) -> (Appended, portion::Measurement) {
    let (began, len) = (Instant::now(), append.len);
    let ping = || async {
        member.ping(timeout).await;
        Instant::now()
    };
    let (before, response, after) =
        tokio::join!(biased; ping(), member.append(append, timeout), ping());
    let (busy, idle) = match is_alone {
        // A ping that has timed out tells only that the link is slow.
        _ if after - began >= timeout => (began.elapsed(), Duration::ZERO),
        // The link was not idle while the first ping waited behind other appends.
        false => (after - before, after.elapsed()),
        true => (after - before, before - began + after.elapsed()),
    };
    let measured = portion::Measurement { len, busy, idle };
    (response, measured)
}

#[cfg(test)]
#[path = "pipeline_test.rs"]
mod tests;
