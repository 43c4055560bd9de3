//! The confirmation of commands that remove much.

use std::io::{self, Write};

use crate::nsctl::failure::{Failure, refused};

/// The form of confirmation before many entries are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confirm {
    /// Given on the command line.
    Assumed,
    /// A question on standard output, as in the original tools.
    AskOnStdout,
    /// A question on standard error.
    AskOnStderr,
}

impl Confirm {
    /// Asks the question and reads one line. Only `y` and `Y` mean yes. After a yes the question is
    /// not asked again.
    pub(crate) fn is_sure(&mut self, question: &str) -> Result<bool, Failure> {
        match self {
            Self::Assumed => return Ok(true),
            Self::AskOnStdout => ask(question, &mut io::stdout())?,
            Self::AskOnStderr => ask(question, &mut io::stderr())?,
        }
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer)? == 0 {
            return Err(Failure::EndOfInput);
        }
        let is_yes = matches!(answer.trim(), "y" | "Y");
        if is_yes {
            *self = Self::Assumed;
        }
        Ok(is_yes)
    }

    /// Asks the question, and refuses with `reason` and `hint` unless the answer is yes.
    pub(crate) fn require(
        &mut self,
        question: &str,
        reason: &str,
        hint: &str,
    ) -> Result<(), Failure> {
        match self.is_sure(question) {
            Ok(true) => Ok(()),
            Ok(false) => Err(refused(reason, hint)),
            Err(Failure::EndOfInput) => Err(refused(
                reason,
                &format!("{hint}; --yes skips the confirmation"),
            )),
            Err(failure) => Err(failure),
        }
    }
}

fn ask(question: &str, out: &mut impl Write) -> io::Result<()> {
    write!(out, "{question}")?;
    out.flush()
}
