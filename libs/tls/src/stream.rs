//! Connections with TLS: that of a client, and that which a server has accepted, which may be plain where that is
//! allowed.

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector, client, server};

use crate::platform::acknowledge_now;
use crate::verify::with_client_names;
use crate::{Certificate, Refusal};

/// The first byte of a TLS connection: the type of a handshake record. No message of Pyro or of Hearth begins with it.
const HANDSHAKE: u8 = 0x16;

/// What a server demands of its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// TLS.
    Required,
    /// TLS or nothing: the first byte of a client tells which.
    Optional,
}

/// A connection that a server has accepted. The handshake happens while the connection is first read or written, so a
/// client that is slow in it delays nobody else.
pub struct ServerStream {
    state: State,
    /// The names that give rights, once the verifier of this crate has seen the client's certificate.
    names: Option<Vec<String>>,
}

enum State {
    /// Nothing has arrived.
    Silent(TcpStream, Arc<ServerConfig>, Mode),
    Handshake(Accept<TcpStream>),
    Secure(server::TlsStream<TcpStream>),
    Plain(TcpStream),
    /// The handshake failed.
    Failed,
}

/// The error of a client that does not speak TLS to a server that demands it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the client does not speak TLS")]
pub struct NotTls;

impl ServerStream {
    /// Creates the connection of a client that has just been accepted.
    pub fn new(stream: TcpStream, config: Arc<ServerConfig>, mode: Mode) -> Self {
        Self {
            state: State::Silent(stream, config, mode),
            names: None,
        }
    }

    /// Returns the socket. `None` after a failed handshake.
    pub fn tcp(&self) -> Option<&TcpStream> {
        match &self.state {
            State::Silent(stream, ..) | State::Plain(stream) => Some(stream),
            State::Handshake(accept) => accept.get_ref(),
            State::Secure(stream) => Some(stream.get_ref().0),
            State::Failed => None,
        }
    }

    /// Returns the names in the client's certificate; see [`Certificate::names`]. Empty before the end of the handshake,
    /// and for a client without a certificate. If its chain has name constraints, only the names that those cover and allow.
    pub fn client_names(&self) -> Vec<String> {
        let State::Secure(stream) = &self.state else {
            return Vec::new();
        };
        if let Some(names) = &self.names {
            return names.clone();
        }
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        certificates
            .first()
            .map_or_else(Vec::new, Certificate::names_of)
    }

    /// Returns true if the handshake of TLS is done; false before, and for a plain connection.
    pub fn is_secure(&self) -> bool {
        matches!(self.state, State::Secure(_))
    }

    /// Returns true if the client has presented a certificate, which was verified. It may have no names.
    pub fn has_client_certificate(&self) -> bool {
        let State::Secure(stream) = &self.state else {
            return false;
        };
        let certificates = stream.get_ref().1.peer_certificates();
        certificates.is_some_and(|certificates| !certificates.is_empty())
    }

    /// Returns true if nothing that was written waits to be sent.
    pub fn is_flushed(&self) -> bool {
        match &self.state {
            State::Secure(stream) => !stream.get_ref().1.wants_write(),
            _ => true,
        }
    }

    /// Drives the handshake to its end.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.state = match &mut self.state {
                State::Secure(_) | State::Plain(_) => return Poll::Ready(Ok(())),
                State::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
                State::Silent(stream, ..) => {
                    let mut byte = [0];
                    let mut buffer = ReadBuf::new(&mut byte);
                    ready!(stream.poll_peek(cx, &mut buffer))?;
                    let first = buffer.filled().first().copied();
                    match std::mem::replace(&mut self.state, State::Failed) {
                        State::Silent(stream, config, _) if first == Some(HANDSHAKE) => {
                            State::Handshake(TlsAcceptor::from(config).accept(stream))
                        }
                        // A client that has closed is plain: reading from it returns the end.
                        State::Silent(stream, _, mode)
                            if first.is_none() || mode == Mode::Optional =>
                        {
                            State::Plain(stream)
                        }
                        _ => {
                            return Poll::Ready(Err(io::Error::new(
                                io::ErrorKind::InvalidData,
                                NotTls,
                            )));
                        }
                    }
                }
                State::Handshake(accept) => {
                    let (polled, names) = with_client_names(|| Pin::new(accept).poll(cx));
                    self.names = names.or(self.names.take());
                    match ready!(polled) {
                        Ok(stream) => {
                            // No packet follows the client's end of a TLS 1.3 handshake, so its ACK would be delayed by
                            // 40 ms. Pyro leaves Nagle's algorithm on, and holds its first message back until then.
                            acknowledge_now(stream.get_ref().0);
                            State::Secure(stream)
                        }
                        Err(error) => {
                            self.state = State::Failed;
                            return Poll::Ready(Err(Refusal::unwrapped(error)));
                        }
                    }
                }
            };
        }
    }
}

impl fmt::Debug for ServerStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match &self.state {
            State::Silent(..) => "silent",
            State::Handshake(_) => "in the handshake",
            State::Secure(_) => "secure",
            State::Plain(_) => "plain",
            State::Failed => "failed",
        };
        f.debug_tuple("ServerStream").field(&state).finish()
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?;
        match &mut self.state {
            State::Secure(stream) => Pin::new(stream).poll_read(cx, buf).map(without_end),
            State::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            _ => Poll::Pending,
        }
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?;
        match &mut self.state {
            State::Secure(stream) => Pin::new(stream).poll_write(cx, buf),
            State::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            _ => Poll::Pending,
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?;
        match &mut self.state {
            State::Secure(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            State::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            _ => Poll::Pending,
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Secure(stream) => Pin::new(stream).poll_flush(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Ends the stream. A client that is still in the handshake gets no end of TLS before that of TCP.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Secure(stream) => Pin::new(stream).poll_shutdown(cx),
            State::Plain(stream) | State::Silent(stream, ..) => Pin::new(stream).poll_shutdown(cx),
            State::Handshake(_) | State::Failed => Poll::Ready(Ok(())),
        }
    }
}

/// The connection of a client to a server with TLS.
#[derive(Debug)]
pub struct ClientStream(client::TlsStream<TcpStream>);

impl ClientStream {
    /// Does the handshake with the server at `host`, which its certificate must name. Has no timeout.
    ///
    /// # Errors
    /// `InvalidInput` if `host` is neither a DNS name nor an IP address, `InvalidData` with a [`rustls::Error`] if TLS
    /// fails, and the errors of the socket.
    pub async fn connect(
        stream: TcpStream,
        host: &str,
        config: Arc<ClientConfig>,
    ) -> io::Result<Self> {
        let host = host.trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("{host}: {error}"))
        })?;
        TlsConnector::from(config)
            .connect(name, stream)
            .await
            .map(Self)
    }

    /// Returns the socket.
    pub fn tcp(&self) -> &TcpStream {
        self.0.get_ref().0
    }
}

/// Accepts the end of a TCP stream as the end of TLS. Python's programs send no end of TLS. Messages have lengths, so
/// nothing can be cut off unnoticed.
fn without_end(read: io::Result<()>) -> io::Result<()> {
    read.or_else(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => Ok(()),
        _ => Err(error),
    })
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf).map(without_end)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
