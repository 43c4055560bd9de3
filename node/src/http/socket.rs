//! The connection of an HTTP client, with or without TLS, and the limit on the time for which it may read nothing.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hearth_tls::{Mode, ServerStream};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

use crate::credentials::tls::Tls;

/// The longest time for which a client may leave an answer unread before its connection is closed.
const UNREAD_DURATION_MAX: Duration = Duration::from_secs(30);

/// The byte stream of one client.
#[derive(Debug)]
pub(super) struct Socket {
    stream: Stream,
    /// Ends the wait for a client that does not read.
    patience: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    Tls(Box<ServerStream>),
}

/// What a connection lacks that this server demands. Only the probes answer there: those who ask them have no
/// certificate, and are set up without knowing of TLS.
#[derive(Debug, Clone, Copy)]
pub(super) enum Lack {
    Tls,
    Certificate,
}

/// Calls a method of either kind of stream.
macro_rules! on_stream {
    ($socket:expr, $method:ident($($argument:expr),*)) => {
        match &mut $socket.stream {
            Stream::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Stream::Tls(stream) => Pin::new(&mut **stream).$method($($argument),*),
        }
    };
}

impl Socket {
    /// Wraps a connection that has been accepted. With `tls`, [`Self::lack`] tells whether the client may be served.
    pub(super) fn new(stream: TcpStream, tls: Option<&Tls>) -> Self {
        // A client that has vanished confirms nothing, and what an event stream sends never fills the buffers. If this fails,
        // its place is free after a quarter of an hour.
        hearth_net::platform::close_when_unconfirmed(&SockRef::from(&stream), UNREAD_DURATION_MAX);
        Self {
            stream: match tls {
                Some(tls) => Stream::Tls(Box::new(tls.accept_anyone(stream))),
                None => Stream::Plain(stream),
            },
            patience: None,
        }
    }

    /// Completes the TLS handshake, if there is one, and returns the names in the client's certificate.
    ///
    /// # Errors
    /// The error of the handshake, or of the connection.
    pub(super) async fn open(&mut self) -> io::Result<Vec<String>> {
        let Stream::Tls(stream) = &mut self.stream else {
            return Ok(Vec::new());
        };
        // Writing nothing waits for the handshake.
        poll_fn(|cx| Pin::new(&mut **stream).poll_write(cx, &[])).await?;
        Ok(stream.client_names())
    }

    /// Returns what the open connection lacks for a server with `tls`.
    pub(super) fn lack(&self, tls: Option<&Tls>) -> Option<Lack> {
        let demands_certificate = tls?.demands_certificate();
        match &self.stream {
            Stream::Tls(stream) if stream.is_secure() => (demands_certificate
                && !stream.has_client_certificate())
            .then_some(Lack::Certificate),
            _ if tls?.mode() == Mode::Optional && !demands_certificate => None,
            _ => Some(Lack::Tls),
        }
    }

    /// Turns a write that has waited for too long into an error.
    fn limited<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.patience = None;
            return polled;
        }
        let patience = self
            .patience
            .get_or_insert_with(|| Box::pin(sleep(UNREAD_DURATION_MAX)));
        match patience.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_stream!(self, poll_read(cx, buf))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = on_stream!(self, poll_write(cx, bytes));
        self.limited(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = on_stream!(self, poll_write_vectored(cx, slices));
        self.limited(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = on_stream!(self, poll_flush(cx));
        self.limited(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = on_stream!(self, poll_shutdown(cx));
        self.limited(cx, polled)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_connection_of_a_client_that_has_vanished_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let _client = TcpStream::connect(address).await.expect("connected");
        let (accepted, _) = listener.accept().await.expect("accepted");
        let Stream::Plain(stream) = Socket::new(accepted, None).stream else {
            panic!("without TLS");
        };
        let patience = SockRef::from(&stream).tcp_user_timeout();
        assert_eq!(patience.expect("an option"), Some(UNREAD_DURATION_MAX));
    }
}
