//! Notices that the cluster of a sole founder has grown.
//!
//! A sole founder forms a cluster whenever it starts without data. Once other voters have joined it, it must join them instead, or
//! it would form a second cluster after a lost disk. Only the running nodes can tell when that is, because `cluster.toml` may list
//! those voters before the founder has ever run.

use hearth_cli::ClusterStatus;

use super::views::{AdminClient, Views};
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;

/// Returns true if the directory has a sole founder, and the running cluster has further voters.
pub(crate) fn has_outgrown_founder(cluster: &ClusterDir, status: &ClusterStatus) -> bool {
    let voter_count = status.members.iter().filter(|member| member.voter).count();
    cluster.has_sole_founder() && voter_count > 1
}

/// Returns true if any voter reports that.
pub(crate) fn is_founder_outgrown(cluster: &ClusterDir, views: &Views) -> bool {
    let mut statuses = views.all.iter().map(|view| &view.status);
    statuses.any(|status| has_outgrown_founder(cluster, status))
}

/// Asks the voters whether that is so. It contacts none unless the directory has a sole founder.
pub(crate) async fn ask_if_founder_is_outgrown(cluster: &ClusterDir) -> bool {
    if !cluster.has_sole_founder() {
        return false;
    }
    let Ok(client) = AdminClient::new(&cluster.root) else {
        return false;
    };
    is_founder_outgrown(cluster, &client.ask().await)
}
