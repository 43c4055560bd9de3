//! The `status` command.

use clap::Args;
use hearth_cli::{ClientError, NameServer};
use serde_json::json;

use super::cluster;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::counted;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl status
  nsctl -n neptune status

For Hearth, this is `nsctl cluster status`. For pyro4-ns and pyro5-ns, it shows the address, the protocol, the \
serializer and the number of names.

JSON: as `nsctl cluster status`, or {\"hearth\": false, \"address\": \"neptune:9090\", \"protocol\": \"pyro4\", \
\"serializer\": \"serpent\", \"names\": 30}";

/// Show the state of the name server, or of every node of its cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Status {}

impl Status {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        match (cluster::Status {}).run(session).await {
            Err(Failure::Call(ClientError::NotHearth { .. })) => {
                let (_, outcome) = session.on_name_server(Effect::Reads, of_pyro).await?;
                Ok(outcome)
            }
            outcome => outcome,
        }
    }
}

/// Describes a name server that is not Hearth.
async fn of_pyro(name_server: &mut NameServer) -> Result<Outcome, Failure> {
    // Pyro counts the name server's own entry.
    let names = name_server.count().await?.saturating_sub(1);
    let connection = name_server.connection().await?;
    let family = connection.family().name();
    let serializer = connection.serializer().name();
    let address = connection.address().to_string();
    let text = format!(
        "{family} name server at {address} (not Hearth), serializer {serializer}, {}",
        counted(names, "name")
    );
    let json = json!({
        "hearth": false,
        "address": address,
        "protocol": family.to_lowercase(),
        "serializer": serializer,
        "names": names,
    });
    Ok(Outcome::done(text, json))
}
