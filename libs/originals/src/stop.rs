//! The early end of a program, with the stream and exit code that the original has for it.

use std::io::{self, ErrorKind};
use std::process::ExitCode;

/// An early end of a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The user asked for this text.
    Text(String),
    /// The command line is invalid: usage and reason, as the option parser prints them.
    Usage(String),
    /// Python's `SystemExit` with a text.
    Exit(String),
    /// An uncaught exception: the lines that follow the first one of its traceback.
    Traceback(String),
    /// Standard output is closed.
    Pipe,
}

impl Stop {
    /// Prints the text and returns the exit code.
    pub fn end(&self) -> ExitCode {
        let (output, errors, code) = self.parts();
        // There is nobody left to report a closed stream to.
        let _ = io::Write::write_all(&mut io::stdout(), output.as_bytes());
        let _ = io::Write::write_all(&mut io::stderr(), errors.as_bytes());
        ExitCode::from(code)
    }

    /// Returns the text for standard output, the one for standard error, and the exit code.
    pub fn parts(&self) -> (String, String, u8) {
        let nothing = String::new;
        match self {
            Self::Text(text) => (text.clone(), nothing(), 0),
            Self::Usage(text) => (nothing(), text.clone(), 2),
            Self::Exit(text) => (nothing(), format!("{text}\n"), 1),
            Self::Traceback(end) => {
                let text = format!("Traceback (most recent call last):\n{end}\n");
                (nothing(), text, 1)
            }
            Self::Pipe => (nothing(), nothing(), 1),
        }
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::BrokenPipe => Self::Pipe,
            _ => Self::Traceback(format!("OSError: {error}")),
        }
    }
}
