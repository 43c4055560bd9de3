//! The `cluster remove` command.

use clap::Args;
use hearth_cli::Cluster;
use serde_json::json;

use super::which;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::error_line;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl cluster remove 3          asks for confirmation
  nsctl --yes cluster remove 3    for scripts
  nsctl cluster remove gamma      the member with that host in its peer address

The removed node stops by itself. Its node id cannot be used again: to bring the machine back, empty its data \
directory and let it join as a new node. A removal that would leave the cluster without a reachable majority \
is refused; restart another voter first.

JSON: {\"removed\": 3}";

const FORCE_NOTE: &str = "\
note: --force is deprecated and no longer overrides the check that a majority of the remaining voters is reachable; \
if the majority is permanently lost, see hearthd recover --help";

/// Remove a node permanently, after confirmation
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Remove {
    /// The node id, or the host of its peer address
    #[arg(value_name = "N")]
    node_id: String,

    /// Deprecated, and without effect
    #[arg(long, hide = true)]
    force: bool,
}

impl Remove {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let node_id = which::node_id(session, &self.node_id).await?;
        if self.force {
            error_line(FORCE_NOTE);
        }
        let question = format!("Remove node {node_id} from the cluster permanently (y/n)?");
        if !session.confirm().is_sure(&question)? {
            return Ok(Outcome::Message {
                text: None,
                json: json!({"removed": null}),
                exit_code: 0,
            });
        }
        let work = async |cluster: &mut Cluster<'_>| Ok(cluster.remove(node_id).await?);
        session.on_cluster(Effect::Writes, work).await?;
        Ok(Outcome::done(
            format!("Removed node {node_id}"),
            json!({"removed": node_id}),
        ))
    }
}
