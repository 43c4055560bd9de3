//! The one reader of the text that users give to Hearth: keys, tokens, passwords, PEM, TOML, JSON.
//!
//! Editors and shells save the same text in several ways: Notepad may put a byte order mark in front, PowerShell's `>`
//! writes UTF-16, and both end lines with CRLF. All of them give the same `String` here. Nothing is replaced or guessed:
//! other bytes are an error that names the line or the encoding.
//!
//! - [`decode`] turns bytes into text, and [`content_lines`] leaves out its comments.
//! - [`TextFile`] reads a file within a bound, and its errors name the file and the option.
//! - [`Lines`] reads an input of any length, line by line, and [`Utf8Stream`] one whose lines have any length.
//! - [`Secrets`] are the keys or tokens of a file, which may also be binary.
//! - [`parse_duration`] and [`parse_size`] read numbers with units, and [`counted`] and [`hex`] write numbers.
//! - [`excerpt`] cuts a text that may be long.
//! - [`escaped`], [`toml_string`] and [`python_repr`] quote a text, and [`is_printable`] and its neighbours classify characters.
//!
//! ```
//! let text = hearth_text::decode(b"\xef\xbb\xbf# the lab\r\nsecret\r\n")?;
//! assert_eq!(text, "# the lab\nsecret\n");
//! assert!(hearth_text::content_lines(&text).eq([(2, "secret")]));
//! # Ok::<(), hearth_text::DecodeError>(())
//! ```

mod encoding;
mod file;
mod invisible;
mod lines;
mod numbers;
mod quote;
mod secrets;
mod stream;
mod unicode;
mod units;

pub use encoding::{DecodeError, decode};
pub use file::{FileError, FileProblem, TextFile};
pub use invisible::is_invisible;
pub use lines::{Line, Lines, content_lines};
pub use numbers::{counted, hex};
pub use quote::{escape_if, escaped, excerpt, python_repr, toml_string, write_python_repr};
pub use secrets::{Secrets, SecretsError};
pub use stream::Utf8Stream;
pub use unicode::{is_alphabetic, is_alphanumeric, is_numeric, is_printable};
pub use units::{parse_duration, parse_size};
