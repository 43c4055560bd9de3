//! The past of a name, and the result of undoing a removal.

use serde::{Deserialize, Serialize};

use super::watch::Change;

/// A change with its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PastChange {
    /// The change.
    #[serde(flatten)]
    pub change: Change,
    /// The time when the node applied it, as in RFC 3339; `None` if the node has no record of it.
    #[serde(default)]
    pub changed_at: Option<String>,
}

/// The names of a removal that was undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Undone {
    /// Those that are registered again; in a dry run, those that would be.
    pub restored: Vec<RestoredName>,
    /// The others.
    pub skipped: Vec<SkippedName>,
    /// The revision at which the removals of `undo_since` begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The revision at which they end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// A name that an undo registers again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RestoredName {
    /// The name.
    pub name: String,
    /// Its URI.
    pub uri: String,
    /// Its tags.
    pub metadata: Vec<String>,
}

/// A name that an undo leaves as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SkippedName {
    /// The name.
    pub name: String,
    /// `registered_since` or `leased`.
    pub reason: String,
}
