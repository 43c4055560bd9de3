//! Cuts a JSON document of any length into values, each within a limit. It parses nothing inside them.

use std::io::BufRead;

use hearth_text::DecodeError;

use super::entry::{TEXT_LEN_MAX, without_line};
use super::json;
use super::record::Item;
use super::sink::Stop;

/// A position in a document.
pub(super) struct Scanner<R> {
    input: R,
    /// The number of the line, from 1.
    pub(super) line: u64,
    /// The number of bytes of all values so far.
    pub(super) values_len: u64,
}

impl<R: BufRead> Scanner<R> {
    pub(super) fn new(input: R, line: u64) -> Self {
        Self {
            input,
            line,
            values_len: 0,
        }
    }

    /// Returns the next byte after white space and byte order marks; `None` at the end.
    pub(super) fn peek(&mut self) -> Result<Option<u8>, Stop> {
        while let Some(&byte) = self.input.fill_buf()?.first() {
            if !byte.is_ascii_whitespace() && !"\u{feff}".as_bytes().contains(&byte) {
                return Ok(Some(byte));
            }
            self.line += u64::from(byte == b'\n');
            self.input.consume(1);
        }
        Ok(None)
    }

    /// Passes `byte` if it comes next.
    pub(super) fn eat(&mut self, byte: u8) -> Result<bool, Stop> {
        let is_next = self.peek()? == Some(byte);
        self.input.consume(usize::from(is_next));
        Ok(is_next)
    }

    /// Passes the rest of the line if a comment or a Markdown fence comes next.
    pub(super) fn eat_remark(&mut self) -> Result<bool, Stop> {
        let is_remark = matches!(self.peek()?, Some(b'#' | b'/' | b'`'));
        if is_remark {
            self.input.skip_until(b'\n')?;
            self.line += 1;
        }
        Ok(is_remark)
    }

    /// Passes the comma after an element, unless `end` comes next.
    pub(super) fn separator(&mut self, end: u8) -> Result<(), Stop> {
        if self.eat(b',')? || self.peek()? == Some(end) {
            return Ok(());
        }
        Err(self.expected(&format!("',' or '{}'", char::from(end))))
    }

    /// Returns the fault that something else comes next.
    pub(super) fn expected(&mut self, what: &str) -> Stop {
        match self.peek() {
            Ok(Some(byte)) => Stop::fault(
                format!(
                    "invalid JSON on line {}: expected {what}, found '{}'",
                    self.line,
                    byte.escape_ascii()
                ),
                "correct the file there and import it again; in Python, write it with json.dump",
            ),
            Ok(None) => Stop::fault(
                format!("the JSON is cut off on line {}", self.line),
                "save it again, completely, and import that",
            ),
            Err(stop) => stop,
        }
    }

    /// Returns the next value, or the reason why it is invalid. `start` is the bracket of it that was passed, if any.
    pub(super) fn value(&mut self, start: &[u8]) -> Result<Result<Item, String>, Stop> {
        if start.is_empty() && matches!(self.peek()?, None | Some(b',' | b':' | b']' | b'}')) {
            return Err(self.expected("a value"));
        }
        let (line, mut bytes) = (self.line, start.to_vec());
        let mut extent = Extent {
            depth: start.len(),
            ..Extent::default()
        };
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                return Err(self.expected("more"));
            }
            let end = extent.end_in(buffer);
            let part = &buffer[..end.unwrap_or(buffer.len())];
            self.line += part.iter().filter(|&&byte| byte == b'\n').count() as u64;
            bytes.extend_from_slice(part);
            let len = part.len();
            self.input.consume(len);
            if bytes.len() > TEXT_LEN_MAX {
                return Err(Stop::fault(
                    format!(
                        "the JSON value on line {line} is longer than {TEXT_LEN_MAX} bytes, the limit of one entry"
                    ),
                    "check that its quotes and brackets are closed, and that the entries are not nested in another value",
                ));
            }
            if end.is_some() {
                break;
            }
        }
        self.values_len += bytes.len() as u64;
        Ok(match std::str::from_utf8(&bytes) {
            Ok(text) => json::parse(text),
            Err(error) => {
                let byte = bytes[error.valid_up_to()];
                Err(without_line(DecodeError::NotUtf8 { line, byte }, line))
            }
        })
    }
}

/// The search for the end of a value.
#[derive(Default)]
struct Extent {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Extent {
    /// Returns the number of these bytes that belong to the value, if it ends in them.
    fn end_in(&mut self, bytes: &[u8]) -> Option<usize> {
        for (index, &byte) in bytes.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b',' | b':' | b']' | b'}' | b'\n' if self.depth == 0 => return Some(index),
                b'[' | b'{' => self.depth += 1,
                b']' | b'}' => self.depth -= 1,
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string && b"\"]}".contains(&byte) {
                return Some(index + 1);
            }
        }
        None
    }
}
