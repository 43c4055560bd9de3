//! Clients that record each operation with its outcome.
//!
//! An operation that was answered is [`Outcome::Ok`], even if the answer is an expected refusal such as "name
//! already registered". An operation without an effect is [`Outcome::Failed`]: there was no connection, or the
//! server reported that nothing was changed. Every other operation may have taken effect, or may still do so,
//! and is [`Outcome::Unknown`]. Clients never retry an operation.
//!
//! In histories, a URI that begins with `PYRO:long_` and a number stands for one with that number of bytes,
//! which is the one that nodes store. That keeps histories readable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::wire::{NamingErrorKind, Value};
use hearth_cli::{
    Address, BatchCall, ClientError, ConnectOptions, Connection, Filter, IfTaken, Listing,
    NAME_SERVER, NameServer, Registry, Removal,
};

use parking_lot::Mutex;

use crate::artifacts::{HistoryLine, JsonLines};
use crate::error::{Result, RigError};
use crate::history::{Action, Answer, Entry, Nanos, Operation, Outcome};

/// A URI that has no address, so that no health check connects anywhere for it.
pub const NO_ADDRESS: &str = "PYRONAME:nowhere";

/// Records the operations of a run, or of one of its workloads, with times of one monotonic clock.
#[derive(Debug)]
pub struct Recorder {
    begin: Instant,
    workload: String,
    operations: Mutex<Vec<Operation>>,
    /// The history file, if there is one.
    lines: Option<Arc<JsonLines>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            begin: Instant::now(),
            workload: String::new(),
            operations: Mutex::new(Vec::new()),
            lines: None,
        }
    }
}

impl Recorder {
    /// Creates a recorder for a workload of a run that began at `begin`. It also writes each operation to
    /// `lines`.
    pub fn of_workload(begin: Instant, workload: &str, lines: Arc<JsonLines>) -> Self {
        Self {
            begin,
            workload: workload.to_owned(),
            operations: Mutex::new(Vec::new()),
            lines: Some(lines),
        }
    }

    /// Returns the time since the run began.
    pub fn now(&self) -> Nanos {
        self.time_of(Instant::now())
    }

    /// Returns a moment as the time since the run began, or 0 for an earlier one.
    pub(crate) fn time_of(&self, moment: Instant) -> Nanos {
        let time = moment.saturating_duration_since(self.begin);
        u64::try_from(time.as_nanos()).unwrap_or(Nanos::MAX)
    }

    /// Records an operation.
    pub fn add(&self, operation: Operation) {
        if let Some(lines) = &self.lines {
            lines.add(&HistoryLine::new(&self.workload, &operation));
        }
        self.operations.lock().push(operation);
    }

    /// Returns all operations so far, in the order of their completion.
    pub fn operations(&self) -> Vec<Operation> {
        self.operations.lock().clone()
    }

    /// Returns the number of operations so far.
    pub fn count(&self) -> usize {
        self.operations.lock().len()
    }

    /// Writes all operations to a file as JSON lines.
    ///
    /// # Errors
    /// [`RigError::System`] if the file cannot be written.
    pub fn write_to(&self, path: &Path) -> Result<()> {
        let what = || RigError::system(path.display().to_string());
        let mut file = BufWriter::new(File::create(path).map_err(what())?);
        for operation in self.operations() {
            serde_json::to_writer(&mut file, &operation)
                .map_err(std::io::Error::from)
                .and_then(|()| file.write_all(b"\n"))
                .map_err(what())?;
        }
        file.flush().map_err(what())
    }
}

/// Waits until a node has all acknowledged writes, in any read mode: only then can it say that a lease does not exist.
pub(crate) async fn barrier(connection: &mut Connection) -> std::result::Result<(), ClientError> {
    match Registry::on(connection).renew_lease(&"0".repeat(32)).await {
        Err(error) if error.naming_kind() != Some(NamingErrorKind::UnknownLease) => Err(error),
        _ => Ok(()),
    }
}

async fn ask_after(
    needs_barrier: bool,
    server: &mut NameServer,
    action: &Action,
) -> std::result::Result<Answer, ClientError> {
    if needs_barrier {
        barrier(server.connection().await?).await?;
    }
    ask(server, action).await
}

/// A client with a list of nodes. It stays with one node as long as that node answers.
#[derive(Debug)]
pub struct Client {
    id: u32,
    endpoints: Vec<(u64, Address)>,
    /// The position of its current node.
    at: usize,
    options: ConnectOptions,
    connection: Option<NameServer>,
    /// True if each read follows a [`barrier`].
    needs_barrier: bool,
    recorder: Arc<Recorder>,
}

impl Client {
    /// Creates a client that starts with the first of these nodes, and moves on to the next one if a connection
    /// breaks.
    pub fn new(id: u32, endpoints: Vec<(u64, Address)>, recorder: &Arc<Recorder>) -> Self {
        let options = ConnectOptions {
            timeout: Some(hearth_test_support::PATIENCE),
            ..ConnectOptions::default()
        };
        Self {
            id,
            endpoints,
            at: 0,
            options,
            connection: None,
            needs_barrier: false,
            recorder: Arc::clone(recorder),
        }
    }

    /// Replaces the limit on the time for an answer, which is two minutes by default.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Makes its reads linearizable at nodes whose own reads are not.
    #[must_use]
    pub fn with_barrier(mut self, needs_barrier: bool) -> Self {
        self.needs_barrier = needs_barrier;
        self
    }

    /// Returns its current node.
    pub fn node(&self) -> u64 {
        self.endpoints.get(self.at).map_or(0, |&(node, _)| node)
    }

    /// Moves to another of its nodes.
    pub fn go_to(&mut self, node: u64) {
        if self.node() != node
            && let Some(at) = self.endpoints.iter().position(|&(other, _)| other == node)
        {
            self.at = at;
            self.connection = None;
        }
    }

    /// Closes its connection, and moves to its next node.
    pub fn move_on(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.endpoints.len().max(1);
    }

    /// Returns a connection for a call that [`Self::perform`] cannot make. [`Self::record`] takes its result.
    ///
    /// # Errors
    /// The error of the last node, if none accepts a connection.
    pub async fn connection(&mut self) -> std::result::Result<&mut Connection, ClientError> {
        self.connected().await?.connection().await
    }

    /// Records an operation that the caller began at the time `call`.
    pub fn record(
        &mut self,
        call: Nanos,
        action: Action,
        result: std::result::Result<Answer, ClientError>,
    ) -> Operation {
        let is_lost = result.as_ref().is_err_and(ClientError::is_communication);
        let outcome = result.map_or_else(
            |error| match error.naming_kind() {
                Some(NamingErrorKind::UnknownLease) => Outcome::Ok(Answer::UnknownLease),
                Some(kind) if kind.is_unserved() => Outcome::Failed(error.to_string()),
                _ if matches!(error, ClientError::Connect { .. }) => {
                    Outcome::Failed(format!("not sent: {error}"))
                }
                _ => Outcome::Unknown(error.to_string()),
            },
            Outcome::Ok,
        );
        let operation = self.note(call, action, outcome);
        if is_lost {
            self.move_on();
        }
        operation
    }

    /// Performs an operation and records it.
    pub async fn perform(&mut self, action: Action) -> Operation {
        let call = self.recorder.now();
        let needs_barrier = self.needs_barrier && !action.is_write();
        let outcome = match self.connected().await {
            Ok(connection) => match ask_after(needs_barrier, connection, &action).await {
                Ok(answer) => Outcome::Ok(answer),
                Err(error) => {
                    let lost = error.is_communication();
                    let outcome = judge(&action, &error);
                    if lost {
                        self.connection = None;
                    }
                    outcome
                }
            },
            Err(error) => Outcome::Failed(format!("not sent: {error}")),
        };
        let operation = self.note(call, action, outcome);
        if self.connection.is_none() {
            self.at = (self.at + 1) % self.endpoints.len().max(1);
        }
        operation
    }

    fn note(&self, call: Nanos, action: Action, outcome: Outcome) -> Operation {
        let operation = Operation {
            client: self.id,
            node: self.node(),
            call,
            end: self.recorder.now(),
            action,
            outcome,
        };
        self.recorder.add(operation.clone());
        operation
    }

    /// Registers names in one message, and records an operation for each. Returns the number of unknown
    /// outcomes.
    pub async fn register_all(&mut self, entries: Vec<(String, Entry)>, safe: bool) -> usize {
        let call = self.recorder.now();
        let calls = entries.iter().map(|(name, entry)| BatchCall {
            method: "register".into(),
            args: vec![
                name.as_str().into(),
                expanded(&entry.uri).as_str().into(),
                Value::Bool(safe),
            ],
            kwargs: Vec::new(),
        });
        let calls = calls.collect();
        let registration = |name, entry| Action::Register { name, entry, safe };
        let told = match self.connected().await {
            Ok(server) => {
                let told = async { server.connection().await?.batch(NAME_SERVER, calls).await };
                told.await
                    .map_err(|error| (error.is_communication(), error))
            }
            Err(error) => {
                for (name, entry) in entries {
                    let outcome = Outcome::Failed(format!("not sent: {error}"));
                    self.note(call, registration(name, entry), outcome);
                }
                return 0;
            }
        };
        let mut unknown = 0;
        let (mut replies, failed) = match told {
            Ok(replies) => (replies.into_iter(), None),
            Err((lost, error)) => {
                if lost {
                    self.connection = None;
                }
                (Vec::new().into_iter(), Some(error.to_string()))
            }
        };
        for (name, entry) in entries {
            let action = registration(name, entry);
            let outcome = match (replies.next(), &failed) {
                (Some(Ok(_)), _) => Outcome::Ok(Answer::Done),
                (Some(Err(exception)), _) => judge_refusal(&action, exception.text()),
                // Any of the registrations may have taken effect.
                (None, Some(error)) => Outcome::Unknown(error.clone()),
                (None, None) if unknown > 0 => {
                    Outcome::Unknown("the outcome of a call before it is unknown".into())
                }
                (None, None) => Outcome::Failed("a call before it was refused".into()),
            };
            unknown += usize::from(matches!(outcome, Outcome::Unknown(_)));
            self.note(call, action, outcome);
        }
        if self.connection.is_none() {
            self.at = (self.at + 1) % self.endpoints.len().max(1);
        }
        unknown
    }

    /// Returns a connection to the current node, or to the first one after it that accepts a connection.
    async fn connected(&mut self) -> std::result::Result<&mut NameServer, ClientError> {
        if let Some(mut connection) = self.connection.take() {
            if !connection.connection().await?.has_ended() {
                return Ok(self.connection.insert(connection));
            }
            self.at = (self.at + 1) % self.endpoints.len();
        }
        let mut tries = 0;
        loop {
            let Some((_, address)) = self.endpoints.get(self.at) else {
                return Err(ClientError::NotLocated {
                    attempts: Vec::new(),
                });
            };
            match NameServer::connect(address, &self.options).await {
                Ok(connection) => return Ok(self.connection.insert(connection)),
                Err(error) => {
                    tries += 1;
                    if tries >= self.endpoints.len() {
                        return Err(error);
                    }
                    self.at = (self.at + 1) % self.endpoints.len();
                }
            }
        }
    }
}

/// Converts the error of a call to an outcome.
fn judge(action: &Action, error: &ClientError) -> Outcome {
    let text = error.to_string();
    let Some(_) = error.exception() else {
        return Outcome::Unknown(text);
    };
    judge_refusal(action, text)
}

/// Converts the text of an exception from the name server to an outcome.
pub(crate) fn judge_refusal(action: &Action, text: String) -> Outcome {
    match NamingErrorKind::of_text(&text) {
        Some(NamingErrorKind::UnknownName) => Outcome::Ok(match action {
            Action::Lookup { .. } => Answer::Entry(None),
            _ => Answer::UnknownName,
        }),
        Some(NamingErrorKind::NameTaken) => Outcome::Ok(Answer::Taken),
        Some(kind) if kind.is_unserved() => Outcome::Failed(text),
        _ if !action.is_write() => Outcome::Failed(text),
        _ => Outcome::Unknown(text),
    }
}

async fn ask(
    name_server: &mut NameServer,
    action: &Action,
) -> std::result::Result<Answer, ClientError> {
    Ok(match action {
        Action::Register { name, entry, safe } => {
            let if_taken = if *safe {
                IfTaken::Refuse
            } else {
                IfTaken::Replace
            };
            name_server
                .register(name, &expanded(&entry.uri), if_taken, Some(&entry.tags))
                .await?;
            Answer::Done
        }
        Action::SetMetadata { name, tags } => {
            name_server.set_metadata(name, tags).await?;
            Answer::Done
        }
        Action::Lookup { name } => {
            let (uri, tags) = name_server.lookup_with_metadata(name).await?;
            Answer::Entry(Some(Entry {
                uri: contracted(uri.to_string()),
                tags,
            }))
        }
        Action::Remove { name } => Answer::Removed(name_server.remove(Removal::Name(name)).await?),
        Action::RemovePrefix { prefix, by_regex } => {
            let regex = format!("{}.*", escaped(prefix));
            let removal = if *by_regex {
                Removal::Regex(&regex)
            } else {
                Removal::Prefix(prefix)
            };
            Answer::Removed(name_server.remove(removal).await?)
        }
        Action::List { prefix } => entries(name_server.list(Filter::Prefix(prefix)).await?),
        Action::Tagged { tag } => {
            let tags = BTreeSet::from([tag.clone()]);
            entries(name_server.yplookup_all(&tags).await?)
        }
        // A name server has no method for such an action. Workloads that perform one record it themselves.
        Action::Other { .. } => {
            name_server.ping().await?;
            Answer::Done
        }
    })
}

fn entries(listing: Listing) -> Answer {
    let entries: BTreeMap<_, _> = listing
        .into_iter()
        .map(|(name, found)| {
            let entry = Entry {
                uri: contracted(found.uri),
                tags: found.metadata,
            };
            (name, entry)
        })
        .collect();
    Answer::Entries(entries)
}

/// The prefix of URIs that stand for long ones.
const LONG: &str = "PYRO:long_";

/// Returns an entry whose URI stands for one of `len` bytes, which differs for each `id`.
pub fn long(len: usize, id: &str) -> Entry {
    plain(format!("{LONG}{len}_{id}@h:1"))
}

/// Returns the URI that a short form stands for. Returns other URIs as they are.
fn expanded(uri: &str) -> String {
    let len = uri
        .strip_prefix(LONG)
        .and_then(|rest| rest.split('_').next());
    let (Some(Ok(len)), Some(object)) = (len.map(str::parse::<usize>), uri.strip_suffix("@h:1"))
    else {
        return uri.to_owned();
    };
    // The filler differs between URIs, so that misplaced parts are detected.
    let part = format!("{:016x}", crate::seed::for_purpose(0, object));
    let fill = len.saturating_sub(object.len() + 3);
    let mut host = part.repeat(fill / part.len() + 1);
    host.truncate(fill);
    format!("{object}@{host}:1")
}

/// Returns the short form of a long URI, or a text that says that it is damaged. Returns other URIs as they
/// are.
fn contracted(uri: String) -> String {
    let Some((object, _)) = uri.split_once('@').filter(|_| uri.starts_with(LONG)) else {
        return uri;
    };
    let short = format!("{object}@h:1");
    if expanded(&short) == uri {
        return short;
    }
    format!("damaged, of {} bytes: {object}", uri.len())
}

/// Returns a regular expression that matches exactly this text.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_' {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Returns an entry without tags.
pub fn plain(uri: impl Into<String>) -> Entry {
    Entry {
        uri: uri.into(),
        tags: BTreeSet::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_uri_comes_back_short_unless_it_was_changed() {
        let short = long(70_000, "3-4").uri;
        let mut sent = expanded(&short);
        assert_eq!(sent.len(), 70_000);
        assert_eq!(contracted(sent.clone()), short);
        assert_ne!(expanded(&long(70_000, "3-5").uri), sent);
        sent.replace_range(40_000..40_001, "!");
        assert!(contracted(sent).starts_with("damaged"));
        for uri in ["PYRO:o@h:1", "PYRO:long_x@h:1", ""] {
            assert_eq!(contracted(expanded(uri)), uri);
        }
    }
}
