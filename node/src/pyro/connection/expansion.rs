//! Bounds the memory of messages that expand on a reactor thread.
//!
//! A few kilobytes can inflate to megabytes, or decode to hundreds of thousands of values, before any budget has counted
//! them. Each reactor thread could do that at the same moment. So a message is first expanded within low limits, and only
//! one that exceeds them waits for a turn.

use hearth_wire::frame::FrameDecoder;
use hearth_wire::{DecodeError, Exception, ExceptionClass, Frame, Limits, PyroClass};
use tokio::sync::Semaphore;

/// Maximum number of bytes that zlib, or the back references of marshal and pickle, may produce without a turn.
const EXPANDED_FREE_LEN: usize = 512 << 10;

/// Maximum number of values that are decoded without a turn. A short call exceeds it only by back references.
const FREE_VALUE_COUNT: usize = 65_536;

/// Returns the result of `decode`, or `None` if the payload expands too much to be decoded without a turn.
pub(super) fn decode_if_small<T>(
    limits: &Limits,
    decode: impl FnOnce(&Limits) -> Result<T, Exception>,
) -> Option<Result<T, Exception>> {
    let free = Limits {
        value_count_max: limits.value_count_max.min(FREE_VALUE_COUNT),
        inflated_len_max: limits.inflated_len_max.min(EXPANDED_FREE_LEN),
        ..*limits
    };
    match decode(&free) {
        Err(error) if error.class == ExceptionClass::Pyro(PyroClass::MessageTooLargeError) => None,
        result => Some(result),
    }
}

/// Lets one message expand at a time. The turn ends with the expansion, so the caller must count or drop the result before
/// it waits for anything.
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

    /// Returns the decoder's next message. If that inflates to much, it waits for the turn first.
    pub(super) async fn next_frame(
        &self,
        decoder: &mut FrameDecoder,
    ) -> Result<Option<Frame>, DecodeError> {
        let next = decoder.next_frame_within(EXPANDED_FREE_LEN)?;
        if next.is_some() || !decoder.has_whole_frame() {
            return Ok(next);
        }
        let _turn = Box::pin(self.turn.acquire()).await;
        decoder.next_frame()
    }

    /// Returns the result of `decode` under `limits`. If the payload expands much, it waits for the turn first.
    pub(super) async fn decode<T>(
        &self,
        limits: &Limits,
        decode: impl Fn(&Limits) -> Result<T, Exception>,
    ) -> Result<T, Exception> {
        if let Some(result) = decode_if_small(limits, &decode) {
            return result;
        }
        let _turn = self.turn.acquire().await;
        decode(limits)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hearth_wire::frame::EncodeOptions;
    use hearth_wire::{Dialect, Family, MessageType, Serializer};

    use super::*;

    /// Returns a decoder that holds a compressed message, which inflates to `len` bytes.
    fn with_compressed(len: usize) -> FrameDecoder {
        let payload = vec![0; len];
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
    async fn only_a_message_that_expands_much_waits_for_the_turn() {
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
        assert!(inflates(EXPANDED_FREE_LEN) && decodes(100));
        assert!(!inflates(EXPANDED_FREE_LEN + 1) && !decodes(FREE_VALUE_COUNT));
        drop(turn);
        assert!(inflates(EXPANDED_FREE_LEN + 1) && decodes(FREE_VALUE_COUNT));
    }
}
