//! What the registry of Hearth can do beyond Pyro: pages of names, and recent changes, as methods of another Pyro
//! object.

use hearth_wire::Value;
use serde::{Deserialize, Serialize};

use super::cluster::ask;
use super::connection::Connection;
use super::error::ClientError;
use super::object_ids::REGISTRY;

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
}

/// A page of names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundNames {
    /// The revision that the page has at least. [`Registry::events`] continues from here.
    pub revision: String,
    /// Number of names in the whole registry that the query selects, or a lower bound of it.
    pub total: u64,
    /// True if `total` is the number.
    pub total_is_exact: bool,
    /// Number of all names in the registry.
    pub registered: u64,
    /// The `after` of the next page; `None` after the last one.
    pub next: Option<String>,
    /// The names in their order. There may be fewer than requested although there is a next page.
    pub names: Vec<FoundName>,
}

/// A name in a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundName {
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
    /// The time when the node applied the last change, as in RFC 3339; `None` if the node has no record of it.
    #[serde(default)]
    pub changed_at: Option<String>,
}

/// Changes in their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The `since` of the next call.
    pub revision: String,
    /// True if changes are missing, because the node no longer keeps them, or keeps none (`--http` is off).
    pub reset: bool,
    /// The changes.
    pub events: Vec<Change>,
}

/// A change of one name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The revision, which no other change has.
    pub revision: String,
    /// `register`, `remove` or `metadata`.
    pub event: String,
    /// The name.
    pub name: String,
    /// The URI after the change; of a removal, before it.
    pub uri: String,
    /// The tags after the change; of a removal, before it.
    pub metadata: Vec<String>,
}

/// The registry's methods, called over a connection to any node of Hearth.
///
/// Besides the errors that every call can have, each method fails with [`ClientError::NotHearth`] if the server is
/// another program, or a version of Hearth without this object.
///
/// ```no_run
/// use hearth_cli::{Config, NameQuery, Registry, locate_ns};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let mut name_server = locate_ns(None, None, &Config::default()).await?;
/// let mut registry = Registry::on(name_server.connection().await?);
/// let query = NameQuery { contains: "lamp".into(), ..NameQuery::default() };
/// let found = registry.find(&query, None, 20).await?;
/// println!("{} of {} names", found.total, found.registered);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Registry<'c> {
    connection: &'c mut Connection,
}

impl<'c> Registry<'c> {
    /// Creates a handle to the registry of the node at the other end of `connection`. The object named in the
    /// handshake does not matter.
    pub fn on(connection: &'c mut Connection) -> Self {
        Self { connection }
    }

    /// Returns the next `limit` names after the name `after`, or the first ones; at most 1,000.
    ///
    /// # Errors
    /// `NamingError` for an invalid regular expression and without a quorum, and those of [`Registry`].
    pub async fn find(
        &mut self,
        query: &NameQuery,
        after: Option<&str>,
        limit: u32,
    ) -> Result<FoundNames, ClientError> {
        self.page(None, query, after, limit).await
    }

    /// Like [`Self::find`], for the names that `search` also finds. That is a text as in the search box of the web page.
    /// Returns `None` if the version of the node cannot search so.
    ///
    /// # Errors
    /// `ValueError` for an invalid search, and those of [`Self::find`].
    pub async fn search(
        &mut self,
        search: &str,
        query: &NameQuery,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Option<FoundNames>, ClientError> {
        match self.page(Some(search), query, after, limit).await {
            Err(ClientError::Remote { exception, .. })
                if exception.text().starts_with("unknown key in the query") =>
            {
                Ok(None)
            }
            page => page.map(Some),
        }
    }

    async fn page(
        &mut self,
        search: Option<&str>,
        query: &NameQuery,
        after: Option<&str>,
        limit: u32,
    ) -> Result<FoundNames, ClientError> {
        let tags = |tags: &[String]| Value::List(tags.iter().map(|tag| text(tag)).collect());
        let mut conditions = vec![
            ("prefix".into(), text(&query.prefix)),
            ("contains".into(), text(&query.contains)),
            (
                "regex".into(),
                query.regex.as_deref().map_or(Value::None, text),
            ),
            ("metadata_all".into(), tags(&query.tags_all)),
            ("metadata_any".into(), tags(&query.tags_any)),
        ];
        conditions.extend(search.map(|search| ("search".into(), text(search))));
        let arguments = vec![
            ("query", Value::Dict(conditions)),
            ("after", after.map_or(Value::None, text)),
            ("limit", Value::Int(limit.into())),
        ];
        ask(self.connection, REGISTRY, "find", arguments).await
    }

    /// Returns the next `limit` changes after the revision `since`, at most 1,000. Without `since` there are none, and
    /// the revision of the reply is the current one.
    ///
    /// # Errors
    /// Those of [`Registry`].
    pub async fn events(
        &mut self,
        since: Option<&str>,
        limit: u32,
    ) -> Result<Changes, ClientError> {
        let arguments = vec![
            ("since", since.map_or(Value::None, text)),
            ("limit", Value::Int(limit.into())),
        ];
        ask(self.connection, REGISTRY, "events", arguments).await
    }
}

fn text(text: &str) -> Value {
    text.into()
}
