//! The `count` command.

use clap::Args;
use hearth_cli::NameServer;
use serde_json::json;

use crate::nsctl::args::Format;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl count
  nsctl -o table count          with and without the name server's own entry
  nsctl -o json count | jq .count

Like Pyro's count(), the number includes the name server's own entry, Pyro.NameServer. `nsctl top`, `nsctl status` \
and the web page leave that entry out, so they show one less.

JSON: {\"count\": 3}";

/// Print the number of names, including the name server's own entry
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Count {}

impl Count {
    pub(crate) async fn run(
        &self,
        name_server: &mut NameServer,
        format: Format,
    ) -> Result<Outcome, Failure> {
        let count = name_server.count().await?;
        let json = json!({"count": count});
        if format != Format::Table {
            return Ok(Outcome::done(count.to_string(), json));
        }
        let row = [count, count.saturating_sub(1), count.min(1)];
        Ok(Outcome::Table {
            heading: None,
            columns: vec!["TOTAL", "REGISTERED", "NAME SERVER"],
            rows: vec![row.iter().map(u64::to_string).collect()],
            notes: Vec::new(),
            json,
        })
    }
}
