//! The `undo` command.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hearth_cli::{NameServer, Registry, Undone};
use hearth_wire::NamingErrorKind;
use serde_json::json;

use crate::nsctl::confirm::Confirm;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{counted, error_line, visible};
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl history lab.camera                 shows the revision of its removal
  nsctl undo 1798832190425015.0            shows all names of that removal, and asks
  nsctl undo --since 10m --prefix lab.     the same for all removals of the last ten minutes
  nsctl --yes undo 1798832190425015.0      for scripts

The names get the URIs, tags and owners that they had. A name is skipped if it has been registered since, or if it had a \
lease. An undo may be repeated. It needs the rights to read, and to write each of the names.

The exit code is 4 if there is no such removal, or if the node's history does not have all of them in full. Nothing is \
changed then.

JSON: {\"restored\": [{\"name\": \"a\", \"uri\": \"PYRO:o@h:4000\", \"metadata\": []}], \"skipped\": [{\"name\": \"b\", \
\"reason\": \"leased\"}], \"dry_run\": false}; the other reason is \"registered_since\"";

/// Register again the names that a removal took
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Undo {
    /// The revision of the removal, as `nsctl history` shows it for any of its names
    #[arg(required_unless_present = "since", conflicts_with_all = ["since", "prefix"])]
    revision: Option<String>,
    /// Undo all removals within a duration such as 10m, or from a revision on, including that one
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// With --since, only the names that begin with this
    #[arg(long, requires = "since", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Show the names, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Undo {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let mut confirm = session.confirm();
        let asks = !self.dry_run && confirm != Confirm::Assumed;
        // A duration means other removals at each moment, so a dry run first turns it into revisions.
        let is_planned = self.dry_run || asks || self.since.is_some();
        let mut done = self.call(session, is_planned, None).await?;
        if is_planned && !self.dry_run && !asks {
            done = self.call(session, false, Some(&done)).await?;
        }
        let mut lines = restored(&done);
        if asks && !lines.is_empty() {
            let shown = lines.drain(..).chain(skipped(&done));
            shown.for_each(|line| error_line(&visible(&line)));
            let count = counted(done.restored.len() as u64, "name");
            if !confirm.is_sure(&format!("Register {count} again (y/n)? "))? {
                let json = json!({"restored": [], "skipped": done.skipped, "dry_run": false});
                return Ok(Outcome::done(
                    "Nothing was changed, because the answer was not y.",
                    json,
                ));
            }
            done = self.call(session, false, Some(&done)).await?;
        }
        lines.extend(skipped(&done));
        lines.push(format!(
            "{}{} restored, {} skipped",
            if self.dry_run {
                "Dry run, nothing was changed: "
            } else {
                ""
            },
            done.restored.len(),
            done.skipped.len()
        ));
        Ok(Outcome::report(
            lines,
            json!({"restored": done.restored, "skipped": done.skipped, "dry_run": self.dry_run}),
        ))
    }

    async fn call(
        &self,
        session: &Session,
        is_dry_run: bool,
        plan: Option<&Undone>,
    ) -> Result<Undone, Failure> {
        let since = plan.map_or(&self.since, |plan| &plan.since).as_deref();
        let until = plan.and_then(|plan| plan.until.as_deref());
        let [revision, prefix] =
            [&self.revision, &self.prefix].map(|it| it.as_deref().unwrap_or_default());
        let work = async |server: &mut NameServer| {
            let mut registry = Registry::on(server.connection().await?);
            Ok(match since {
                Some(since) => {
                    registry
                        .undo_since(since, until, prefix, is_dry_run)
                        .await?
                }
                None => registry.undo(revision, is_dry_run).await?,
            })
        };
        let effect = if is_dry_run {
            Effect::Reads
        } else {
            Effect::Writes
        };
        let failure = match session.on_name_server(effect, work).await {
            Ok((_, done)) => return Ok(done),
            Err(failure) => failure,
        };
        let hint = match (&failure, since) {
            (Failure::Unknown(_), None) => {
                "some names may be back; repeat the undo for the rest".to_owned()
            }
            (Failure::Unknown(_), Some(since)) => {
                format!("some names may be back; repeat the undo with --since {since} for the rest")
            }
            (Failure::Call(error), _) if error.naming_kind() == Some(NamingErrorKind::Refused) => {
                "nothing was changed".to_owned()
            }
            (Failure::Call(error), Some(_)) if error.is_denied() => {
                format!(
                    "select the names that you may write with --prefix. Otherwise {}",
                    failure.hint()
                )
            }
            _ => return Err(failure),
        };
        Err(failure.with_hint(hint))
    }
}

fn restored(done: &Undone) -> Vec<String> {
    let names = done.restored.iter();
    names
        .map(|it| format!("{} --> {}", it.name, it.uri))
        .collect()
}

fn skipped(done: &Undone) -> impl Iterator<Item = String> {
    done.skipped.iter().map(|it| {
        let reason = match it.reason.as_str() {
            "leased" => "it had a lease, so its program must register it again",
            "registered_since" => "it has been registered since",
            other => other,
        };
        format!("skipped {}: {reason}", it.name)
    })
}
