//! The connection of one client: its handshake, then frames in and frames out until one side ends it.
//!
//! Everything that has arrived is handled before anything is written, so that pipelined calls cost one write.
//! Calls run one after the other, as in Pyro. An idle connection owns no buffer.

mod handshake;
pub(super) mod listener;
mod measure;
pub(super) mod places;
mod reason;
mod reply;
mod socket;
mod waiting;
mod wire_log;

use std::cell::RefCell;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hearth_wire::frame::FrameDecoder;
use hearth_wire::{
    Call, DecodeError, Dialect, Exception, Family, Frame, Limits, MessageType, PyroClass,
    Serializer, Value,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until, timeout, timeout_at};

use self::handshake::Greeting;
use self::measure::{Measure, result_of};
use self::places::Place;
use self::reason::Reason;
use self::reply::{Next, Reply};
use self::socket::{Socket, attended};
use crate::logging::drops::Cause;
use crate::metrics::{CallResult, Dropped, Refused};
use crate::pyro::Front;
use crate::pyro::budget::{Share, unread_answers};
use crate::pyro::objects::dispatch;
use crate::pyro::objects::listing::{Items, Later, Made};
use crate::pyro::objects::outcome::Outcome;
use crate::pyro::objects::python;
use crate::pyro::objects::streams::Opened;
use crate::service::{Caller, Peer, Presence, ServiceError, Via};

/// The longest time that the node waits for a client's next call once it stops. A client that stays idle for
/// this long is unlikely to call just as the connection closes.
const PARTING: Duration = Duration::from_millis(200);

/// Maximum number of bytes of one read.
const READ_LEN_MAX: usize = 64 << 10;
/// Number of unwritten bytes of replies that are written before the next call runs.
const WRITE_LEN: usize = 128 << 10;
/// Maximum length of a payload, in bytes, that is decoded on a reactor thread. Calls with a larger payload run
/// few at a time.
const INLINE_PAYLOAD_LEN_MAX: usize = 64 << 10;
/// Maximum number of bytes of names, URIs and tags of a list that is made without the permit for large lists.
const MIDDLE_LIST_LEN_MAX: usize = 4 << 20;
/// Number of calls with a large payload that run at the same time; the same number of batches may run besides.
pub(super) const LARGE_CALL_COUNT_MAX: usize = 1;
/// The lowest rate, in bytes a second, at which a client must read a large reply.
const SLOWEST_CLIENT_RATE: usize = 128 << 10;
/// The time after which a client that reads too slowly is dropped if the memory for answers is used up.
const UNREAD_PATIENCE_MIN: Duration = Duration::from_secs(3);
/// Interval at which the progress of a slow reader is checked.
const UNREAD_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time that the remaining bytes of a client are read and discarded after the last reply, so that
/// the client reads this reply before the reset that unread bytes cause.
const LINGER: Duration = Duration::from_millis(500);
/// Maximum number of bytes that are read and discarded.
const LINGER_LEN_MAX: usize = 256 << 10;
/// The annotation that names the object and method of a keep-serialized call.
const BLOB_INFO: [u8; 4] = *b"BLBI";

thread_local! {
    /// Buffer of every read on this thread. The decoder copies the bytes before the read returns.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_LEN_MAX]);
}

/// The reason why a connection ended.
#[derive(Debug)]
pub(super) enum End {
    /// The client closed it, or the network failed.
    PeerClosed,
    /// The node stops.
    Stopping,
    /// The client sent nothing for [`idle_timeout`](crate::pyro::FrontConfig::idle_timeout).
    Idle,
    /// The socket failed.
    Io(io::Error),
    /// It was dropped. The client may not have been told why.
    Dropped(Reason),
    /// The client's handshake was refused, with the reason.
    Refused(Reason),
    /// There was no slot for it. The client was told so if its first message came in time.
    NoPlace(Reason),
    /// Its address connects too often. The client was told so if its first message came in time.
    TooOften,
    /// It had been idle for longest when another client needed its slot.
    GaveWay,
    /// A panic, which is a bug of the server. Other connections continue.
    Panicked,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PeerClosed => f.write_str("closed by the client"),
            Self::Stopping => f.write_str("the node stops"),
            Self::Idle => f.write_str("idle for too long"),
            Self::Io(error) => error.fmt(f),
            Self::Dropped(reason) | Self::Refused(reason) | Self::NoPlace(reason) => reason.fmt(f),
            Self::TooOften => f.write_str("too many new connections from this address"),
            Self::GaveWay => f.write_str("longest idle, closed for a new client"),
            Self::Panicked => f.write_str("a panic"),
        }
    }
}

/// Returns the end of a connection whose client exceeds a deadline.
type Late = fn(&Connection) -> End;

/// The connection of a client and the state of its protocol.
pub(super) struct Connection {
    front: Arc<Front>,
    /// `None` for a client that is turned away.
    place: Option<Place>,
    socket: Socket,
    caller: Caller,
    /// A clone of the caller's.
    presence: Presence,
    decoder: FrameDecoder,
    /// Replies that are not yet written.
    out: Vec<u8>,
    /// Memory of the message that is received or handled.
    request: Share,
    /// Memory of the answers in `out`.
    answer: Share,
    /// `None` until the client opens a stream.
    streams: Option<Box<Opened>>,
    is_greeted: bool,
    /// The time when the connection was accepted, or when the message that has partly arrived began.
    waiting_since: Option<Instant>,
    /// The time until which the client may begin another call; set once the node stops.
    parting: Option<Instant>,
    /// The time of the last read with data; kept only if there is an idle timeout.
    heard: Option<Instant>,
    /// Fires at or before the next deadline, and is moved when it fires. A busy connection therefore never
    /// touches the timer wheel.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    pub(super) fn new(front: Arc<Front>, socket: Socket, peer: Peer, place: Option<Place>) -> Self {
        let config = &front.config;
        let mut decoder = FrameDecoder::new(config.clients.limits, config.clients.hmac_key.clone());
        decoder.accept(&[MessageType::Connect]);
        let caller = Caller::new(peer, Via::Pyro4, false);
        Self {
            request: front.requests.share(),
            answer: front.answers.share(),
            presence: caller.presence().clone(),
            caller,
            place,
            socket: socket.with_tls(front.config.clients.tls.as_ref()),
            front,
            decoder,
            out: Vec::new(),
            streams: None,
            is_greeted: false,
            waiting_since: Some(Instant::now()),
            parting: None,
            heard: None,
            timer: None,
        }
    }

    /// Serves the client until the connection ends or `stopping` resolves. Calls that had arrived completely by
    /// then are answered, and so is the next call if it arrives within [`PARTING`]. The reply to that call and
    /// the end of the connection arrive together, so that a client that checks for the end before it calls
    /// again never loses a call.
    pub(super) async fn serve(
        mut self,
        mut stopping: Pin<&mut (impl Future<Output = ()> + Send)>,
    ) -> End {
        loop {
            // A client that has just completed its handshake is about to call.
            let may_leave = self.parting.is_some() && self.is_greeted;
            let outcome = self.handle_all().await;
            let has_last_word = outcome.is_err() && !self.out.is_empty();
            let is_last = may_leave && outcome.is_ok() && !self.out.is_empty();
            if is_last {
                self.socket.hold_back();
            }
            let flushed = self.flush().await;
            match (outcome, flushed) {
                (Ok(()), Ok(())) if is_last => {
                    self.linger().await;
                    return End::Stopping;
                }
                (Ok(()), Ok(())) => {}
                (Err(end), Ok(())) => {
                    if has_last_word {
                        self.linger().await;
                    }
                    return end;
                }
                (Err(end), Err(_)) | (Ok(()), Err(end)) => return end,
            }
            if let Some(place) = &self.place {
                place.rest();
            }
            if let Err(end) = self.fill(stopping.as_mut()).await {
                return end;
            }
        }
    }

    /// Reads the first message and refuses the client with `text`.
    pub(super) async fn turn_away(mut self, text: &str) {
        let limits = Limits {
            message_len_max: READ_LEN_MAX,
            ..self.front.config.clients.limits
        };
        self.decoder = FrameDecoder::new(limits, self.front.config.clients.hmac_key.clone());
        let deadline = Instant::now() + self.front.config.clients.header_timeout.min(2 * LINGER);
        let first = async {
            loop {
                self.recognise();
                match self.decoder.next_frame() {
                    Ok(Some(frame)) => return Some(handshake::refusal(&frame, false, text)),
                    Ok(None) => self.fill(pin!(std::future::pending())).await.ok()?,
                    Err(error) => return error.refusal(),
                }
            }
        };
        if let Ok(Some(refusal)) = timeout_at(deadline, first).await {
            self.append(&refusal);
            if self.flush().await.is_ok() {
                self.linger().await;
            }
        }
    }

    /// Takes the client's certificate, and lets its first message come without a signature if the service would listen to it
    /// anyway. Otherwise nothing of an unsigned message is looked at.
    fn recognise(&mut self) {
        self.caller.show_certificate(self.socket.client_names());
        if self.front.service.gate().is_welcome(&self.caller) {
            self.decoder.make_key_optional();
        }
    }

    /// Handles every message that has arrived completely.
    async fn handle_all(&mut self) -> Result<(), End> {
        if !self.is_greeted {
            self.recognise();
        }
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => {
                    self.handle(frame).await?;
                    self.request.clear();
                }
                Ok(None) => break,
                Err(error) => self.handle_undecodable(error)?,
            }
            if self.out.len() >= WRITE_LEN {
                self.flush().await?;
            }
        }
        self.waiting_since = match self.waiting_since {
            since if !self.is_greeted => since,
            _ if !self.decoder.is_mid_frame() => None,
            None => Some(Instant::now()),
            since => since,
        };
        Ok(())
    }

    async fn handle(&mut self, frame: Frame) -> Result<(), End> {
        if self.front.config.clients.log_wire {
            wire_log::received(self.caller.peer(), &frame);
        }
        if self.place.as_ref().is_some_and(|place| !place.begin()) {
            return Err(End::GaveWay);
        }
        // The decompressed payload may be larger than the bytes that were received.
        self.request.clear();
        if !self.request.grow(frame.payload.len()) {
            return Err(too_much());
        }
        if self.is_greeted {
            self.waiting_since = None;
        }
        match frame.kind {
            MessageType::Invoke | MessageType::Ping
                if self.is_greeted
                    && let Err(exception) = frame.check_correlation_id() =>
            {
                self.raise(&frame, exception)
            }
            MessageType::Invoke if self.is_greeted => self.invoke(frame).await,
            MessageType::Ping if self.is_greeted => {
                self.ping(&frame);
                Ok(())
            }
            MessageType::Connect if !self.is_greeted => self.greet(&frame),
            other => Err(End::Dropped(format!("unexpected message {other:?}").into())),
        }
    }

    /// Handles bytes that cannot be decoded. If they are the first message, the client is refused with the
    /// reason, provided that Pyro refuses such a message. A Pyro4 call whose payload cannot be decompressed is
    /// answered with an exception. Anything else ends the connection.
    fn handle_undecodable(&mut self, error: DecodeError) -> Result<(), End> {
        if !self.is_greeted {
            return Err(match error.refusal() {
                Some(refusal) => {
                    self.append(&refusal);
                    End::Refused(Reason::from(&error))
                }
                None => End::Dropped(Reason::from(&error)),
            });
        }
        match error {
            DecodeError::Inflate {
                frame,
                error: cause,
            } if frame.family == Family::Pyro4 => {
                let checked = frame.check_correlation_id();
                self.raise(
                    &frame,
                    checked.err().unwrap_or_else(|| cause.to_exception()),
                )
            }
            other => Err(End::Dropped(Reason::from(&other))),
        }
    }

    fn greet(&mut self, frame: &Frame) -> Result<(), End> {
        if frame.family == Family::Pyro4 && self.decoder.has_key() {
            self.caller.show_key();
        }
        let is_welcome = self.front.service.gate().is_welcome(&self.caller);
        match handshake::greet(&self.front.config, frame, is_welcome) {
            Greeting::Welcome(welcome) => {
                self.append(&welcome);
                self.is_greeted = true;
                self.waiting_since = None;
                self.timer = None;
                self.decoder
                    .accept(&[MessageType::Invoke, MessageType::Ping]);
                Ok(())
            }
            Greeting::Refused(refusal, reason) => {
                self.append(&refusal);
                Err(End::Refused(reason))
            }
            Greeting::Ignored(reason) => Err(End::Dropped(reason)),
        }
    }

    /// Answers `frame` with an exception, without decoding its payload.
    fn raise(&mut self, frame: &Frame, exception: Exception) -> Result<(), End> {
        let front = &self.front;
        let Some(dialect) = handshake::dialect(&front.config, frame) else {
            return self.refuse_serializer(frame);
        };
        let reply = reply_to(frame, dialect, self.decoder.has_key());
        close(answer(front, &reply, Err(exception), &mut self.out))
    }

    fn ping(&mut self, frame: &Frame) {
        let mut pong = Frame::new(
            frame.family,
            MessageType::Ping,
            frame.seq,
            frame.serializer_id,
            b"pong".to_vec(),
        );
        pong.correlation_id = Some(reply::correlation_id(frame.correlation_id));
        self.append(&pong);
    }

    async fn invoke(&mut self, frame: Frame) -> Result<(), End> {
        let front = &self.front;
        let Some(dialect) = handshake::dialect(&front.config, &frame) else {
            return self.refuse_serializer(&frame);
        };
        let mut reply = reply_to(&frame, dialect, self.decoder.has_key());
        let result = {
            // Pinning the future here avoids a second copy of it in this future.
            let work = pin!(run(front, &mut self.caller, &mut reply, frame));
            attended(&self.socket, &self.presence, work).await
        };
        let result = match result {
            Ok(Outcome::Now(value)) => Ok(value),
            Ok(Outcome::Large(value, memory)) => {
                return Box::pin(self.write_large(reply, value, memory)).await;
            }
            Ok(Outcome::Later(later)) => {
                return Box::pin(self.write_list(reply, later)).await;
            }
            Ok(Outcome::Waiting(waiting)) => return Box::pin(self.wait(reply, waiting)).await,
            Ok(Outcome::Stream(stream)) => return self.open_stream(&reply, *stream),
            Err(exception) => Err(exception),
        };
        self.write_result(&reply, result)
    }

    fn write_result(&mut self, reply: &Reply, result: Result<Value, Exception>) -> Result<(), End> {
        let before = self.out.len();
        let next = answer(&self.front, reply, result, &mut self.out);
        // An exception may repeat a long argument. It is in memory now, so it is counted even if it overdraws
        // the budget.
        self.answer.grow(self.out.len() - before);
        close(next)
    }

    /// Makes and encodes a list, or another large result, off the reactor threads. A list that exceeds
    /// [`MIDDLE_LIST_LEN_MAX`] is made again with the permit for large lists. There is one for all connections,
    /// because a list takes a multiple of its bytes while it is made.
    async fn write_list(&mut self, reply: Reply, later: Later) -> Result<(), End> {
        let front = Arc::clone(&self.front);
        let (turns, list_len_max) = (later.listing.turns(), later.listing.len_max());
        let (reply, later) = (Arc::new(reply), Arc::new(later));
        let make = |len_max| {
            let (front, reply, later) =
                (Arc::clone(&front), Arc::clone(&reply), Arc::clone(&later));
            move |presence: &Presence| match later.make_within(len_max, presence) {
                Err(ServiceError::ListTooLong { .. }) if len_max < list_len_max => None,
                Ok(Made::Dict(items)) => Some(encode_dict(&front, &reply, items)),
                Ok(Made::Value(value)) => Some(encode(&front, &reply, Ok(value))),
                Err(error) => Some(encode(&front, &reply, Err(error.into()))),
            }
        };
        {
            let _place = turns.answer_place().await;
            if !self.answers_have_room().await {
                return self.refuse_large_answer(&reply);
            }
            let work = Box::pin(turns.run(&self.presence, make(MIDDLE_LIST_LEN_MAX)));
            if let Some((bytes, next)) = attended(&self.socket, &self.presence, work).await {
                return self.take_answer(bytes, next);
            }
        }
        let _place = front.large_lists.acquire().await;
        if !self.answers_have_room().await {
            return self.refuse_large_answer(&reply);
        }
        let work = Box::pin(turns.run(&self.presence, make(list_len_max)));
        match attended(&self.socket, &self.presence, work).await {
            Some((bytes, next)) => self.take_answer(bytes, next),
            None => Err(End::PeerClosed),
        }
    }

    /// Encodes a large result off the reactor threads. The result counts among the answers until it is encoded.
    /// Therefore it does not wait for room: the answers that wait for room would wait for it.
    async fn write_large(&mut self, reply: Reply, value: Value, memory: Share) -> Result<(), End> {
        let front = Arc::clone(&self.front);
        let known = Arc::clone(&front);
        let work = move |_: &Presence| {
            let encoded = encode(&known, &reply, Ok(value));
            drop(memory);
            encoded
        };
        let work = Box::pin(front.service.long_work().run(&self.presence, work));
        let (bytes, next) = attended(&self.socket, &self.presence, work).await;
        self.take_answer(bytes, next)
    }

    async fn answers_have_room(&self) -> bool {
        let front = &self.front;
        Box::pin(front.answers.has_room(front.config.clients.call_timeout)).await
    }

    fn refuse_large_answer(&mut self, reply: &Reply) -> Result<(), End> {
        let busy = Err(unread_answers());
        close(answer(&self.front, reply, busy, &mut self.out))
    }

    /// Takes over an encoded answer that is to be written.
    fn take_answer(&mut self, bytes: Vec<u8>, next: Next) -> Result<(), End> {
        if self.presence.is_gone() {
            return Err(End::PeerClosed);
        }
        // The answer is in memory now, so it is counted even if it overdraws the budget. The next one has to
        // wait.
        self.answer.grow(bytes.len());
        if self.out.is_empty() {
            self.out = bytes;
        } else {
            self.out.extend_from_slice(&bytes);
        }
        close(next)
    }

    /// Ends the connection of a client whose call uses a serializer that is not accepted. A Pyro4 client gets
    /// the reason first, in that serializer, if it exists.
    fn refuse_serializer(&mut self, frame: &Frame) -> Result<(), End> {
        let (family, id) = (frame.family, frame.serializer_id);
        if family == Family::Pyro4
            && let Some(serializer) = Serializer::from_id(id, family)
        {
            let front = &self.front;
            let dialect = handshake::answering(&front.config, frame, serializer);
            let reply = reply_to(frame, dialect, self.decoder.has_key());
            let text = handshake::not_accepted_text(id);
            let exception = Exception::pyro(PyroClass::SerializeError, text);
            let _ = answer(front, &reply, Err(exception), &mut self.out);
        }
        Err(End::Dropped(handshake::not_accepted_reason(frame)))
    }

    fn append(&mut self, frame: &Frame) {
        let may_compress = frame.kind != MessageType::Ping;
        let options = reply::options(&self.front.config, may_compress, self.decoder.has_key());
        if let Err(error) = frame.encode(&options, &mut self.out) {
            // No frame that is appended here comes near the limits of a frame.
            tracing::error!(%error, kind = ?frame.kind, "cannot encode a message");
        }
    }

    /// Writes all replies. A client that does not read them delays no other client and is dropped after a
    /// while.
    async fn flush(&mut self) -> Result<(), End> {
        if self.out.is_empty() {
            return Ok(());
        }
        // The buffer is freed when this returns: the pause between two calls of most clients is longer than an
        // allocation takes.
        let out = std::mem::take(&mut self.out);
        if self.front.config.clients.log_wire {
            wire_log::sent(self.caller.peer(), &out);
        }
        let written_len = match self.socket.try_write(&out) {
            Ok(len) if len == out.len() && self.socket.is_flushed() => {
                self.answer.clear();
                return Ok(());
            }
            Ok(len) => len,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return Err(ended(error)),
        };
        Box::pin(self.flush_slowly(out, written_len)).await
    }

    async fn flush_slowly(&mut self, out: Vec<u8>, written_len: usize) -> Result<(), End> {
        let mut rest = out.get(written_len..).unwrap_or_default();
        let len = rest.len();
        let patience = self.front.config.send_timeout
            + Duration::from_secs((len / SLOWEST_CLIENT_RATE) as u64);
        let began = Instant::now();
        while !rest.is_empty() {
            match timeout(UNREAD_LOOK_INTERVAL, self.socket.write(rest)).await {
                Ok(Ok(0)) => return Err(End::PeerClosed),
                Ok(Ok(written_len)) => rest = rest.get(written_len..).unwrap_or_default(),
                Ok(Err(error)) => return Err(ended(error)),
                Err(_) => {}
            }
            let waited = began.elapsed();
            let due_len = SLOWEST_CLIENT_RATE.saturating_mul(waited.as_secs() as usize);
            let is_slow = waited > UNREAD_PATIENCE_MIN && len - rest.len() < due_len;
            // While other answers wait for room, a client that hardly reads must not keep its memory.
            let gives_way = is_slow && self.front.answers.is_spent();
            if !rest.is_empty() && (waited > patience || gives_way) {
                let unread = format!(
                    "it left {} bytes of replies unread for {waited:?}",
                    rest.len()
                );
                return Err(End::Dropped(unread.into()));
            }
        }
        let left = patience.saturating_sub(began.elapsed());
        match timeout(left, self.socket.flush()).await {
            Ok(Ok(())) => {
                self.answer.clear();
                Ok(())
            }
            Ok(Err(error)) => Err(ended(error)),
            Err(_) => Err(End::Dropped("it left the end of a reply unread".into())),
        }
    }

    /// Waits for bytes and passes them to the decoder.
    async fn fill(
        &mut self,
        mut stopping: Pin<&mut (impl Future<Output = ()> + Send)>,
    ) -> Result<(), End> {
        poll_fn(|cx| {
            if self.parting.is_none() && stopping.as_mut().poll(cx).is_ready() {
                self.parting = Some(Instant::now() + PARTING);
            }
            if let Poll::Ready(read) = self.poll_read(cx) {
                return Poll::Ready(match read {
                    Ok(0) if self.decoder.is_mid_frame() => {
                        Err(End::Dropped(self.incomplete("closed within a message")))
                    }
                    Ok(0) => Err(End::PeerClosed),
                    Ok(len) if self.request.grow(len) => Ok(()),
                    Ok(_) => Err(too_much()),
                    Err(error) => Err(ended(error)),
                });
            }
            self.poll_deadline(cx).map(Err)
        })
        .await
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Self {
            socket, decoder, ..
        } = self;
        let read_len = ready!(SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            let poll = Pin::new(socket).poll_read(cx, &mut buffer);
            poll.map_ok(|()| {
                decoder.push(buffer.filled());
                buffer.filled().len()
            })
        }))?;
        if self.front.config.clients.idle_timeout.is_some() {
            self.heard = Some(Instant::now());
        }
        Poll::Ready(Ok(read_len))
    }

    /// Is ready when the current deadline of the client has passed.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        loop {
            let Some((deadline, end)) = self.deadline() else {
                self.timer = None;
                return Poll::Pending;
            };
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if timer.deadline() > deadline {
                timer.as_mut().reset(deadline);
            }
            ready!(timer.as_mut().poll(cx));
            if timer.deadline() >= deadline {
                return Poll::Ready(end(self));
            }
            timer.as_mut().reset(deadline);
        }
    }

    /// Returns the deadline for the client and the end that follows if it passes.
    fn deadline(&self) -> Option<(Instant, Late)> {
        let config = &self.front.config;
        if let Some(parting) = self.parting {
            return Some((parting, |_| End::Stopping));
        }
        if let Some(since) = self.waiting_since {
            return Some((since + config.clients.header_timeout, |this| {
                End::Dropped(this.incomplete("message incomplete after the header timeout"))
            }));
        }
        let heard = self.heard.filter(|_| !self.has_streams())?;
        Some((heard + config.clients.idle_timeout?, |_| End::Idle))
    }

    /// Returns the reason for the end of a connection whose last message is incomplete: `text`, unless the client
    /// speaks another protocol.
    fn incomplete(&self, text: &str) -> Reason {
        let foreign = self.decoder.foreign();
        foreign.map_or_else(|| text.into(), Reason::foreign)
    }

    /// Gives the client time to read the last reply.
    async fn linger(&mut self) {
        let forget = async {
            self.socket.shutdown().await?;
            let mut forgotten = (&mut self.socket).take(LINGER_LEN_MAX as u64);
            tokio::io::copy(&mut forgotten, &mut tokio::io::sink()).await
        };
        // The connection ends regardless of the result.
        let _ = timeout(LINGER, Box::pin(forget)).await;
    }
}

/// Decodes and runs the call in a message.
async fn run(
    front: &Front,
    caller: &mut Caller,
    reply: &mut Reply,
    frame: Frame,
) -> Result<Outcome, Exception> {
    let family = frame.family;
    let _turn = if frame.payload.len() > INLINE_PAYLOAD_LEN_MAX {
        let turns = if reply.is_batch {
            &front.large_batches
        } else {
            &front.large_calls
        };
        let turn = Box::pin(timeout(front.config.clients.call_timeout, turns.acquire())).await;
        // The semaphore is never closed, so a result in time is always a permit.
        let busy = |_| Exception::naming("too many large calls are under way; try again later");
        let turn = turn.map_err(busy)?.ok();
        // The answer may be an exception that is as long as the call.
        if !Box::pin(front.answers.has_room(front.config.clients.call_timeout)).await {
            return Err(unread_answers());
        }
        turn
    } else {
        None
    };
    let call = decode(front, caller.presence(), reply, frame).await?;
    let (measure, is_batch) = (&mut reply.measure, reply.is_batch);
    let call = measure.identify(front, caller.peer(), call, is_batch);
    dispatch::invoke(front, caller, family, call, is_batch).await
}

/// Decodes the call in a message.
async fn decode(
    front: &Front,
    presence: &Presence,
    reply: &mut Reply,
    frame: Frame,
) -> Result<Call, Exception> {
    if frame.flags.keep_serialized {
        return blob_call(front, &frame);
    }
    let dialect = reply.dialect;
    let (call, dialect) = if frame.payload.len() <= INLINE_PAYLOAD_LEN_MAX {
        Call::decode(dialect, &frame.payload, &front.config.clients.limits)?
    } else {
        let limits = front.config.clients.limits;
        let work = move |_: &Presence| Call::decode(dialect, &frame.payload, &limits);
        Box::pin(front.service.long_work().run(presence, work)).await?
    };
    reply.dialect = dialect;
    Ok(call)
}

/// Returns a keep-serialized call. An annotation names the object and the method. The payload stays serialized,
/// for the method to decode, and is the only argument.
fn blob_call(front: &Front, frame: &Frame) -> Result<Call, Exception> {
    let Some(info) = frame.annotations.get(BLOB_INFO) else {
        return Err(python::key_error("BLBI".into()));
    };
    let marshal = Dialect::new(frame.family, Serializer::Marshal);
    let info = marshal.decode(info, &front.config.clients.limits)?;
    let [_info, object, method] = python::unpack_three(info)?;
    let blob = Value::Object(Box::new(hearth_wire::value::Object {
        type_name: "SerializedBlob".to_owned(),
        state: Value::None,
    }));
    Ok(Call {
        object,
        method,
        args: Value::Tuple(vec![blob]),
        kwargs: Value::Dict(Vec::new()),
    })
}

fn reply_to(frame: &Frame, dialect: Dialect, is_signed: bool) -> Reply {
    Reply {
        is_signed,
        dialect,
        seq: frame.seq,
        correlation_id: reply::correlation_id(frame.correlation_id),
        is_batch: frame.flags.batch,
        is_oneway: frame.flags.oneway,
        measure: Measure::begin(),
    }
}

/// Appends a reply to `out`, and counts its call.
fn answer(
    front: &Front,
    reply: &Reply,
    result: Result<Value, Exception>,
    out: &mut Vec<u8>,
) -> Next {
    let call_result = result_of(&result);
    let next = reply.write(&front.config, result, out);
    front.note_call(reply, call_result);
    next
}

/// Returns the bytes of a reply and what follows for the connection.
fn encode(front: &Front, reply: &Reply, result: Result<Value, Exception>) -> (Vec<u8>, Next) {
    let mut bytes = Vec::new();
    let next = answer(front, reply, result, &mut bytes);
    (bytes, next)
}

/// Like [`encode`], for a dict whose items are made one by one.
fn encode_dict(front: &Front, reply: &Reply, items: Items) -> (Vec<u8>, Next) {
    // A buffer that grows exists twice while it is copied.
    let mut bytes = Vec::with_capacity(items.len_hint());
    let next = reply.write_dict(&front.config, items, &mut bytes);
    front.note_call(reply, CallResult::Ok);
    (bytes, next)
}

fn close(next: Next) -> Result<(), End> {
    match next {
        Next::Open => Ok(()),
        Next::Close(reason) => Err(End::Dropped(reason.into())),
    }
}

fn too_much() -> End {
    End::Dropped("too many large messages are under way".into())
}

/// Converts a socket error to the end of its connection.
fn ended(error: io::Error) -> End {
    if let Some(reason) = Reason::of_tls(&error) {
        return End::Refused(reason);
    }
    match error.kind() {
        io::ErrorKind::BrokenPipe
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::UnexpectedEof => End::PeerClosed,
        _ => End::Io(error),
    }
}

/// Logs the end of a connection, at a level that depends on the reason.
pub(super) fn log_end(front: &Front, peer: Peer, end: &End) {
    match end {
        End::Dropped(_) => front.metrics.dropped.add(Dropped::Fault),
        End::Refused(_) => front.metrics.refused.add(Refused::Handshake),
        End::Panicked => front.metrics.dropped.add(Dropped::Panic),
        // Counted where the slots are given.
        End::GaveWay | End::NoPlace(_) | End::TooOften => {}
        End::PeerClosed | End::Stopping | End::Idle | End::Io(_) => {}
    }
    let (cause, reason) = match end {
        End::Dropped(reason) => (Cause::Dropped, reason.clone()),
        End::Refused(reason) => (Cause::Refused, reason.clone()),
        End::NoPlace(reason) => (Cause::NoPlace, reason.clone()),
        End::GaveWay => {
            let option = &front.config.connection_limit_option;
            let fix = format!("{option} raises the number of connections");
            (Cause::GaveWay, Reason::new(end.to_string(), fix))
        }
        End::Panicked => return tracing::error!(%peer, "connection ended in a panic"),
        End::PeerClosed | End::Stopping | End::Idle | End::TooOften | End::Io(_) => {
            return tracing::debug!(%peer, "connection ended: {end}");
        }
    };
    front
        .drops
        .note(cause, &peer, &reason.text, reason.fix.as_deref());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_connection_is_small() {
        // The memory that an idle client costs besides its socket: the connection, and the future that serves
        // it.
        fn future_len<F: Future>(_: impl FnOnce(Connection) -> F) -> usize {
            size_of::<F>()
        }
        let stopping = Box::leak(Box::new(std::future::pending()));
        let len = future_len(|connection| connection.serve(Pin::new(stopping)));
        assert!(len < 4096, "{len} bytes");
    }
}
