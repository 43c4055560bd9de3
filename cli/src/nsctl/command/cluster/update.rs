//! The `cluster update` command: brings the hosts' directories in line with the administrator's, and prints the steps for the hosts.

use std::path::PathBuf;

use clap::Args;

use super::init::check_no_server_named;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::manual_steps::ManualStep;
use crate::nsctl::setup::execute::update_report::UpdateReport;
use crate::nsctl::setup::observe::founder::ask_if_founder_is_outgrown;
use crate::nsctl::setup::render::transaction;
use crate::nsctl::setup::render::update::{RenderOptions, RenderedCluster};
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::permissions::close_to_others;

const EXAMPLES: &str = r#"Examples:
  nsctl cluster update lab --dry-run    shows what would change
  nsctl cluster update lab              after an edit of lab/admin/access.toml or cluster.toml
  nsctl cluster update lab --rejoin     before a node starts with an empty data directory
  nsctl cluster update lab --renew-certificates

Keeps the lines that you added, and never touches data. Writes all or nothing, and nothing if hearthd would refuse the settings, or the nodes each other's certificates. Then prints the remaining steps, which end with `nsctl cluster verify`. `nsctl cluster apply` makes these steps itself. It contacts the voters only while a sole founder may have been joined by others, to give it settings that join them.

DIR/admin/cluster.toml:
  client-tls = "optional"    "off", "optional" or "required" (also: true)
  reads = "available"        as for hearthd; also in the entry of one host
  health-check = "tcp"       as for hearthd
  data-dir = "/srv/hearth"   for new hosts
  floating-address = "10.1.0.100"
                             keepalived moves it between the voters
  floating-interface = "eth0"
                             their interface in its subnet;
                             in the entry of one host, the key is interface
  vrrp-id = 7                keepalived's virtual_router_id, 1 to 255;
                             by default it follows from the address
  [settings]                 any other lines for each hearthd.toml, such as autoclean = 30;
                             with host = "0.0.0.0", nodes serve all networks of their machines
  [[voter]]                  or [[learner]]; [[founder]] is a voter that `cluster init` has listed
  host = "delta"             optionally with port, peer-port and http-port
  vrrp-address = "10.1.0.7"  for each voter, where the network drops multicast:
                             its own address in that subnet
  local = true               for a new learner: no disk, and only the programs of its machine

JSON: {"nodes": [{"host": "alpha", "directory": "lab/alpha", "changes": ["access.toml"], "applied_by": "reload"}, ..], "admin": [], "removed": [], "warnings": [], "dry_run": false}; applied_by is nothing, next-start, reload, restart or start."#;

/// Rewrite the hosts' directories after a change in DIR/admin
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Update {
    /// The directory that `cluster init` wrote
    dir: PathBuf,

    /// Show the changes, and write nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    options: RenderOptions,
}

impl Update {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        check_no_server_named(session)?;
        let _lock = transaction::lock(&self.dir)?;
        if !self.dry_run {
            close_to_others(&self.dir);
        }
        let mut cluster = ClusterDir::read(&self.dir)?;
        if ask_if_founder_is_outgrown(&cluster).await {
            cluster.demote_founders();
        }
        let rendered = RenderedCluster::render(&cluster, self.options)?;

        let mut lines = Vec::new();
        if self.dry_run {
            lines.push("Dry run, nothing was written.".to_owned());
        } else {
            rendered.write()?;
        }
        let report = UpdateReport::new(&rendered);
        lines.extend(report.lines(ManualStep::verify(&self.dir)));
        let mut json = report.json();
        json["dry_run"] = self.dry_run.into();
        Ok(Outcome::report(lines, json))
    }
}
