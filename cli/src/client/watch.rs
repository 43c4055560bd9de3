//! A stream of changes, read as a Pyro item stream.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::typed;
use super::connection::Connection;
use super::error::ClientError;

/// Id of the object that delivers the items of streams.
const DAEMON: &str = "Pyro.Daemon";

/// A change of one name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The revision, which no other change has.
    pub revision: String,
    /// `register`, `remove` or `metadata`; in a [`Watch`] also `reset`.
    pub event: String,
    /// The name.
    pub name: String,
    /// The URI after the change; of a removal, before it.
    pub uri: String,
    /// The tags after the change; of a removal, before it.
    pub metadata: Vec<String>,
}

impl Change {
    /// Returns true for the item by which a [`Watch`] reports that changes are missing. It has only a revision.
    pub fn is_reset(&self) -> bool {
        self.event == "reset"
    }
}

/// The changes of names, each once and in order. [`Registry::watch`](crate::Registry::watch) opens it.
///
/// After an error, open another one at any node, with the revision of the last item as `since`.
///
/// ```no_run
/// use hearth_cli::{Config, Registry, locate_ns};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let mut name_server = locate_ns(None, None, &Config::default()).await?;
/// let registry = Registry::on(name_server.connection().await?);
/// let mut watch = registry.watch("lab.", None, None).await?;
/// let change = watch.next().await?;
/// println!("{} {}", change.event, change.name);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Watch<'c> {
    connection: &'c mut Connection,
    id: String,
}

impl<'c> Watch<'c> {
    pub(super) fn new(connection: &'c mut Connection, id: String) -> Self {
        Self { connection, id }
    }

    /// Returns the next change, or a [reset](Change::is_reset). It waits without a time limit, so it does not notice a
    /// node that has gone silent. If the future is dropped before it is ready, the connection takes no more calls.
    ///
    /// # Errors
    /// [`ClientError::is_unserved`] if the node stops or is cut off, and the errors of the connection.
    pub async fn next(&mut self) -> Result<Change, ClientError> {
        let (method, args) = ("get_next_stream_item", vec![self.id.as_str().into()]);
        let item = self
            .connection
            .call_waiting(DAEMON, method, args, Duration::MAX);
        let item = item.await?;
        typed(self.connection, method, &item)
    }

    /// Ends the stream and keeps the connection. Without this call the stream ends when the connection closes.
    ///
    /// # Errors
    /// The errors of the connection.
    pub async fn close(self) -> Result<(), ClientError> {
        let args = vec![self.id.into()];
        let closed = self.connection.call(DAEMON, "close_stream", args, vec![]);
        closed.await.map(drop)
    }
}
