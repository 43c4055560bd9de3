//! What the registry of Hearth can do beyond Pyro: pages of names, changes, waiting, conditional changes and leases, as
//! methods of another Pyro object.

use std::time::Duration;

use hearth_wire::Value;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::cluster::{ask, typed, without_object};
use super::connection::Connection;
use super::error::ClientError;
use super::object_ids::REGISTRY;
use super::record::{NameQuery, Record, RecordPage, RecordQuery};
use super::undo::{PastChange, Undone};
use super::watch::{Change, Watch};

/// The start of the id of a lock's lease.
const LOCK_MARK: &str = "10cced";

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
    /// True if changes are missing, because the node no longer keeps them.
    pub reset: bool,
    /// The changes.
    pub events: Vec<Change>,
}

/// A lease.
#[derive(Debug, Clone, PartialEq, serde::Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lease {
    /// Its id.
    pub id: String,
    /// Its duration, which each renewal starts again.
    pub seconds: f64,
    /// The client that it was granted to.
    pub client: String,
    /// The number of its names.
    pub name_count: u64,
}

/// The registry's methods, called over a connection to any node of Hearth.
///
/// Besides the errors that every call can have, each method fails with [`ClientError::NotHearth`] if the server is
/// another program, or a version of Hearth without this object, and with [`ClientError::Unsupported`] if that version
/// lacks the method. [`ClientError::naming_kind`] tells the server's refusals apart; the methods name those kinds.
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
        self.page(vec![], query, after, limit).await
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
        let more = vec![("search", text(search))];
        match self.page(more, query, after, limit).await {
            Err(ClientError::Unsupported { .. }) => Ok(None),
            page => page.map(Some),
        }
    }

    /// Like [`Self::find`], with the lease and the health of each name, and with more conditions.
    ///
    /// # Errors
    /// Those of [`Self::search`]. [`ClientError::Unsupported`] if the version of the node lacks a condition.
    pub async fn records(
        &mut self,
        query: &RecordQuery,
        after: Option<&str>,
        limit: u32,
    ) -> Result<RecordPage, ClientError> {
        let more = [
            query.search.as_ref().map(|search| ("search", text(search))),
            query.health.map(|health| ("health", text(health.as_str()))),
            query.is_loopback.then_some(("loopback", Value::Bool(true))),
        ];
        let more = more.into_iter().flatten().collect();
        self.page(more, &query.names, after, limit).await
    }

    /// Returns a page. `more` has the conditions that not all versions know.
    async fn page<T: DeserializeOwned>(
        &mut self,
        more: Vec<(&str, Value)>,
        query: &NameQuery,
        after: Option<&str>,
        limit: u32,
    ) -> Result<T, ClientError> {
        let last_key = more.last().map(|(key, _)| *key);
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
        conditions.extend(more.into_iter().map(|(key, value)| (text(key), value)));
        let arguments = vec![
            ("query", Value::Dict(conditions)),
            ("after", after.map_or(Value::None, text)),
            ("limit", Value::Int(limit.into())),
        ];
        let page = ask(self.connection, REGISTRY, "find", arguments).await;
        page.map_err(|error| match (error, last_key) {
            (ClientError::Remote { address, exception }, Some(key))
                if exception.text().starts_with("unknown key in the query") =>
            {
                let feature = format!("the condition '{key}'");
                ClientError::Unsupported { address, feature }
            }
            (error, _) => error,
        })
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

    /// Returns the text that identifies the registry. A restore changes it, and so does a restart without RocksDB.
    ///
    /// # Errors
    /// Those of [`Registry`].
    pub async fn run(&mut self) -> Result<String, ClientError> {
        #[derive(Deserialize)]
        struct Page {
            run: String,
        }
        Ok(self.ask::<Page>("events", vec![]).await?.run)
    }

    /// Returns the record of a name.
    ///
    /// # Errors
    /// `UnknownName`, and those of [`Registry`], as for all methods below.
    pub async fn get(&mut self, name: &str) -> Result<Record, ClientError> {
        self.ask("get", vec![("name", text(name))]).await
    }

    /// Returns the record of a name as soon as the name is registered. The timeout of the connection starts when
    /// `timeout` has elapsed.
    ///
    /// # Errors
    /// `TimedOut` if the name is not registered within `timeout`.
    pub async fn wait(&mut self, name: &str, timeout: Duration) -> Result<Record, ClientError> {
        let args = vec![text(name), seconds(timeout)];
        let reply = self
            .connection
            .call_waiting(REGISTRY, "wait", args, timeout);
        let reply = reply.await.map_err(|error| without_method("wait", error))?;
        typed(self.connection, "wait", &reply)
    }

    /// Opens a stream of the changes of the names that begin with `prefix`, after the revision `since` or from now on.
    ///
    /// # Errors
    /// `ValueError` for an invalid revision.
    pub async fn watch(self, prefix: &str, since: Option<&str>) -> Result<Watch<'c>, ClientError> {
        let args = vec![text(prefix), since.map_or(Value::None, text)];
        self.open_watch(args).await
    }

    /// As [`Self::watch`]. After each `interval` without a change, a node that has a majority sends the event `progress`,
    /// which has only a revision. A longer silence thus means that another node should be asked.
    ///
    /// # Errors
    /// Also a `TypeError` from an earlier release.
    pub async fn watch_with_progress(
        self,
        prefix: &str,
        since: Option<&str>,
        interval: Duration,
    ) -> Result<Watch<'c>, ClientError> {
        let interval = Value::Float(interval.as_secs_f64());
        self.open_watch(vec![
            text(prefix),
            since.map_or(Value::None, text),
            interval,
        ])
        .await
    }

    async fn open_watch(self, args: Vec<Value>) -> Result<Watch<'c>, ClientError> {
        let id = self.connection.open_stream(REGISTRY, "watch", args).await;
        let id = id.map_err(|error| without_method("watch", error))?;
        Ok(Watch::new(self.connection, id))
    }

    /// Returns the last `count` changes of a name among those that the node keeps, newest first.
    pub async fn history(&mut self, name: &str, count: u32) -> Result<Vec<Change>, ClientError> {
        let arguments = vec![("name", text(name)), ("count", Value::Int(count.into()))];
        self.ask("history", arguments).await
    }

    /// As [`Self::history`], with the time of each change. A release before 0.6.0 tells no times.
    pub async fn history_with_times(
        &mut self,
        name: &str,
        count: u32,
    ) -> Result<Vec<PastChange>, ClientError> {
        let arguments = [
            ("name", text(name)),
            ("count", Value::Int(count.into())),
            ("times", Value::Bool(true)),
        ];
        match self.ask("history", arguments.to_vec()).await {
            Err(error)
                if error
                    .exception()
                    .is_some_and(|it| it.class.name() == "TypeError") =>
            {
                self.ask("history", arguments[..2].to_vec()).await
            }
            changes => changes,
        }
    }

    /// Registers again the names that the removal at `revision` took, except those that had a lease or have been
    /// registered since. It may be repeated.
    ///
    /// # Errors
    /// `ValueError` for an invalid revision, `Refused` if it is not a removal that the node's history has in full.
    pub async fn undo(&mut self, revision: &str, is_dry_run: bool) -> Result<Undone, ClientError> {
        let arguments = vec![
            ("revision", text(revision)),
            ("dry_run", Value::Bool(is_dry_run)),
        ];
        self.ask("undo", arguments).await
    }

    /// As [`Self::undo`], for the names with `prefix` in all removals since a revision, or within a duration.
    ///
    /// # Errors
    /// Those of [`Self::undo`].
    #[doc(hidden)]
    pub async fn undo_since(
        &mut self,
        since: &str,
        until: Option<&str>,
        prefix: &str,
        is_dry_run: bool,
    ) -> Result<Undone, ClientError> {
        let arguments = vec![
            ("since", text(since)),
            ("dry_run", Value::Bool(is_dry_run)),
            ("prefix", text(prefix)),
            ("until", until.map_or(Value::None, text)),
        ];
        self.ask("undo_since", arguments).await
    }

    /// Registers a name, or replaces its entry, and returns the record. The name is removed when `lease` ends.
    /// `if_revision` is the revision that the name must have, or [`ABSENT`](crate::ABSENT).
    ///
    /// # Errors
    /// `Conflict` if the name has another revision, `UnknownLease` if the lease has ended.
    pub async fn register(
        &mut self,
        name: &str,
        uri: &str,
        metadata: &[String],
        lease: Option<&str>,
        if_revision: Option<&str>,
    ) -> Result<Record, ClientError> {
        let arguments = vec![
            ("name", text(name)),
            ("uri", text(uri)),
            ("metadata", tags(metadata)),
            ("lease", lease.map_or(Value::None, text)),
            ("if_revision", if_revision.map_or(Value::None, text)),
        ];
        self.ask("register", arguments).await
    }

    /// Registers a new name that begins with `prefix` and is unique in the cluster, and returns its record.
    ///
    /// # Errors
    /// `UnknownLease` if the lease has ended.
    pub async fn register_unique(
        &mut self,
        prefix: &str,
        uri: &str,
        metadata: &[String],
        lease: Option<&str>,
    ) -> Result<Record, ClientError> {
        let arguments = vec![
            ("prefix", text(prefix)),
            ("uri", text(uri)),
            ("metadata", tags(metadata)),
            ("lease", lease.map_or(Value::None, text)),
        ];
        self.ask("register_unique", arguments).await
    }

    /// Removes a name, and returns the number of names removed.
    ///
    /// # Errors
    /// `Conflict` if the name does not have the revision `if_revision`.
    pub async fn remove(
        &mut self,
        name: &str,
        if_revision: Option<&str>,
    ) -> Result<u64, ClientError> {
        let if_revision = if_revision.map_or(Value::None, text);
        let arguments = vec![("name", text(name)), ("if_revision", if_revision)];
        self.ask("remove", arguments).await
    }

    /// Creates a lease that expires `duration` after its last renewal, and returns its id.
    ///
    /// # Errors
    /// `ValueError` for a duration out of range, `NamingError` at the limit of leases.
    pub async fn grant_lease(&mut self, duration: Duration) -> Result<String, ClientError> {
        let arguments = vec![("seconds", seconds(duration))];
        self.ask("grant_lease", arguments).await
    }

    /// Returns a new id for a lease of the lock `name`. `grant_lease` in the manual describes its form.
    pub fn new_lock_lease(name: &str) -> String {
        let digest = Sha256::digest(name);
        let bytes = digest.iter().take(7);
        let hash = bytes.fold(0, |bits, &byte| bits << 8 | u64::from(byte));
        let random = rand::random::<u64>() >> 16;
        format!("{LOCK_MARK}{hash:014x}{random:012x}")
    }

    /// Returns true for an id from [`Self::new_lock_lease`].
    pub fn is_lock_lease(id: &str) -> bool {
        id.starts_with(LOCK_MARK)
    }

    /// Creates the lease `id`, from [`Self::new_lock_lease`], with which to register `name` if that is absent. Until the
    /// lease expires or is [released](Self::release_lease), no other lease takes the name in that way. May be repeated.
    ///
    /// Returns the id, which is another one at a node of 0.8.0, or `None` if the name is taken or about to be.
    ///
    /// # Errors
    /// `Conflict` with the reason if an earlier holder may still run, and those of [`Self::grant_lease`].
    pub async fn grant_lock_lease(
        &mut self,
        duration: Duration,
        name: &str,
        id: &str,
    ) -> Result<Option<String>, ClientError> {
        let arguments = vec![
            ("seconds", seconds(duration)),
            ("if_free", text(name)),
            ("id", text(id)),
        ];
        match self.ask("grant_lease", arguments).await {
            Err(error) if is_unknown_argument(&error) => self.grant_lease(duration).await.map(Some),
            result => result,
        }
    }

    /// Renews a lease, and returns the time that it has left.
    ///
    /// # Errors
    /// `UnknownLease` if the lease has ended.
    pub async fn renew_lease(&mut self, id: &str) -> Result<Duration, ClientError> {
        let left: f64 = self.ask("renew_lease", vec![("id", text(id))]).await?;
        Duration::try_from_secs_f64(left)
            .map_err(|_| self.connection.unexpected("renew_lease", &left.to_string()))
    }

    /// Ends a lease, and returns the number of names that were removed with it. The lease of a lock only loses its names.
    ///
    /// # Errors
    /// `UnknownLease` if the lease has ended already.
    pub async fn revoke_lease(&mut self, id: &str) -> Result<u64, ClientError> {
        self.ask("revoke_lease", vec![("id", text(id))]).await
    }

    /// As [`Self::revoke_lease`], but also ends the lease of a lock, whose holder must have stopped.
    ///
    /// # Errors
    /// `UnknownLease` if the lease has ended already.
    pub async fn release_lease(&mut self, id: &str) -> Result<u64, ClientError> {
        let arguments = vec![("id", text(id)), ("force", Value::Bool(true))];
        match self.ask("revoke_lease", arguments).await {
            Err(error) if is_unknown_argument(&error) => self.revoke_lease(id).await,
            result => result,
        }
    }

    /// Returns a page of the leases whose ids come after `after`. It is empty after the last one.
    pub async fn leases(&mut self, after: Option<&str>) -> Result<Vec<Lease>, ClientError> {
        #[derive(Deserialize)]
        struct Page {
            leases: Vec<Lease>,
        }
        let arguments = vec![
            ("after", after.map_or(Value::None, text)),
            ("limit", Value::Int(1000)),
        ];
        Ok(self.ask::<Page>("leases", arguments).await?.leases)
    }

    /// Makes a node with `--repair-addresses` take the URIs of this connection as they are. A client calls it before it
    /// registers objects of other machines.
    pub async fn keep_addresses(&mut self) -> Result<(), ClientError> {
        self.ask("keep_addresses", vec![]).await
    }

    /// Calls a method that not all versions have.
    async fn ask<T: DeserializeOwned>(
        &mut self,
        method: &str,
        arguments: Vec<(&str, Value)>,
    ) -> Result<T, ClientError> {
        let reply = ask(self.connection, REGISTRY, method, arguments).await;
        reply.map_err(|error| without_method(method, error))
    }
}

/// Replaces the exceptions by which a server reports that it lacks the object or `method`.
fn without_method(method: &str, error: ClientError) -> ClientError {
    match error {
        ClientError::Remote { address, exception }
            if exception.class.name() == "AttributeError" =>
        {
            let feature = format!("{REGISTRY}.{method}");
            ClientError::Unsupported { address, feature }
        }
        error => without_object(error),
    }
}

/// Returns true for the exception by which a node of an earlier release refuses an argument that it does not know.
fn is_unknown_argument(error: &ClientError) -> bool {
    let exception = error.exception();
    exception.is_some_and(|it| it.class.name() == "TypeError")
}

fn seconds(duration: Duration) -> Value {
    Value::Float(duration.as_secs_f64())
}

fn tags(tags: &[String]) -> Value {
    Value::List(tags.iter().map(|tag| text(tag)).collect())
}

fn text(text: &str) -> Value {
    text.into()
}
