//! The log of connections that were refused at the peer port. The number of its lines is bounded, whatever
//! strangers do and say.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::handshake::HandshakeError;
use super::refusal::{RefusalCode, escaped, escaped_error};

/// Interval between two lines for the same cause. Refused connections in between are counted, and the next line
/// has their number.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why a connection was refused.
#[derive(Debug)]
pub(super) enum Cause {
    /// The maximum number of connections is reached.
    TooMany,
    /// The handshake was not done within this time.
    TooSlow(Duration),
    /// The handshake failed.
    Handshake(HandshakeError),
}

impl Cause {
    /// Returns this node's text for the cause: one of a few texts, whatever the peer says.
    fn kind(&self) -> &'static str {
        match self {
            Self::TooMany => "too many peer connections",
            Self::TooSlow(_) => "handshake timeout",
            Self::Handshake(HandshakeError::Unproved { why, .. }) => why,
            Self::Handshake(HandshakeError::Refused(refusal)) => refusal.code.name(),
            Self::Handshake(HandshakeError::RefusedByPeer(_)) => "it refuses this node",
            Self::Handshake(HandshakeError::Io(_)) => "invalid handshake",
        }
    }

    /// Returns true if the peer has closed the connection, so that nothing was refused. Nodes that end do so, and
    /// programs that only look whether the port is open.
    fn has_left(&self) -> bool {
        use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let kind = match self {
            Self::Handshake(HandshakeError::Io(error)) => error.kind(),
            _ => return false,
        };
        matches!(kind, BrokenPipe | ConnectionReset | UnexpectedEof)
    }

    /// Returns true if the peer wanted another node at this address. Nothing is wrong here then: the peer has an old or
    /// a wrong address, and warns of that itself. A node that has just replaced a member gets the last calls to that member.
    fn is_misdirected(&self) -> bool {
        match self {
            Self::Handshake(HandshakeError::Refused(refusal)) => {
                refusal.code == RefusalCode::OtherNode
            }
            _ => false,
        }
    }

    /// Returns further details, on one short line.
    fn detail(&self) -> Option<String> {
        match self {
            Self::TooMany => None,
            Self::TooSlow(limit) => Some(format!("within {limit:?}")),
            Self::Handshake(HandshakeError::Unproved { said, .. }) => said.clone(),
            // The text is this node's own, about a peer that has proved the key.
            Self::Handshake(HandshakeError::Refused(refusal)) => Some(refusal.text.clone()),
            Self::Handshake(HandshakeError::RefusedByPeer(refusal)) => Some(escaped(&refusal.text)),
            Self::Handshake(HandshakeError::Io(error)) => Some(escaped_error(error)),
        }
    }
}

/// Writes the lines of the log.
#[derive(Debug, Default)]
pub(super) struct TurnAwayLog {
    /// The current window of each text of [`Cause::kind`].
    known: Mutex<HashMap<&'static str, Window>>,
}

#[derive(Debug)]
struct Window {
    began: Instant,
    suppressed_count: u64,
}

impl TurnAwayLog {
    /// Logs that the connection from `from` was refused.
    pub(super) fn note(&self, from: SocketAddr, cause: &Cause) {
        if cause.has_left() {
            return tracing::debug!(%from, "a peer connection ended during the handshake");
        }
        let reason = cause.kind();
        let Some(suppressed_count) = self.take_line(reason) else {
            return;
        };
        let detail = cause.detail();
        if cause.is_misdirected() {
            tracing::info!(%from, reason, detail, suppressed_count, "refused a peer connection");
        } else {
            tracing::warn!(%from, reason, detail, suppressed_count, "refused a peer connection");
        }
    }

    /// Returns the number of lines that were suppressed since the last one if a line may be written now, and
    /// otherwise `None`.
    fn take_line(&self, kind: &'static str) -> Option<u64> {
        let mut known = self.known.lock();
        let now = Instant::now();
        let Some(window) = known.get_mut(kind) else {
            let window = Window {
                began: now,
                suppressed_count: 0,
            };
            known.insert(kind, window);
            return Some(0);
        };
        if now.duration_since(window.began) < LOG_INTERVAL {
            window.suppressed_count += 1;
            return None;
        }
        window.began = now;
        Some(std::mem::take(&mut window.suppressed_count))
    }
}

#[cfg(test)]
mod tests {
    use super::super::handshake::unproved;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_cause_has_one_line_in_a_while_and_tells_how_many_it_stands_for() {
        let log = TurnAwayLog::default();
        let causes = [
            Cause::TooMany,
            Cause::TooSlow(LOG_INTERVAL),
            Cause::Handshake(unproved("something")),
        ];
        for round in 0..100 {
            for cause in &causes {
                let line = log.take_line(cause.kind());
                assert_eq!(line, (round == 0).then_some(0));
            }
        }
        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!(log.take_line(causes[0].kind()), Some(99));
        assert_eq!(log.take_line(causes[0].kind()), None);
        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!(log.take_line(causes[0].kind()), Some(1));
        assert_eq!(log.take_line(causes[2].kind()), Some(99));
    }
}
