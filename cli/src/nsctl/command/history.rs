//! The `history` command.

use clap::Args;
use hearth_cli::{ABSENT, NameServer, PastChange, Registry};
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl history lab.camera
  nsctl history lab.camera --count 100 | less

A node keeps the latest changes of all names together, so the older ones of a name may be missing. A removal shows the \
URI and the tags that the name had. Times are in UTC. The audit log tells who made the change with a revision.

JSON: [{\"revision\": \"1798832190425015.0\", \"event\": \"register\", \"name\": \"a\", \"uri\": \"PYRO:o@h:4000\", \"metadata\": [], \
\"changed_at\": \"2026-03-01T12:00:00Z\"}]";

/// Print the latest changes of one name, newest first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct History {
    /// The name; it need not be registered now
    name: String,
    /// Maximum number of changes
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Has no effect. The manual of 0.8.0 shows it, so scripts pass it
    #[arg(long, hide = true)]
    times: bool,
}

impl History {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let work = async |server: &mut NameServer| {
            let mut registry = Registry::on(server.connection().await?);
            Ok(registry.history(&self.name, self.count).await?)
        };
        let (_, changes) = session.on_name_server(Effect::Reads, work).await?;
        let json = json!(changes);
        let none = || format!("The node keeps no change of {}.", self.name);
        let mut notes = Vec::from_iter(changes.is_empty().then(none));
        notes.extend(changes.first().and_then(advice));
        let row = |PastChange {
                       change, changed_at, ..
                   }| {
            let time = changed_at.unwrap_or_else(|| "unknown".into());
            vec![
                time,
                change.revision,
                change.event,
                change.uri,
                change.metadata.join(","),
            ]
        };
        Ok(Outcome::Table {
            heading: None,
            columns: vec!["TIME", "REVISION", "EVENT", "URI", "METADATA"],
            rows: changes.into_iter().map(row).collect(),
            notes,
            json,
        })
    }
}

/// Returns the next step if the latest change of the name is its removal.
fn advice(latest: &PastChange) -> Option<String> {
    let revision = latest.change.revision.split(':').next()?;
    let time = latest.changed_at.as_deref().unwrap_or("an unknown time");
    (latest.change.event == "remove").then(|| match revision {
        ABSENT => "One of several very large removals took the name. `nsctl import` brings it back from a snapshot.".to_owned(),
        _ => format!(
            "The name was removed at {time}. If a script has removed names one by one, use `nsctl undo --since`. To see what \
             can come back of this removal: nsctl undo {revision}"
        ),
    })
}
