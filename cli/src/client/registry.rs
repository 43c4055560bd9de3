//! What the registry of Hearth can do beyond Pyro: pages of names, changes, waiting, conditional changes and leases, as
//! methods of another Pyro object.

use std::time::Duration;

use hearth_wire::Value;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::cluster::{ask, name_what_is_missing, typed};
use super::connection::Connection;
use super::error::ClientError;
use super::object_ids::REGISTRY;
use super::record::{NameQuery, Record, RecordPage};
use super::undo::{PastChange, Undone};
use super::watch::{Change, Watch};

/// The start of the id of a lock's lease.
const LOCK_MARK: &str = "10cced";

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
/// another program, and with [`ClientError::Unsupported`] if its version of Hearth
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

    /// Returns the records of the next `limit` names after the name `after`, or of the first ones; at most 1,000.
    ///
    /// # Errors
    /// `NamingError` for an invalid regular expression and without a quorum, `ValueError` for an invalid search, and those of
    /// [`Registry`].
    pub async fn find(
        &mut self,
        query: &NameQuery,
        after: Option<&str>,
        limit: u32,
    ) -> Result<RecordPage, ClientError> {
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
        if let Some(search) = &query.search {
            conditions.push(("search".into(), text(search)));
        }
        if let Some(health) = query.health {
            conditions.push(("health".into(), text(health.as_str())));
        }
        if query.is_loopback {
            conditions.push(("loopback".into(), Value::Bool(true)));
        }
        if query.skips_total {
            conditions.push(("total".into(), Value::Bool(false)));
        }
        let arguments = vec![
            ("query", Value::Dict(conditions)),
            ("after", after.map_or(Value::None, text)),
            ("limit", Value::Int(limit.into())),
        ];
        self.ask("find", arguments).await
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
        self.ask("events", arguments).await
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
        let reply = reply
            .await
            .map_err(|error| name_what_is_missing(REGISTRY, "wait", error))?;
        typed(self.connection, "wait", &reply)
    }

    /// Opens a stream of the changes of the names that begin with `prefix`, after the revision `since` or from now on.
    ///
    /// With `progress`, a node that has a majority sends the event `progress` after each such time without a change. It has
    /// only a revision. A longer silence thus means that another node should be asked.
    ///
    /// # Errors
    /// `ValueError` for an invalid revision.
    pub async fn watch(
        self,
        prefix: &str,
        since: Option<&str>,
        progress: Option<Duration>,
    ) -> Result<Watch<'c>, ClientError> {
        let mut args = vec![text(prefix), since.map_or(Value::None, text)];
        args.extend(progress.map(seconds));
        let id = self.connection.open_stream(REGISTRY, "watch", args).await;
        let id = id.map_err(|error| name_what_is_missing(REGISTRY, "watch", error))?;
        Ok(Watch::new(self.connection, id))
    }

    /// Returns the last `count` changes of a name among those that the node keeps, newest first.
    pub async fn history(
        &mut self,
        name: &str,
        count: u32,
    ) -> Result<Vec<PastChange>, ClientError> {
        let arguments = vec![
            ("name", text(name)),
            ("count", Value::Int(count.into())),
            ("times", Value::Bool(true)),
        ];
        self.ask("history", arguments).await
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
            Err(ClientError::Unsupported { .. }) => self.grant_lease(duration).await.map(Some),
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
            // A node of 0.8.0 needs no force.
            Err(ClientError::Unsupported { .. }) => self.revoke_lease(id).await,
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

    async fn ask<T: DeserializeOwned>(
        &mut self,
        method: &str,
        arguments: Vec<(&str, Value)>,
    ) -> Result<T, ClientError> {
        ask(self.connection, REGISTRY, method, arguments).await
    }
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
