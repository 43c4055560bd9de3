//! The change of one name on terms, such as "only if nobody has changed it since".
//!
//! A new feature is a new [`Term`] or [`Action`], and not a new command for each combination. Variants keep their
//! position: logs identify them by number.

use serde::{Deserialize, Serialize};

use crate::command::{Refusal, Reply};
use crate::lease::LeaseId;
use crate::model::{Entry, Name, Revision, Tags};

/// The content of [`Command::Edit`](crate::Command::Edit).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The name.
    pub name: Name,
    /// What is done if all terms are met.
    pub action: Action,
    /// The terms, checked in this order. The first one that is not met refuses the command.
    pub terms: Vec<Term>,
}

/// What an [`Edit`] does to its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Registers the name. The reply is [`Reply::Done`].
    Register {
        /// URI text, already validated.
        uri: String,
        /// All its tags; earlier tags are removed.
        tags: Tags,
    },
    /// Removes the name. The reply is [`Reply::Removed`]: 0 if the name is not registered, whatever the terms are.
    Remove,
}

/// An optional part of an [`Edit`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Term {
    /// The name is this client's or is not registered, else [`Refusal::NotOwner`]. A registration makes it the client's.
    Owner(String),
    /// The name is not registered, else [`Refusal::NameTaken`].
    Absent,
    /// The name is registered, else [`Refusal::Unmet`].
    Present,
    /// The name is registered and has one of these revisions, else [`Refusal::Unmet`].
    RevisionIn(Vec<Revision>),
    /// The name is not registered or has none of these revisions, else [`Refusal::Unmet`].
    RevisionNotIn(Vec<Revision>),
    /// The lease exists, else [`Refusal::UnknownLease`]; this is checked before all other terms. A registration attaches
    /// the name to it, or is refused with [`Refusal::LeaseLimit`]. Any other registration detaches the name.
    Lease(LeaseId),
    /// Lower bounds for the fencing token of a registration with a lease. Always met.
    Token {
        /// The proposer's time, in nanoseconds since 1970.
        clock: u64,
        /// The number that clients see added to the index of each revision.
        revision_base: u64,
    },
}

impl Edit {
    /// Returns the reply if the edit changes nothing while its name has this entry, and its lease exists.
    pub(crate) fn reply_without_effect(&self, entry: Option<&Entry>) -> Option<Reply> {
        if self.action == Action::Remove && entry.is_none() {
            return Some(Reply::Removed(0));
        }
        let mut terms = self.terms.iter();
        terms.find_map(|term| term.refusal(entry).map(Reply::Refused))
    }

    /// Returns the lease to which a registration attaches the name.
    pub fn lease(&self) -> Option<LeaseId> {
        self.terms.iter().find_map(|term| match term {
            Term::Lease(id) => Some(*id),
            _ => None,
        })
    }

    /// Returns the owner that a registration gives the name.
    pub(crate) fn owner(&self) -> Option<&str> {
        self.terms.iter().find_map(|term| match term {
            Term::Owner(owner) => Some(owner.as_str()),
            _ => None,
        })
    }
}

impl Term {
    /// Returns the refusal if a name with this entry does not meet the term.
    pub fn refusal(&self, entry: Option<&Entry>) -> Option<Refusal> {
        let is_among =
            |revisions: &[Revision]| entry.is_some_and(|entry| revisions.contains(&entry.revision));
        match self {
            Self::Owner(owner) => entry
                .is_some_and(|entry| entry.owner.as_ref() != Some(owner))
                .then_some(Refusal::NotOwner),
            Self::Absent => entry.is_some().then(Refusal::name_taken),
            Self::Present => entry.is_none().then_some(Refusal::Unmet),
            Self::RevisionIn(revisions) => (!is_among(revisions)).then_some(Refusal::Unmet),
            Self::RevisionNotIn(revisions) => is_among(revisions).then_some(Refusal::Unmet),
            Self::Lease(_) | Self::Token { .. } => None,
        }
    }
}
