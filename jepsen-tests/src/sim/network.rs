//! Sockets on turmoil's simulated network, for the replication code.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hearth_raft::{Connection, Listener, Pending, Reader, Sockets, Writer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};
use turmoil::net::{TcpListener, TcpStream};

use super::trace::Trace;

/// The connections that their openers have closed, by the opener's address. As after TCP's reset, nothing more of them arrives.
pub(super) type Resets = Arc<Mutex<BTreeSet<SocketAddr>>>;

/// The sockets of node `node`.
#[derive(Debug, Clone)]
pub(super) struct Simulated {
    pub(super) node: u64,
    pub(super) trace: Trace,
    /// The time that a byte takes on each of the node's connections, in the direction to it.
    pub(super) byte_time: Duration,
    pub(super) resets: Option<Resets>,
}

impl Simulated {
    /// Returns the end of a connection that was opened from the address `opener`.
    fn connection(&self, stream: TcpStream, opener: SocketAddr) -> Connection {
        let is_opener = stream.local_addr().is_ok_and(|own| own == opener);
        let (reader, writer) = stream.into_split();
        let reader = Resettable {
            stream: reader,
            opener,
            is_opener,
            resets: self.resets.clone().unwrap_or_default(),
        };
        let reader = Narrow {
            stream: reader,
            byte_time: self.byte_time,
            free_at: Instant::now(),
            pause: None,
        };
        let reader = Tap {
            stream: reader,
            of: self.clone(),
        };
        let writer = Tap {
            stream: writer,
            of: self.clone(),
        };
        tokio::io::join::<Reader, Writer>(Box::new(reader), Box::new(writer))
    }
}

impl Sockets for Simulated {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let port = addr
                .rsplit_once(':')
                .and_then(|(_, port)| port.parse().ok());
            let port: u16 = port.ok_or(io::ErrorKind::InvalidInput)?;
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
            Ok(Box::new(Door {
                listener,
                of: self.clone(),
            }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        Box::pin(async move {
            let stream = TcpStream::connect(addr).await?;
            let opener = stream.local_addr()?;
            Ok(self.connection(stream, opener))
        })
    }
}

struct Door {
    listener: TcpListener,
    of: Simulated,
}

impl Listener for Door {
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.listener.accept().await?;
            if let Some(resets) = &self.of.resets {
                // A host that has restarted uses its ports again.
                resets.lock().remove(&from);
            }
            Ok((self.of.connection(stream, from), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// The reading half of a connection, which fails once the opener has dropped its own.
struct Resettable<S> {
    stream: S,
    opener: SocketAddr,
    is_opener: bool,
    resets: Resets,
}

impl<S: AsyncRead + Unpin> AsyncRead for Resettable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.resets.lock().contains(&self.opener) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S> Drop for Resettable<S> {
    fn drop(&mut self) {
        if self.is_opener {
            self.resets.lock().insert(self.opener);
        }
    }
}

/// Bytes that arrive together.
const PACKET_LEN: usize = 1500;

/// The time by which a reader may be ahead of its bandwidth, because the simulation's clock is no finer.
const BURST: Duration = Duration::from_millis(5);

/// A reader with a bandwidth, which turmoil lacks.
struct Narrow<S> {
    stream: S,
    byte_time: Duration,
    /// The moment at which the bytes so far have passed.
    free_at: Instant,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Narrow<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
        }
        let room = buffer.initialize_unfilled_to(PACKET_LEN.min(buffer.remaining()));
        let mut packet = ReadBuf::new(room);
        ready!(Pin::new(&mut this.stream).poll_read(context, &mut packet))?;
        let (len, now) = (packet.filled().len(), Instant::now());
        buffer.advance(len);
        this.free_at = this.free_at.max(now) + this.byte_time.mul_f64(len as f64);
        this.pause = (this.free_at > now + BURST).then(|| Box::pin(sleep_until(this.free_at)));
        Poll::Ready(Ok(()))
    }
}

/// One half of a connection, which records all bytes in the trace.
struct Tap<S> {
    stream: S,
    of: Simulated,
}

impl<S: AsyncRead + Unpin> AsyncRead for Tap<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        let came = buffer.filled().get(before..).unwrap_or_default();
        self.of.trace.note("came", self.of.node, came);
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Tap<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        if let Ok(len) = written {
            let sent = bytes.get(..len).unwrap_or_default();
            self.of.trace.note("sent", self.of.node, sent);
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
