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
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use hearth_raft::offline::{self, NewCluster, OfflineError, Recovery};
use hearth_storage::StoreError;

use self::args::{Command, Line, Target};
use crate::config::{ConfigError, StorageLocation};
use crate::service::counted;
use crate::settings::command_line::COMMANDS;
use crate::settings::{self, OfflineSettings};

/// Exit code for damage, or for a command that was not carried out.
const EXIT_FAILURE: u8 = 1;
/// Exit code for an invalid command line.
const EXIT_USAGE: u8 = 2;

/// The steps after a recovery or a restore.
const NEXT_STEPS: &str = "\
do this on no other machine: each would become a registry of its own
stop all other nodes and move their data directories aside; then, with the directory of `nsctl cluster init`, run:
  nsctl cluster apply DIR --rejoin
by hand instead: start this node with --peer-addr, and without --initial-cluster and --join;
start the others with empty data directories and --join, without --initial-cluster and --node-id";

/// The exit code of a command, or the error to print. Longer reports are printed already.
type Outcome = Result<ExitCode, OfflineError>;

/// Runs the offline command that the command line names, and returns its exit code. `words` starts with the
/// program's name. Returns `None` if it names no offline command.
pub fn run(words: &[OsString]) -> Option<ExitCode> {
    let first = words.get(1).map(OsString::as_os_str)?;
    if !COMMANDS.iter().any(|name| first == OsStr::new(name)) {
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
    Some(match carry_out(line.command) {
        Ok(Ok(code)) => code,
        Ok(Err(error)) => {
            say(&error);
            ExitCode::from(EXIT_FAILURE)
        }
        Err(ConfigError { mistakes }) => {
            mistakes.iter().for_each(say);
            ExitCode::from(EXIT_USAGE)
        }
    })
}

/// Carries out a command, unless its settings have mistakes.
fn carry_out(command: Command) -> Result<Outcome, ConfigError> {
    Ok(match command {
        Command::Verify(target) => verify(&locate(target)?.0),
        Command::Dump(target) => dump::run(&locate(target)?.0),
        Command::Recover {
            force_new_cluster: false,
            ..
        } => {
            let text = "recover makes the state of this node a new single-node cluster; confirm with --force-new-cluster";
            return Err(mistake(text.to_owned()));
        }
        Command::Recover { target, yes, .. } => recover(&locate(target)?.0, yes),
        Command::Restore {
            file,
            target,
            node_id,
            cluster_name,
        } => {
            let (dir, settings) = locate(target)?;
            if settings.as_ref().is_some_and(|it| it.creates_parents)
                && let Err(error) = settings::paths::create_parents(&dir)
            {
                return Ok(Err(OfflineError::Store(error)));
            }
            // A node refuses a data directory with another id or name than its settings have.
            let node_id = node_id.or(settings.as_ref().and_then(|it| it.node_id));
            let cluster_name = cluster_name.or(settings.map(|it| it.cluster_name));
            restore::run(&file, &dir, node_id.unwrap_or(1), cluster_name)
        }
        Command::Man { directory } => manual::run(&directory),
        Command::Probe {
            address,
            or_port,
            config,
        } => {
            let answer = match address {
                Some(address) => probe::run(&address, or_port),
                None => probe::run_as_configured(&load(&config.unwrap_or_default())?),
            };
            match answer {
                Ok(report) => writeln!(io::stdout(), "{report}")
                    .map(|()| ExitCode::SUCCESS)
                    .map_err(on_stdout),
                Err(reason) => Err(OfflineError::Refused(reason)),
            }
        }
    })
}

/// Returns the data directory, and the settings of `--config` if that is given.
fn locate(target: Target) -> Result<(PathBuf, Option<OfflineSettings>), ConfigError> {
    let settings = target.config.as_deref().map(load).transpose()?;
    let dir = match (target.storage, settings.as_ref().map(|it| &it.storage)) {
        (Some(dir), _) => dir,
        (None, Some(StorageLocation::Rocks(dir))) => dir.clone(),
        _ => {
            let file = target.config.unwrap_or_default();
            return Err(mistake(format!(
                "{file} names no data directory; expected storage = \"rocksdb:DIR\" there, or -s rocksdb:DIR"
            )));
        }
    };
    Ok((dir, settings))
}

fn load(file: &str) -> Result<OfflineSettings, ConfigError> {
    let settings = settings::load_offline(file, std::env::vars_os())?;
    for hint in &settings.hints {
        say(&format_args!("warning: {hint}"));
    }
    Ok(settings)
}

fn mistake(text: String) -> ConfigError {
    let mistakes = vec![text];
    ConfigError { mistakes }
}

fn verify(dir: &Path) -> Outcome {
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
    say("hearthd dump prints what can be read; docs/guides/lost-nodes.md has the steps");
    Ok(ExitCode::from(EXIT_FAILURE))
}

fn recover(dir: &Path, yes: bool) -> Outcome {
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
        "node {} is the only member of the cluster {:?}, {}\n{}, state hash {}\n{NEXT_STEPS}",
        cluster.node_id,
        cluster.cluster_name,
        cluster.cluster_id,
        counted(cluster.name_count, "name"),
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
