//! Recognises the encoding of bytes, and decodes them.

/// The byte order mark. It also stands at the start of a later line where files were joined.
const MARK: char = '\u{feff}';

/// The number of bytes that [`Encoding::of`] looks at.
pub(crate) const START_LEN: usize = 4;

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
    /// The text begins as UTF-16 does, and has half a character.
    #[error(
        "line {line} is not valid UTF-16, although the text begins as UTF-16 does; save the text as UTF-8"
    )]
    NotUtf16 {
        /// The first such line.
        line: u64,
    },
    /// No text has the character zero.
    #[error(
        "line {line} has a zero byte, so it is binary data, or UTF-16 that was appended to UTF-8; save the text as UTF-8"
    )]
    Zero {
        /// The first such line.
        line: u64,
    },
    /// The text begins as UTF-32 does.
    #[error("the encoding is UTF-32, or this is binary data; save the text as UTF-8")]
    Utf32,
    /// A line is longer than [`Lines`](crate::Lines) was told to take.
    #[error("line {line} is longer than {len_max} bytes")]
    LineTooLong {
        /// The line.
        line: u64,
        /// The limit.
        len_max: usize,
    },
}

/// Returns the text in `bytes`, which are UTF-8 or UTF-16, with or without a byte order mark. The text has no mark at the
/// start of any line, and `\n` in place of `\r\n`. If it has no `\n` at all, `\r` ends its lines.
///
/// UTF-16 without a mark is recognised if its first character is one of ASCII or Latin-1.
///
/// # Errors
/// The bytes are in another encoding, or no text.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    Encoding::of(bytes)?.decode(bytes, 1)
}

/// An encoding that is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Recognises the encoding by the first [`START_LEN`] bytes. Text in UTF-8 has no zero, `0xfe` or `0xff`.
    pub(crate) fn of(start: &[u8]) -> Result<Self, DecodeError> {
        match start {
            [0xff, 0xfe, 0, 0, ..]
            | [0, 0, 0xfe, 0xff, ..]
            | [1..=0xff, 0, 0, 0, ..]
            | [0, 0, 0, 1..=0xff, ..] => Err(DecodeError::Utf32),
            [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => Ok(Self::Utf16Le),
            [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => Ok(Self::Utf16Be),
            _ => Ok(Self::Utf8),
        }
    }

    /// Decodes whole lines, of which the first has the number `first_line`.
    pub(crate) fn decode(self, bytes: &[u8], first_line: u64) -> Result<String, DecodeError> {
        let line_after =
            |before: &[u8]| first_line + before.iter().filter(|&&it| it == b'\n').count() as u64;
        let not_utf16 = |before: String| DecodeError::NotUtf16 {
            line: line_after(before.as_bytes()),
        };
        let text = match self {
            Self::Utf8 => String::from_utf8(bytes.to_vec()).map_err(|error| {
                let (before, rest) = bytes.split_at(error.utf8_error().valid_up_to());
                let line = line_after(before);
                match rest.first() {
                    Some(&byte) if !rest.contains(&0) => DecodeError::NotUtf8 { line, byte },
                    _ => DecodeError::Zero { line },
                }
            }),
            Self::Utf16Le => utf16(bytes, u16::from_le_bytes).map_err(not_utf16),
            Self::Utf16Be => utf16(bytes, u16::from_be_bytes).map_err(not_utf16),
        }?;
        match text.split_once('\0') {
            Some((before, _)) => Err(DecodeError::Zero {
                line: line_after(before.as_bytes()),
            }),
            None if first_line == 1 && !text.contains('\n') => Ok(plain(text.replace('\r', "\n"))),
            None => Ok(plain(text)),
        }
    }
}

/// Decodes UTF-16. The error is the text before the first mistake.
fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, odd) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for char in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match char {
            Ok(char) => text.push(char),
            Err(_) => return Err(text),
        }
    }
    if odd.is_empty() { Ok(text) } else { Err(text) }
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
