//! Notices that the cluster of a sole founder has grown.
//!
//! A sole founder forms a cluster whenever it starts without data. Once other voters have joined it, it must join them instead, or
//! it would form a second cluster after a lost disk. Only the running nodes can tell when that is, because `cluster.toml` may list
//! those voters before the founder has ever run.

use hearth_cli::ClusterStatus;

use super::views::AdminClient;
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;

/// Returns true if the directory has a sole founder, and one of the `statuses` of the running cluster has further voters.
pub(crate) fn has_outgrown_founder<'a>(
    cluster: &ClusterDir,
    statuses: impl IntoIterator<Item = &'a ClusterStatus>,
) -> bool {
    let voter_count = |status: &ClusterStatus| {
        let members = status.members.iter();
        members.filter(|member| member.voter).count()
    };
    cluster.has_sole_founder() && statuses.into_iter().any(|status| voter_count(status) > 1)
}

/// Asks the voters for their statuses, and calls [`has_outgrown_founder`]. It contacts none unless the directory has a sole founder.
pub(crate) async fn ask_if_founder_is_outgrown(cluster: &ClusterDir) -> bool {
    if !cluster.has_sole_founder() {
        return false;
    }
    let Ok(client) = AdminClient::new(&cluster.root) else {
        return false;
    };
    has_outgrown_founder(cluster, client.ask().await.statuses())
}
