//! `nsctl`: a command line for Pyro name servers.
//!
//! If the program is called `pyro4-nsc` or `pyro5-nsc`, it behaves as that program, with its
//! options, streams and exit codes, so that scripts keep working without changes.

// These macros panic if they cannot write.
#![deny(clippy::print_stderr, clippy::print_stdout)]

mod nsctl;

use std::env;
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, FromArgMatches};
use hearth_originals::ProgramName;

use crate::nsctl::command::{Cli, help, lock, tips};
use crate::nsctl::legacy;

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().collect();
    if let Some(code) = lock::run_helper(&arguments) {
        return code;
    }
    let original = arguments
        .first()
        .and_then(|word| ProgramName::of(word, "nsc"))
        .inspect(ProgramName::name_process);
    let outcome = match original {
        Some(tool) => run(legacy::run(tool, arguments.get(1..).unwrap_or_default())),
        None => {
            let matches = Cli::command()
                .try_get_matches_from(&arguments)
                .map_err(|error| tips::improve(error, Cli::command(), &arguments))
                .unwrap_or_else(|error| help::arrange(error).exit());
            match Cli::from_arg_matches(&matches) {
                Ok(cli) => run(cli.run(&matches)),
                Err(error) => error.exit(),
            }
        }
    };
    outcome.unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "Error: {error:#}");
        ExitCode::FAILURE
    })
}

/// Runs `work` on this thread. One connection needs no other threads.
fn run(work: impl Future<Output = ExitCode>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start")?;
    let exit_code = runtime.block_on(work);
    // A thread may still wait for the address of a host name.
    runtime.shutdown_background();
    Ok(exit_code)
}
