//! The `cluster verify` command: compares each running member with its directory, and prints the steps that remain.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use hearth_cli::Cluster;

use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{self, poll};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::contract::LeftUndone;
use crate::nsctl::setup::execute::update_report::UpdateReport;
use crate::nsctl::setup::execute::verify_report::{VERIFY_TIMEOUT, VerifyReport};
use crate::nsctl::setup::observe::record::{Record, last_run};
use crate::nsctl::setup::observe::views::AdminClient;
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::permissions::readable_keys_warning;

const EXAMPLES: &str = r#"Examples:
  nsctl cluster verify lab    the last step of every change

Compares the settings, access rules, keys and certificates that each member runs with its directory in DIR, and the directories with DIR/admin. Names each host that needs a copy or a restart, or does not answer, and prints the steps that remain. Changes nothing. It reaches the cluster through DIR/admin/nsctl.toml, and gives the nodes a few seconds to notice their files. It ends with the health status of `cluster health`, and waits up to 30 s for its self-checks, and for members that are not ready.

Exit codes: 0 every member runs what DIR has, 4 a host differs or does not answer, or a self-check has not passed, 5 no node was reached, 6 denied.

JSON: {"verified": false, "nodes": [{"host": "alpha", "verified": false, "problems": ["needs a copy of access.toml"]}, ..], "warnings": [], "health": {..}}"#;

/// Check that the nodes run what is in their directories
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Verify {
    /// The directory that `cluster init` wrote
    dir: PathBuf,
}

impl Verify {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        verify(&self.dir, session, &LeftUndone::default()).await
    }
}

/// Compares the hosts' directories in `root` with the administrator's, and then the running members with those.
///
/// `left_undone` is what a run of `apply` has just left undone.
pub(super) async fn verify(
    root: &Path,
    session: &Session,
    left_undone: &LeftUndone,
) -> Result<Outcome, Failure> {
    let cluster_dir = ClusterDir::read(root)?;
    let rendered = RenderedCluster::render_for_verify(&cluster_dir)?;
    let record = Record::read(root)?;
    if let Some(mut report) = VerifyReport::of_outdated_directories(&rendered) {
        // Ask the nodes only for their last run, because a copy that is behind must not be told to run `update`.
        let views = AdminClient::new(root)?.ask().await;
        report.behind_warning = record.behind_warning(views.members().filter_map(last_run));
        let readable_keys = readable_keys_warning(root, &cluster_dir.hosts);
        report.warnings.extend(readable_keys);
        return Ok(report.outcome());
    }

    let request = async |waited: Duration| {
        let mut is_key_accepted = false;
        let compare = async |cluster: &mut Cluster<'_>| {
            is_key_accepted = true;
            let health = health_status::ask(cluster, VERIFY_TIMEOUT.saturating_sub(waited)).await?;
            let status = cluster.status().await?;
            let mut report = VerifyReport::of_members(&cluster_dir, &status, health, left_undone);
            report.behind_warning =
                record.behind_warning(status.members.iter().filter_map(last_run));
            Ok(report)
        };
        let report = match session.on_cluster_as_admin(compare).await {
            Ok(report) => report,
            // The node has accepted the connection, and has denied the very first call, which proves the cluster key.
            Err(Failure::Call(error)) if error.is_denied() && !is_key_accepted => {
                VerifyReport::of_refused_key(&cluster_dir)
            }
            Err(failure) => VerifyReport::of_failure(&cluster_dir, &failure),
        };
        let timeout = report.retry_timeout();
        (report, timeout)
    };
    let mut report = poll(request).await;
    report
        .warnings
        .extend(UpdateReport::new(&rendered).warnings());
    report.explain_left_undone(left_undone);
    Ok(report.outcome())
}
