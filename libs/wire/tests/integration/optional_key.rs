//! Signatures that a server leaves to the client.

use hearth_wire::frame::{EncodeOptions, FrameDecoder};
use hearth_wire::{DecodeError, Family, Frame, Limits, MessageType};

#[test]
fn with_an_optional_key_the_first_message_decides_for_the_connection() {
    let (right, wrong) = (Some(&b"key"[..]), Some(&b"guess"[..]));
    for (keys, expected) in [
        ([None, None], Ok(false)),
        ([right, right], Ok(true)),
        ([right, None], Err(DecodeError::HmacMissing)),
        ([None, right], Err(DecodeError::HmacUnexpected)),
        ([wrong, right], Err(DecodeError::HmacMismatch)),
    ] {
        let mut decoder = FrameDecoder::new(Limits::default(), right.map(Into::into));
        decoder.make_key_optional();
        let read = keys.into_iter().try_for_each(|hmac_key| {
            let options = EncodeOptions {
                hmac_key,
                ..EncodeOptions::default()
            };
            let frame = Frame::new(Family::Pyro4, MessageType::Ping, 1, 1, b"ping".to_vec());
            frame.encode(&options, decoder.buffer_mut()).unwrap();
            decoder.next_frame().map(|frame| assert!(frame.is_some()))
        });
        assert_eq!(read.map(|()| decoder.has_key()), expected, "{keys:?}");
    }
}
