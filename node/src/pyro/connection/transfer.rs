//! Reads and writes a connection's socket, within its deadlines.

use super::reason::Reason;
use super::{Connection, End, LINGER, Late, ended, too_much, wire_log};
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, sleep_until, timeout};

/// Maximum number of bytes that are read and discarded.
const LINGER_LEN_MAX: usize = 256 << 10;

/// Interval at which the progress of a slow reader is checked.
const UNREAD_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a client that reads too slowly is dropped if the memory for answers is used up.
const UNREAD_PATIENCE_MIN: Duration = Duration::from_secs(3);

/// The lowest rate, in bytes a second, at which a client must read a large reply.
const SLOWEST_CLIENT_RATE: usize = 128 << 10;

/// The longest time that the node waits for a client's next call once it stops. A client that stays idle for
/// this long is unlikely to call just as the connection closes.
const PARTING: Duration = Duration::from_millis(200);

/// Maximum number of bytes of one read.
pub(super) const READ_LEN_MAX: usize = 64 << 10;

thread_local! {
    /// Buffer of every read on this thread. The decoder copies the bytes before the read returns.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_LEN_MAX]);
}

impl Connection {
    /// Writes all replies. A client that does not read them delays no other client and is dropped after a
    /// while.
    pub(super) async fn flush(&mut self) -> Result<(), End> {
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
    pub(super) async fn fill(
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
    pub(super) async fn linger(&mut self) {
        let forget = async {
            self.socket.shutdown().await?;
            let mut forgotten = (&mut self.socket).take(LINGER_LEN_MAX as u64);
            tokio::io::copy(&mut forgotten, &mut tokio::io::sink()).await
        };
        // The connection ends regardless of the result.
        let _ = timeout(LINGER, Box::pin(forget)).await;
    }
}
