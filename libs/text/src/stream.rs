//! Text of any length as a stream of UTF-8.

use std::io::{self, BufRead, Chain, Cursor, Read};

use crate::encoding::{Encoding, START_LEN};

/// Stands for half a character of UTF-16. No text in UTF-8 has this byte.
const HALF: u8 = 0xff;

/// An input in UTF-8 or UTF-16, read as UTF-8, for text whose lines may have any length.
///
/// The bytes are not validated, and byte order marks and line ends stay. Invalid UTF-16 becomes invalid UTF-8.
#[derive(Debug)]
pub struct Utf8Stream<R> {
    input: Chain<Cursor<Vec<u8>>, R>,
    pub(crate) encoding: Encoding,
    /// Bytes of UTF-16 that are no whole character yet.
    pending: Vec<u8>,
    recoded: Cursor<Vec<u8>>,
}

impl<R: BufRead> Utf8Stream<R> {
    /// Reads the first bytes, which show the encoding.
    ///
    /// # Errors
    /// The error of reading, or one of the kind `InvalidData` that names an encoding which is not read.
    pub fn new(mut input: R) -> io::Result<Self> {
        let mut start = Vec::new();
        let mut first = input.by_ref().take(START_LEN as u64);
        first.read_to_end(&mut start)?;
        let encoding = Encoding::of(&start)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(Self {
            input: Cursor::new(start).chain(input),
            encoding,
            pending: Vec::new(),
            recoded: Cursor::default(),
        })
    }

    /// Returns the next characters of UTF-16 in UTF-8; none at the end of the input.
    fn recode(&mut self, unit: fn([u8; 2]) -> u16) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        while out.is_empty() {
            let bytes = self.input.fill_buf()?;
            let len = bytes.len();
            if len == 0 {
                out.extend(self.pending.drain(..).next().map(|_| HALF));
                break;
            }
            self.pending.extend_from_slice(bytes);
            self.input.consume(len);
            let mut pairs = self.pending.as_chunks().0;
            // The first half of a surrogate pair waits for the second.
            if let Some((&last, whole)) = pairs.split_last()
                && (0xd800..0xdc00).contains(&unit(last))
            {
                pairs = whole;
            }
            for char in char::decode_utf16(pairs.iter().copied().map(unit)) {
                match char {
                    Ok(char) => out.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes()),
                    Err(_) => out.push(HALF),
                }
            }
            let len = 2 * pairs.len();
            self.pending.drain(..len);
        }
        Ok(out)
    }
}

impl<R: BufRead> BufRead for Utf8Stream<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let unit = match self.encoding {
            Encoding::Utf8 => return self.input.fill_buf(),
            Encoding::Utf16Le => u16::from_le_bytes,
            Encoding::Utf16Be => u16::from_be_bytes,
        };
        if self.recoded.fill_buf()?.is_empty() {
            self.recoded = Cursor::new(self.recode(unit)?);
        }
        self.recoded.fill_buf()
    }

    fn consume(&mut self, len: usize) {
        match self.encoding {
            Encoding::Utf8 => self.input.consume(len),
            _ => self.recoded.consume(len),
        }
    }
}

impl<R: BufRead> Read for Utf8Stream<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(out)?;
        self.consume(len);
        Ok(len)
    }
}
