//! The `remove` and `removematching` commands.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hearth_cli::{NameServer, Registry, Removal};
use serde_json::json;

use crate::nsctl::confirm::Confirm;
use crate::nsctl::exit_code::EXIT_NOT_FOUND;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const REMOVE_EXAMPLES: &str = "\
Examples:
  nsctl remove sensor.1
  nsctl remove sensor.1 --if-revision 81552.3

The exit code is 3 if the name is not registered, and 4 if it does not have the revision of --if-revision.

JSON: {\"removed\": 1}";

const MATCHING_EXAMPLES: &str = "\
Examples:
  nsctl listmatching 'sensor\\.'          check first
  nsctl removematching 'sensor\\.'        asks for confirmation
  nsctl --yes removematching 'sensor\\.'  for scripts

The pattern is a Python regular expression and must match at the start of the name.

JSON: {\"removed\": 12}";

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
    pub(crate) pattern: String,
}

impl RemoveMatching {
    pub(crate) async fn run(
        &self,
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
        let count = name_server.remove(Removal::Regex(&self.pattern)).await?;
        Ok(Outcome::done(
            format!("{count} items removed."),
            json!({"removed": count}),
        ))
    }
}
