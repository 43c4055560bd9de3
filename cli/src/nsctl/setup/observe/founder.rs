//! Notices that the cluster of a sole founder grows.
//!
//! A sole founder forms a cluster whenever it starts without data. So `hearthd` lets no other node vote until the founder has been
//! restarted with settings that join the others. It may get those only once another node is a member. Only the running nodes can
//! tell when that is, because `cluster.toml` may list further voters before the founder has ever run.

use hearth_cli::{ClusterStatus, MemberStatus};
use toml::Value;

use super::views::AdminClient;
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::document::Document;

pub(super) const INITIAL_CLUSTER: &str = "initial-cluster";

/// Returns true if the directory has a sole founder, and one of the `statuses` of the running cluster has further members.
pub(crate) fn has_outgrown_founder<'a>(
    cluster: &ClusterDir,
    statuses: impl IntoIterator<Item = &'a ClusterStatus>,
) -> bool {
    let mut statuses = statuses.into_iter();
    cluster.has_sole_founder() && statuses.any(|status| status.members.len() > 1)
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

/// Returns true if `member` is the only voter and runs as a sole founder, so that no other node gets a vote before its restart.
pub(crate) fn withholds_votes(status: &ClusterStatus, member: &MemberStatus) -> bool {
    let voter_count = status.members.iter().filter(|it| it.voter).count();
    member.voter && voter_count == 1 && was_started_alone(member) == Some(true)
}

fn was_started_alone(member: &MemberStatus) -> Option<bool> {
    let started = member.settings.as_ref()?.started.as_ref()?;
    // A node reports only digests of its settings.
    let list = Value::from(vec![member.peer_addr.clone()?]);
    let alone = Document::parse(&format!("{INITIAL_CLUSTER} = {list}")).ok()?;
    Some(started.get(INITIAL_CLUSTER)? == alone.sources().digests().get(INITIAL_CLUSTER)?)
}
