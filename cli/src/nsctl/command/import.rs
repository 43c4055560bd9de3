//! The `import` command.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hearth_wire::repr::str_repr;
use serde_json::{Value as Json, json};

use crate::nsctl::exit_code::{EXIT_CONFLICT, EXIT_FAILED};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::error_line;
use crate::nsctl::session::Session;
use crate::nsctl::transfer::{self, Counts, OnConflict, Rules, Source};

const EXAMPLES: &str = "\
Examples:
  nsctl import pyro4://oldhost:9090       from a running pyro4-ns
  nsctl import pyro5://oldhost            from a running pyro5-ns, on its default port
  nsctl import /var/lib/names.sqlite      from the file of `pyro4-ns -s sql:FILE` or `-s dbm:FILE`
  nsctl import names.snap                 from a snapshot, into a running server
  pyro4-nsc list | nsctl -n new import -  from a listing
  nsctl import --dry-run names.csv        compares, and changes nothing
  nsctl import --prefix lab. names.snap   only the names that begin with lab.

A file is recognised by its content, and is not changed:
  JSON      records, one on each line or in an array, such as
            {\"name\": \"a\", \"uri\": \"PYRO:obj@host:4000\", \"metadata\": [\"tag\"]};
            ns.list(), with or without metadata; a response of /api/v1/names
  CSV       a header with name, uri and optionally tags;
            commas or semicolons separate the tags in a cell
  listing   the text of `pyro4-nsc list`, `pyro5-nsc list` or `nsctl list`
  sqlite    also as sql:FILE
  dbm       GNU dbm, dbm.dumb or dbm.sqlite3; also as dbm:FILE
  snapshot  verified before anything is registered; owners and revisions are not imported

An import may be repeated: names that are registered already with the same URI and tags are left as they are. \
Each refused entry is reported on standard error with its line or name, and the others are imported. An unknown key \
or column is named once in a warning. The exit code is 1 if any entry was refused or the source is incomplete, and \
4 for a conflict with `--on-conflict fail`. The entry Pyro.NameServer, by which \
each name server lists itself, is never imported. Names with a lease are left out and counted, because they would become permanent. While the name server limits calls or cannot serve, the import \
waits; it ends after 30 seconds without progress.

JSON: {\"added\": 12, \"equal\": 0, \"overwritten\": 0, \"skipped\": 0, \"conflicts\": 0, \"refused\": 0, \"dry_run\": false}; \
if there are such names, also \"leased\"";

/// Register the names of another name server or of a file
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Import {
    /// pyro4://HOST:PORT, pyro5://HOST:PORT, or a file (JSON, CSV, a listing, sqlite, dbm, a snapshot); - is standard input
    source: Source,

    /// Import only the names that begin with this text
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,

    /// What to do if a name is registered with another URI or other tags
    #[arg(long, value_enum, value_name = "RULE", default_value_t)]
    on_conflict: OnConflict,

    /// The characters between the tags in a cell [default: ',;', with a warning where a cell is ambiguous]
    #[arg(long, value_name = "CHARACTERS")]
    tag_separators: Option<String>,

    /// Compare, and change nothing. On a terminal, or with -v or --prefix, standard error names what would change
    #[arg(long)]
    dry_run: bool,
}

impl Import {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        let rules = Rules {
            on_conflict: self.on_conflict,
            is_dry_run: self.dry_run,
            ns_port: session.config.ns_port,
        };
        let counts = transfer::import(
            &self.source,
            rules,
            self.prefix.clone(),
            self.tag_separators,
            session,
        )
        .await?;
        if let Some(prefix) = self.prefix.filter(|_| counts == Counts::default()) {
            error_line(&format!(
                "warning: no name in the source begins with {}",
                str_repr(&prefix)
            ));
        }
        Ok(outcome(counts, self.dry_run))
    }
}

fn outcome(counts: Counts, is_dry_run: bool) -> Outcome {
    let mut json = serde_json::to_value(counts).unwrap_or_default();
    if let Json::Object(items) = &mut json {
        items.insert("dry_run".to_owned(), json!(is_dry_run));
    }
    let begin = if is_dry_run {
        "Dry run, nothing was changed: "
    } else {
        ""
    };
    Outcome::Message {
        text: Some(format!("{begin}{counts}")),
        json,
        exit_code: match counts {
            Counts { conflicts: 1.., .. } => EXIT_CONFLICT,
            Counts { refused: 1.., .. }
            | Counts {
                incomplete: true, ..
            } => EXIT_FAILED,
            _ => 0,
        },
    }
}
