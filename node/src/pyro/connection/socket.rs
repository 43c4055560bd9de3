//! The socket of a client, TCP with or without TLS, or unix.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use hearth_net::platform::UnixStream;
use hearth_tls::ServerStream;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

use crate::credentials::tls::Tls;
use crate::network::listen::floating::probe_often;
use crate::service::Presence;

/// Idle time after which TCP checks that the peer still exists. A peer that vanished without closing its
/// connection would otherwise keep its slot for ever.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

/// Interval at which a socket with unread bytes is checked for its end.
const END_LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The time from its beginning for which a call goes on without its client.
const HANG_UP_GRACE: Duration = Duration::from_millis(100);

/// The byte stream of one client.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    /// A client of a server with TLS.
    Tls(Box<ServerStream>),
    Unix(UnixStream),
}

impl Socket {
    /// Sets a TCP stream up for requests and replies. `TCP_NODELAY` is set because a reply is one write, so
    /// nothing is gained by waiting for more of it.
    pub(super) fn tcp(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE_AFTER);
        socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        Ok(Self::Tcp(stream))
    }

    /// Returns the IP address to which the client has connected.
    pub(super) fn own_ip(&self) -> Option<IpAddr> {
        Some(self.tcp_stream()?.local_addr().ok()?.ip().to_canonical())
    }

    /// Sends a few bytes on a new TCP connection. They are lost if the client has left.
    pub(super) fn send_at_once(&self, bytes: &[u8]) {
        let _ = self.tcp_stream().map(|it| SockRef::from(it).send(bytes));
    }

    /// Returns true if the client has connected to the `floating` address, and then probes the connection often.
    pub(super) fn follow_floating(&self, floating: IpAddr) -> bool {
        let stream = self
            .tcp_stream()
            .filter(|_| self.own_ip() == Some(floating));
        // This fails only for a connection that has ended.
        stream.is_some_and(|it| probe_often(&SockRef::from(it)).is_ok())
    }

    /// Wraps a TCP stream that speaks TLS as `tls` says. The handshake happens while it is first read.
    pub(super) fn with_tls(self, tls: Option<&Tls>) -> Self {
        match (self, tls) {
            (Self::Tcp(stream), Some(tls)) => Self::Tls(Box::new(tls.accept(stream))),
            (other, _) => other,
        }
    }

    /// Returns the names in the client's certificate, once its first message has arrived.
    pub(super) fn client_names(&self) -> Vec<String> {
        match self {
            Self::Tls(stream) => stream.client_names(),
            Self::Tcp(_) | Self::Unix(_) => Vec::new(),
        }
    }

    /// Returns the TCP socket below; `None` for a unix socket, and after a failed TLS handshake.
    fn tcp_stream(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(stream) => Some(stream),
            Self::Tls(stream) => stream.tcp(),
            Self::Unix(_) => None,
        }
    }

    /// Holds back the bytes written from now on until the stream is shut down. The last bytes and the end then
    /// arrive together if they fit into one segment.
    pub(super) fn hold_back(&self) {
        if let Some(stream) = self.tcp_stream() {
            hearth_net::platform::hold_back(&SockRef::from(stream));
        }
    }

    /// Returns true if the peer has ended its stream and all bytes from it have been read, or if the socket has
    /// failed. If it returns false, the task is woken when that may have changed, unless unread bytes are
    /// waiting.
    fn poll_is_at_end(&self, cx: &mut Context<'_>) -> bool {
        loop {
            let ready = match (self, self.tcp_stream()) {
                (Self::Unix(stream), _) => stream.poll_read_ready(cx),
                (_, Some(stream)) => stream.poll_read_ready(cx),
                (_, None) => return true,
            };
            match (ready, self.peek()) {
                (Poll::Pending, _) => return false,
                // The readiness was outdated; the failed read has cleared it.
                (Poll::Ready(_), Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
                (Poll::Ready(_), Ok(len)) => return len == 0,
                (Poll::Ready(_), Err(_)) => return true,
            }
        }
    }

    /// Resolves when the peer has ended its stream, also behind unread bytes, or when the socket has failed.
    pub(super) async fn closed(&self) {
        loop {
            let ready = match (self, self.tcp_stream()) {
                (Self::Unix(stream), _) => stream.ready(Interest::READABLE).await,
                (_, Some(stream)) => stream.ready(Interest::READABLE).await,
                (_, None) => return,
            };
            if ready.map_or(true, |ready| ready.is_read_closed()) {
                return;
            }
            match self.peek() {
                // The readiness was outdated; the failed read has cleared it.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return,
                // The socket stays readable, so its end wakes nobody.
                Ok(_) => tokio::time::sleep(END_LOOK_INTERVAL).await,
            }
        }
    }

    /// Returns 1 if a byte waits to be read, and 0 at the end of the stream.
    fn peek(&self) -> io::Result<usize> {
        let peek = |socket: SockRef<'_>| socket.peek(&mut [MaybeUninit::uninit()]);
        match (self, self.tcp_stream()) {
            (Self::Unix(stream), _) => stream.try_io(Interest::READABLE, || peek(stream.into())),
            (_, Some(stream)) => stream.try_io(Interest::READABLE, || peek(stream.into())),
            (_, None) => Ok(0),
        }
    }

    /// Writes as many bytes as the socket accepts now. See [`Self::is_flushed`].
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_write(bytes),
            Self::Unix(stream) => stream.try_write(bytes),
            Self::Tls(stream) => {
                // If it does not accept everything, the caller polls again with its own waker.
                let mut cx = Context::from_waker(Waker::noop());
                match Pin::new(&mut **stream).poll_write(&mut cx, bytes) {
                    Poll::Ready(Ok(len)) => {
                        // An error shows again in the next write.
                        let _ = Pin::new(&mut **stream).poll_flush(&mut cx);
                        Ok(len)
                    }
                    Poll::Ready(Err(error)) => Err(error),
                    Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
                }
            }
        }
    }

    /// Returns true if the system has all bytes that were written. TLS keeps what the system does not accept.
    pub(super) fn is_flushed(&self) -> bool {
        match self {
            Self::Tls(stream) => stream.is_flushed(),
            Self::Tcp(_) | Self::Unix(_) => true,
        }
    }
}

/// Runs `work`, and records in `presence` if the client at `socket` ends its side during long work. A connection that waits
/// does not read, so it would notice that only when it writes. No Pyro program shuts down its side and still waits for
/// replies.
pub(super) fn attended<T>(
    socket: &Socket,
    presence: &Presence,
    mut work: impl Future<Output = T> + Unpin,
) -> impl Future<Output = T> + Unpin {
    poll_fn(move |cx| {
        let polled = Pin::new(&mut work).poll(cx);
        let is_waiting = polled.is_pending() && presence.is_watched() && !presence.is_gone();
        if is_waiting && socket.poll_is_at_end(cx) {
            presence.leave();
        }
        polled
    })
}

/// Runs a call, and drops it if the client at `socket` hangs up while it waits. That client may go on at another node, and a
/// change that began afterwards would replace its later one. Returns `None` then.
///
/// The call has [`HANG_UP_GRACE`] in any case, as Pyro carries out the call of a client that has left at once.
pub(super) fn unless_hung_up<T>(
    socket: &Socket,
    mut call: impl Future<Output = T> + Unpin,
) -> impl Future<Output = Option<T>> {
    let began = Instant::now();
    let mut grace = None;
    poll_fn(move |cx| {
        if let Poll::Ready(result) = Pin::new(&mut call).poll(cx) {
            return Poll::Ready(Some(result));
        }
        if grace.is_none() && socket.poll_is_at_end(cx) {
            grace = Some(Box::pin(sleep_until(began + HANG_UP_GRACE)));
        }
        match &mut grace {
            Some(grace) => grace.as_mut().poll(cx).map(|()| None),
            None => Poll::Pending,
        }
    })
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Unix(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Unix(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Unix(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    /// Waits until `presence` reports that its client is gone. Returns false after 10 seconds.
    async fn notices(socket: &Socket, presence: &Presence) -> bool {
        let gone = async {
            while !presence.is_gone() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let waiting = timeout(Duration::from_secs(10), gone);
        attended(socket, presence, Box::pin(presence.watch(waiting)))
            .await
            .is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_with_its_client_unless_it_is_short() {
        let (client, stream) = UnixStream::pair().expect("two ends");
        let socket = Socket::Unix(stream);
        let call = |duration| unless_hung_up(&socket, Box::pin(tokio::time::sleep(duration)));
        assert_eq!(call(100 * HANG_UP_GRACE).await, Some(()));
        drop(client);
        socket.closed().await;
        assert_eq!(call(HANG_UP_GRACE / 2).await, Some(()));
        assert_eq!(call(2 * HANG_UP_GRACE).await, None);
    }

    #[tokio::test]
    async fn a_client_that_hangs_up_is_noticed_while_work_is_done_for_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let client = TcpStream::connect(address).await.expect("a connection");
        let (stream, _) = listener.accept().await.expect("the same");
        let (unix_client, unix_stream) = UnixStream::pair().expect("two ends");
        for (socket, client) in [
            (Socket::Tcp(stream), Box::new(client) as Box<dyn Send>),
            (Socket::Unix(unix_stream), Box::new(unix_client)),
        ] {
            let presence = Presence::default();
            let short = tokio::time::sleep(Duration::from_millis(5));
            attended(&socket, &presence, Box::pin(presence.watch(short))).await;
            assert!(!presence.is_gone(), "it is there");
            assert!(!presence.is_watched());
            drop(client);
            assert!(notices(&socket, &presence).await);
        }
    }
}
