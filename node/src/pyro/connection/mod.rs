//! The connection of one client: its handshake, then frames in and frames out until one side ends it.
//!
//! Everything that has arrived is handled before anything is written, so that pipelined calls cost one write.
//! Calls run one after the other, as in Pyro. An idle connection owns no buffer.

mod calls;
pub(super) mod expansion;
mod handshake;
pub(super) mod listener;
mod measure;
pub(super) mod places;
mod reason;
mod reply;
mod responses;
mod socket;
mod transfer;
mod waiting;
mod wire_log;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use hearth_wire::frame::FrameDecoder;
use hearth_wire::{
    DecodeError, Exception, Family, Frame, Limits, MessageType, PyroClass, Serializer,
};
use tokio::time::{Instant, Sleep, timeout_at};

use self::calls::run;
use self::handshake::Greeting;
use self::places::Place;
use self::reason::Reason;
use self::reply::Next;
use self::responses::{answer, reply_to};
use self::socket::{Socket, attended, unless_hung_up};
use crate::logging::drops::Cause;
use crate::metrics::{Dropped, Refused};
use crate::pyro::Front;
use crate::pyro::budget::Share;
use crate::pyro::objects::outcome::Outcome;
use crate::pyro::objects::streams::Opened;
use crate::service::{Caller, Peer, Presence, Via};

/// Number of unwritten bytes of replies that are written before the next call runs.
const WRITE_LEN: usize = 128 << 10;
/// Number of calls with a large payload that run at the same time; the same number of batches may run besides.
pub(super) const LARGE_CALL_COUNT_MAX: usize = 1;
/// The longest time that the remaining bytes of a client are read and discarded after the last reply, so that
/// the client reads this reply before the reset that unread bytes cause.
const LINGER: Duration = Duration::from_millis(500);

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
        let mut caller = Caller::new(peer, Via::Pyro4, false);
        if let Some(floating) = front.service.floating_address()
            && socket.follow_floating(floating.ip())
        {
            caller.use_floating();
        }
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
            message_len_max: transfer::READ_LEN_MAX,
            inflated_len_max: transfer::READ_LEN_MAX,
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
            match self.front.expansions.next_frame(&mut self.decoder).await {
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
            MessageType::Connect if !self.is_greeted => Box::pin(self.greet(&frame)).await,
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

    async fn greet(&mut self, frame: &Frame) -> Result<(), End> {
        if frame.family == Family::Pyro4 && self.decoder.has_key() {
            self.caller.show_key();
        }
        let is_welcome = self.front.service.gate().is_welcome(&self.caller);
        match handshake::greet(&self.front, frame, is_welcome).await {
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
        let is_oneway = reply.is_oneway;
        let result = {
            // Pinning the future here avoids a second copy of it in this future.
            let work = pin!(run(front, &mut self.caller, &mut reply, frame));
            let work = attended(&self.socket, &self.presence, work);
            if is_oneway {
                work.await
            } else {
                let result = unless_hung_up(&self.socket, work).await;
                result.ok_or(End::PeerClosed)?
            }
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
