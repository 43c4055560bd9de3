//! The messages of clients in the log, for `LOGWIRE`: who sent what, and the bytes that went back.

use hearth_wire::Frame;

use crate::logging::excerpt;
use crate::service::Peer;

/// Maximum number of bytes of a message that are considered for its line, which shows fewer.
const SHOWN_LEN_MAX: usize = 1 << 10;

/// Logs a message that has arrived.
pub(super) fn received(peer: Peer, frame: &Frame) {
    tracing::debug!(
        %peer,
        family = %frame.family,
        kind = ?frame.kind,
        seq = frame.seq,
        serializer = frame.serializer_id,
        len = frame.payload.len(),
        data = &*shown(&frame.payload),
        "message received"
    );
}

/// Logs bytes that are written: one message, or several that answer calls which arrived together.
pub(super) fn sent(peer: Peer, bytes: &[u8]) {
    tracing::debug!(%peer, len = bytes.len(), data = &*shown(bytes), "message sent");
}

fn shown(bytes: &[u8]) -> String {
    let start = bytes.get(..SHOWN_LEN_MAX).unwrap_or(bytes);
    excerpt(&String::from_utf8_lossy(start)).into_owned()
}
