//! A name with all that Hearth knows about it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The `if_revision` of a name that must not be registered.
pub const ABSENT: &str = "0.0";

/// The conditions for a page of names; every one must hold. Empty conditions select all names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NameQuery {
    /// The name begins with this text.
    pub prefix: String,
    /// The name contains this text.
    pub contains: String,
    /// This Python regular expression matches the name at its start.
    pub regex: Option<String>,
    /// The name has all of these tags.
    pub tags_all: Vec<String>,
    /// The name has at least one of these tags.
    pub tags_any: Vec<String>,
    /// A text as in the search box of the web page.
    pub search: Option<String>,
    /// The name has this health.
    pub health: Option<NameHealth>,
    /// True for only the names that another machine has registered with a loopback address.
    pub is_loopback: bool,
    /// True if the page's `total` may be a lower bound, which makes a page of a large selection much cheaper.
    pub skips_total: bool,
}

/// The result of the health checks of a name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NameHealth {
    /// Its daemon answers.
    Healthy,
    /// Its daemon does not answer, or has lost the object. Tag queries leave the name out.
    Unhealthy,
    /// Checks are off, or have no result for this name.
    #[default]
    #[serde(other)]
    Unknown,
}

impl NameHealth {
    /// Returns the word that records and queries have for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for NameHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The record of a name. Times are as in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The name.
    pub name: String,
    /// Its URI, as it was registered.
    pub uri: String,
    /// Its tags in their order.
    pub metadata: Vec<String>,
    /// The revision of the last change.
    pub revision: String,
    /// The revision of the first registration since the name last did not exist.
    pub created: String,
    /// The time when the node applied the last change, if the node has a record of it.
    pub changed_at: Option<String>,
    /// The id of the lease with which the name ends.
    pub lease: Option<String>,
    /// The fencing token as the server sends it; see [`Self::fencing_token`].
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    /// The result of the health checks.
    pub health: NameHealth,
    /// The time since which the name has this health.
    pub health_since: Option<String>,
    /// The reason why the name is unhealthy.
    pub health_reason: Option<String>,
}

impl Record {
    /// Returns a number that is greater than that of each earlier registration with a lease. `None` without a lease.
    pub fn fencing_token(&self) -> Option<u64> {
        self.token.as_ref()?.parse().ok()
    }
}

/// A page of records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecordPage {
    /// The revision that the page has at least. A watch continues from here.
    pub revision: String,
    /// Number of names in the whole registry that the query selects, or a lower bound of it.
    pub total: u64,
    /// True if `total` is the number.
    pub total_is_exact: bool,
    /// Number of all names in the registry.
    pub registered: u64,
    /// The `after` of the next page; `None` after the last one.
    pub next: Option<String>,
    /// The records in the order of their names. There may be fewer than requested although there is a next page.
    pub names: Vec<Record>,
}
