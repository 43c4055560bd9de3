//! A link: this node's connection for requests to one member, which is established, watched and re-established.
//!
//! A member that does not answer is given up after a while: a ping is sent at least twice a second, and a message must
//! arrive within two seconds, or longer if much was sent or is arriving. Only complete messages count, and the
//! verified head of a long message, which tells its length. Bytes that never become a message are not a sign of
//! life. If the member's operating system closes the connection, another attempt follows at once. If that
//! attempt is refused, the process has ended, and the state says so ([`LinkState::Down`] with `closed`).
//! Everything else is silence, which may also be a cut cable.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::congestion::{self, Congestion};
use super::credentials::Credentials;
use super::frame::{self, BODY_LEN_MAX, Kind, Message};
use super::handshake::{self, Greeted, HandshakeError};
use super::message::{Request, Response};
use super::outbox::Outbox;
use super::read_timeout::ReadTimeout;
use super::receipts::Receipts;
use super::refusal::Refusal;
use super::seal::{Opener, Sealer, Seals};
use super::socket::{Connection, Sockets};
use super::{CallError, LinkState};
use crate::codec;
use crate::time::Backoff;

/// Maximum number of requests that wait to be written.
const QUEUE_LEN: usize = 256;

/// The timeouts and intervals of a link.
#[derive(Debug, Clone)]
pub(crate) struct Timing {
    /// Timeout of each step of connecting, after the host name is resolved.
    pub(crate) connect: Duration,
    /// Timeout of the handshake, which takes three round trips.
    pub(crate) greeting: Duration,
    /// Interval of pings.
    pub(crate) ping: Duration,
    /// The longest time without a sign of life.
    pub(crate) silence: Duration,
    /// The longest time that a message being sent may make no progress. An operating system accepts more of it
    /// only when a third of its send buffer, which may hold megabytes, is free again.
    pub(crate) standstill: Duration,
    /// The first and the longest pause between two attempts to connect.
    pub(crate) retry: (Duration, Duration),
    /// Pause between two attempts after the peer's process has ended, and the time for which that pause is
    /// used: the process may be restarted at once.
    pub(crate) retry_ended: (Duration, Duration),
}

impl Default for Timing {
    fn default() -> Self {
        let millis = Duration::from_millis;
        Self {
            connect: millis(1000),
            greeting: millis(3000),
            ping: millis(500),
            silence: millis(2000),
            standstill: millis(10_000),
            retry: (millis(20), millis(1000)),
            retry_ended: (millis(50), millis(2000)),
        }
    }
}

/// Interval at which the same reason for having no connection is logged again, whatever the peer says.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Number of attempts right after a connection was closed, to find out whether the process has ended. (An
/// operating system that ends a process may close its connections a moment before its listener.)
const CLOSED_ATTEMPTS: u32 = 10;
const CLOSED_ATTEMPT_DELAY: Duration = Duration::from_millis(2);

/// The time that a member has to show that the proposals of this node have reached it.
const RECALL_TIMEOUT: Duration = Duration::from_millis(250);

/// A link to a member. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Link {
    addr: String,
    queue: mpsc::Sender<Outgoing>,
    next_id: AtomicU64,
    state: watch::Receiver<LinkState>,
    hurry: Arc<Notify>,
    /// Ends the present connection.
    reset: Arc<Notify>,
    pending: Arc<Mutex<Pending>>,
    task: AbortHandle,
}

/// A request that waits to be written.
#[derive(Debug)]
struct Outgoing {
    id: u64,
    message: Message,
    reply: Reply,
    /// True if it carries entries, commands or a snapshot.
    is_bulk: bool,
}

/// Takes the response, or `None` for the answer to a ping.
type Reply = oneshot::Sender<Result<Option<Response>, CallError>>;

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Link {
    /// Starts a task that connects to member `to` at `addr`, and keeps trying until the link is dropped.
    pub(crate) fn start(
        to: u64,
        addr: String,
        sockets: Arc<dyn Sockets>,
        credentials: Credentials,
        timing: Timing,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_LEN);
        let (state_sender, state) = watch::channel(LinkState::Connecting);
        let hurry = Arc::new(Notify::new());
        let reset = Arc::new(Notify::new());
        let pending = Arc::default();
        let attempts = Attempts {
            backoff: Backoff::new(timing.retry),
            was_closed: false,
            closed_attempts: 0,
            ended_at: None,
            was_there: false,
            is_missed: false,
            unproved: None,
        };
        let runner = Runner {
            to,
            addr: addr.clone(),
            sockets,
            credentials,
            timing,
            waiting,
            state: state_sender,
            hurry: Arc::clone(&hurry),
            reset: Arc::clone(&reset),
            pending: Arc::clone(&pending),
            attempts,
        };
        let task = tokio::spawn(runner.run()).abort_handle();
        Self {
            addr,
            queue,
            next_id: AtomicU64::new(1),
            state,
            hurry,
            reset,
            pending,
            task,
        }
    }

    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    pub(crate) fn state(&self) -> watch::Receiver<LinkState> {
        self.state.clone()
    }

    /// Makes the link retry at once if it is waiting.
    pub(crate) fn hurry(&self) {
        if *self.state.borrow() != LinkState::Up {
            self.hurry.notify_one();
        }
    }

    /// Sends a request. See [`super::Peers::call`].
    pub(crate) async fn call(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let encode = |id| {
            if matches!(request, Request::Propose(_)) {
                self.pending.lock().last_proposal = Some(id);
            }
            Message::new(Kind::Request, id, request.len_hint(), |out| {
                codec::encode_message(request, out);
            })
        };
        let is_bulk = match request {
            Request::Append(ask) => !ask.entries.is_empty(),
            other => matches!(other, Request::Snapshot(_) | Request::Propose(_)),
        };
        let response = self.exchange(encode, timeout, is_bulk).await?;
        response.ok_or_else(|| CallError::Lost("it answered a ping instead".to_owned()))
    }

    /// Sends a ping. See [`super::Peers::ping`].
    pub(crate) async fn ping(&self, timeout: Duration) -> bool {
        let encode = |id| Ok(Message::empty(Kind::Ping, id));
        self.exchange(encode, timeout, false).await.is_ok()
    }

    /// See [`super::Peers::recall_proposals`].
    pub(crate) async fn recall_proposals(&self) {
        let has_proposal = || self.pending.lock().last_proposal.is_some();
        // The ping follows the proposals on the connection.
        if !has_proposal() || self.ping(RECALL_TIMEOUT).await || !has_proposal() {
            return;
        }
        let mut state = self.state();
        state.mark_unchanged();
        self.reset.notify_waiters();
        // The state changes when the connection is closed.
        let _ = tokio::time::timeout(RECALL_TIMEOUT, state.changed()).await;
    }

    /// Returns the bytes of long requests that have arrived in one go, if some did within `age`.
    pub(crate) fn received_len(&self, age: Duration) -> Option<u64> {
        self.pending.lock().receipts.len_within(age)
    }

    /// See [`super::Peers::spacing`].
    pub(crate) fn spacing(&self) -> Option<Duration> {
        let is_up = *self.state.borrow() == LinkState::Up;
        let congestion = &self.pending.lock().congestion;
        (is_up && !congestion.is_silent()).then(|| congestion.spacing())
    }

    /// Sends the message that `encode` makes for an id, and waits for the answer with that id. If `is_bulk`, the timeout
    /// begins again while receipts arrive: a second copy would only wait behind the first.
    async fn exchange(
        &self,
        encode: impl FnOnce(u64) -> io::Result<Message>,
        timeout: Duration,
        is_bulk: bool,
    ) -> Result<Option<Response>, CallError> {
        match &*self.state.borrow() {
            LinkState::Up => {}
            state => return Err(CallError::Unreachable(state.to_string())),
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let message = encode(id).map_err(|error| CallError::Unreachable(error.to_string()))?;
        let (reply, mut answer) = oneshot::channel();
        let outgoing = Outgoing {
            id,
            message,
            reply,
            is_bulk,
        };
        let deadline = Instant::now() + timeout;
        match tokio::time::timeout_at(deadline, self.queue.send(outgoing)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(CallError::Unreachable("this node is stopping".to_owned())),
            Err(_) => {
                let text = format!("the queue of {QUEUE_LEN} requests was full for {timeout:?}");
                return Err(CallError::Unreachable(text));
            }
        }
        let mut answered = tokio::time::timeout_at(deadline, &mut answer).await;
        while answered.is_err() && is_bulk && self.received_len(timeout).is_some() {
            answered = tokio::time::timeout(timeout, &mut answer).await;
        }
        match answered {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(CallError::Lost("the connection was closed".to_owned())),
            // The entry in `pending` is removed by the late response, or with the connection.
            Err(_) => Err(CallError::TimedOut(timeout)),
        }
    }
}

/// The task behind a [`Link`].
struct Runner {
    to: u64,
    addr: String,
    sockets: Arc<dyn Sockets>,
    credentials: Credentials,
    timing: Timing,
    waiting: mpsc::Receiver<Outgoing>,
    state: watch::Sender<LinkState>,
    hurry: Arc<Notify>,
    reset: Arc<Notify>,
    pending: Arc<Mutex<Pending>>,
    attempts: Attempts,
}

/// The outcomes of the attempts so far, which decide when the next one follows and what is logged.
struct Attempts {
    backoff: Backoff,
    /// True if the peer's operating system closed the last connection, and has refused all attempts since.
    was_closed: bool,
    /// Number of attempts left that follow a close at once.
    closed_attempts: u32,
    /// The time at which the peer's process was found to have ended.
    ended_at: Option<Instant>,
    /// True if the member was connected once: operators want to know that it has gone.
    was_there: bool,
    /// True once they know, so that its return is logged too.
    is_missed: bool,
    /// The last refusal without a proof that was logged.
    unproved: Option<(&'static str, Instant)>,
}

/// The state that the reader and the writer of a connection share.
#[derive(Debug, Default)]
struct Pending {
    /// Requests that were written and not answered yet.
    replies: HashMap<u64, Reply>,
    /// The id of the last proposal, until it is answered or its connection ends.
    last_proposal: Option<u64>,
    /// Number of pings since the last message arrived. Pings are counted, not time: if this node itself was
    /// stalled, the peer is not to blame.
    unheard_pings: u32,
    /// Bytes that were written since the last message arrived.
    unheard_len: usize,
    /// The part of `unheard_len` that was written before the first of `unheard_pings`. The answer to that ping
    /// follows the answers to these bytes; bytes that were written later do not delay it.
    asked_len: usize,
    /// Length in bytes of the message that is arriving.
    coming_len: usize,
    receipts: Receipts,
    congestion: Congestion,
    /// True if the last message was a receipt. On a full link, one lost packet delays the next by seconds.
    is_busy: bool,
}

impl Pending {
    /// Records that a message has arrived, or the head of a message of `coming_len` bytes.
    fn hear(&mut self, coming_len: usize) {
        self.unheard_pings = 0;
        self.unheard_len = 0;
        self.coming_len = coming_len;
        self.is_busy = false;
    }

    /// Records that request `id` has its response, and returns the channel of its caller.
    fn take_reply(&mut self, id: u64) -> Option<Reply> {
        self.last_proposal.take_if(|last| *last == id);
        self.replies.remove(&id)
    }

    /// Records that another ping is due. Returns the duration of the silence if it is too long.
    fn overdue(&mut self, timing: &Timing) -> Option<Duration> {
        if self.unheard_pings == 0 {
            self.asked_len = self.unheard_len;
        }
        let extra = frame::time_for(self.asked_len.saturating_add(self.coming_len));
        let silence = timing.ping * self.unheard_pings;
        self.unheard_pings = self.unheard_pings.saturating_add(1);
        let limit = if self.is_busy {
            timing.standstill
        } else {
            timing.silence
        };
        (silence >= limit + extra).then_some(silence)
    }
}

/// Returns an error as a part of a sentence. A system error is in lower case, and without its number.
fn reason_of(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => hearth_net::system_text(error).to_lowercase(),
        None => error.to_string(),
    }
}

impl Runner {
    async fn run(mut self) {
        loop {
            let pause = match self.connect().await {
                Ok((stream, seals)) => self.connected(stream, seals).await,
                Err(HandshakeError::Io(error)) => Some(self.failed(&error)),
                Err(error) => Some(self.refused(error)),
            };
            if let Some(pause) = pause {
                self.wait(pause).await;
            }
        }
    }

    /// Uses a connection until it ends. Returns the pause before the next attempt; `None` if the peer's operating
    /// system has closed the connection.
    async fn connected(&mut self, stream: Connection, seals: Seals) -> Option<Duration> {
        let (node, addr) = (self.to, self.addr.clone());
        self.attempts.backoff.reset();
        self.attempts.ended_at = None;
        self.attempts.was_there = true;
        self.set(LinkState::Up);
        if std::mem::take(&mut self.attempts.is_missed) {
            tracing::warn!(node, addr, "reconnected");
        } else {
            tracing::info!(node, addr, "connected");
        }
        let error = self.serve(stream, seals).await;
        tracing::info!(node, addr, %error, "connection ended");
        self.down(
            false,
            format!("the connection ended: {}", reason_of(&error)),
        );
        let was_closed = is_close(&error);
        self.attempts.was_closed = was_closed;
        self.attempts.closed_attempts = if was_closed { CLOSED_ATTEMPTS } else { 0 };
        (!was_closed).then(|| self.attempts.backoff.next())
    }

    /// Records that there is no connection because of a refusal, and returns the pause before the next attempt.
    fn refused(&mut self, error: HandshakeError) -> Duration {
        self.attempts.was_closed = false;
        self.attempts.closed_attempts = 0;
        match error {
            HandshakeError::Refused(refusal) => self.rejected(refusal, false),
            HandshakeError::RefusedByPeer(refusal) => self.rejected(refusal, true),
            HandshakeError::Unproved { why, said } => {
                // An unproved peer can send any text, and a different one each time, so the log is limited by
                // time.
                let logged = self.attempts.unproved;
                if logged.is_none_or(|(known, at)| known != why || at.elapsed() >= LOG_INTERVAL) {
                    self.attempts.unproved = Some((why, Instant::now()));
                    tracing::warn!(
                        node = self.to,
                        addr = self.addr,
                        reason = why,
                        said,
                        "cannot connect to a member"
                    );
                }
                self.down(false, why.to_owned());
            }
            error => {
                self.down(false, error.to_string());
                return self.attempts.backoff.next();
            }
        }
        self.attempts.backoff.slow_down();
        self.attempts.backoff.next()
    }

    fn rejected(&self, refusal: Refusal, by_peer: bool) {
        let reason = refusal.text.clone();
        if self.set(LinkState::Rejected { refusal, by_peer }) {
            tracing::warn!(
                node = self.to,
                addr = self.addr,
                reason,
                "cannot connect to a member"
            );
        }
    }

    /// Records that an attempt has failed, and returns the pause before the next one.
    fn failed(&mut self, error: &io::Error) -> Duration {
        let (node, addr) = (self.to, &self.addr);
        let refused = error.kind() == io::ErrorKind::ConnectionRefused;
        if !refused && self.attempts.closed_attempts > 0 && is_close(error) {
            self.attempts.closed_attempts -= 1;
            return CLOSED_ATTEMPT_DELAY;
        }
        self.attempts.closed_attempts = 0;
        // A refused connection alone may be a node that was never there.
        self.attempts.was_closed &= refused;
        let has_ended = self.attempts.was_closed;
        let is_new = self.down(has_ended, reason_of(error));
        if is_new && self.attempts.was_there && !self.attempts.is_missed {
            self.attempts.is_missed = true;
            tracing::warn!(node, addr, %error, has_ended, "lost the connection to a member");
        } else if is_new {
            tracing::info!(node, addr, %error, has_ended, "cannot connect to a member");
        }
        let (pause, for_long) = self.timing.retry_ended;
        let ended_at = &mut self.attempts.ended_at;
        if has_ended && ended_at.get_or_insert_with(Instant::now).elapsed() < for_long {
            return pause;
        }
        self.attempts.backoff.next()
    }

    fn down(&self, closed: bool, reason: String) -> bool {
        self.set(LinkState::Down { closed, reason })
    }

    /// Sets the state. Returns true if it has changed.
    fn set(&self, state: LinkState) -> bool {
        self.state.send_if_modified(|known| {
            let news = *known != state;
            *known = state;
            news
        })
    }

    /// Waits for `pause`, or until [`Link::hurry`], and refuses requests meanwhile.
    async fn wait(&mut self, pause: Duration) {
        let hurry = Arc::clone(&self.hurry);
        let waited = async {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = hurry.notified() => {}
            }
        };
        self.refuse_until(waited).await;
    }

    /// Refuses requests until `until` resolves.
    async fn refuse_until<T>(&mut self, until: impl Future<Output = T>) -> T {
        tokio::pin!(until);
        loop {
            tokio::select! {
                result = &mut until => return result,
                outgoing = self.waiting.recv() => match outgoing {
                    Some(outgoing) => self.refuse(outgoing),
                    // The link was dropped, and this task is about to be aborted.
                    None => return std::future::pending().await,
                },
            }
        }
    }

    fn refuse(&self, outgoing: Outgoing) {
        let reason = match &*self.state.borrow() {
            LinkState::Up => "not connected".to_owned(),
            state => state.to_string(),
        };
        // A caller that gave up has dropped its receiver.
        let _ = outgoing.reply.send(Err(CallError::Unreachable(reason)));
    }

    async fn connect(&mut self) -> Result<(Connection, Seals), HandshakeError> {
        let (to, addr) = (self.to, self.addr.clone());
        let sockets = Arc::clone(&self.sockets);
        let (credentials, timing) = (self.credentials.clone(), self.timing.clone());
        let connected = async move {
            let (stream, greeted) =
                connect_to_member(&*sockets, &addr, &credentials, to, &timing).await?;
            Ok((stream, greeted.seals))
        };
        self.refuse_until(connected).await
    }

    /// Sends requests and receives responses until the connection ends. Returns the reason.
    async fn serve(&mut self, stream: Connection, seals: Seals) -> io::Error {
        let (reader, writer) = stream.into_inner();
        let pending = Arc::clone(&self.pending);
        pending.lock().hear(0);
        pending.lock().congestion = Congestion::default();
        let reader = read_responses(reader, seals.opener, Arc::clone(&pending));
        let mut reading = JoinSet::new();
        reading.spawn(reader);
        let writer = ReadTimeout::new(writer, self.timing.standstill);
        let reset = Arc::clone(&self.reset);
        let error = tokio::select! {
            error = self.write_requests(writer, seals.sealer) => error,
            Some(end) = reading.join_next() => end.unwrap_or_else(io::Error::other),
            () = reset.notified() => {
                io::Error::new(io::ErrorKind::TimedOut, "a proposal has not arrived in time")
            }
        };
        // The socket is closed with its last half.
        reading.shutdown().await;
        pending.lock().last_proposal = None;
        let lost = std::mem::take(&mut pending.lock().replies);
        for reply in lost.into_values() {
            let text = format!("the connection ended: {error}");
            let _ = reply.send(Err(CallError::Lost(text)));
        }
        error
    }

    async fn write_requests(
        &mut self,
        mut writer: impl AsyncWrite + Unpin,
        sealer: Sealer,
    ) -> io::Error {
        let mut batch: Vec<Outgoing> = Vec::new();
        let mut out = Outbox::new(sealer);
        // The first ping is timed, so that the first requests know the round trip.
        let is_timed = self.pending.lock().congestion.begin_ping();
        let mut first_id = is_timed.then_some(congestion::PING_ID);
        let mut ping = tokio::time::interval(self.timing.ping);
        ping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = ping.tick() => {
                    if let Some(silence) = self.pending.lock().overdue(&self.timing) {
                        let text = format!("no message for {silence:.1?}");
                        return io::Error::new(io::ErrorKind::TimedOut, text);
                    }
                    out.push(Message::empty(Kind::Ping, first_id.take().unwrap_or(0)));
                }
                count = self.waiting.recv_many(&mut batch, 64) => {
                    if count == 0 {
                        return io::Error::other("this node is stopping");
                    }
                    let mut pending = self.pending.lock();
                    for outgoing in batch.drain(..) {
                        if !outgoing.reply.is_closed() {
                            let overlaps = outgoing.is_bulk && !pending.replies.is_empty();
                            if overlaps && pending.congestion.begin_ping() {
                                out.push(Message::empty(Kind::Ping, congestion::PING_ID));
                            }
                            pending.replies.insert(outgoing.id, outgoing.reply);
                            out.push(outgoing.message);
                        }
                    }
                }
            }
            let len = out.len();
            let began = Instant::now();
            while let Err(error) = out.write_to(&mut writer).await {
                let received = self
                    .pending
                    .lock()
                    .receipts
                    .len_within(self.timing.standstill);
                // The buffer of the operating system may only be slow to empty.
                if error.kind() != io::ErrorKind::TimedOut || received.is_none() {
                    return error;
                }
                tokio::time::sleep(self.timing.ping).await;
            }
            let mut pending = self.pending.lock();
            pending.unheard_len = pending.unheard_len.saturating_add(len);
            // During such a long write no ping could be sent, but the peer accepted bytes all the time.
            if began.elapsed() > self.timing.ping {
                pending.unheard_pings = 0;
            }
        }
    }
}

async fn read_responses(
    reader: impl AsyncRead + Unpin,
    mut opener: Opener,
    pending: Arc<Mutex<Pending>>,
) -> io::Error {
    let mut reader = BufReader::with_capacity(64 << 10, reader);
    loop {
        let head = match opener.head(&mut reader, BODY_LEN_MAX).await {
            Ok(Some(head)) => head,
            Ok(None) => return io::ErrorKind::UnexpectedEof.into(),
            Err(error) => return error,
        };
        pending.lock().hear(head.body_len());
        let frame = match opener.body(&mut reader, head).await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        pending.lock().hear(0);
        match frame.kind {
            Kind::Pong if frame.id == congestion::PING_ID => pending.lock().congestion.end_ping(),
            Kind::Pong => {
                let mut pending = pending.lock();
                pending.is_busy = pending.receipts.note(frame.id);
                if let Some(reply) = pending.replies.remove(&frame.id) {
                    let _ = reply.send(Ok(None));
                }
            }
            Kind::Response => {
                let Some(reply) = pending.lock().take_reply(frame.id) else {
                    continue;
                };
                let response = match codec::decode_message("a response", &frame.body) {
                    Ok(response) => response,
                    Err(error) => return error.into(),
                };
                let _ = reply.send(Ok(Some(response)));
            }
            other => {
                let text = format!("received {other:?}, expected a response");
                return io::Error::new(io::ErrorKind::InvalidData, text);
            }
        }
    }
}

/// Returns true if the peer's operating system ended the connection.
fn is_close(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionRefused
    )
}

/// Connects to member `to` at `addr`, and performs the handshake.
pub(super) async fn connect_to_member(
    sockets: &dyn Sockets,
    addr: &str,
    credentials: &Credentials,
    to: u64,
    timing: &Timing,
) -> Result<(Connection, Greeted), HandshakeError> {
    let (stream, greeted) = connect(sockets, addr, credentials, Some(to), timing).await?;
    if greeted.peer.node_id != Some(to) || !credentials.is_member(&greeted.peer) {
        let text = "the node at this address has not joined the cluster yet";
        return Err(io::Error::other(text).into());
    }
    Ok((stream, greeted))
}

/// Connects to `addr` and performs the handshake. The peer must be node `wanted`, if that is given. If it refuses the first
/// key and there is a fallback, that is proved on another connection.
async fn connect(
    sockets: &dyn Sockets,
    addr: &str,
    credentials: &Credentials,
    wanted: Option<u64>,
    timing: &Timing,
) -> Result<(Connection, Greeted), HandshakeError> {
    let mut stream = sockets.connect_within(addr, timing.connect).await?;
    let greeted = in_time(timing, handshake::call(&mut stream, credentials, wanted)).await?;
    Ok((stream, greeted))
}

async fn in_time<T>(
    timing: &Timing,
    greeting: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    match tokio::time::timeout(timing.greeting, greeting).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
    }
}

/// Sends one request on a connection of its own to the node at `addr`. For nodes that have no cluster yet.
///
/// # Errors
/// [`HandshakeError`]: also if there is no response within `timeout` after the handshake.
pub(crate) async fn ask(
    addr: &str,
    sockets: &dyn Sockets,
    credentials: &Credentials,
    request: &Request,
    timing: &Timing,
    timeout: Duration,
) -> Result<Response, HandshakeError> {
    let (stream, greeted) = connect(sockets, addr, credentials, None, timing).await?;
    let exchange = async {
        let message = Message::new(Kind::Request, 1, request.len_hint(), |out| {
            codec::encode_message(request, out);
        })?;
        let (reader, mut writer) = stream.into_inner();
        let Seals { sealer, mut opener } = greeted.seals;
        let mut out = Outbox::new(sealer);
        out.push(message);
        out.write_to(&mut writer).await?;
        let mut reader = BufReader::new(reader);
        match opener.read(&mut reader, BODY_LEN_MAX, timeout).await? {
            Some(frame) if frame.kind == Kind::Response => {
                Ok(codec::decode_message("a response", &frame.body).map_err(io::Error::from)?)
            }
            Some(_) => Err(io::Error::from(io::ErrorKind::InvalidData).into()),
            None => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        }
    };
    match tokio::time::timeout(timeout, exchange).await {
        Ok(result) => result,
        Err(_) => {
            let text = format!("no answer within {timeout:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, text).into())
        }
    }
}
