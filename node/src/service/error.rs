//! The errors of the service. Their texts are those that clients get, by any protocol.

use std::fmt;

use hearth_raft::{ClusterError, WriteError};
use hearth_storage::{Answer, ListRefusal, Name, PatternError, StoreError};
use hearth_wire::NamingErrorKind as Kind;

use crate::logging::excerpt;

/// The reason why an operation failed. Only after [`Self::OutcomeUnknown`] may something have changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServiceError {
    #[error("{}{_0}", Kind::UnknownName.prefix())]
    UnknownName(Name),
    #[error("{}{_0}", Kind::NameTaken.prefix())]
    NameTaken(Name),
    #[error("{}the name does not meet the condition of the request, and is unchanged: {_0}", Kind::Conflict.prefix())]
    Unmet(Name),
    /// An earlier holder of a lock may still run. The text stays the same for as long as the reason does.
    #[error("{}{_0}", Kind::Conflict.prefix())]
    Held(String),
    /// The id as the client has given it.
    #[error("{}{_0}", Kind::UnknownLease.prefix())]
    UnknownLease(String),
    /// A wait has ended before its name was registered.
    #[error("{}{_0}", Kind::TimedOut.prefix())]
    TimedOut(String),
    #[error("{}{_0}", Kind::UnknownMember.prefix())]
    UnknownMember(u64),
    /// An argument is out of its range.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    InvalidUri(String),
    /// A regular expression does not compile, or costs too much.
    #[error("{}{_0}", Kind::InvalidRegex.prefix())]
    Pattern(#[from] PatternError),
    /// The same, found when a removal was applied.
    #[error("{}{_0}", Kind::InvalidRegex.prefix())]
    PatternRefused(String),
    /// A registration has `len` bytes. `detail` says what counts, and names the option.
    #[error("message too large ({len}, max={max}): {detail}")]
    TooLarge {
        len: u64,
        max: usize,
        detail: String,
    },
    #[error(
        "list too long (the first {count} names have more than {len_max} bytes with their URIs and metadata); ask for \
         parts of it, by prefix for example"
    )]
    ListTooLong { count: usize, len_max: usize },
    /// The client lacks a key or a token that the request needs, or has sent a wrong one.
    #[error("{}{_0}", Kind::Denied.prefix())]
    Unproved(&'static str),
    #[error("{}{_0}", Kind::Denied.prefix())]
    Denied(String),
    /// The client's address exceeds a limit.
    #[error("{0}")]
    TooMany(String),
    #[error("{}this node answers many such requests; try again, or ask another node", Kind::CannotAnswer.prefix())]
    Busy,
    /// The request is valid, and its conditions are not met.
    #[error("{}{_0}", Kind::Refused.prefix())]
    Refused(String),
    #[error("{}{_0}", Kind::NoQuorum.prefix())]
    NoQuorum(String),
    /// A read has no answer, because this node stops or is behind.
    #[error("{}{_0}", Kind::CannotAnswer.prefix())]
    CannotAnswer(String),
    /// A change was not made and never will be.
    #[error("{}{_0}", Kind::NothingChanged.prefix())]
    NothingChanged(String),
    #[error("{}{_0}", Kind::OutcomeUnknown.prefix())]
    OutcomeUnknown(String),
    #[error("the store cannot answer: {0}")]
    Store(String),
}

impl ServiceError {
    pub(super) fn refused(reason: impl fmt::Display) -> Self {
        Self::Refused(reason.to_string())
    }

    /// Returns the error for an answer that does not fit its query, and logs it.
    pub(super) fn unexpected(answer: &Answer) -> Self {
        let answer = format!("{answer:?}");
        tracing::error!(answer = &*excerpt(&answer), "an answer of the wrong kind");
        Self::Store("it gave an answer of the wrong kind".to_owned())
    }
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> Self {
        tracing::error!(%error, "the store cannot answer");
        Self::Store(error.to_string())
    }
}

impl From<WriteError> for ServiceError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotProposed(reason) | WriteError::DiskFull(reason) => {
                Self::NothingChanged(reason)
            }
            WriteError::NoQuorum(reason) => Self::NoQuorum(reason),
            WriteError::Unknown(reason) => Self::OutcomeUnknown(reason),
            // An unknown outcome promises least.
            other => Self::OutcomeUnknown(other.to_string()),
        }
    }
}

impl From<ClusterError> for ServiceError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::UnknownMember(id) => Self::UnknownMember(id),
            ClusterError::NoQuorum(reason) => Self::NoQuorum(reason),
            ClusterError::Unknown(reason) => Self::OutcomeUnknown(reason),
            other => Self::refused(other),
        }
    }
}

impl From<ListRefusal> for ServiceError {
    fn from(refusal: ListRefusal) -> Self {
        match refusal {
            ListRefusal::Pattern(error) => Self::Pattern(error),
            ListRefusal::TooLong { len_max, count } => Self::ListTooLong { count, len_max },
            other => Self::refused(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_says_whether_it_may_be_tried_again() {
        for (error, expected) in [
            (
                WriteError::NotProposed("x".into()),
                "nothing was changed: x",
            ),
            (WriteError::DiskFull("x".into()), "nothing was changed: x"),
            (WriteError::NoQuorum("x".into()), "no quorum: x"),
            (WriteError::Unknown("x".into()), "outcome unknown: x"),
        ] {
            assert_eq!(ServiceError::from(error).to_string(), expected);
        }
    }

    #[test]
    fn failures_of_the_cluster_begin_with_what_other_programs_go_by() {
        for (error, start) in [
            (ClusterError::Refused("why".into()), "refused: why"),
            (ClusterError::Alone, "refused: this node runs alone"),
            (ClusterError::UnknownMember(7), "unknown member: 7"),
            (ClusterError::NoQuorum("x".into()), "no quorum: x"),
            (ClusterError::Unknown("x".into()), "outcome unknown: x"),
        ] {
            let text = ServiceError::from(error).to_string();
            assert!(text.starts_with(start), "{text}");
        }
    }
}
