//! The content of a file of cluster keys or bearer tokens.

use std::fmt;

use crate::{DecodeError, content_lines, decode};

/// The secrets of a file: one a line, the preferred one first. Comments and blank lines are none.
///
/// A file that is no text is one secret as a whole, without the white space around it: it may come from `/dev/urandom`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Secrets {
    /// At least one secret.
    pub listed: Vec<Vec<u8>>,
    /// What earlier releases, which did not decode the file, read in place of these: a key with the byte order mark before
    /// it, or all of a file in UTF-16. Each contains one of [`Self::listed`], so it is as hard to guess, and never a comment
    /// alone.
    pub undecoded: Vec<Vec<u8>>,
    /// True if the first line that is not blank is a comment, which earlier releases preferred to the keys.
    pub begins_with_comment: bool,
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
            Ok(text) if is_text(bytes, &text) => Self::of_text(bytes, &text)?,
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
        let begins_with_comment = text.trim_start().starts_with('#');
        let lines: Vec<_> = content_lines(text).collect();
        let Some(&(last_line, _)) = lines.last() else {
            return Err(match begins_with_comment {
                true => SecretsError::OnlyComments,
                false => SecretsError::Empty,
            });
        };
        let listed: Vec<Vec<u8>> = lines.iter().map(|&(_, line)| line.into()).collect();
        let mut undecoded: Vec<Vec<u8>> = if is_utf8(bytes) && bytes.contains(&b'\n') {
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
            begins_with_comment,
            is_terminated: text.matches('\n').count() as u64 >= last_line,
            flaw: None,
        })
    }

    fn of_binary(bytes: &[u8], error: Option<DecodeError>) -> Result<Self, SecretsError> {
        // What is left of text in any encoding: without zeros and the byte order mark.
        let rest = bytes.iter().copied().filter(|&byte| byte != 0);
        let rest: Vec<u8> = rest
            .skip_while(|byte| [0xef, 0xbb, 0xbf, 0xfe, 0xff].contains(byte))
            .collect();
        let is_plain = |byte: &&u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
        // Two in five random bytes are plain.
        let looks_like_text = 5 * rest.iter().filter(is_plain).count() >= 4 * rest.len()
            || (rest.starts_with(b"# ")
                && rest.iter().all(|byte| is_plain(&byte) || !byte.is_ascii()));
        if looks_like_text
            && rest.trim_ascii().starts_with(b"#")
            && content_lines(&String::from_utf8_lossy(&rest)).count() == 0
        {
            return Err(SecretsError::OnlyComments);
        }
        Ok(Self {
            listed: vec![bytes.trim_ascii().into()],
            undecoded: Vec::new(),
            begins_with_comment: false,
            is_terminated: false,
            flaw: error.filter(|_| looks_like_text),
        })
    }
}

fn is_utf8(bytes: &[u8]) -> bool {
    !bytes.contains(&0) && str::from_utf8(bytes).is_ok()
}

/// Returns true if `text`, which `bytes` decode to, is what somebody wrote. One in 200 random keys is valid UTF-16, but next to
/// none has four characters of ASCII in a row then.
fn is_text(bytes: &[u8], text: &str) -> bool {
    let has_ascii = || {
        let mut runs = text.split(|char: char| !char.is_ascii());
        text.is_ascii() || text.starts_with("# ") || runs.any(|run| run.len() >= 4)
    };
    let is_printed = |char: char| !char.is_control() || char.is_whitespace();
    text.chars().all(is_printed) && (is_utf8(bytes) || has_ascii())
}
