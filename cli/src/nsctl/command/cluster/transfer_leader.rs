//! The `cluster transfer-leader` command.

use clap::Args;
use hearth_cli::Cluster;
use serde_json::json;

use super::which;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl cluster transfer-leader      to the voter with the most complete log
  nsctl cluster transfer-leader 2    to node 2

Clients see a pause of some milliseconds. A leader that is stopped with SIGTERM does this automatically.

JSON: {\"leader\": 2}";

/// Transfer leadership to another voter
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TransferLeader {
    /// The voter's node id, or the host of its peer address [default: the voter with the most complete log]
    #[arg(value_name = "N")]
    node_id: Option<String>,
}

impl TransferLeader {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let node_id = match &self.node_id {
            Some(node) => Some(which::node_id(session, node).await?),
            None => None,
        };
        let work = async |cluster: &mut Cluster<'_>| Ok(cluster.transfer_leader(node_id).await?);
        let leader = session.on_cluster(Effect::Writes, work).await?;
        Ok(Outcome::done(
            format!("Node {leader} leads"),
            json!({"leader": leader}),
        ))
    }
}
