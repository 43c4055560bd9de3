//! The limit that the protections of a cluster's voters put on a member's own rules.

use hearth_admin::access::Ask;

use crate::service::ServiceError;

/// The state of a member for clients without the cluster key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::service) enum Door {
    /// Its own rules decide.
    #[default]
    Open,
    /// It was open before its start, and has not heard from most voters since. Its rules decide about reads, and it takes no changes.
    Ajar,
    /// It has never heard from most voters.
    Unknown,
    /// It lacks a protection of the voters. The text says which, and what to do.
    Closed(String),
}

const UNKNOWN: &str = "too few voters answer, so this node cannot tell whether it lacks their access rules, HMAC key or TLS; \
                       start the others";

impl Door {
    /// Returns the reason why the node answers no lookups.
    pub(in crate::service) fn why_closed(&self) -> Option<&str> {
        match self {
            Self::Open | Self::Ajar => None,
            Self::Unknown => Some(UNKNOWN),
            Self::Closed(reason) => Some(reason),
        }
    }

    /// Lets a call through to the node's own rules.
    ///
    /// # Errors
    /// No denial, but one after which a client tries another node. The voters may well admit it.
    pub(super) fn pass(&self, ask: Ask<'_>) -> Result<(), ServiceError> {
        match (self, ask) {
            (Self::Open, _) | (Self::Ajar, Ask::Read) => Ok(()),
            (Self::Ajar | Self::Unknown, _) => Err(ServiceError::NoQuorum(UNKNOWN.to_owned())),
            (Self::Closed(reason), Ask::Read) => Err(ServiceError::CannotAnswer(reason.clone())),
            (Self::Closed(reason), _) => Err(ServiceError::NothingChanged(reason.clone())),
        }
    }
}
