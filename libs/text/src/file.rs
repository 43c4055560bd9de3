//! A file that a user has named, read within a bound.

use std::fmt;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::path::Path;

use crate::{DecodeError, decode};

/// A file that a user has named. It may be a pipe or a device, also one without an end.
#[derive(Debug, Clone, Copy)]
pub struct TextFile<'a> {
    path: &'a Path,
    len_max: u64,
    option: Option<&'a str>,
}

impl<'a> TextFile<'a> {
    /// Describes a file of at most `len_max` bytes.
    pub fn new(path: &'a (impl AsRef<Path> + ?Sized), len_max: u64) -> Self {
        Self {
            path: path.as_ref(),
            len_max,
            option: None,
        }
    }

    /// Lets errors begin with the option or variable that names the file, such as `--access`.
    #[must_use]
    pub fn named_by(self, option: &'a str) -> Self {
        Self {
            option: Some(option),
            ..self
        }
    }

    /// Returns the text of the file, as [`decode`] gives it.
    ///
    /// # Errors
    /// The file cannot be read, is too long, or is no text.
    pub fn read(&self) -> Result<String, FileError> {
        self.decode(&self.read_bytes()?.0)
    }

    /// Returns the bytes of a file that may be binary, and the metadata of the very file that they come from.
    ///
    /// # Errors
    /// The file cannot be read or is too long.
    pub fn read_bytes(&self) -> Result<(Vec<u8>, Metadata), FileError> {
        let read = || -> io::Result<_> {
            let file = File::open(self.path)?;
            let metadata = file.metadata()?;
            let mut bytes = Vec::new();
            // One byte more shows that the file is too long.
            file.take(self.len_max.saturating_add(1))
                .read_to_end(&mut bytes)?;
            Ok((bytes, metadata))
        };
        let (bytes, metadata) =
            read().map_err(|error| self.error(FileProblem::Unreadable(error)))?;
        if bytes.len() as u64 > self.len_max {
            let len_max = self.len_max;
            return Err(self.error(FileProblem::TooLong { len_max }));
        }
        Ok((bytes, metadata))
    }

    /// Returns the text in what [`Self::read_bytes`] has read.
    ///
    /// # Errors
    /// The bytes are no text.
    pub fn decode(&self, bytes: &[u8]) -> Result<String, FileError> {
        decode(bytes).map_err(|error| self.error(FileProblem::NoText(error)))
    }

    fn error(&self, problem: FileProblem) -> FileError {
        FileError {
            option: self.option.map(str::to_owned),
            file: self.path.display().to_string(),
            problem,
        }
    }
}

/// The reason why a [`TextFile`] gave no text, with its name and its option.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub struct FileError {
    /// The option that names the file.
    pub option: Option<String>,
    /// The path, for messages.
    pub file: String,
    /// What is wrong with it.
    pub problem: FileProblem,
}

/// What is wrong with a file.
#[derive(Debug)]
pub enum FileProblem {
    /// The error of the operating system.
    Unreadable(io::Error),
    /// It is longer than any such file is on purpose.
    TooLong {
        /// The limit in bytes.
        len_max: u64,
    },
    /// Its bytes are no text.
    NoText(DecodeError),
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(option) = &self.option {
            write!(f, "{option}: ")?;
        }
        let file = &self.file;
        match &self.problem {
            FileProblem::Unreadable(error) => write!(f, "cannot read {file}: {error}"),
            FileProblem::TooLong { len_max } => write!(
                f,
                "{file} has more than {len_max} bytes, which is the limit for such a file; check that it is the right one"
            ),
            FileProblem::NoText(error) => write!(f, "{file}: {error}"),
        }
    }
}
