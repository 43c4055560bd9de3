//! Text line by line.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

use crate::encoding::text_of;
use crate::{DecodeError, Utf8Stream};

/// Returns the lines that are neither blank nor a comment, each with its number and without the white space around it.
///
/// A comment is a line whose first character other than white space is `#`. A `#` later in a line belongs to the line.
pub fn content_lines(text: &str) -> impl Iterator<Item = (u64, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// A line of [`Lines`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Its number, from 1.
    pub number: u64,
    /// Its text without the line end, or why it has none. The following lines can be read in either case.
    pub text: Result<String, DecodeError>,
}

/// The lines of an input of any length, as [`decode`](crate::decode) gives them. It holds one line at a time.
#[derive(Debug)]
pub struct Lines<R> {
    input: Utf8Stream<R>,
    /// The last line that was read. Of one that is too long, a little more than the limit.
    bytes: Vec<u8>,
    len_max: usize,
    /// The number of the last line that was read.
    number: u64,
    /// The next lines of an input whose lines end with `\r`. All of it is read as one line, within the limit of one.
    rest: VecDeque<String>,
}

impl<R: BufRead> Lines<R> {
    /// Reads the first bytes, which show the encoding. A line may have `len_max` bytes in UTF-8, with its end.
    ///
    /// # Errors
    /// The error of reading.
    pub fn new(input: R, len_max: usize) -> io::Result<Self> {
        Ok(Self {
            input: Utf8Stream::new(input)?,
            bytes: Vec::new(),
            len_max,
            number: 0,
            rest: VecDeque::new(),
        })
    }

    /// Returns what can be read of the last line, if that had no text. It shows what kind of line was lost.
    pub fn damaged(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        text.trim_end_matches(['\r', '\n']).to_owned()
    }

    fn read_bytes(&mut self) -> io::Result<usize> {
        self.bytes.clear();
        let mut line = (&mut self.input).take((self.len_max as u64).saturating_add(1));
        let len = line.read_until(b'\n', &mut self.bytes)?;
        if len > self.len_max && !self.bytes.ends_with(b"\n") {
            self.input.skip_until(b'\n')?;
        }
        Ok(len)
    }

    fn decode(&mut self, number: u64) -> Result<String, DecodeError> {
        let text = text_of(&self.bytes, self.input.is_utf16(), number)?;
        self.rest.extend(text.lines().map(str::to_owned));
        Ok(self.rest.pop_front().unwrap_or_default())
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<Line>;

    fn next(&mut self) -> Option<Self::Item> {
        let (number, len_max) = (self.number + 1, self.len_max);
        let text = match self.rest.pop_front() {
            Some(text) => Ok(text),
            None => match self.read_bytes() {
                Err(error) => return Some(Err(error)),
                Ok(0) => return None,
                Ok(len) if len > len_max => Err(DecodeError::LineTooLong {
                    line: number,
                    len_max,
                }),
                Ok(_) => self.decode(number),
            },
        };
        self.number = number;
        Some(Ok(Line { number, text }))
    }
}
