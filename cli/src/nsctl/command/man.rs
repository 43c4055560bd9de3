//! The `man` command.

use std::fs;
use std::path::PathBuf;

use clap::{Args, Command};
use serde_json::json;

use crate::nsctl::draft::named;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl man /usr/local/share/man/man1 && man nsctl-register

JSON: {\"directory\": \"/usr/local/share/man/man1\"}";

/// Write the manual pages to a directory
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Man {
    /// The directory; created if it does not exist
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Man {
    /// `nsctl` is the definition of the whole command line.
    pub(crate) fn run(&self, nsctl: Command) -> Result<Outcome, Failure> {
        fs::create_dir_all(&self.directory)
            .and_then(|()| clap_mangen::generate_to(nsctl, &self.directory))
            .map_err(|error| named(&self.directory, error))?;
        let directory = self.directory.display().to_string();
        Ok(Outcome::done(
            format!("Manual pages written to {directory}"),
            json!({"directory": directory}),
        ))
    }
}
