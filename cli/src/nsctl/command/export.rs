//! The `export` command.

use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use hearth_cli::{Cluster, Listing, NAME_SERVER, NameServer};
use serde_json::json;

use super::snapshot::offering_stale;
use crate::nsctl::args::Format;
use crate::nsctl::confirm::Confirm;
use crate::nsctl::draft::{Access, Destination, Draft, named};
use crate::nsctl::failure::Failure;
use crate::nsctl::formats::{plain_path, sheet, sqlite};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{counted, error_line, write_lines};
use crate::nsctl::records::{self, Records};
use crate::nsctl::session::{Effect, Session};

const STALE_HINT: &str = "pass --stale if this node has --reads available or stale";

const EXAMPLES: &str = "\
Examples:
  nsctl export                          JSON lines on standard output
  nsctl export names.jsonl              into a file
  nsctl export names.csv                for a spreadsheet; -o csv does the same under any name
  nsctl export sql:names.sqlite         for `-s sql:names.sqlite` of pyro4-ns or pyro5-ns
  nsctl -n a export | nsctl -n b import -

The node must have a majority, whatever its --reads says. FILE appears only when it is complete. An existing one is replaced only with --yes, and never while a running \
hearthd serves it. Links are followed; pipes and devices are written to. The entry Pyro.NameServer, by \
which each name server lists itself, is left out. So are names with a lease, which an import would make permanent; a note counts them.

Format, one name per line, ordered by name:
  {\"name\":\"a\",\"uri\":\"PYRO:obj@host:4000\",\"metadata\":[\"tag\"]}

CSV has the columns name, uri and tags, in UTF-8 with commas, and `nsctl import` reads it back exactly. A cell that a \
spreadsheet would take for a formula, a number or a date starts with an apostrophe, and so does one that needs JSON's \
escapes, for a semicolon or an invisible character. Unusual tags are a JSON list.

JSON, if there is a FILE: {\"file\": \"names.jsonl\", \"names\": 12}; if names were left out, also \"leased\"";

/// Write all names to a file or to standard output
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Export {
    /// A file of JSON lines, FILE.csv, or sql:FILE [default: JSON lines on standard output]
    #[arg(value_name = "FILE")]
    target: Option<Target>,

    /// Accept the names of a node without a majority, if its --reads allows lookups
    #[arg(long)]
    stale: bool,
}

#[derive(Debug, Clone)]
enum Target {
    StandardOutput,
    Lines(PathBuf),
    Sqlite(PathBuf),
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(path) = text.strip_prefix("sql:") {
            Ok(Self::Sqlite(path.into()))
        } else if text.starts_with("dbm:") {
            Err("nsctl writes no dbm files, which have no tags; use sql:FILE, which pyro4-ns opens too".into())
        } else if text == "-" {
            Ok(Self::StandardOutput)
        } else {
            plain_path(text, "sql:FILE").map(Self::Lines)
        }
    }
}

impl Export {
    /// Returns true if the names go to standard output.
    pub(crate) fn prints_names(&self) -> bool {
        match &self.target {
            None | Some(Target::StandardOutput) => true,
            Some(Target::Lines(path)) => {
                matches!(Destination::of(path), Ok(Destination::StandardOutput))
            }
            Some(Target::Sqlite(_)) => false,
        }
    }

    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        let path = match &self.target {
            Some(Target::Lines(path) | Target::Sqlite(path)) if !self.prints_names() => path,
            _ => return Ok(Outcome::Lines(names(session, self.stale).await?.0)),
        };
        let failed = |error| named(path, error);
        let is_sqlite = matches!(self.target, Some(Target::Sqlite(_)));
        let ending = path.extension().unwrap_or_default().to_ascii_lowercase();
        let is_csv = ending == "csv" || session.format == Format::Csv;
        if !is_csv && !is_sqlite && ["xlsx", "xls", "ods", "tsv"].iter().any(|it| ending == *it) {
            error_line(&format!(
                "warning: {} gets JSON lines; for a spreadsheet, end the name with .csv",
                path.display()
            ));
        }
        let destination = Destination::of(path).map_err(failed)?;
        let regular = match &destination {
            Destination::File(file) => Some(file),
            _ if is_sqlite => {
                let reason = "sql: needs a regular file; without sql:, JSON lines go to any stream";
                return Err(failed(io::Error::other(reason)));
            }
            _ => None,
        };
        let check_free = || match regular {
            Some(file) if session.confirm() != Confirm::Assumed && file.exists() => {
                Err(Failure::FileExists(path.clone()))
            }
            _ => Ok(()),
        };
        check_free()?;
        let (listing, leased_count) = names(session, self.stale).await?;
        let mut draft = Draft::create(&destination, Access::Kept(0o666)).map_err(failed)?;
        let written = match draft.part().filter(|_| is_sqlite) {
            Some(part) => sqlite::write(&listing, part).map_err(io::Error::other),
            None if is_csv => sheet::write(&listing, &Records::new(), &mut draft.file),
            None => write_lines(&listing, &mut draft.file),
        };
        written.map_err(failed)?;
        check_free()?;
        draft.finish().map_err(failed)?;
        if let Some(file) = regular.filter(|_| is_sqlite) {
            remove_journals(file).map_err(failed)?;
        }
        let file = path.display().to_string();
        let mut json = json!({"file": file, "names": listing.len()});
        if leased_count > 0 {
            json["leased"] = json!(leased_count);
        }
        let names = counted(listing.len() as u64, "name");
        let text = format!("Exported {names} to {file}");
        Ok(Outcome::done(text, json))
    }
}

/// Returns all names but that of the name server itself and those with a lease, and the number of the latter.
async fn names(session: &Session, accepts_stale: bool) -> Result<(Listing, u64), Failure> {
    let work = async |server: &mut NameServer| {
        if !accepts_stale {
            Cluster::on(server.connection().await?).ping().await?;
        }
        Ok(records::list_all(server).await?)
    };
    let listed = session.on_name_server(Effect::Reads, work).await;
    let (_, (mut listing, leased)) =
        listed.map_err(|failure| offering_stale(failure, STALE_HINT))?;
    listing.remove(NAME_SERVER);
    let leased_count = leased.len() as u64;
    if leased_count > 0 {
        error_line(&format!(
            "note: {} left out, which an import would make permanent; `nsctl snapshot save` keeps leases",
            counted(leased_count, "leased name")
        ));
    }
    Ok((listing, leased_count))
}

/// Removes what a killed server has left beside the file that was replaced. sqlite would apply it to the new one.
fn remove_journals(file: &Path) -> io::Result<()> {
    for ending in ["-journal", "-wal", "-shm"] {
        let mut journal = file.as_os_str().to_owned();
        journal.push(ending);
        match hearth_platform::remove_file(journal) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
