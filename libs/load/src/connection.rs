//! One connection of a load: frames out, frames in.

use std::io;
use std::time::Duration;

use hearth_wire::frame::{Annotations, EncodeOptions, FrameDecoder};
use hearth_wire::{
    Call, Dialect, Exception, Family, Flags, Frame, Limits, MessageType, Serializer, Value,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::LoadError;

/// The number of bytes that one read can bring, at first and at most. A small inbox makes a new connection cheap.
const INBOX_LEN_MIN: usize = 1 << 10;
const INBOX_LEN_MAX: usize = 64 << 10;

/// An open socket, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// How a [`Connection`] speaks.
pub struct Options {
    /// The protocol and the serializer.
    pub dialect: Dialect,
    /// The key that signs Pyro4 messages.
    pub hmac_key: Option<Vec<u8>>,
    /// The longest wait for the next bytes of a reply.
    pub timeout: Option<Duration>,
}

/// A connection to a Pyro server, with at most one call in progress.
pub struct Connection {
    /// The server, for messages.
    endpoint: String,
    stream: Box<dyn Stream>,
    decoder: FrameDecoder,
    options: Options,
    seq: u16,
    out: Vec<u8>,
    inbox: Vec<u8>,
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each fails with the connection, or for a reply that does not fit"
)]
impl Connection {
    /// Takes a socket that is connected to `endpoint`, and sends nothing yet.
    pub fn new(stream: Box<dyn Stream>, endpoint: String, options: Options) -> Self {
        let key = options.hmac_key.clone().map(Vec::into_boxed_slice);
        Self {
            endpoint,
            stream,
            decoder: FrameDecoder::new(Limits::default(), key),
            options,
            seq: 0,
            out: Vec::new(),
            inbox: Vec::with_capacity(INBOX_LEN_MIN),
        }
    }

    /// Does Pyro's handshake for an object.
    pub async fn handshake(&mut self, object: &str) -> Result<(), LoadError> {
        let dialect = self.options.dialect;
        let hello = Value::Dict(vec![
            ("handshake".into(), "hello".into()),
            ("object".into(), object.into()),
        ]);
        let mut payload = Vec::new();
        dialect.encode(&hello, &mut payload).map_err(unencodable)?;
        let flags = Flags {
            meta_on_connect: dialect.family == Family::Pyro4,
            ..Flags::default()
        };
        self.send(MessageType::Connect, flags, payload).await?;
        let reply = self.receive().await?;
        match reply.kind {
            MessageType::ConnectOk => Ok(()),
            MessageType::ConnectFail => Err(LoadError::Refused {
                endpoint: self.endpoint.clone(),
                reason: self.text_of(&reply),
            }),
            kind => Err(self.wrong(format!("{kind:?} to a CONNECT"))),
        }
    }

    /// Returns the payload of a call.
    pub fn encode(
        &self,
        object: &str,
        method: &str,
        args: Vec<Value>,
    ) -> Result<Vec<u8>, LoadError> {
        let mut payload = Vec::new();
        let encoded = Call::new(object, method, args).encode(self.options.dialect, &mut payload);
        encoded.map(|()| payload).map_err(unencodable)
    }

    /// Sends the payload of a call, and returns the reply after checking its type and sequence number.
    pub async fn invoke(&mut self, flags: Flags, payload: Vec<u8>) -> Result<Frame, LoadError> {
        self.seq = self.seq.wrapping_add(1);
        self.send(MessageType::Invoke, flags, payload).await?;
        let reply = self.receive().await?;
        if reply.kind != MessageType::Result || reply.seq != self.seq {
            let text = format!("{:?} {} to call {}", reply.kind, reply.seq, self.seq);
            return Err(self.wrong(text));
        }
        Ok(reply)
    }

    /// Makes a call, and decodes its result.
    pub async fn call(
        &mut self,
        object: &str,
        method: &str,
        args: Vec<Value>,
    ) -> Result<Result<Value, Exception>, LoadError> {
        let payload = self.encode(object, method, args)?;
        let reply = self.invoke(Flags::default(), payload).await?;
        match self
            .options
            .dialect
            .decode(&reply.payload, &Limits::default())
        {
            Ok(Value::Exception(exception)) if reply.flags.exception => Ok(Err(*exception)),
            Ok(value) if !reply.flags.exception => Ok(Ok(value)),
            other => Err(self.wrong(format!("{other:?}"))),
        }
    }

    /// Sends a call's message, and waits for the same bytes to come back.
    pub async fn echo(&mut self, payload: Vec<u8>) -> Result<(), LoadError> {
        self.send(MessageType::Invoke, Flags::default(), payload)
            .await?;
        let mut received = 0;
        while received < self.out.len() {
            self.read().await?;
            if !self.out[received..].starts_with(&self.inbox) {
                return Err(self.wrong("other bytes than were sent: is this an echo server?"));
            }
            received += self.inbox.len();
        }
        Ok(())
    }

    /// Returns the error of a wrong reply from this server.
    pub fn wrong(&self, reason: impl Into<String>) -> LoadError {
        LoadError::Answer {
            endpoint: self.endpoint.clone(),
            reason: reason.into(),
        }
    }

    fn lost(&self, source: io::Error) -> LoadError {
        let endpoint = self.endpoint.clone();
        LoadError::Io { endpoint, source }
    }

    fn text_of(&self, reply: &Frame) -> String {
        let serializer = Serializer::from_id(reply.serializer_id, reply.family);
        let serializer = serializer.unwrap_or(self.options.dialect.serializer);
        match Dialect::new(reply.family, serializer).decode(&reply.payload, &Limits::default()) {
            Ok(Value::Str(text)) => text,
            other => format!("{other:?}"),
        }
    }

    async fn send(
        &mut self,
        kind: MessageType,
        flags: Flags,
        payload: Vec<u8>,
    ) -> Result<(), LoadError> {
        let dialect = self.options.dialect;
        let frame = Frame {
            family: dialect.family,
            kind,
            flags,
            seq: self.seq,
            serializer_id: dialect.serializer.id(dialect.family),
            correlation_id: None,
            annotations: Annotations::default(),
            payload,
        };
        let options = EncodeOptions {
            compress: false,
            hmac_key: self.options.hmac_key.as_deref(),
            message_len_max: None,
        };
        self.out.clear();
        frame.encode(&options, &mut self.out).map_err(unencodable)?;
        // Without a timeout: a message of a load fits a socket's buffer, and waiting for the reply has a timeout.
        let mut written = self.stream.write_all(&self.out).await;
        if written.is_ok() {
            written = self.stream.flush().await;
        }
        written.map_err(|source| self.lost(source))
    }

    async fn receive(&mut self) -> Result<Frame, LoadError> {
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => {}
                Err(error) => return Err(self.wrong(error.to_string())),
            }
            self.read().await?;
            self.decoder.push(&self.inbox);
        }
    }

    /// Replaces the inbox by the next bytes.
    async fn read(&mut self) -> Result<(), LoadError> {
        let wanted_len = INBOX_LEN_MAX.min(2 * self.inbox.len());
        self.inbox.clear();
        self.inbox.reserve_exact(wanted_len);
        let reading = self.stream.read_buf(&mut self.inbox);
        let count = match self.options.timeout {
            None => reading.await,
            Some(timeout) => tokio::time::timeout(timeout, reading)
                .await
                .unwrap_or_else(|_| {
                    let text = format!("nothing for {timeout:?}");
                    Err(io::Error::new(io::ErrorKind::TimedOut, text))
                }),
        };
        match count {
            Ok(0) => Err(self.lost(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            ))),
            Ok(_) => Ok(()),
            Err(source) => Err(self.lost(source)),
        }
    }
}

fn unencodable(error: impl ToString) -> LoadError {
    LoadError::Plan(error.to_string())
}
