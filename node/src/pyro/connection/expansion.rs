//! Bounds the memory of messages that expand on a reactor thread.
//!
//! A few kilobytes can inflate to megabytes, or decode to hundreds of thousands of values, before any budget has counted
//! them. Each reactor thread could do that at the same moment, so such messages take turns. Ordinary ones never wait.

use hearth_wire::frame::FrameDecoder;
use hearth_wire::{DecodeError, Exception, Frame, Limits};
use tokio::sync::Semaphore;

/// Maximum length in bytes of a compressed payload that is inflated without a turn. zlib expands about a thousand times
/// at most.
const COMPRESSED_FREE_LEN: usize = 512;

/// Maximum number of values that are decoded without a turn.
const FREE_VALUE_COUNT: usize = 8192;

/// Maximum number of bytes that the back references of marshal and pickle may copy without a turn.
const COPIED_FREE_LEN: usize = 512 << 10;

/// Lets one message expand at a time. The turn ends with the expansion: its caller counts or drops the result at once.
#[derive(Debug)]
pub(in crate::pyro) struct Expansions {
    turn: Semaphore,
}

impl Expansions {
    pub(in crate::pyro) fn new() -> Self {
        Self {
            turn: Semaphore::new(1),
        }
    }

    /// Returns the decoder's next message. If that may inflate to much, it waits for the turn first.
    pub(super) async fn next_frame(
        &self,
        decoder: &mut FrameDecoder,
    ) -> Result<Option<Frame>, DecodeError> {
        if decoder.next_compressed_len() <= COMPRESSED_FREE_LEN {
            return decoder.next_frame();
        }
        let _turn = Box::pin(self.turn.acquire()).await;
        decoder.next_frame()
    }

    /// Returns the result of `decode` under `limits`. It tries much lower limits first, which need no turn.
    pub(super) async fn decode<T>(
        &self,
        limits: &Limits,
        decode: impl Fn(&Limits) -> Result<T, Exception>,
    ) -> Result<T, Exception> {
        let free = Limits {
            value_count_max: limits.value_count_max.min(FREE_VALUE_COUNT),
            inflated_len_max: limits.inflated_len_max.min(COPIED_FREE_LEN),
            ..*limits
        };
        if let Ok(decoded) = decode(&free) {
            return Ok(decoded);
        }
        let _turn = Box::pin(self.turn.acquire()).await;
        decode(limits)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hearth_wire::frame::EncodeOptions;
    use hearth_wire::{Dialect, Family, MessageType, Serializer};
    use rand::RngCore;

    use super::*;

    /// Returns a decoder that holds a compressed message with about `len` bytes.
    fn with_compressed(len: usize) -> FrameDecoder {
        let mut payload = vec![0; 10_000];
        rand::rng().fill_bytes(&mut payload[..len]);
        let options = EncodeOptions {
            compress: true,
            ..EncodeOptions::default()
        };
        let mut decoder = FrameDecoder::new(Limits::default(), None);
        let frame = Frame::new(Family::Pyro5, MessageType::Invoke, 1, 1, payload);
        let encoded = frame.encode(&options, decoder.buffer_mut());
        encoded.expect("it is within the limits");
        decoder
    }

    #[tokio::test]
    async fn only_a_message_that_may_expand_much_waits_for_the_turn() {
        let expansions = Expansions::new();
        let inflates = |len| {
            let mut decoder = with_compressed(len);
            let next = expansions.next_frame(&mut decoder).now_or_never();
            matches!(next, Some(Ok(Some(_))))
        };
        let decodes = |value_count: usize| {
            let payload = format!("[{}]", "0,".repeat(value_count));
            let dialect = Dialect::new(Family::Pyro5, Serializer::Serpent);
            let limits = Limits::default();
            let decode = |limits: &Limits| dialect.decode(payload.as_bytes(), limits);
            let decoded = expansions.decode(&limits, decode).now_or_never();
            matches!(decoded, Some(Ok(_)))
        };
        let turn = expansions.turn.acquire().await;
        assert!(inflates(100) && decodes(100));
        assert!(!inflates(1000) && !decodes(FREE_VALUE_COUNT));
        drop(turn);
        assert!(inflates(1000) && decodes(FREE_VALUE_COUNT));
    }
}
