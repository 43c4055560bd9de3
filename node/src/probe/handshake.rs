//! The `pyro` check on one connection: the handshake, and the questions about objects.
//!
//! A URI does not tell the daemon's protocol, and some wrong guesses make a daemon log a warning: plain bytes if it has
//! SSL, and a Pyro4 message that is signed or not against its key. The first bytes of TLS do not. A daemon without SSL
//! refuses them in its own protocol, signed if it has a key. So the first check offers TLS, and a [`Manner`] keeps what
//! the answers have shown.
//!
//! A daemon that would refuse each handshake gets none. The check only ends its half of the connection, and waits until
//! the daemon closes the other, which a hung process does not.

use std::collections::BTreeSet;

use hearth_tls::{Identity, Offer, offer_unverified};
use hearth_wire::frame::{EncodeOptions, FrameDecoder};
use hearth_wire::{Call, Dialect, Family, Frame, Limits, MessageType, Serializer, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connect::Stream;

/// The object that every daemon has.
const DAEMON: &str = "Pyro.Daemon";

/// The limits of a daemon's message. The list of about 25,000 objects with generated ids fits.
const LIMITS: Limits = Limits {
    message_len_max: 1 << 20,
    inflated_len_max: 1 << 20,
    depth_max: 20,
    value_count_max: 100_000,
};

/// Maximum number of objects that a check asks for one by one. For more, it asks for the list of all objects.
const QUESTION_COUNT_MAX: usize = 4;

/// The serializers in the order in which they are offered.
pub(super) const SERIALIZERS: [Serializer; 7] = [
    Serializer::Serpent,
    Serializer::Pickle,
    Serializer::Json,
    Serializer::Marshal,
    Serializer::Msgpack,
    Serializer::Dill,
    Serializer::Cloudpickle,
];

/// The way to greet a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Manner {
    pub(super) offers_tls: bool,
    /// The dialect of the handshake. `None`: the daemon would refuse it.
    dialect: Option<Dialect>,
}

impl Manner {
    /// The manner for a daemon of which nothing is known.
    pub(super) const FIRST: Self = Self::first(true);

    /// Returns the manner for a daemon of an unknown family. No daemon logs a warning for a Pyro5 handshake.
    pub(super) const fn first(offers_tls: bool) -> Self {
        Self {
            offers_tls,
            dialect: Some(Dialect::new(Family::Pyro5, SERIALIZERS[0])),
        }
    }

    const fn with(self, dialect: Option<Dialect>) -> Self {
        Self { dialect, ..self }
    }
}

/// The reaction of a daemon to a connection.
pub(super) enum Greeting {
    /// It has accepted the handshake.
    Accepted(Box<Session>),
    /// It has answered in a way that says nothing about its objects. The next check uses this manner.
    Answered(Manner),
    /// It has answered, and may accept this other manner.
    Corrected(Manner),
    /// It has closed the connection without a byte.
    Closed,
}

/// Greets the daemon at `host`. Has no timeout.
pub(super) async fn greet(
    stream: Box<dyn Stream>,
    host: String,
    manner: Manner,
    identity: Option<Identity>,
) -> Greeting {
    if !manner.offers_tls {
        return shake_hands(stream, manner).await;
    }
    match offer_unverified(stream, &host, identity).await {
        Ok(Offer::Accepted(stream)) => shake_hands(Box::new(stream), manner).await,
        Ok(Offer::Declined(answer)) if answer.is_empty() => Greeting::Closed,
        Ok(Offer::Declined(answer)) => {
            let (plain, mut decoder) = (Manner::first(false), FrameDecoder::new(LIMITS, None));
            decoder.push(&answer);
            match decoder.next_frame() {
                Ok(Some(refusal)) => Greeting::Corrected(
                    plain.with(Some(Dialect::new(refusal.family, SERIALIZERS[0]))),
                ),
                // The refusal is signed, or not Pyro's.
                _ => Greeting::Answered(plain.with(None)),
            }
        }
        Err(_) => Greeting::Answered(manner),
    }
}

async fn shake_hands(mut stream: Box<dyn Stream>, manner: Manner) -> Greeting {
    let Some(dialect) = manner.dialect else {
        let _ = stream.shutdown().await;
        return match stream.read(&mut [0]).await {
            // Another program has the address now.
            Ok(1) => Greeting::Answered(Manner::FIRST),
            _ => Greeting::Answered(manner),
        };
    };
    let mut session = Session {
        stream,
        decoder: FrameDecoder::new(LIMITS, None),
        dialect,
        seq: 0,
        has_heard: false,
    };
    match session.connect().await {
        Some(reply) if reply.family != dialect.family => {
            Greeting::Corrected(manner.with(Some(Dialect::new(reply.family, SERIALIZERS[0]))))
        }
        Some(reply) if reply.kind == MessageType::ConnectOk => {
            Greeting::Accepted(Box::new(session))
        }
        Some(reply) if says(&reply, "no free workers") => Greeting::Answered(manner),
        Some(reply) if says(&reply, "serializer that is not accepted") => {
            let mut rest = SERIALIZERS
                .into_iter()
                .skip_while(|it| *it != dialect.serializer);
            Greeting::Corrected(manner.with(rest.nth(1).map(|it| Dialect::new(dialect.family, it))))
        }
        // A validator has refused the handshake.
        Some(_) => Greeting::Answered(manner.with(None)),
        // The daemon has a key.
        None if manner.offers_tls && session.has_heard => Greeting::Answered(manner.with(None)),
        // It demands another certificate.
        None if manner.offers_tls => Greeting::Answered(manner),
        None if session.has_heard => Greeting::Answered(Manner::FIRST),
        None => Greeting::Closed,
    }
}

/// Returns true if the payload contains `text`, which all serializers write as it is.
fn says(reply: &Frame, text: &str) -> bool {
    let mut windows = reply.payload.windows(text.len());
    windows.any(|window| window == text.as_bytes())
}

/// A connection to a daemon. Dropping it closes the connection.
pub(super) struct Session {
    stream: Box<dyn Stream>,
    decoder: FrameDecoder,
    dialect: Dialect,
    seq: u16,
    /// True if the daemon has sent a byte.
    has_heard: bool,
}

impl Session {
    /// Returns those of `objects` that the daemon does not have. `None` if its answers do not tell. Has no timeout.
    pub(super) async fn missing(mut self, objects: &BTreeSet<String>) -> Option<BTreeSet<String>> {
        let mut suspects: Vec<&String> = objects.iter().collect();
        if suspects.len() > QUESTION_COUNT_MAX {
            let reply = self.call("registered", Vec::new()).await?;
            let Ok(Value::List(listed)) = self.dialect.decode(&reply.payload, &LIMITS) else {
                return None;
            };
            let listed: BTreeSet<&str> = listed.iter().filter_map(Value::as_str).collect();
            suspects.retain(|object| !listed.contains(object.as_str()));
        }
        // A daemon may serve objects that it does not list. The list counts only if a sample agrees with it.
        let (sample, rest) = suspects.split_at(suspects.len().min(QUESTION_COUNT_MAX));
        let mut missing = BTreeSet::new();
        for &object in sample {
            let reply = self
                .call("get_metadata", vec![object.as_str().into()])
                .await?;
            if reply.flags.exception && says(&reply, "unknown object") {
                missing.insert(object.clone());
            }
        }
        if missing.len() == sample.len() {
            missing.extend(rest.iter().copied().cloned());
        }
        Some(missing)
    }

    /// Sends the handshake of Pyro's own proxies.
    async fn connect(&mut self) -> Option<Frame> {
        let greeting = Value::Dict(vec![
            ("handshake".into(), "hello".into()),
            ("object".into(), DAEMON.into()),
        ]);
        let mut payload = Vec::new();
        self.dialect.encode(&greeting, &mut payload).ok()?;
        self.exchange(MessageType::Connect, payload).await
    }

    async fn call(&mut self, method: &str, args: Vec<Value>) -> Option<Frame> {
        let mut payload = Vec::new();
        let call = Call::new(DAEMON, method, args);
        call.encode(self.dialect, &mut payload).ok()?;
        self.exchange(MessageType::Invoke, payload).await
    }

    /// Sends a message and returns the reply. `None` if the connection ends, or the reply cannot be read.
    async fn exchange(&mut self, kind: MessageType, payload: Vec<u8>) -> Option<Frame> {
        let (family, mut bytes) = (self.dialect.family, Vec::new());
        let serializer_id = self.dialect.serializer.id(family);
        let message = Frame::new(family, kind, self.seq, serializer_id, payload);
        self.seq += 1;
        message.encode(&EncodeOptions::default(), &mut bytes).ok()?;
        self.stream.write_all(&bytes).await.ok()?;
        self.stream.flush().await.ok()?;
        loop {
            if let Some(reply) = self.decoder.next_frame().ok()? {
                return Some(reply);
            }
            let read = self.stream.read_buf(self.decoder.buffer_mut()).await;
            read.ok().filter(|len| *len > 0)?;
            self.has_heard = true;
        }
    }
}
