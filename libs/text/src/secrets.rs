//! The content of a file of cluster keys or bearer tokens.

use std::fmt;

use crate::stream::utf16_of;
use crate::{DecodeError, content_lines, decode};

/// The secrets of a file: one a line, the preferred one first. Comments and blank lines are none.
///
/// A file that is no text is one secret as a whole, without the white space around it: it may come from `/dev/urandom`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Secrets {
    /// At least one secret.
    pub listed: Vec<Vec<u8>>,
    /// These as a client sends them that does not decode the file, as with `$(cat http-token)`: a key with the byte order
    /// mark before it, or all of a file in UTF-16. Each contains one of [`Self::listed`], so it is as hard to guess, and never
    /// a comment alone.
    pub undecoded: Vec<Vec<u8>>,
    /// False if the last secret has no line end after it, as in a file that is not yet written completely.
    pub is_terminated: bool,
    /// Why the file is one secret as a whole, if it looks as if it were meant to be text.
    pub flaw: Option<DecodeError>,
}

/// Omits the secrets.
impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets")
            .field("count", &self.listed.len())
            .finish_non_exhaustive()
    }
}

/// The reason why a file gives no [`Secrets`]. The text follows the name of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretsError {
    /// It has blank lines at most.
    #[error("is empty; a key is one line, such as the output of: openssl rand -hex 32")]
    Empty,
    /// It has comments and nothing else.
    #[error(
        "has only comments: a line that begins with # is not a key; add a line such as the output of: openssl rand -hex 32"
    )]
    OnlyComments,
    /// It could be text as well as random bytes, and the two would give different secrets.
    #[error(
        "is not UTF-8, and could be text as well as a binary key; save it as UTF-8 (UTF-16 needs a byte order mark, and keys in ASCII)"
    )]
    Ambiguous,
    /// It has too many lines.
    #[error("has {count} keys, one per line; at most {count_max} can be valid at once")]
    TooMany {
        /// The number of secrets.
        count: usize,
        /// The limit.
        count_max: usize,
    },
}

impl Secrets {
    /// The limit for a file of secrets in bytes. None is longer on purpose.
    pub const FILE_LEN_MAX: u64 = 4096;

    /// Returns the secrets in the bytes of a file.
    ///
    /// # Errors
    /// There is none, or there are more than `count_max`.
    pub fn parse(bytes: &[u8], count_max: usize) -> Result<Self, SecretsError> {
        let secrets = match decode(bytes) {
            Ok(text) if text.chars().all(is_printed) => Self::of_text(bytes, &text)?,
            decoded => Self::of_binary(bytes, decoded.err())?,
        };
        match secrets.listed.len() {
            count if count > count_max => Err(SecretsError::TooMany { count, count_max }),
            _ => Ok(secrets),
        }
    }

    /// Returns all that is valid, the preferred secret first.
    pub fn into_all(self) -> Vec<Vec<u8>> {
        [self.listed, self.undecoded].concat()
    }

    fn of_text(bytes: &[u8], text: &str) -> Result<Self, SecretsError> {
        let lines: Vec<_> = content_lines(text).collect();
        let Some(&(last_line, _)) = lines.last() else {
            return Err(match text.trim().is_empty() {
                true => SecretsError::Empty,
                false => SecretsError::OnlyComments,
            });
        };
        let is_utf16 = utf16_of(bytes).is_some();
        // Random bytes that happen to begin with the mark are mostly valid UTF-16.
        if is_utf16 && !lines.iter().all(|(_, line)| line.is_ascii()) {
            return Err(SecretsError::Ambiguous);
        }
        let listed: Vec<Vec<u8>> = lines.iter().map(|&(_, line)| line.into()).collect();
        let mut undecoded: Vec<Vec<u8>> = if !is_utf16 && bytes.contains(&b'\n') {
            let raw = (1..).zip(bytes.split(|&byte| byte == b'\n'));
            raw.filter(|(number, _)| lines.iter().any(|(listed, _)| listed == number))
                .map(|(_, line)| line.trim_ascii().into())
                .collect()
        } else {
            vec![bytes.trim_ascii().into()]
        };
        undecoded.retain(|secret| !listed.contains(secret));
        Ok(Self {
            listed,
            undecoded,
            is_terminated: text.matches('\n').count() as u64 >= last_line,
            flaw: None,
        })
    }

    fn of_binary(bytes: &[u8], error: Option<DecodeError>) -> Result<Self, SecretsError> {
        // UTF-16 and UTF-32 have such zeros, and next to no random key has.
        if matches!(bytes, [_, 0, _, 0, ..] | [0, _, 0, _, ..])
            || bytes.windows(5).any(|it| matches!(it, [0, _, 0, _, 0]))
        {
            return Err(SecretsError::Ambiguous);
        }
        let text = String::from_utf8_lossy(bytes);
        let text = text.trim_matches(['\u{feff}', '\0', '\x1a']);
        // Text in an encoding of one byte per character has no control characters, but one random key in forty has none either.
        let may_be_text = error.is_none() || text.chars().all(is_printed);
        if may_be_text && content_lines(text).next().is_none() {
            return Err(SecretsError::OnlyComments);
        }
        let has_lines = text.ends_with('\n') || text.starts_with('#') || text.contains("\n#");
        Ok(Self {
            listed: vec![bytes.trim_ascii().into()],
            undecoded: Vec::new(),
            is_terminated: false,
            flaw: error.filter(|_| may_be_text && has_lines),
        })
    }
}

fn is_printed(character: char) -> bool {
    !character.is_control() || character.is_whitespace()
}
