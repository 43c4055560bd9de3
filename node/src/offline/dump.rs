//! The `hearthd dump` command: prints names as JSON lines, as `nsctl` prints them.

use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::ExitCode;

use hearth_raft::offline;
use hearth_storage::{Entry, LeaseId};
use serde::Serialize;

use super::{EXIT_FAILURE, Outcome, on_stdout, say};

/// One line of output.
#[derive(Serialize)]
struct Name<'a> {
    name: &'a str,
    uri: &'a str,
    metadata: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<String>,
}

pub(super) fn run(dir: &Path) -> Outcome {
    let mut out = BufWriter::new(io::stdout().lock());
    let mut is_damaged = false;
    offline::dump(
        dir,
        &mut |name, entry, lease| write_line(&mut out, name, entry, lease).map_err(on_stdout),
        &mut |reason| {
            is_damaged = true;
            say(&format_args!("damaged: {reason}"));
        },
    )?;
    out.flush().map_err(on_stdout)?;
    Ok(if is_damaged {
        ExitCode::from(EXIT_FAILURE)
    } else {
        ExitCode::SUCCESS
    })
}

fn write_line(
    out: &mut impl Write,
    name: &str,
    entry: &Entry,
    lease: Option<LeaseId>,
) -> io::Result<()> {
    let line = Name {
        name,
        uri: &entry.uri,
        metadata: entry.tags.iter().map(String::as_str).collect(),
        lease: lease.map(|id| id.to_string()),
    };
    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}
