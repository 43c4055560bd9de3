//! Scans of texts on the path of every call.

/// Returns true if all bytes of `text` pass `test`. Unlike [`Iterator::all`] it never ends early, so that the compiler
/// tests many bytes with one instruction.
pub(crate) fn all_bytes(text: &str, test: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(true, |all, byte| all & test(byte))
}
