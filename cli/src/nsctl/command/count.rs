//! The `count` command.

use std::io::{self, IsTerminal};

use clap::Args;
use hearth_cli::NameServer;
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{counted, error_line};

const EXAMPLES: &str = "\
Examples:
  nsctl count
  nsctl -o json count | jq .count

Like Pyro's count(), the number includes the name server's own entry, Pyro.NameServer. `nsctl top`, `nsctl status` \
and the web page leave that entry out, so they show one less.

JSON: {\"count\": 3}";

/// Print the number of names, including the name server's own entry
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Count {}

impl Count {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let count = name_server.count().await?;
        if io::stderr().is_terminal() {
            let names = counted(count.saturating_sub(1), "name");
            error_line(&format!("note: {names} and the name server's own entry"));
        }
        Ok(Outcome::done(count.to_string(), json!({"count": count})))
    }
}
