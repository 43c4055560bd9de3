//! The `wait` command.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use hearth_cli::{
    ClientError, Cluster, NAME_SERVER, NameHealth, NameQuery, NameServer, Nodes, Record, Registry,
};
use hearth_wire::NamingErrorKind;
use hearth_wire::repr::str_repr;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::nsctl::args::Format;
use crate::nsctl::exit_code::{EXIT_TIMED_OUT, EXIT_USAGE};
use crate::nsctl::failover;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::{Outcome, TagStyle};
use crate::nsctl::records::{self};
use crate::nsctl::session::Session;

/// The longest wait of one call. Only a reply shows that the node is still there.
const CALL_DURATION_MAX: Duration = Duration::from_secs(2);

/// Time between two looks for a URI, and between two lookups at a server that cannot wait.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time after the limit in which the last reply may arrive.
const GRACE: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  nsctl wait lab.camera && python viewer.py
  nsctl wait lab.camera --timeout 600
  nsctl wait lab.camera --timeout 0      without a limit
  nsctl wait Pyro.NameServer             until the name server is up
  nsctl wait PYROMETA:camera,dome        until any name has both tags

--timeout limits the whole wait; the default is 30 seconds. The name server need not be running yet, and may restart \
meanwhile. When the time is up, the exit code is 124, or 5 if no name server is reached or it has no quorum. \
pyro4-ns and pyro5-ns are polled.

JSON: as `nsctl get`; from a server that is polled, as `nsctl lookup`";

/// Wait until a name is registered, and print it as `lookup` does
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Wait {
    /// The name, or a URI: PYRONAME:NAME, or PYROMETA:TAG,TAG for any name with these tags that is not unhealthy
    name: String,
}

/// What the argument means, unless a registered name is spelled exactly like it.
#[derive(Debug, PartialEq, Eq)]
enum Wanted<'a> {
    Name(&'a str),
    Tags(BTreeSet<String>),
    /// A URI that names a name server, which is the job of the options.
    UriWithLocation,
}

impl<'a> Wanted<'a> {
    /// Reads the argument as `hearth.wait_for` does. Pyro's own parser would refuse a name with a space.
    fn parse(argument: &'a str) -> Self {
        match argument.split_once(':') {
            Some((_, "")) | None => Self::Name(argument),
            Some(("PYRONAME" | "PYROMETA", rest)) if rest.contains('@') => Self::UriWithLocation,
            Some(("PYRONAME", name)) => Self::Name(name),
            Some(("PYROMETA", tags)) => {
                Self::Tags(tags.split(',').map(|tag| tag.trim().to_owned()).collect())
            }
            Some(_) => Self::Name(argument),
        }
    }
}

/// A wait in progress.
struct Waiting<'a> {
    argument: &'a str,
    wanted: Wanted<'a>,
    session: &'a Session,
    nodes: Nodes,
    deadline: Option<Instant>,
    /// The reason why the last attempt did not tell whether the name is registered.
    error: Option<ClientError>,
    has_answer: bool,
}

impl Wait {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        let limit = session.wait_limit;
        let end = limit.and_then(|limit| Instant::now().checked_add(limit.saturating_add(GRACE)));
        let mut waiting = Waiting {
            argument: &self.name,
            wanted: Wanted::parse(&self.name),
            session,
            nodes: failover::nodes(session)?,
            deadline: end.map(|end| end - GRACE),
            error: None,
            has_answer: false,
        };
        let found = tokio::select! {
            found = waiting.run() => found.map_err(Failure::located)?,
            () = sleep_until(end.unwrap_or_else(Instant::now)), if end.is_some() => None,
        };
        if let Some(outcome) = found {
            return Ok(outcome);
        }
        let seconds = limit.unwrap_or_default().as_secs_f64();
        let reason = match waiting.error {
            Some(error) if !error.is_timeout() => return Err(Failure::located(error)),
            None if waiting.has_answer => match waiting.wanted {
                Wanted::Name(name) => format!("{} was not registered", str_repr(name)),
                Wanted::Tags(_) => format!("no name matched {}", str_repr(&self.name)),
                Wanted::UriWithLocation => return Err(self.refusal_of_location()),
            },
            _ => "no name server answered".to_owned(),
        };
        Err(Failure::Explained {
            reason: format!("timed out: {reason} within {seconds} s"),
            hint: "use --timeout SECONDS to wait longer; 0 means no limit".into(),
            exit_code: EXIT_TIMED_OUT,
        })
    }

    fn refusal_of_location(&self) -> Failure {
        Failure::Explained {
            reason: format!(
                "cannot wait for {}: it has a location",
                str_repr(&self.name)
            ),
            hint: "leave out the part from @ on, and name the server with -n HOST or --endpoints"
                .into(),
            exit_code: EXIT_USAGE,
        }
    }
}

impl Waiting<'_> {
    /// Returns the entry. Returns `None` at the deadline, and for a URI with a location that is no registered name.
    async fn run(&mut self) -> Result<Option<Outcome>, ClientError> {
        loop {
            match self.ask_one_node().await {
                Err(error) if error.may_pass() => {
                    failover::leave(&mut self.nodes, self.session, self.error.insert(error)).await;
                    if self.time_left().is_zero() {
                        return Ok(None);
                    }
                }
                done => return done,
            }
        }
    }

    async fn ask_one_node(&mut self) -> Result<Option<Outcome>, ClientError> {
        let mut server = self.nodes.connect().await?;
        // The name server's own entry has no record.
        let mut has_records = self.wanted != Wanted::Name(NAME_SERVER);
        loop {
            // A URI has two meanings, and the server waits for only one name at a time.
            let is_polled = !has_records || self.wanted != Wanted::Name(self.argument);
            let wait = match is_polled {
                true => Duration::ZERO,
                false => self.time_left().min(CALL_DURATION_MAX),
            };
            let call = self.ask(&mut server, has_records, wait);
            match self.nodes.within(wait, call).await {
                Ok(Some(outcome)) => return Ok(Some(outcome)),
                Ok(None) => {}
                Err(ClientError::NotHearth { .. }) if has_records => {
                    has_records = false;
                    continue;
                }
                Err(error) => return Err(error),
            }
            let was_waiting = std::mem::replace(&mut self.has_answer, true);
            self.error = None;
            if self.time_left().is_zero() || self.wanted == Wanted::UriWithLocation {
                return Ok(None);
            }
            if !was_waiting {
                self.session
                    .note(&format!("Waiting for {}", str_repr(self.argument)));
            }
            if has_records {
                // A node without a majority would never learn of the name.
                let mut cluster = Cluster::on(server.connection().await?);
                self.nodes.within(Duration::ZERO, cluster.ping()).await?;
            }
            if is_polled {
                sleep(self.time_left().min(POLL_INTERVAL)).await;
            }
            self.nodes.served();
        }
    }

    /// Returns the wanted entry, if there is one. A server with records waits for a name for up to `wait`.
    async fn ask(
        &self,
        server: &mut NameServer,
        has_records: bool,
        wait: Duration,
    ) -> Result<Option<Outcome>, ClientError> {
        if self.wanted != Wanted::Name(self.argument) {
            let spelled_alike = self.named(server, self.argument, has_records, Duration::ZERO);
            if let Some(outcome) = spelled_alike.await? {
                return Ok(Some(outcome));
            }
        }
        match &self.wanted {
            Wanted::Name(name) => self.named(server, name, has_records, wait).await,
            Wanted::Tags(tags) => self.tagged(server, tags, has_records).await,
            Wanted::UriWithLocation => Ok(None),
        }
    }

    async fn named(
        &self,
        server: &mut NameServer,
        name: &str,
        has_records: bool,
        wait: Duration,
    ) -> Result<Option<Outcome>, ClientError> {
        let found = if has_records {
            let mut registry = Registry::on(server.connection().await?);
            let record = registry.wait(name, wait).await;
            record.map(|record| self.outcome_of(record, server))
        } else {
            let entry = server.lookup_entry(name).await;
            entry.map(|(uri, metadata)| Outcome::Entry {
                name: name.to_owned(),
                uri: uri.to_string(),
                metadata,
                tag_style: TagStyle::of(server),
            })
        };
        match found.as_ref().err().and_then(ClientError::naming_kind) {
            Some(NamingErrorKind::TimedOut | NamingErrorKind::UnknownName) => Ok(None),
            _ => found.map(Some),
        }
    }

    /// Returns the first name that has all the tags, and is not unhealthy.
    async fn tagged(
        &self,
        server: &mut NameServer,
        tags: &BTreeSet<String>,
        has_records: bool,
    ) -> Result<Option<Outcome>, ClientError> {
        if !has_records {
            let first = server.yplookup_all(tags).await?.into_iter().next();
            return Ok(first.map(|(name, entry)| Outcome::Entry {
                name,
                uri: entry.uri,
                metadata: entry.metadata,
                tag_style: TagStyle::of(server),
            }));
        }
        let query = NameQuery {
            tags_all: tags.iter().cloned().collect(),
            ..NameQuery::default()
        };
        let is_alive = |record: &Record| record.health != NameHealth::Unhealthy;
        let first = records::first(server, &query, is_alive).await?;
        Ok(first.map(|record| self.outcome_of(record, server)))
    }

    fn outcome_of(&self, record: Record, server: &NameServer) -> Outcome {
        if self.session.format == Format::Json {
            return Outcome::done("", json!(record));
        }
        Outcome::Entry {
            name: record.name,
            uri: record.uri,
            metadata: record.metadata.into_iter().collect(),
            tag_style: TagStyle::of(server),
        }
    }

    fn time_left(&self) -> Duration {
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        self.deadline.map_or(Duration::MAX, left)
    }
}
