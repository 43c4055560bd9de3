//! The `top` command: a live view of the nodes, the rates, the names and their changes. It reads and changes nothing.
//!
//! `reporter` and `finder` ask the nodes, `state` keeps what is shown, `screen` draws it, and `terminal` connects them.

mod canvas;
mod commands;
mod details;
mod finder;
mod names;
mod numbers;
mod reporter;
mod screen;
#[cfg(test)]
mod screen_test;
mod state;
mod terminal;
mod visible;

use std::env;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Args;
use hearth_cli::{Change, NameServer};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde_json::{Value as Json, json};

use crate::nsctl::args::{Format, seconds};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;
use crate::nsctl::session::{Effect, Session};
use commands::Credentials;
use reporter::{Report, Reporter, Trail};
use state::State;

/// The shortest and the longest interval, in seconds.
const INTERVAL_BOUNDS: (f64, f64) = (0.2, 3600.0);

/// Number of columns and lines of a view that is printed to a file or pipe.
const PRINTED_SIZE: (u16, u16) = (100, 40);

const EXAMPLES: &str = "\
Examples:
  nsctl top                              / searches, ? lists the keys, q quits
  nsctl -n a top                         goes on with another member when a is lost
  nsctl top --once '#camera'             prints one view, with the names that have a tag
  nsctl -o json top --interval 10        one JSON object per line, every 10 seconds

Search: each word is a part of a name, a host or a tag, in any case; * stands for any text, \
as in optics.*. /regex/ is a Python regular expression, #tag a whole tag, #this|that one of \
several, health:unhealthy a result of the health checks. All of them can be combined. Quotes keep spaces and signs: #\"my tag\".

JSON: {\"answered\": true, \"address\": \"a:9090\", \"status\": {...}, \"health\": {...}, \"revision\": \"1798832190425015.0\", \
\"changes_per_second\": 1.5, \"changes\": [...], \"names\": {\"total\": 12, \"names\": [...], ...}, ...}";

/// Watch nodes, rates, names and changes live in the terminal
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Top {
    /// Time between two reports
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = interval)]
    interval: Duration,

    /// Print one view and exit
    #[arg(long)]
    once: bool,

    /// Names to show at the start, as in the search box
    #[arg(value_name = "SEARCH")]
    search: Option<String>,

    #[command(flatten)]
    credentials: Credentials,
}

impl Top {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        let is_json = session.format == Format::Json;
        if !self.once && !is_json && !io::stdout().is_terminal() {
            return Err(Failure::NoTerminal);
        }
        let mut trail = Trail::default();
        let look = async |server: &mut NameServer| Ok(reporter::survey(server, &mut trail).await?);
        let (server, first) = session.on_name_server(Effect::Reads, look).await?;
        let reporter = Reporter::new(session, server.address(), &first, trail);
        drop(server);
        let search = self.search.unwrap_or_default();
        let nsctl = commands::nsctl(session, self.credentials);
        let state = State::new(nsctl, has_colours(), search, first);
        if self.once {
            return Ok(once(state, reporter).await);
        }
        if is_json {
            return print_documents(state, reporter, self.interval).await;
        }
        let shown = terminal::show(state, reporter, self.interval).await;
        if !io::stdout().is_terminal() {
            // It is gone, and with it everyone who could read an error.
            return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
        }
        shown?;
        Ok(Outcome::Message {
            text: None,
            json: Json::Null,
            exit_code: 0,
        })
    }
}

/// Returns one view. The exit code is 1 if the search failed.
async fn once(mut state: State, mut reporter: Reporter) -> Outcome {
    state.is_printed = true;
    let wishes = state.wishes();
    let names = reporter.names(&wishes.search, wishes.name_count).await;
    state.take(Report::Names(names), Instant::now());
    let (columns, rows) = match io::stdout().is_terminal() {
        true => crossterm::terminal::size().unwrap_or(PRINTED_SIZE),
        false => PRINTED_SIZE,
    };
    let mut buffer = Buffer::empty(Rect::new(0, 0, columns, rows));
    screen::draw(&state, Instant::now(), &mut buffer);
    let changes: Vec<Change> = state.changes.iter().rev().cloned().collect();
    Outcome::Report {
        lines: canvas::lines(&buffer),
        json: document(&state, &changes),
        exit_code: u8::from(state.search_fault.is_some()),
    }
}

/// Prints one JSON object per interval, until a signal ends the process or nobody reads them any more.
async fn print_documents(
    mut state: State,
    mut reporter: Reporter,
    interval: Duration,
) -> Result<Outcome, Failure> {
    let wishes = state.wishes();
    let mut changes: Vec<Change> = state.changes.iter().rev().cloned().collect();
    loop {
        if state.loss.is_none() {
            let names = reporter.names(&wishes.search, wishes.name_count).await;
            state.take(Report::Names(names), Instant::now());
        }
        let document = output::harmless(&document(&state, &changes).to_string());
        output::line(&document, &mut io::stdout().lock())?;
        tokio::time::sleep(interval).await;
        let report = match reporter.survey().await {
            Ok(survey) => {
                changes.clone_from(&survey.news.changes);
                Report::Survey(Box::new(survey))
            }
            Err(loss) => {
                changes.clear();
                Report::Loss(loss)
            }
        };
        state.take(report, Instant::now());
    }
}

/// Returns the view as a document for programs. After a loss, everything but `errors` is that of the last answer.
fn document(state: &State, changes: &[Change]) -> Json {
    let survey = &state.survey;
    let errors = state.loss.as_ref().map(|(_, loss)| loss.reasons.as_slice());
    json!({
        "answered": errors.is_none(),
        "errors": errors.unwrap_or_default(),
        "address": survey.address,
        "status": (!survey.is_of_pyro()).then_some(&survey.status),
        "health": (!survey.is_of_pyro()).then_some(&survey.health),
        "revision": survey.news.revision,
        "changes_per_second": state.rate.map(|rate| rate.per_second),
        "changes": changes,
        "names": state.names,
        "search_error": state.search_fault,
    })
}

/// Returns false if the user wants no colours (<https://no-color.org>).
fn has_colours() -> bool {
    env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

fn interval(text: &str) -> Result<Duration, String> {
    let (min, max) = INTERVAL_BOUNDS;
    let is_valid = |interval: &Duration| (min..=max).contains(&interval.as_secs_f64());
    let interval = seconds(text).ok().filter(is_valid);
    interval.ok_or_else(|| format!("expected {min} to {max} seconds"))
}
