//! The `ping` command.

use clap::Args;
use hearth_cli::NameServer;
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl ping
  nsctl --endpoints a,b,c --timeout 2 ping && echo up

JSON: {\"ok\": true}";

/// Check that the name server answers
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Ping {}

impl Ping {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        name_server.ping().await?;
        Ok(Outcome::done("Name server ping ok.", json!({"ok": true})))
    }
}
