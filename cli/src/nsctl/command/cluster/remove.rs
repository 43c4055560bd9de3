//! The `cluster remove` command.

use clap::Args;
use hearth_cli::Cluster;
use serde_json::json;

use super::which;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl cluster remove 3          asks for confirmation
  nsctl --yes cluster remove 3    for scripts
  nsctl cluster remove gamma      the member with that host in its peer address

The removed node stops by itself. Its node id cannot be used again: to bring the machine back, empty its data \
directory and let it join as a new node. A removal that would leave the cluster without a reachable majority \
is refused; restart another voter first. Without a confirmation, the exit code is 4.

JSON: {\"removed\": 3}";

/// Remove a node permanently, after confirmation
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Remove {
    /// The node id, or the host of its peer address
    #[arg(value_name = "N")]
    node_id: String,
}

impl Remove {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let node_id = which::node_id(session, &self.node_id).await?;
        let question = format!("Remove node {node_id} from the cluster permanently (y/n)?");
        let reason = format!("node {node_id} was not removed");
        session
            .confirm()
            .require(&question, &reason, "to remove it, answer y")?;
        let work = async |cluster: &mut Cluster<'_>| Ok(cluster.remove(node_id).await?);
        session.on_cluster(Effect::Writes, work).await?;
        Ok(Outcome::done(
            format!("Removed node {node_id}"),
            json!({"removed": node_id}),
        ))
    }
}
