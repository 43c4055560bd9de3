//! Methods of a name server for many entries at once: batches of calls, and lists of any length.
//!
//! Marshal cannot express the reply to a batch, so with it the calls are made one by one.

use std::collections::BTreeSet;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use hearth_wire::{Exception, Serializer, Uri, Value};

use super::cluster::typed;
use super::connection::BatchCall;
use super::error::ClientError;
use super::name_server::{
    Filter, IfTaken, Listing, NameServer, Registration, literal_pattern, pair_of, tag_set,
    with_metadata,
};
use super::object_ids::{NAME_SERVER, REGISTRY};
use super::record::Record;

/// Maximum length, in characters, of a prefix by which a long list is divided. It ends the search for a part that
/// the server accepts if the server refuses all of them.
const PREFIX_LEN_MAX: usize = 200;

/// The characters by which names are divided. One pattern selects the names that continue differently.
const DIVIDING: std::ops::RangeInclusive<char> = ' '..='~';

/// The pauses before a list is requested again from a busy server.
const BUSY_PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_millis(250))
    .with_total_delay(Some(Duration::from_secs(30)))
    .without_max_times();

impl NameServer {
    /// Registers entries in order, in one message. The results end with the first exception; the entries after it
    /// were not registered.
    ///
    /// # Errors
    /// Those of [`crate::Connection::batch`]. After an error of the connection, any of the entries may be
    /// registered.
    pub async fn register_all<'a>(
        &mut self,
        entries: impl IntoIterator<Item = (&'a str, &'a Registration)>,
        if_taken: IfTaken,
    ) -> Result<Vec<Result<(), Exception>>, ClientError> {
        let safe = Value::Bool(if_taken == IfTaken::Refuse);
        let calls = entries.into_iter().map(|(name, entry)| BatchCall {
            method: "register".into(),
            args: vec![name.into(), entry.uri.as_str().into()],
            kwargs: vec![
                ("safe".into(), safe.clone()),
                ("metadata".into(), tag_set(&entry.metadata)),
            ],
        });
        let results = self.batch(NAME_SERVER, calls.collect()).await?;
        Ok(results.into_iter().map(|result| result.map(drop)).collect())
    }

    /// Looks up names in order, in one message. The results end with the first exception, such as that for an
    /// unknown name.
    ///
    /// # Errors
    /// Those of [`crate::Connection::batch`].
    pub async fn lookup_all<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<Result<(Uri, BTreeSet<String>), Exception>>, ClientError> {
        // An iterator that lives across an await would keep the future from being `Send`.
        let names: Vec<&str> = names.into_iter().collect();
        if self.connection().await?.serializer() == Serializer::Marshal {
            let mut results = Vec::new();
            for name in names {
                if !record(self.lookup_entry(name).await, &mut results)? {
                    break;
                }
            }
            return Ok(results);
        }
        let calls = names.into_iter().map(|name| BatchCall {
            method: "lookup".into(),
            args: vec![name.into()],
            kwargs: with_metadata(),
        });
        let results = self.batch(NAME_SERVER, calls.collect()).await?;
        let entry = |value: Value| match pair_of(&value) {
            Some((Value::Uri(uri), tags)) => {
                Ok((uri.as_ref().clone(), self.as_tags("lookup", tags)?))
            }
            _ => Err(self.unexpected("lookup", &value)),
        };
        results
            .into_iter()
            .map(|result| {
                result
                    .map(entry)
                    .map_or_else(|e| Ok(Err(e)), |entry| entry.map(Ok))
            })
            .collect()
    }

    /// Returns the records of names, as [`NameServer::lookup_all`] returns their entries. Unlike a lookup, it never waits
    /// for a name. Only for a version of Hearth that has [`Registry::get`](crate::Registry::get).
    ///
    /// # Errors
    /// Those of [`crate::Connection::batch`].
    pub async fn get_all(
        &mut self,
        names: &[&str],
    ) -> Result<Vec<Result<Record, Exception>>, ClientError> {
        let calls = names.iter().map(|&name| BatchCall {
            method: "get".into(),
            args: vec![name.into()],
            kwargs: vec![],
        });
        let calls = calls.collect();
        let results = self.batch(REGISTRY, calls).await?;
        let connection = self.connection().await?;
        let record = |result| match result {
            Ok(value) => typed(connection, "get", &value).map(Ok),
            Err(exception) => Ok(Err(exception)),
        };
        results.into_iter().map(record).collect()
    }

    async fn batch(
        &mut self,
        object: &str,
        calls: Vec<BatchCall>,
    ) -> Result<Vec<Result<Value, Exception>>, ClientError> {
        let count = calls.len();
        let connection = self.connection().await?;
        if connection.serializer() == Serializer::Marshal {
            let mut results = Vec::new();
            for call in calls {
                let result = connection.call(object, &call.method, call.args, call.kwargs);
                if !record(result.await, &mut results)? {
                    break;
                }
            }
            return Ok(results);
        }
        let results = connection.batch(object, calls).await?;
        if results.len() > count || (results.is_empty() && count > 0) {
            let found = Value::from(format!("{} results", results.len()));
            return Err(self.unexpected("a batch", &found));
        }
        Ok(results)
    }

    /// Returns all entries with their tags. A server that refuses the list because of its length is asked for
    /// parts of it; the parts are then of different moments. A server that is busy, or limits calls, is asked
    /// again for half a minute.
    ///
    /// # Errors
    /// Those of [`NameServer::list`].
    pub async fn list_all(&mut self) -> Result<Listing, ClientError> {
        let mut listing = Listing::new();
        let mut prefixes = vec![String::new()];
        while let Some(prefix) = prefixes.pop() {
            let filter = match prefix.as_str() {
                "" => Filter::All,
                prefix => Filter::Prefix(prefix),
            };
            match self.list_in_turn(filter).await {
                Ok(mut part) => listing.append(&mut part),
                Err(error) if may_be_too_long(&error) && prefix.len() < PREFIX_LEN_MAX => {
                    let rest = rest_pattern(&prefix);
                    listing.append(&mut self.list_in_turn(Filter::Regex(&rest)).await?);
                    prefixes.extend(DIVIDING.map(|next| format!("{prefix}{next}")));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(listing)
    }

    async fn list_in_turn(&mut self, filter: Filter<'_>) -> Result<Listing, ClientError> {
        for pause in BUSY_PAUSES.build() {
            match self.list(filter).await {
                Err(error) if error.exception().is_some_and(Exception::is_busy) => {}
                listed => return listed,
            }
            tokio::time::sleep(pause).await;
        }
        self.list(filter).await
    }
}

/// Appends the result of a single call to those of a batch. Returns true if the batch continues.
fn record<T>(
    result: Result<T, ClientError>,
    results: &mut Vec<Result<T, Exception>>,
) -> Result<bool, ClientError> {
    let continues = result.is_ok();
    results.push(match result {
        Ok(value) => Ok(value),
        Err(ClientError::Remote { exception, .. }) => Err(*exception),
        Err(error) => return Err(error),
    });
    Ok(continues)
}

/// Returns true for an exception with which a server may refuse a long list. Hearth's has no kind of its own.
fn may_be_too_long(error: &ClientError) -> bool {
    let is_naming_error =
        |exception: &Exception| exception.class.name() == "NamingError" && !exception.is_busy();
    error.exception().is_some_and(is_naming_error) && error.naming_kind().is_none()
}

/// Returns a Python regular expression for the name `prefix` itself and for the names that continue it with a
/// character outside of [`DIVIDING`].
fn rest_pattern(prefix: &str) -> String {
    literal_pattern(prefix) + r"(?:\Z|[^ -~])"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pattern_takes_the_prefix_literally() {
        assert_eq!(rest_pattern("a.b-[1 "), r"a\.b\-\[1\ (?:\Z|[^ -~])");
    }
}
