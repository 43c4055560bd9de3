//! Texts with escapes for the characters that cannot be printed: as Python and TOML quote them, and for Hearth's own messages.

use std::borrow::Cow;
use std::io::Write as _;

use crate::{is_invisible, is_printable};

/// Returns a text for one line of a message. Quotes, backslashes and characters that a person cannot see
/// become Rust's escapes, such as `\n` and `\u{1b}`.
pub fn escaped(text: &str) -> String {
    escape_if(text, |it| matches!(it, '\'' | '"' | '\\') || !is_seen(it))
}

/// Returns a text with the escapes of [`escaped`] for the characters that `needs_escape` picks.
pub fn escape_if(text: &str, mut needs_escape: impl FnMut(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !needs_escape(character) => escaped.push(character),
            '\0' => escaped.push_str("\\0"),
            _ => escaped.extend(character.escape_default()),
        }
    }
    escaped
}

/// Returns a text of up to `len_max` bytes as it is. Of a longer one, it returns the beginning and the length.
pub fn excerpt(text: &str, len_max: usize) -> Cow<'_, str> {
    if text.len() <= len_max {
        return Cow::Borrowed(text);
    }
    let end = text.floor_char_boundary(len_max);
    Cow::Owned(format!("{}… ({} bytes)", &text[..end], text.len()))
}

/// Returns a text as a string of TOML on one line. Unlike the crate `toml`, it escapes what a person cannot see.
pub fn toml_string(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        let point = u32::from(character);
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            _ if is_seen(character) => quoted.push(character),
            _ if point <= 0xffff => quoted += &format!("\\u{point:04x}"),
            _ => quoted += &format!("\\U{point:08x}"),
        }
    }
    quoted + "\""
}

fn is_seen(character: char) -> bool {
    is_printable(character) && !is_invisible(character)
}

/// Returns Python's `repr()` of a `str`.
pub fn python_repr(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len() + 2);
    write_python_repr(&mut out, text.chars().map(u32::from));
    String::from_utf8(out).expect("only whole characters are written")
}

/// Appends Python's `repr()` of a `str` that is given as code points, which may be lone surrogates. The quotes are
/// single, unless the text has single quotes and no double quotes.
pub fn write_python_repr(out: &mut Vec<u8>, points: impl Iterator<Item = u32> + Clone) {
    let has = |quote: u8| points.clone().any(|point| point == u32::from(quote));
    let quote = if has(b'\'') && !has(b'"') {
        b'"'
    } else {
        b'\''
    };
    out.push(quote);
    for point in points {
        match char::from_u32(point) {
            Some('\n') => out.extend(b"\\n"),
            Some('\r') => out.extend(b"\\r"),
            Some('\t') => out.extend(b"\\t"),
            Some('\\') => out.extend(b"\\\\"),
            _ if point == u32::from(quote) => out.extend([b'\\', quote]),
            Some(character) if is_printable(character) => {
                out.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
            // Writing to memory cannot fail.
            _ if point <= 0xff => _ = write!(out, "\\x{point:02x}"),
            _ if point <= 0xffff => _ = write!(out, "\\u{point:04x}"),
            _ => _ = write!(out, "\\U{point:08x}"),
        }
    }
    out.push(quote);
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use icu_properties::CodePointMapData;
    use icu_properties::props::GeneralCategory;

    use super::*;

    #[test]
    fn every_character_that_both_know_is_quoted_as_python_quotes_it() {
        let program = "import sys, unicodedata
known = (chr(point) for point in range(0x110000) if unicodedata.category(chr(point)) != 'Cn')
sys.stdout.buffer.write(''.join(f'{ord(it)} {it!r}\\n' for it in known).encode())";
        let mut python = Command::new(hearth_test_support::python());
        let output = python.args(["-c", program]).output().unwrap();
        let mut compared_count = 0;
        for line in str::from_utf8(&output.stdout).unwrap().lines() {
            let (point, expected) = line.split_once(' ').unwrap();
            let point: u32 = point.parse().unwrap();
            let category = CodePointMapData::<GeneralCategory>::new().get32(point);
            if category != GeneralCategory::Unassigned {
                let mut quoted = Vec::new();
                write_python_repr(&mut quoted, [point].into_iter());
                assert_eq!(str::from_utf8(&quoted), Ok(expected), "U+{point:04X}");
                compared_count += 1;
            }
        }
        // Unicode 13, which Python 3.9 has, assigns 283,440 code points.
        assert!(compared_count >= 283_440, "{compared_count}");
    }

    #[test]
    fn an_excerpt_is_bounded_and_ends_between_characters() {
        assert_eq!(excerpt("short", 5), "short");
        assert_eq!(excerpt("xüüü", 4), "xü… (7 bytes)");
    }

    #[test]
    fn a_message_keeps_accents_and_vowel_signs() {
        for text in ["lab. 1", "cafe\u{301}", "हिन्दी", "名前"] {
            assert_eq!(escaped(text), text);
        }
    }

    #[test]
    fn a_message_escapes_what_could_mislead() {
        assert_eq!(escaped("'\"\\\n\t\0"), r#"\'\"\\\n\t\0"#);
        assert_eq!(
            escaped("\x1b\x7f\u{a0}\u{202e}\u{3164}\u{fe0f}\u{10ffff}"),
            r"\u{1b}\u{7f}\u{a0}\u{202e}\u{3164}\u{fe0f}\u{10ffff}"
        );
    }
}
