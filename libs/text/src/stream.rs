//! Text of any length as a stream of UTF-8.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// An input in UTF-8, or in UTF-16 with a byte order mark, read as UTF-8. Its lines may have any length.
///
/// The bytes are not validated, and line ends stay. Damaged UTF-16 becomes invalid UTF-8.
#[derive(Debug)]
pub struct Utf8Stream<R>(BufReader<Recoded<R>>);

#[derive(Debug)]
struct Recoded<R> {
    input: DecodeReaderBytes<Chain<Cursor<Vec<u8>>, R>, Vec<u8>>,
    is_utf16: bool,
}

impl<R: Read> Utf8Stream<R> {
    /// Reads the first bytes, which show the encoding.
    ///
    /// # Errors
    /// The error of reading.
    pub fn new(mut input: R) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(2).read_to_end(&mut start)?;
        let utf16 = utf16_of(&start);
        let input = DecodeReaderBytesBuilder::new()
            .encoding(utf16)
            .bom_sniffing(false)
            .build(Cursor::new(start).chain(input));
        let is_utf16 = utf16.is_some();
        Ok(Self(BufReader::new(Recoded { input, is_utf16 })))
    }

    pub(crate) fn is_utf16(&self) -> bool {
        self.0.get_ref().is_utf16
    }
}

/// Returns the form of UTF-16 whose byte order mark the bytes begin with.
pub(crate) fn utf16_of(bytes: &[u8]) -> Option<&'static Encoding> {
    let (encoding, _) = Encoding::for_bom(bytes)?;
    (encoding != UTF_8).then_some(encoding)
}

impl<R: Read> Read for Recoded<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(out)?;
        // The decoder gives whole characters, and U+FFFD for damage. That must not pass for a part of a name or a key.
        for start in (0..len).take_while(|_| self.is_utf16) {
            if out[start..len].starts_with("\u{fffd}".as_bytes()) {
                out[start] = 0xff;
            }
        }
        Ok(len)
    }
}

impl<R: Read> Read for Utf8Stream<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.read(out)
    }
}

impl<R: Read> BufRead for Utf8Stream<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.0.fill_buf()
    }

    fn consume(&mut self, len: usize) {
        self.0.consume(len);
    }
}
