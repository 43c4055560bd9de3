//! Turns bytes into text, or says in which line they are none.

use std::io::Read;

use crate::Utf8Stream;

/// The byte order mark. It also stands at the start of a later line where files were joined.
const MARK: char = '\u{feff}';

/// The reason why bytes are no text. Lines are counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The text is in an encoding of one byte per character, or it is no text.
    #[error(
        "line {line} is not UTF-8: it has the byte {byte:#04x}, perhaps in Windows-1252 or Latin-1; save the text as UTF-8"
    )]
    NotUtf8 {
        /// The first such line.
        line: u64,
        /// The first such byte.
        byte: u8,
    },
    /// The text begins as UTF-16 does, and has half a character, or the U+FFFD that a program put in place of one.
    #[error(
        "line {line} is not valid UTF-16, although the text begins as UTF-16 does; save the text as UTF-8"
    )]
    NotUtf16 {
        /// The first such line.
        line: u64,
    },
    /// No text has the character zero.
    #[error(
        "line {line} has a zero byte, so it is binary data, UTF-32, or UTF-16 without a byte order mark at the start; save the text as UTF-8"
    )]
    Zero {
        /// The first such line.
        line: u64,
    },
    /// A line is longer than [`Lines`](crate::Lines) was told to take.
    #[error("line {line} is longer than {len_max} bytes")]
    LineTooLong {
        /// The line.
        line: u64,
        /// The limit.
        len_max: usize,
    },
}

/// Returns the text in `bytes`, which are UTF-8, or UTF-16 with a byte order mark. The text has no mark at the start of
/// any line, and `\n` in place of `\r\n`. If it has no `\n` at all, `\r` ends its lines.
///
/// # Errors
/// The bytes are in another encoding, or no text.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let mut stream = Utf8Stream::new(bytes).expect("memory can be read");
    let mut utf8 = Vec::with_capacity(bytes.len());
    stream.read_to_end(&mut utf8).expect("memory can be read");
    text_of(&utf8, stream.is_utf16(), 1)
}

/// Returns the text of whole lines from a [`Utf8Stream`], of which the first has the number `first_line`.
pub(crate) fn text_of(
    bytes: &[u8],
    was_utf16: bool,
    first_line: u64,
) -> Result<String, DecodeError> {
    let line_after =
        |before: &[u8]| first_line + before.iter().filter(|&&it| it == b'\n').count() as u64;
    let text = str::from_utf8(bytes).map_err(|error| {
        let (before, rest) = bytes.split_at(error.valid_up_to());
        let line = line_after(before);
        match rest[0] {
            _ if bytes.contains(&0) => DecodeError::Zero { line },
            _ if was_utf16 => DecodeError::NotUtf16 { line },
            byte => DecodeError::NotUtf8 { line, byte },
        }
    })?;
    match text.split_once('\0') {
        Some((before, _)) => Err(DecodeError::Zero {
            line: line_after(before.as_bytes()),
        }),
        None if first_line == 1 && !text.contains('\n') => Ok(plain(text.replace('\r', "\n"))),
        None => Ok(plain(text.to_owned())),
    }
}

/// Removes the marks at the starts of lines, and the carriage returns at their ends.
fn plain(text: String) -> String {
    if !text.contains('\r') && !text.contains(MARK) {
        return text;
    }
    let mut plain = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let line = line.trim_start_matches(MARK);
        match line.strip_suffix('\n') {
            Some(line) => plain.extend([line.trim_end_matches('\r'), "\n"]),
            None => plain.push_str(line),
        }
    }
    plain
}
