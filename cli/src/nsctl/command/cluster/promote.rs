//! The `cluster promote` command.

use clap::Args;
use hearth_cli::Cluster;
use serde_json::json;

use super::which;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl cluster promote 4

Nodes that join without --learner are promoted automatically when they have caught up. Promoting a learner \
that is far behind is refused, because the cluster would have to wait for it.

JSON: {\"promoted\": 4}";

/// Make a learner a voter
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Promote {
    /// The learner's node id, or the host of its peer address
    #[arg(value_name = "N")]
    node_id: String,
}

impl Promote {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let node_id = which::node_id(session, &self.node_id).await?;
        let work = async |cluster: &mut Cluster<'_>| Ok(cluster.promote(node_id).await?);
        session.on_cluster(Effect::Writes, work).await?;
        Ok(Outcome::done(
            format!("Node {} is a voter", node_id),
            json!({"promoted": node_id}),
        ))
    }
}
