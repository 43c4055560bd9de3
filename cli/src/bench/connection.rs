//! One connection of a load: frames out, frames in.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hearth_tls::ClientStream;
use hearth_tls::rustls::ClientConfig;
use hearth_wire::frame::{Annotations, EncodeOptions, FrameDecoder};
use hearth_wire::{Call, Exception, Family, Flags, Frame, Limits, MessageType, Value, admin};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::error::BenchError;
use super::plan::Job;
use crate::client::object_ids::{CLUSTER, NAME_SERVER};
use crate::client::tls_fault::TlsFault;

/// The address of a server, with host names already resolved.
#[derive(Debug, Clone)]
pub enum Endpoint {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A TCP address with TLS.
    Tls {
        /// The address.
        address: SocketAddr,
        /// The host that the server's certificate must name.
        host: String,
        /// The settings of TLS.
        config: Arc<ClientConfig>,
    },
    /// A unix socket.
    Unix(PathBuf),
}

/// Endpoints with TLS are equal if they also share their settings.
impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tcp(one), Self::Tcp(other)) => one == other,
            (Self::Unix(one), Self::Unix(other)) => one == other,
            (
                Self::Tls {
                    address,
                    host,
                    config,
                },
                Self::Tls {
                    address: other_address,
                    host: other_host,
                    config: other_config,
                },
            ) => {
                address == other_address && host == other_host && Arc::ptr_eq(config, other_config)
            }
            _ => false,
        }
    }
}

impl Eq for Endpoint {}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) | Self::Tls { address, .. } => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "./u:{}", path.display()),
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(super) struct RawConnection {
    endpoint: Endpoint,
    stream: Box<dyn Stream>,
    decoder: FrameDecoder,
    plan: Job,
    seq: u16,
    out: Vec<u8>,
    inbox: Box<[u8]>,
}

impl RawConnection {
    /// Opens the socket without a handshake.
    pub(super) async fn open(endpoint: &Endpoint, plan: &Job) -> Result<Self, BenchError> {
        let stream = within(plan.timeout, endpoint, open_stream(endpoint)).await?;
        let key = plan.hmac_key.clone().map(Vec::into_boxed_slice);
        Ok(Self {
            endpoint: endpoint.clone(),
            stream,
            decoder: FrameDecoder::new(Limits::default(), key),
            plan: plan.clone(),
            seq: 0,
            out: Vec::new(),
            inbox: vec![0; 64 << 10].into_boxed_slice(),
        })
    }

    /// Opens the socket and does the handshake.
    pub(super) async fn connect(endpoint: &Endpoint, plan: &Job) -> Result<Self, BenchError> {
        let mut connection = Self::open(endpoint, plan).await?;
        let mut payload = Vec::new();
        let hello = Value::Dict(vec![
            ("handshake".into(), "hello".into()),
            ("object".into(), NAME_SERVER.into()),
        ]);
        plan.dialect()
            .encode(&hello, &mut payload)
            .map_err(|error| BenchError::Plan(error.to_string()))?;
        let meta_on_connect = plan.family == Family::Pyro4;
        let flags = Flags {
            meta_on_connect,
            ..Flags::default()
        };
        connection
            .send(MessageType::Connect, flags, &payload)
            .await?;
        let reply = connection.receive().await?;
        match reply.kind {
            MessageType::ConnectOk => connection.prove_key().await.map(|()| connection),
            MessageType::ConnectFail => Err(BenchError::Refused {
                endpoint: endpoint.to_string(),
                reason: connection.text_of(&reply),
            }),
            kind => Err(connection.wrong(format!("{kind:?} to a CONNECT"))),
        }
    }

    /// Proves a cluster key, if the server accepts one.
    async fn prove_key(&mut self) -> Result<(), BenchError> {
        for key in self.plan.cluster_keys.clone() {
            let challenge = self.call_on(CLUSTER, "challenge", vec![Value::Bool(true)]);
            let Ok(Value::List(parts)) = challenge.await? else {
                break;
            };
            let [Value::Str(nonce), Value::Str(cluster_id)] = parts.as_slice() else {
                break;
            };
            let proof = admin::proof(&key, cluster_id, nonce).into();
            if self
                .call_on(CLUSTER, "authorize", vec![proof])
                .await?
                .is_ok()
            {
                break;
            }
        }
        Ok(())
    }

    fn text_of(&self, reply: &Frame) -> String {
        let serializer = hearth_wire::Serializer::from_id(reply.serializer_id, reply.family);
        let dialect =
            hearth_wire::Dialect::new(reply.family, serializer.unwrap_or(self.plan.serializer));
        match dialect.decode(&reply.payload, &Limits::default()) {
            Ok(Value::Str(text)) => text,
            other => format!("{other:?}"),
        }
    }

    pub(super) fn wrong(&self, reason: impl Into<String>) -> BenchError {
        BenchError::Answer {
            endpoint: self.endpoint.to_string(),
            reason: reason.into(),
        }
    }

    fn frame(&self, kind: MessageType, flags: Flags, payload: Vec<u8>) -> Frame {
        Frame {
            family: self.plan.family,
            kind,
            flags,
            seq: self.seq,
            serializer_id: self.plan.serializer.id(self.plan.family),
            correlation_id: None,
            annotations: Annotations::default(),
            payload,
        }
    }

    async fn send(
        &mut self,
        kind: MessageType,
        flags: Flags,
        payload: &[u8],
    ) -> Result<(), BenchError> {
        self.out.clear();
        let frame = self.frame(kind, flags, payload.to_vec());
        let options = EncodeOptions {
            compress: false,
            hmac_key: self.plan.hmac_key.as_deref(),
            message_len_max: None,
        };
        frame
            .encode(&options, &mut self.out)
            .map_err(|error| BenchError::Plan(error.to_string()))?;
        // Without a timeout: a message of a load fits a socket's buffer, and waiting for the reply has a
        // timeout.
        let mut written = self.stream.write_all(&self.out).await;
        if written.is_ok() {
            written = self.stream.flush().await;
        }
        written.map_err(|source| BenchError::Io {
            endpoint: self.endpoint.to_string(),
            source,
        })
    }

    async fn receive(&mut self) -> Result<Frame, BenchError> {
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => {}
                Err(error) => return Err(self.wrong(error.to_string())),
            }
            let count = self.read().await?;
            self.decoder
                .push(self.inbox.get(..count).unwrap_or_default());
        }
    }

    async fn read(&mut self) -> Result<usize, BenchError> {
        let count = within(
            self.plan.timeout,
            &self.endpoint,
            self.stream.read(&mut self.inbox),
        )
        .await?;
        if count == 0 {
            let source = std::io::Error::new(
                std::io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            );
            return Err(BenchError::Io {
                endpoint: self.endpoint.to_string(),
                source,
            });
        }
        Ok(count)
    }

    /// Sends an encoded INVOKE payload and returns the reply after checking its type and sequence number.
    pub(super) async fn invoke(&mut self, payload: &[u8]) -> Result<Frame, BenchError> {
        self.seq = self.seq.wrapping_add(1);
        self.send(MessageType::Invoke, Flags::default(), payload)
            .await?;
        let reply = self.receive().await?;
        if reply.kind != MessageType::Result || reply.seq != self.seq {
            let text = format!("{:?} {} to call {}", reply.kind, reply.seq, self.seq);
            return Err(self.wrong(text));
        }
        Ok(reply)
    }

    /// Calls the name server and decodes the result.
    pub(super) async fn call(
        &mut self,
        method: &str,
        args: Vec<Value>,
    ) -> Result<Result<Value, Exception>, BenchError> {
        self.call_on(NAME_SERVER, method, args).await
    }

    async fn call_on(
        &mut self,
        object: &str,
        method: &str,
        args: Vec<Value>,
    ) -> Result<Result<Value, Exception>, BenchError> {
        let payload = encode(&self.plan, &Call::new(object, method, args))?;
        let reply = self.invoke(&payload).await?;
        match self
            .plan
            .dialect()
            .decode(&reply.payload, &Limits::default())
        {
            Ok(Value::Exception(exception)) if reply.flags.exception => Ok(Err(*exception)),
            Ok(value) if !reply.flags.exception => Ok(Ok(value)),
            other => Err(self.wrong(format!("{other:?}"))),
        }
    }

    /// Sends a call's message and waits for the same bytes to come back.
    pub(super) async fn echo(&mut self, payload: &[u8]) -> Result<Result<(), String>, BenchError> {
        self.send(MessageType::Invoke, Flags::default(), payload)
            .await?;
        let mut received = 0;
        while received < self.out.len() {
            let count = self.read().await?;
            if self.inbox.get(..count) != self.out.get(received..received + count) {
                return Err(self.wrong("other bytes than were sent: is this an echo server?"));
            }
            received += count;
        }
        Ok(Ok(()))
    }
}

/// Encodes the INVOKE payload of a call to the name server.
pub(super) fn encode_call(
    plan: &Job,
    method: &str,
    args: Vec<Value>,
) -> Result<Vec<u8>, BenchError> {
    encode(plan, &Call::new(NAME_SERVER, method, args))
}

fn encode(plan: &Job, call: &Call) -> Result<Vec<u8>, BenchError> {
    let mut payload = Vec::new();
    call.encode(plan.dialect(), &mut payload)
        .map_err(|error| BenchError::Plan(error.to_string()))?;
    Ok(payload)
}

async fn open_stream(endpoint: &Endpoint) -> std::io::Result<Box<dyn Stream>> {
    match endpoint {
        Endpoint::Tcp(address) => Ok(Box::new(open_tcp(address).await?)),
        Endpoint::Tls {
            address,
            host,
            config,
        } => {
            let stream = open_tcp(address).await?;
            let secured = ClientStream::connect(stream, host, config.clone()).await;
            Ok(Box::new(secured.map_err(TlsFault::explain_handshake)?))
        }
        Endpoint::Unix(path) => Ok(Box::new(hearth_net::platform::connect_unix(path).await?)),
    }
}

async fn open_tcp(address: &SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn within<T>(
    timeout: Duration,
    endpoint: &Endpoint,
    work: impl Future<Output = std::io::Result<T>>,
) -> Result<T, BenchError> {
    let late = || {
        std::io::Error::new(
            std::io::ErrorKind::TimedOut,
            format!("nothing for {timeout:?}"),
        )
    };
    let done = tokio::time::timeout(timeout, work)
        .await
        .unwrap_or_else(|_| Err(late()));
    done.map_err(|source| BenchError::Io {
        endpoint: endpoint.to_string(),
        source,
    })
}
