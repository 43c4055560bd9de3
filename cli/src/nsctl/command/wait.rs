//! The `wait` command.

use std::time::Duration;

use clap::Args;
use hearth_cli::{ClientError, Cluster, NAME_SERVER, NameServer, Nodes, Registry};
use hearth_wire::NamingErrorKind;
use hearth_wire::repr::str_repr;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::nsctl::args::Format;
use crate::nsctl::exit_code::EXIT_TIMED_OUT;
use crate::nsctl::failover;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::{Outcome, TagStyle};
use crate::nsctl::records::is_unsupported;
use crate::nsctl::session::Session;

/// The longest wait of one call. Only a reply shows that the node is still there.
const CALL_DURATION_MAX: Duration = Duration::from_secs(2);

/// Time between two lookups at a server that cannot wait.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time after the limit in which the last reply may arrive.
const GRACE: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  nsctl wait lab.camera && python viewer.py
  nsctl wait lab.camera --timeout 600
  nsctl wait lab.camera --timeout 0      without a limit
  nsctl wait Pyro.NameServer             until the name server is up

--timeout limits the whole wait; the default is 30 seconds. The name server need not be running yet, and may restart \
meanwhile. When the time is up, the exit code is 124, or 5 if no name server is reached or it has no quorum. \
pyro4-ns, pyro5-ns and older versions of Hearth are polled.

JSON: as `nsctl get`; from a server that is polled, as `nsctl lookup`";

/// Wait until a name is registered, and print it as `lookup` does
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Wait {
    /// The name
    name: String,
}

/// A wait in progress.
struct Waiting<'a> {
    name: &'a str,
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
            name: &self.name,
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
            None if waiting.has_answer => format!("{} was not registered", str_repr(&self.name)),
            _ => "no name server answered".to_owned(),
        };
        Err(Failure::Explained {
            reason: format!("timed out: {reason} within {seconds} s"),
            hint: "use --timeout SECONDS to wait longer; 0 means no limit".into(),
            exit_code: EXIT_TIMED_OUT,
        })
    }
}

impl Waiting<'_> {
    /// Returns the entry, or `None` at the deadline.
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
        let mut can_wait = self.name != NAME_SERVER;
        loop {
            let wait = self.time_left().min(CALL_DURATION_MAX);
            let call = self.ask(&mut server, can_wait.then_some(wait));
            let reply = self.nodes.within(wait, call).await;
            let error = match reply {
                Ok(outcome) => return Ok(Some(outcome)),
                Err(error) => error,
            };
            match error.naming_kind() {
                Some(NamingErrorKind::TimedOut | NamingErrorKind::UnknownName) => {}
                _ if can_wait && is_unsupported(&error) => {
                    can_wait = false;
                    continue;
                }
                _ => return Err(error),
            }
            let was_waiting = std::mem::replace(&mut self.has_answer, true);
            self.error = None;
            if self.time_left().is_zero() {
                return Ok(None);
            }
            if !was_waiting {
                self.session
                    .note(&format!("Waiting for {}", str_repr(self.name)));
            }
            if can_wait {
                // A node without a majority would never learn of the name.
                let mut cluster = Cluster::on(server.connection().await?);
                self.nodes.within(Duration::ZERO, cluster.ping()).await?;
            } else {
                sleep(self.time_left().min(POLL_INTERVAL)).await;
            }
            self.nodes.served();
        }
    }

    /// Lets the server wait for the name, or else looks it up.
    async fn ask(
        &self,
        server: &mut NameServer,
        wait: Option<Duration>,
    ) -> Result<Outcome, ClientError> {
        let (uri, metadata) = match wait {
            Some(wait) => {
                let mut registry = Registry::on(server.connection().await?);
                let record = registry.wait(self.name, wait).await?;
                if self.session.format == Format::Json {
                    return Ok(Outcome::done("", json!(record)));
                }
                (record.uri, record.metadata.into_iter().collect())
            }
            None => {
                let (uri, metadata) = server.lookup_entry(self.name).await?;
                (uri.to_string(), metadata)
            }
        };
        Ok(Outcome::Entry {
            name: self.name.to_owned(),
            uri,
            metadata,
            tag_style: TagStyle::of(server),
        })
    }

    fn time_left(&self) -> Duration {
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        self.deadline.map_or(Duration::MAX, left)
    }
}
