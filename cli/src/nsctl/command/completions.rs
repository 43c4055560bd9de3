//! The `completions` command.

use clap::{Args, Command};
use clap_complete::Shell;
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl completions bash > /etc/bash_completion.d/nsctl
  nsctl completions zsh > ~/.zfunc/_nsctl
  nsctl completions fish > ~/.config/fish/completions/nsctl.fish";

/// Print a shell completion script
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Completions {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    /// `nsctl` is the definition of the whole command line.
    pub(crate) fn run(&self, mut nsctl: Command) -> Result<Outcome, Failure> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut nsctl, "nsctl", &mut script);
        let script = String::from_utf8_lossy(&script);
        let script = script.trim_end();
        Ok(Outcome::done(script, json!({"script": script})))
    }
}
