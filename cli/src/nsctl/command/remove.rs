//! The `remove` and `removematching` commands.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hearth_cli::{Address, ClientError, Filter, NAME_SERVER, NameServer, Registry, Removal};
use hearth_wire::NamingErrorKind;
use serde_json::json;

use crate::nsctl::confirm::Confirm;
use crate::nsctl::exit_code::EXIT_NOT_FOUND;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{counted, error_line, visible};
use crate::nsctl::patience::Patience;
use crate::nsctl::session::{Effect, Session};

const REMOVE_EXAMPLES: &str = "\
Examples:
  nsctl remove sensor.1
  nsctl remove sensor.1 --if-revision 1798832190425015.0

The exit code is 3 if the name is not registered, and 4 if it does not have the revision of --if-revision.

JSON: {\"removed\": 1}";

const MATCHING_EXAMPLES: &str = "\
Examples:
  nsctl removematching --dry-run 'sensor\\.'  lists the names that match
  nsctl removematching 'sensor\\.'            shows the first ones, and asks
  nsctl --yes removematching 'sensor\\.'      for scripts

The pattern is a Python regular expression and must match at the start of the name. A client with the right write:own \
removes only its own among the names that match. `nsctl undo` takes a removal back.

JSON: {\"removed\": 12}; with --dry-run: {\"removed\": 0, \"matching\": [\"sensor.1\"], \"dry_run\": true}";

/// Number of names that are shown before the question.
const SHOWN_COUNT_MAX: usize = 10;

const QUESTION: &str =
    "Potentially removing lots of items from the Name server. Are you sure (y/n)?";

/// Remove one name
#[derive(Debug, Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(crate) struct Remove {
    /// The name
    pub(crate) name: String,
    /// Remove the name only if it has this revision, as `nsctl get` shows it
    #[arg(long, value_name = "REVISION", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) if_revision: Option<String>,
}

impl Remove {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let count = match self.if_revision.as_deref() {
            None => name_server.remove(Removal::Name(&self.name)).await?,
            revision => {
                let mut registry = Registry::on(name_server.connection().await?);
                registry.remove(&self.name, revision).await?
            }
        };
        let json = json!({"removed": count});
        if count > 0 {
            return Ok(Outcome::done(format!("Removed {}", self.name), json));
        }
        Ok(Outcome::Message {
            text: Some("Nothing removed".into()),
            json,
            exit_code: EXIT_NOT_FOUND,
        })
    }
}

/// Remove all names that match a regular expression, after confirmation
#[derive(Debug, Args)]
#[command(after_help = MATCHING_EXAMPLES)]
pub(crate) struct RemoveMatching {
    /// Python regular expression
    pattern: String,
    /// List the names that match, and remove nothing
    #[arg(long)]
    dry_run: bool,
}

impl RemoveMatching {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        if self.dry_run {
            let work = async |server: &mut NameServer| Ok(self.matching(server).await?);
            let (_, mut lines) = session.on_name_server(Effect::Reads, work).await?;
            let json = json!({"removed": 0, "matching": lines, "dry_run": true});
            let count = counted(lines.len() as u64, "name");
            lines.push(format!(
                "Dry run, nothing was changed: the pattern matches {count}"
            ));
            return Ok(Outcome::report(lines, json));
        }
        let mut confirm = session.confirm();
        let work = async |server: &mut NameServer| {
            let asks = confirm != Confirm::Assumed;
            if asks {
                self.announce(server.address(), session).await;
            }
            let mut patience = Patience::new();
            loop {
                match Self::remove(&self.pattern, server, &mut confirm).await {
                    // The list may have used up `--limit-calls`.
                    Err(Failure::Call(error)) if asks && patience.wait_if_busy(&error).await => {}
                    done => return done,
                }
            }
        };
        Ok(session.on_name_server(Effect::Writes, work).await?.1)
    }

    async fn matching(&self, server: &mut NameServer) -> Result<Vec<String>, ClientError> {
        // An empty pattern lists all names, but removes none.
        if self.pattern.is_empty() {
            return Ok(Vec::new());
        }
        let names = server.list(Filter::Regex(&self.pattern)).await?.into_keys();
        Ok(names.filter(|name| name != NAME_SERVER).collect())
    }

    /// Shows what the question is about. It goes to standard error, because scripts read the question and the result.
    async fn announce(&self, address: &Address, session: &Session) {
        // A list that is too long closes its connection, so it gets one of its own.
        let listed = async {
            let mut server = NameServer::connect(address, &session.options_for(address)).await?;
            self.matching(&mut server).await
        };
        let names = match listed.await {
            Ok(names) => names,
            // The removal reports that.
            Err(error) if error.naming_kind() == Some(NamingErrorKind::InvalidRegex) => return,
            // A client may have the right to remove names, but not to list them.
            Err(error) => {
                return error_line(&format!("The names that match cannot be shown: {error}"));
            }
        };
        let (count, end) = (
            counted(names.len() as u64, "name"),
            if names.is_empty() { '.' } else { ':' },
        );
        error_line(&format!("The pattern matches {count}{end}"));
        for name in names.iter().take(SHOWN_COUNT_MAX) {
            error_line(&format!("  {}", visible(name)));
        }
        if names.len() > SHOWN_COUNT_MAX {
            let more = names.len() - SHOWN_COUNT_MAX;
            error_line(&format!("  and {more} more, which --dry-run lists"));
        }
    }

    /// Asks and removes as the original tools do.
    pub(crate) async fn remove(
        pattern: &str,
        name_server: &mut NameServer,
        confirm: &mut Confirm,
    ) -> Result<Outcome, Failure> {
        if !confirm.is_sure(QUESTION)? {
            return Ok(Outcome::Message {
                text: None,
                json: json!({"removed": 0}),
                exit_code: 0,
            });
        }
        let count = name_server.remove(Removal::Regex(pattern)).await?;
        Ok(Outcome::done(
            format!("{count} items removed."),
            json!({"removed": count}),
        ))
    }
}
