//! Errors of the rig itself. They say nothing about Hearth: a run that ends with one of them has no verdict.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// An error of the rig.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RigError {
    /// The operating system returned an error.
    #[error("{what}: {source}")]
    System {
        /// The attempted operation, with its object.
        what: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A command that the rig uses has failed.
    #[error("{command}: {status}: {stderr}")]
    Command {
        /// The command line.
        command: String,
        /// Its exit status.
        status: String,
        /// Its standard error.
        stderr: String,
    },
    /// A process ended although it was expected to run.
    #[error("{name} ended ({status}); its log is {log:?} and ends with:\n{tail}")]
    Ended {
        /// The process.
        name: String,
        /// Its exit status.
        status: String,
        /// The path of its log.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A condition did not become true in time.
    #[error("{what}: not within {timeout:?}; last seen: {seen}")]
    Timeout {
        /// The condition.
        what: String,
        /// The time limit.
        timeout: Duration,
        /// The last observed state.
        seen: String,
    },
    /// Nodes have different states at the same index. The text is their status.
    #[error("different states at the same index: {0}")]
    Diverged(String),
    /// A node did not answer a request of the rig, or refused it.
    #[error("{what}: {source}")]
    Node {
        /// The request.
        what: String,
        /// The error of the client library.
        source: Box<hearth_cli::ClientError>,
    },
    /// The rig cannot do what was requested.
    #[error("{what}: {reason}")]
    Refused {
        /// The request, with its value.
        what: String,
        /// The reason, with the way out.
        reason: String,
    },
    /// A part of the rig panicked.
    #[error("{what} panicked: {reason}")]
    Panicked {
        /// The part.
        what: String,
        /// The available details.
        reason: String,
    },
    /// The content of a file, or the output of a program, is invalid.
    #[error("cannot read {what}: {reason}: {text}")]
    Unreadable {
        /// The file or the program.
        what: String,
        /// The reason.
        reason: String,
        /// The invalid content.
        text: String,
    },
}

impl RigError {
    /// Adds the attempted operation to an error of the operating system.
    pub(crate) fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        |source| Self::System { what, source }
    }
}

/// The result of the rig's functions.
pub type Result<T> = std::result::Result<T, RigError>;
