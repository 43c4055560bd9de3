//! The `get` command.

use clap::Args;
use hearth_cli::{NameServer, Registry};
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::formats::fields::details;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl get sensor.1
  nsctl -o json get sensor.1 | jq -r .revision    for --if-revision

Unlike `lookup`, it does not wait at a server with --lookup-wait. The exit code is 3 if the name is not registered.

JSON: {\"name\": \"sensor.1\", \"uri\": \"PYRO:obj@host:4000\", \"metadata\": [], \"revision\": \"1798832190425015.0\", \
\"created\": \"81550.0\", \"changed_at\": \"2026-03-01T12:00:00Z\", \"lease\": null, \"health\": \"unknown\", \
\"health_since\": null, \"health_reason\": null}";

/// Print the record of one name, with its revision, lease and health
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Get {
    /// The name
    name: String,
}

impl Get {
    pub(crate) async fn run(&self, server: &mut NameServer) -> Result<Outcome, Failure> {
        let mut registry = Registry::on(server.connection().await?);
        let record = registry.get(&self.name).await?;
        let json = json!(record);
        let has_tags = !record.metadata.is_empty();
        let details: Vec<_> = details(&record)
            .map(|(label, text)| (label, Some(text)))
            .collect();
        let facts = [
            ("name", Some(record.name)),
            ("uri", Some(record.uri)),
            ("metadata", has_tags.then(|| record.metadata.join(", "))),
            ("revision", Some(record.revision)),
            ("created", Some(record.created)),
            ("changed at", record.changed_at),
        ];
        let line = |(label, text): (&str, Option<String>)| Some(format!("{label:12}{}", text?));
        Ok(Outcome::report(
            facts.into_iter().chain(details).filter_map(line).collect(),
            json,
        ))
    }
}
