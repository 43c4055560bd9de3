//! The results of a check: a [`Finding`] about the connection for autoclean, and an [`Outcome`] for health.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The result of a check.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) finding: Finding,
    pub(crate) outcome: Outcome,
    /// The IP address and port that took the connection.
    pub(crate) place: Option<SocketAddr>,
    /// True if the daemon shook hands, but did not tell in time which objects it has.
    pub(crate) is_cut_short: bool,
}

impl Report {
    /// Returns the report of a check that has only tried to connect.
    pub(super) fn new(verdict: Verdict, is_far: bool) -> Self {
        Self {
            finding: Finding { verdict, is_far },
            outcome: match verdict {
                Verdict::Alive => Outcome::Alive(BTreeSet::new()),
                Verdict::Refused => Outcome::Failed(Failure::Refused),
                Verdict::Silent => Outcome::Failed(Failure::Silent),
                Verdict::Hindered(_) | Verdict::Unclear => Outcome::Unknown,
            },
            place: None,
            is_cut_short: false,
        }
    }

    /// Returns this report with a failure that the connection alone does not show.
    pub(super) fn failing(mut self, failure: Failure) -> Self {
        self.outcome = Outcome::Failed(failure);
        self
    }
}

/// The state of a daemon, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The daemon answers, and says that it does not have these objects.
    Alive(BTreeSet<String>),
    Failed(Failure),
    /// This node cannot check the address.
    Unknown,
}

/// The cause of a failed check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    Refused,
    Silent,
    NoHost,
    NoFile,
    Hung,
    Closed,
}

impl Failure {
    /// Returns the reason for users.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "the connection is refused",
            Self::Silent => "the connection times out, or the host is unreachable",
            Self::NoHost => "the host name does not exist",
            Self::NoFile => "the socket file is gone",
            Self::Hung => "the daemon does not respond: it is hung or busy",
            Self::Closed => "the connection closes without a response",
        }
    }
}

/// The result of connecting, the most telling first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// Something listens at the address.
    Alive,
    /// The machine answers, and nothing listens at the address.
    Refused,
    /// Nothing answers, or the host name does not exist.
    Silent,
    /// The check failed on this node, for this reason.
    Hindered(&'static str),
    /// The address means nothing on this machine.
    Unclear,
}

impl Verdict {
    /// Returns true if the object is unreachable, as far as this node can tell.
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Refused | Self::Silent)
    }
}

/// A verdict, and the place of the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub(crate) verdict: Verdict,
    /// True unless the address is on this machine, where it answers even without a network.
    pub(crate) is_far: bool,
}
