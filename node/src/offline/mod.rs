//! The offline commands of `hearthd`, which need a data directory that no node uses: `verify`, `dump`,
//! `recover` and `restore`. `man` writes the manual pages and `probe` asks a node; they need no data.
//!
//! [`hearth_raft::offline`] does the work; this module is its command line.

mod args;
mod dump;
mod manual;
mod owner;
mod probe;
mod restore;

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal, Write};
use std::process::ExitCode;

use clap::Parser;
use hearth_raft::offline::{self, NewCluster, OfflineError, Recovery};
use hearth_storage::StoreError;

use self::args::{Command, Line};

/// Exit code for damage, or for a command that was not carried out.
const EXIT_FAILURE: u8 = 1;
/// Exit code for an invalid command line.
const EXIT_USAGE: u8 = 2;

/// The steps after a recovery or a restore.
const NEXT_STEPS: &str = "\
do this on no other machine: each would become a registry of its own
start this node without --initial-cluster and --join; give it --peer-addr if other nodes are to join
start the other nodes with empty data directories and --join, without --initial-cluster and --node-id";

/// The exit code of a command, or the error to print. Longer reports are printed already.
type Outcome = Result<ExitCode, OfflineError>;

/// Runs the offline command that the command line names, and returns its exit code. `words` starts with the
/// program's name. Returns `None` if it names no offline command.
pub fn run(words: &[OsString]) -> Option<ExitCode> {
    let first = words.get(1).map(OsString::as_os_str)?;
    if !args::NAMES.iter().any(|name| first == OsStr::new(name)) {
        return None;
    }
    let line = match Line::try_parse_from(words) {
        Ok(line) => line,
        Err(error) => {
            // Help goes to standard output, errors go to standard error.
            let _ = error.print();
            return Some(if error.use_stderr() {
                ExitCode::from(EXIT_USAGE)
            } else {
                ExitCode::SUCCESS
            });
        }
    };
    let done = match line.command {
        Command::Verify { storage } => verify(&storage.0),
        Command::Dump { storage } => dump::run(&storage.0),
        Command::Recover {
            storage,
            force_new_cluster,
            yes,
        } => {
            if force_new_cluster {
                recover(&storage.0, yes)
            } else {
                say(
                    "recover makes the state of this node a new single-node cluster; confirm with --force-new-cluster",
                );
                Ok(ExitCode::from(EXIT_USAGE))
            }
        }
        Command::Restore {
            file,
            storage,
            node_id,
            cluster_name,
        } => restore::run(&file, &storage.0, node_id, cluster_name),
        Command::Man { directory } => manual::run(&directory),
        Command::Probe { address, or_port } => match probe::run(&address, or_port) {
            Ok(report) => writeln!(io::stdout(), "{report}")
                .map(|()| ExitCode::SUCCESS)
                .map_err(on_stdout),
            Err(reason) => {
                say(&reason);
                Ok(ExitCode::from(EXIT_FAILURE))
            }
        },
    };
    Some(done.unwrap_or_else(|error| {
        say(&error);
        ExitCode::from(EXIT_FAILURE)
    }))
}

fn verify(dir: &std::path::Path) -> Outcome {
    let verified = offline::verify(dir)?;
    let mut out = io::stdout().lock();
    for line in &verified.lines {
        writeln!(out, "{line}").map_err(on_stdout)?;
    }
    if verified.problems.is_empty() {
        writeln!(out, "nothing is damaged").map_err(on_stdout)?;
        return Ok(ExitCode::SUCCESS);
    }
    for problem in &verified.problems {
        say(&format_args!("damaged: {problem}"));
    }
    say("hearthd dump prints what can be read; docs/recovery.md has the steps");
    Ok(ExitCode::from(EXIT_FAILURE))
}

fn recover(dir: &std::path::Path, yes: bool) -> Outcome {
    let recovery = match Recovery::open(dir) {
        // The copy only serves the answer "no". A container may have no room for it.
        Err(OfflineError::Store(StoreError::Io { .. })) if yes => {
            tell(&owner::keeping(dir, || {
                let recovery = Recovery::open_in_place(dir)?;
                recovery.consequences()?.iter().for_each(say);
                recovery.carry_out()
            })?)?;
            return Ok(ExitCode::SUCCESS);
        }
        opened => opened?,
    };
    recovery.consequences()?.iter().for_each(say);
    if !yes && !confirmed() {
        say("nothing was changed; --yes skips the confirmation");
        return Ok(ExitCode::from(EXIT_FAILURE));
    }
    tell(&owner::keeping(dir, || recovery.carry_out())?)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the identity of the new cluster and the next step.
fn tell(cluster: &NewCluster) -> Result<(), OfflineError> {
    let mut out = io::stdout().lock();
    writeln!(
        out,
        "node {} is the only member of the cluster {:?}, {}\n{} names, state hash {}\n{NEXT_STEPS}",
        cluster.node_id,
        cluster.cluster_name,
        cluster.cluster_id,
        cluster.name_count,
        cluster.state_hash
    )
    .map_err(on_stdout)
}

/// Asks the operator for confirmation. Returns false if standard input is not a terminal.
fn confirmed() -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    let _ = write!(io::stderr(), "hearthd: continue? [y/N] ");
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}

fn on_stdout(source: io::Error) -> OfflineError {
    OfflineError::Io {
        what: "standard output".to_owned(),
        source,
    }
}

fn say(text: &(impl Display + ?Sized)) {
    let _ = writeln!(io::stderr(), "hearthd: {text}");
}
