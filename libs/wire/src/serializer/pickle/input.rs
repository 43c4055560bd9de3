//! The bytes of a pickle: fields, lines, and the numbers and texts in them.

use num_bigint::BigInt;

use super::unpickling_error;
use crate::serializer::serpent::{INT_DIGITS_MAX, integer, unescape_bytes};
use crate::serializer::text::TextBuilder;
use crate::{Exception, Value};

/// A pickle and the position in it.
pub(super) struct Input<'a> {
    payload: &'a [u8],
    at: usize,
}

impl<'a> Input<'a> {
    pub(super) const fn new(payload: &'a [u8]) -> Self {
        Self { payload, at: 0 }
    }

    /// Number of bytes that have been read.
    pub(super) const fn position(&self) -> usize {
        self.at
    }

    /// Reads the next opcode.
    ///
    /// # Errors
    /// `EOFError` at the end of the payload.
    pub(super) fn opcode(&mut self) -> Result<u8, Exception> {
        let byte = self.payload.get(self.at).copied();
        self.at += 1;
        byte.ok_or_else(|| Exception::builtin("EOFError", "Ran out of input"))
    }

    /// Reads a fixed number of bytes.
    pub(super) fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], Exception> {
        let rest = self.payload.get(self.at..).unwrap_or_default();
        let array = rest.first_chunk().ok_or_else(truncated)?;
        self.at += LEN;
        Ok(*array)
    }

    /// Reads a length of one byte and that many bytes.
    pub(super) fn block_u8(&mut self) -> Result<&'a [u8], Exception> {
        let [len] = self.array()?;
        self.take(len.into())
    }

    /// Reads a length of four bytes and that many bytes.
    pub(super) fn block_u32(&mut self) -> Result<&'a [u8], Exception> {
        let len = u32::from_le_bytes(self.array()?);
        self.take(usize::try_from(len).map_err(|_| truncated())?)
    }

    /// Reads a signed length of four bytes and that many bytes.
    pub(super) fn block_i32(&mut self) -> Result<&'a [u8], Exception> {
        let len = i32::from_le_bytes(self.array()?);
        let len =
            usize::try_from(len).map_err(|_| unpickling_error("pickle has negative byte count"))?;
        self.take(len)
    }

    /// Reads a length of eight bytes and that many bytes.
    pub(super) fn block_u64(&mut self) -> Result<&'a [u8], Exception> {
        let len = u64::from_le_bytes(self.array()?);
        self.take(usize::try_from(len).map_err(|_| truncated())?)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Exception> {
        let rest = self.payload.get(self.at..).unwrap_or_default();
        let taken = rest.get(..len).ok_or_else(truncated)?;
        self.at += len;
        Ok(taken)
    }

    /// Reads up to the next newline, which is not part of the line.
    pub(super) fn line(&mut self) -> Result<&'a [u8], Exception> {
        let rest = self.payload.get(self.at..).unwrap_or_default();
        let line = rest.split(|&byte| byte == b'\n').next();
        let line = line
            .filter(|line| line.len() < rest.len())
            .ok_or_else(truncated)?;
        self.at += line.len() + 1;
        Ok(line)
    }

    /// Reads a line with a position in the memo.
    pub(super) fn memo_line(&mut self) -> Result<usize, Exception> {
        let line = self.line()?;
        std::str::from_utf8(line)
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| invalid_int(line))
    }
}

/// Reads a decimal of any size, up to Python's limit on the number of digits.
///
/// # Errors
/// `ValueError` if it is none, or too long.
pub(super) fn decimal(line: &[u8]) -> Result<Value, Exception> {
    let text = std::str::from_utf8(line).map_err(|_| invalid_int(line))?;
    if let Ok(number) = text.parse() {
        return Ok(Value::Int(number));
    }
    let digit_count = text.trim_start_matches(['+', '-']).len();
    if digit_count > INT_DIGITS_MAX {
        return Err(Exception::value_error(format!(
            "Exceeds the limit ({INT_DIGITS_MAX} digits) for integer string conversion: value has \
             {digit_count} digits; use sys.set_int_max_str_digits() to increase the limit"
        )));
    }
    let number: BigInt = text.parse().map_err(|_| invalid_int(line))?;
    Ok(integer(number))
}

/// Reads an int in two's complement.
pub(super) fn long(bytes: &[u8]) -> Value {
    integer(BigInt::from_signed_bytes_le(bytes))
}

/// Reads a float as Python's `repr` writes it.
///
/// # Errors
/// `ValueError` if it is none.
pub(super) fn float(line: &[u8]) -> Result<f64, Exception> {
    std::str::from_utf8(line)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| Exception::value_error("could not convert string to float"))
}

/// Reads the `repr` of a `str` of Python 2, which holds bytes.
///
/// # Errors
/// `UnpicklingError` without quotes around it, `ValueError` for an incomplete escape.
pub(super) fn quoted(line: &[u8]) -> Result<Vec<u8>, Exception> {
    let body = match line.trim_ascii_end() {
        [b'\'', body @ .., b'\''] | [b'"', body @ .., b'"'] => body,
        _ => {
            return Err(unpickling_error(
                "the STRING opcode argument must be quoted",
            ));
        }
    };
    let mut bytes = Vec::with_capacity(body.len());
    unescape_bytes(body, &mut bytes).map_err(Exception::value_error)?;
    Ok(bytes)
}

/// Reads text in Python's encoding `raw-unicode-escape`: ISO-8859-1 in which `\uXXXX` and `\UXXXXXXXX` are code
/// points. A backslash before anything else stands for itself.
///
/// # Errors
/// `ValueError` for an incomplete escape and for a number that is no code point. Python raises its subclass
/// `UnicodeDecodeError`.
pub(super) fn raw_unicode(line: &[u8]) -> Result<Value, Exception> {
    let mut text = TextBuilder::default();
    let mut rest = line;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        let len = match (byte, tail.first()) {
            (b'\\', Some(b'u')) => 4,
            (b'\\', Some(b'U')) => 8,
            _ => {
                // Every byte is a code point of ISO-8859-1.
                let _ = text.push_point((*byte).into());
                if let (b'\\', Some(next)) = (byte, tail.first()) {
                    let _ = text.push_point((*next).into());
                    rest = tail.get(1..).unwrap_or_default();
                }
                continue;
            }
        };
        let point = tail
            .get(1..=len)
            .filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u32::from_str_radix(digits, 16).ok());
        if !point.is_some_and(|point| text.push_point(point)) {
            return Err(Exception::value_error(
                "'rawunicodeescape' codec can't decode bytes: truncated or invalid escape",
            ));
        }
        rest = tail.get(1 + len..).unwrap_or_default();
    }
    Ok(text.finish())
}

fn invalid_int(line: &[u8]) -> Exception {
    let shown = line.get(..line.len().min(200)).unwrap_or_default();
    Exception::value_error(format!(
        "invalid literal for int() with base 10: {}",
        crate::repr::bytes_repr(shown)
    ))
}

fn truncated() -> Exception {
    unpickling_error("pickle data was truncated")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_protocol_0_hold_numbers_and_texts() {
        assert_eq!(decimal(b"-12").unwrap(), Value::Int(-12));
        assert_eq!(
            decimal(b"36893488147419103232").unwrap(),
            Value::BigInt(Box::new(BigInt::from(1) << 65))
        );
        assert!(decimal(&b"1".repeat(4300)).is_ok());
        assert!(decimal(&b"1".repeat(4301)).is_err());
        assert!(decimal(b"1x").is_err());
        assert_eq!(float(b"1e-05").unwrap(), 1e-5);
        assert_eq!(float(b"-inf").unwrap(), f64::NEG_INFINITY);
        assert_eq!(quoted(b"'a\\x00\\'\\n'").unwrap(), b"a\0'\n");
        assert_eq!(quoted(b"\"it's\"").unwrap(), b"it's");
        for wrong in [&b"'a\""[..], b"'", b"", b"'\\x1'"] {
            assert!(quoted(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn escapes_of_raw_text_are_code_points() {
        let read = |line: &[u8]| raw_unicode(line).unwrap();
        assert_eq!(read(b"\xe9\\u20ac\\U0001f600\\u005cn"), "é€😀\\n".into());
        assert_eq!(read(b"\\\\u0041\\x"), "\\\\u0041\\x".into());
        assert_eq!(read(b"\\ud800"), Value::SurrogateStr([0xd800].into()));
        for wrong in [&b"\\u12"[..], b"\\u12x4", b"\\U00110000", b"\\u"] {
            assert!(raw_unicode(wrong).is_err(), "{wrong:?}");
        }
    }
}
