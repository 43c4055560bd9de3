//! Histories: the operations of clients with their answers. The checkers read nothing else.
//!
//! Times are nanoseconds of the recorder's monotonic clock. The time of the call is taken before the request is
//! sent, and the end after the answer was read. An answered operation took effect between the two. One with an
//! unknown outcome took effect at any time after the call, or never.

use std::collections::{BTreeMap, BTreeSet};

use hearth_cli::Change;
use serde::{Deserialize, Serialize};

/// Nanoseconds since the run began.
pub type Nanos = u64;

/// One second.
pub const SECOND: Nanos = 1_000_000_000;

/// A registry entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    /// The URI.
    pub uri: String,
    /// The metadata tags.
    pub tags: BTreeSet<String>,
}

/// The request of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// `register`.
    Register {
        /// The name.
        name: String,
        /// The new entry.
        entry: Entry,
        /// Refuse to replace an existing entry.
        safe: bool,
    },
    /// `set_metadata`.
    SetMetadata {
        /// The name.
        name: String,
        /// The new tags.
        tags: BTreeSet<String>,
    },
    /// `lookup`, with metadata.
    Lookup {
        /// The name.
        name: String,
    },
    /// `remove` of one name.
    Remove {
        /// The name.
        name: String,
    },
    /// `remove` of all names with a prefix, by prefix or by an equal regular expression.
    RemovePrefix {
        /// The prefix.
        prefix: String,
        /// Send the removal as a regular expression.
        by_regex: bool,
    },
    /// `list` of all names with a prefix, with metadata.
    List {
        /// The prefix.
        prefix: String,
    },
    /// `yplookup` of all names that have a tag, with metadata.
    Tagged {
        /// The tag.
        tag: String,
    },
    /// Another action, for example a broadcast or the renewal of a lease. The checkers of names ignore it.
    Other {
        /// The kind, for tables.
        kind: String,
        /// The details.
        text: String,
    },
}

impl Action {
    /// Creates an [`Self::Other`].
    pub fn other(kind: &str, text: impl Into<String>) -> Self {
        Self::Other {
            kind: kind.to_owned(),
            text: text.into(),
        }
    }

    /// Returns the text of an [`Self::Other`] of this kind.
    pub fn text_of(&self, wanted: &str) -> Option<&str> {
        match self {
            Self::Other { kind, text } if kind == wanted => Some(text),
            _ => None,
        }
    }

    /// Returns true if the action can change the registry.
    pub fn is_write(&self) -> bool {
        !matches!(
            self,
            Self::Lookup { .. } | Self::List { .. } | Self::Tagged { .. } | Self::Other { .. }
        )
    }

    /// Returns the names that the action reads or changes; `None` for [`Self::Other`].
    pub fn subject(&self) -> Option<Subject<'_>> {
        Some(match self {
            Self::Register { name, .. }
            | Self::SetMetadata { name, .. }
            | Self::Lookup { name }
            | Self::Remove { name } => Subject::Name(name),
            Self::RemovePrefix { prefix, .. } | Self::List { prefix } => Subject::Prefix(prefix),
            Self::Tagged { tag } => Subject::Tag(tag),
            Self::Other { .. } => return None,
        })
    }

    /// Returns the kind of the action, for tables.
    pub fn kind(&self) -> &str {
        match self {
            Self::Register { safe: false, .. } => "register",
            Self::Register { safe: true, .. } => "safe register",
            Self::SetMetadata { .. } => "set_metadata",
            Self::Lookup { .. } => "lookup",
            Self::Remove { .. } => "remove",
            Self::RemovePrefix {
                by_regex: false, ..
            } => "remove prefix",
            Self::RemovePrefix { by_regex: true, .. } => "remove regex",
            Self::List { .. } => "list",
            Self::Tagged { .. } => "yplookup",
            Self::Other { kind, .. } => kind,
        }
    }
}

/// The names that an action reads or changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'a> {
    /// One name.
    Name(&'a str),
    /// All names with a prefix.
    Prefix(&'a str),
    /// All names with a tag.
    Tag(&'a str),
}

impl<'a> Subject<'a> {
    /// Returns the name, the prefix or the tag.
    pub fn text(self) -> &'a str {
        match self {
            Self::Name(text) | Self::Prefix(text) | Self::Tag(text) => text,
        }
    }
}

/// The answer of the name server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The change was made.
    Done,
    /// `name already registered`.
    Taken,
    /// `unknown name`, as the answer to a change.
    UnknownName,
    /// `unknown lease`.
    UnknownLease,
    /// The number of removed names.
    Removed(u64),
    /// The entry, or `None` if the name is unknown.
    Entry(Option<Entry>),
    /// The requested entries, by name.
    Entries(BTreeMap<String, Entry>),
    /// The items of a watch.
    Changes(Vec<Change>),
    /// The result of [`Action::Other`].
    Text(String),
}

/// The outcome of an operation as the client knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation took effect, with this answer.
    Ok(Answer),
    /// The operation had no effect, and never will; the error.
    Failed(String),
    /// The operation may have taken effect, or may still do so; the error.
    Unknown(String),
}

/// An operation of a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client. It has one operation in progress at a time.
    pub client: u32,
    /// The node that received the request.
    pub node: u64,
    /// The time before the request was sent.
    pub call: Nanos,
    /// The time after the answer was read, or after the client gave up.
    pub end: Nanos,
    /// The request.
    pub action: Action,
    /// The outcome.
    pub outcome: Outcome,
}

impl Operation {
    /// Returns the answer, if there was one.
    pub fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Ok(answer) => Some(answer),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }

    /// Returns the latest time at which the operation took effect; `None` if it may still take effect.
    pub fn end_of_effect(&self) -> Option<Nanos> {
        self.answer().map(|_| self.end)
    }

    /// Returns true if the operation had no effect and no answer: it failed, or was a read with an unknown
    /// outcome.
    pub fn is_void(&self) -> bool {
        match self.outcome {
            Outcome::Ok(_) => false,
            Outcome::Failed(_) => true,
            Outcome::Unknown(_) => !self.action.is_write(),
        }
    }
}
