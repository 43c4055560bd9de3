//! Text line by line.

use std::collections::VecDeque;
use std::io::{self, BufRead, Chain, Cursor, Read};

use crate::DecodeError;
use crate::encoding::{Encoding, START_LEN};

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
    input: Chain<Cursor<Vec<u8>>, R>,
    encoding: Encoding,
    len_max: usize,
    /// The number of the last line that was read.
    number: u64,
    /// The next lines of an input whose lines end with `\r`. All of it is read as one line, within the limit of one.
    rest: VecDeque<String>,
}

impl<R: BufRead> Lines<R> {
    /// Reads the first bytes, which show the encoding. A line may have `len_max` bytes of the input, with its end.
    ///
    /// # Errors
    /// The error of reading, or one of the kind `InvalidData` that names an encoding which is not read.
    pub fn new(mut input: R, len_max: usize) -> io::Result<Self> {
        let mut start = Vec::new();
        let mut first = input.by_ref().take(START_LEN as u64);
        first.read_to_end(&mut start)?;
        let encoding = Encoding::of(&start)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(Self {
            input: Cursor::new(start).chain(input),
            encoding,
            len_max,
            number: 0,
            rest: VecDeque::new(),
        })
    }

    /// Reads a line with its end. Of one that is too long, it keeps a little more than the limit.
    fn read_bytes(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        if self.encoding == Encoding::Utf8 {
            let len = (self.len_max as u64).saturating_add(1);
            self.input.by_ref().take(len).read_until(b'\n', &mut line)?;
            if line.len() > self.len_max && !line.ends_with(b"\n") {
                self.input.skip_until(b'\n')?;
            }
            return Ok(line);
        }
        // Either byte of a line end is also half of other characters.
        let mut bytes = self.input.by_ref().bytes();
        while let Some(first) = bytes.next().transpose()? {
            let Some(second) = bytes.next().transpose()? else {
                line.push(first);
                break;
            };
            if line.len() <= self.len_max {
                line.extend([first, second]);
            }
            if [first, second] == self.encoding.line_end() {
                break;
            }
        }
        Ok(line)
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
                Ok(bytes) if bytes.is_empty() => return None,
                Ok(bytes) if bytes.len() > len_max => Err(DecodeError::LineTooLong {
                    line: number,
                    len_max,
                }),
                Ok(bytes) => self.encoding.decode(&bytes, number).map(|text| {
                    self.rest.extend(text.lines().map(str::to_owned));
                    self.rest.pop_front().unwrap_or_default()
                }),
            },
        };
        self.number = number;
        Some(Ok(Line { number, text }))
    }
}
