//! Receipts for long requests, by which a sender tells a slow link from a dead one.
//!
//! Pings wait behind a long request. So its receiver says from time to time how many bytes have arrived, in a pong that
//! nobody has asked for. The pong's id is that number with the highest bit set. Earlier releases send no receipts, and
//! take one as a sign of life.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::frame::{Kind, Message};

const MARK: u64 = 1 << 63;

/// Bytes from which a request is long.
pub(super) const LONG_LEN: usize = 4 << 10;

/// The shortest time between two receipts.
const INTERVAL: Duration = Duration::from_millis(250);

/// The time without a receipt after which the next one begins a new transfer.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The reader of a connection's requests, which sends the receipts.
pub(super) struct Acknowledging<'a, R> {
    reader: R,
    responses: &'a mpsc::Sender<Message>,
    /// True while a long request is read.
    pub(super) is_on: bool,
    /// The time of the last receipt, and the bytes since.
    sent_at: Instant,
    len: u64,
}

impl<'a, R> Acknowledging<'a, R> {
    pub(super) fn new(reader: R, responses: &'a mpsc::Sender<Message>) -> Self {
        Self {
            reader,
            responses,
            is_on: false,
            sent_at: Instant::now(),
            len: 0,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Acknowledging<'_, R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, room) = (self.get_mut(), buffer.remaining());
        let poll = Pin::new(&mut this.reader).poll_read(context, buffer);
        if this.is_on && buffer.remaining() < room {
            this.len += (room - buffer.remaining()) as u64;
            if this.sent_at.elapsed() >= INTERVAL
                && let Ok(place) = this.responses.try_reserve()
            {
                place.send(Message::empty(Kind::Pong, MARK | this.len));
                (this.sent_at, this.len) = (Instant::now(), 0);
            }
        }
        poll
    }
}

/// The time of a link's last receipt, and the bytes of the transfer that it belongs to.
#[derive(Debug, Default)]
pub(super) struct Receipts(Option<(Instant, u64)>);

impl Receipts {
    /// Takes note of a pong. Returns true if it is a receipt.
    pub(super) fn note(&mut self, id: u64) -> bool {
        let is_receipt = id & MARK != 0;
        if is_receipt {
            let before = self.len_within(GAP_MAX).unwrap_or(0);
            self.0 = Some((Instant::now(), before.saturating_add(id & !MARK)));
        }
        is_receipt
    }

    /// Returns the bytes of the transfer, if it has made progress within `age`.
    pub(super) fn len_within(&self, age: Duration) -> Option<u64> {
        let (at, len) = self.0?;
        (at.elapsed() < age).then_some(len)
    }
}
