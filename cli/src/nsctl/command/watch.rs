//! The `watch` command.
//!
//! A stream says nothing while nothing changes, just like a node that hangs or a connection that a firewall has dropped.
//! So it asks for `progress` items. They also move the position past the changes of other names, which a node would not keep forever.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hearth_cli::{Change, ClientError, NameQuery, NameServer, Nodes, Registry};
use serde_json::json;
use tokio::io::{AsyncWriteExt, Stdout};
use tokio::time::timeout;

use crate::nsctl::args::Format;
use crate::nsctl::failover;
use crate::nsctl::failure::Failure;
use crate::nsctl::formats::sheet;
use crate::nsctl::interrupt::until_interrupted;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{error_line, harmless, visible};
use crate::nsctl::patience::in_turn;
use crate::nsctl::platform::output_closed;
use crate::nsctl::session::{Effect, Session};

/// Time without a change after which the node sends a `progress` item.
const QUIET_DURATION: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  nsctl watch                            all changes from now on, until Ctrl-C
  nsctl --endpoints a,b,c watch lab.     continues at another node if one fails
  nsctl watch lab. --since REVISION      first the changes after this revision
  nsctl watch lab. --count 1             exits after the first change

Each line has the revision, the event (register, remove or metadata), the name, the URI and the tags. No change is lost \
or repeated when the node fails. The event `reset` means that the server no longer has some changes: list the names again.

A watch does not end because nothing changes. --timeout is the time for which it tries to reconnect; 0 means no limit.

JSON, one object per line: {\"revision\": \"1798832190425015.0\", \"event\": \"register\", \"name\": \"a\", \"uri\": \"PYRO:o@h:4000\", \
\"metadata\": []}";

/// Print the changes of names as they happen
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Watch {
    /// Watch only names that start with this string
    prefix: Option<String>,
    /// Begin after this revision [default: now]
    #[arg(long, value_name = "REVISION", value_parser = NonEmptyStringValueParser::new())]
    since: Option<String>,
    /// Exit after this number of events
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

/// A watch in progress.
struct Follower<'a> {
    session: &'a Session,
    nodes: Nodes,
    prefix: &'a str,
    /// The revision up to which all changes with the prefix are printed.
    position: String,
    /// Number of events that are still to be printed.
    left_count: u64,
    /// It writes in another thread, so that a reader that has stalled does not keep signals from being handled.
    out: Stdout,
}

impl Watch {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        until_interrupted(async {
            tokio::select! {
                done = self.follow(session) => done,
                () = output_closed() => Ok(()),
            }
        })
        .await
    }

    async fn follow(&self, session: &Session) -> Result<(), Failure> {
        let query = NameQuery {
            prefix: self.prefix.clone().unwrap_or_default(),
            ..NameQuery::default()
        };
        // The revision of `events` may be in the past on a follower, and that of a page is not.
        let now = async |server: &mut NameServer| {
            let mut registry = Registry::on(server.connection().await?);
            Ok(in_turn(async || registry.find(&query, None, 1).await).await?)
        };
        let (_, now) = session.on_name_server(Effect::Reads, now).await?;
        let mut follower = Follower {
            session,
            nodes: failover::nodes(session)?,
            prefix: &query.prefix,
            position: self.since.clone().unwrap_or(now.revision),
            left_count: self.count.unwrap_or(u64::MAX),
            out: tokio::io::stdout(),
        };
        if session.format == Format::Table {
            let titles = ["REVISION", "EVENT", "NAME", "URI", "METADATA"];
            follower.write(row(titles)).await?;
        } else if session.format == Format::Csv {
            follower
                .write(format!(
                    "{}revision,event,name,uri,tags\r",
                    sheet::BYTE_ORDER_MARK
                ))
                .await?;
        }
        follower.run().await
    }
}

impl Follower<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        loop {
            let error = match self.follow_one_node().await {
                Err(Failure::Call(error)) if error.may_pass() => error,
                done => return done,
            };
            let times = self.nodes.outage().zip(self.session.wait_limit);
            if times.is_some_and(|(outage, limit)| outage >= limit) {
                let failure = Failure::located(error);
                let hint = format!(
                    "{}; continue with --since {}",
                    failure.hint(),
                    self.position
                );
                return Err(failure.with_hint(hint));
            }
            failover::leave(&mut self.nodes, self.session, &error).await;
        }
    }

    /// Prints the changes that one node sends, until there are enough.
    async fn follow_one_node(&mut self) -> Result<(), Failure> {
        let mut server = self.nodes.connect().await?;
        let address = server.address().clone();
        let since = Some(self.position.as_str());
        let registry = Registry::on(server.connection().await?);
        let opening = registry.watch(self.prefix, since, Some(QUIET_DURATION));
        let mut stream = self.nodes.within(Duration::ZERO, opening).await?;
        let position = &self.position;
        self.session
            .note(&format!("Watching at {address} since {position}"));
        while self.left_count > 0 {
            let Ok(change) = timeout(2 * QUIET_DURATION, stream.next()).await else {
                let waited = 2 * QUIET_DURATION;
                return Err(ClientError::TimedOut { address, waited }.into());
            };
            let change = change?;
            self.nodes.served();
            if change.event != "progress" {
                self.print(&change).await?;
                self.left_count -= 1;
            }
            self.position = change.revision;
        }
        Ok(())
    }

    async fn print(&mut self, change: &Change) -> Result<(), Failure> {
        if change.is_reset() {
            error_line(&format!(
                "warning: reset: the server does not have the changes after {}; list the names again",
                visible(&self.position)
            ));
        }
        let tags = change.metadata.join(",");
        let cells = [
            &change.revision,
            &change.event,
            &change.name,
            &change.uri,
            &tags,
        ];
        let (raw, cells) = (cells, cells.map(|cell| visible(cell)));
        self.write(match self.session.format {
            Format::Text => cells.join(" "),
            Format::Table => row(cells.each_ref().map(String::as_str)),
            Format::Csv => {
                let [revision, event, name, uri, _] = raw.map(|cell| sheet::text(cell));
                let tags = sheet::tags(&change.metadata.iter().cloned().collect());
                sheet::row(&[revision, event, name, uri, tags]) + "\r"
            }
            Format::Json => harmless(&json!(change).to_string()),
        })
        .await
    }

    async fn write(&mut self, line: String) -> Result<(), Failure> {
        let line = format!("{}\n", line.trim_end_matches(' '));
        self.out.write_all(line.as_bytes()).await?;
        Ok(self.out.flush().await?)
    }
}

/// Returns a line of a table whose later rows are not known yet.
fn row([revision, event, name, uri, tags]: [&str; 5]) -> String {
    format!("{revision:20}  {event:8}  {name:24}  {uri:32}  {tags}")
}
