//! The `history` command.

use clap::Args;
use hearth_cli::{Change, NameServer, Registry};
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl history lab.camera
  nsctl history lab.camera --count 100

A node keeps the latest changes of all names together, so the older ones of a name may be missing. A removal shows the \
URI and the tags that the name had.

JSON: [{\"revision\": \"81552.3\", \"event\": \"register\", \"name\": \"a\", \"uri\": \"PYRO:o@h:4000\", \"metadata\": []}]";

/// Print the latest changes of one name, newest first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct History {
    /// The name; it need not be registered now
    name: String,
    /// Maximum number of changes
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
}

impl History {
    pub(crate) async fn run(&self, server: &mut NameServer) -> Result<Outcome, Failure> {
        let mut registry = Registry::on(server.connection().await?);
        let changes = registry.history(&self.name, self.count).await?;
        let json = json!(changes);
        let none = || format!("The node keeps no change of {}.", self.name);
        let notes = changes.is_empty().then(none).into_iter().collect();
        let row = |it: Change| vec![it.revision, it.event, it.uri, it.metadata.join(",")];
        Ok(Outcome::Table {
            heading: None,
            columns: vec!["REVISION", "EVENT", "URI", "METADATA"],
            rows: changes.into_iter().map(row).collect(),
            notes,
            json,
        })
    }
}
