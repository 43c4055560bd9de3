//! The `cluster rotate-key` command: adds a new key, then uses it, then drops the old one.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use hearth_cli::{Cluster, ClusterStatus, MemberStatus};

use super::apply::{Applier, stopped};
use crate::nsctl::args::Format;
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::members::{has_keys, label};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;
use crate::nsctl::platform::check_apply;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::manual_steps::ManualStep;
use crate::nsctl::setup::execute::update_report::UpdateReport;
use crate::nsctl::setup::execute::verify_report::RELOAD_TIMEOUT;
use crate::nsctl::setup::observe::views::{AdminClient, admin_session};
use crate::nsctl::setup::render::key_rotation::{KeyRotation, RotationStep};
use crate::nsctl::setup::render::transaction;
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::shell::cluster_command;
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::files::{ADMIN, CLUSTER_KEY};
use crate::nsctl::setup::spec::permissions::{close_to_others, readable_keys_warning};

/// The time between two requests for the members' keys.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

const LAST_QUESTION: &str = "Scripts that use the cluster key need the new admin/cluster.key from now on. Drop the old key (y/n)?";

const EXAMPLES: &str = "\
Examples:
  nsctl cluster rotate-key lab --apply    all steps, each as `nsctl cluster apply`
  nsctl cluster rotate-key lab            three times; after each, follow the steps that it prints

The steps are: add a new key, use it, and drop the old one. No node needs a restart. A step is made only when every member, \
learners too, has the keys of the step before. Otherwise the command names the hosts that it waits for, changes nothing, \
and exits with 4. It reaches the cluster through DIR/admin/nsctl.toml.

JSON: as for `cluster update`, with \"step\": 1, 2 or 3. With --apply, as for `cluster verify`";

/// Replace the cluster key, in three steps
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RotateKey {
    /// The directory that `cluster init` wrote
    dir: PathBuf,

    /// Make all remaining steps on the hosts, and ask before the last one. Other pending changes are applied first
    #[arg(long)]
    apply: bool,

    /// With --apply: words for ansible-playbook
    #[arg(last = true, value_name = "ANSIBLE_OPTION", requires = "apply")]
    ansible_arguments: Vec<OsString>,
}

/// A step that was made in the cluster's directory, and not yet on the hosts.
struct WrittenStep {
    step: RotationStep,
    rendered: RenderedCluster,
}

impl RotateKey {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let _lock = transaction::lock(&self.dir)?;
        close_to_others(&self.dir);
        if self.apply {
            self.apply_all_steps(session).await
        } else {
            self.print_next_step(session).await
        }
    }

    async fn print_next_step(&self, session: &Session) -> Result<Outcome, Failure> {
        let WrittenStep { step, rendered } = write_next_step(&self.dir, session).await?;
        let afterwards = if step == RotationStep::DropOld {
            let verify = cluster_command("verify", &self.dir);
            ManualStep::new("Check that no host still accepts the old key:", verify)
        } else {
            let rotate_key = cluster_command("rotate-key", &self.dir);
            ManualStep::new("Make the next step:", rotate_key)
        };
        let report = UpdateReport::new(&rendered);
        let mut lines = vec![step.sentence()];
        lines.extend(report.lines(afterwards));
        let mut json = report.json();
        json["step"] = (step as u8).into();
        Ok(Outcome::report(lines, json))
    }

    async fn apply_all_steps(&self, session: &Session) -> Result<Outcome, Failure> {
        check_apply(std::env::consts::OS)?;
        let root = self.dir.as_path();
        let mut applier = Applier::new(root, session, &self.ansible_arguments);
        let mut is_last_step_written = is_last_step_unfinished(root).await?;
        if is_last_step_written {
            let text = "Some nodes still accept an old key, so this only ends that rotation.";
            print_progress(session, text);
        }
        // Apply before the first step too. That checks the hosts, and finishes a step that was interrupted.
        loop {
            let result = applier.apply(applier.default_options())?;
            if !result.is_complete {
                return Ok(stopped());
            }
            if is_last_step_written {
                return applier.verify(&result).await;
            }
            let is_last = KeyRotation::read(root)?.next_step() == RotationStep::DropOld;
            if is_last {
                session.confirm().require(
                    LAST_QUESTION,
                    "the nodes use the new key, and still accept the old one",
                    "run the same command again to drop it",
                )?;
            }
            // Use a new session for each step, because the previous one has changed the key.
            let written = write_next_step(root, &admin_session(root)?).await?;
            print_progress(session, &written.step.sentence());
            is_last_step_written = written.step == RotationStep::DropOld;
        }
    }
}

/// Makes the next step in the cluster's directory, once every member has the keys of the step before.
async fn write_next_step(root: &Path, session: &Session) -> Result<WrittenStep, Failure> {
    let cluster = ClusterDir::read(root)?;
    let rotation = KeyRotation::read(root)?;
    let status = wait_for_keys(root, session, &rotation.keys).await?;
    let step = rotation.next_step();
    let mut rendered = rotation.render_next_step(&cluster)?;
    for member in &status.members {
        let mut peer_addrs = rendered.dirs.iter().map(|dir| dir.host.peer_addr());
        if !peer_addrs.any(|addr| Some(addr) == member.peer_addr) {
            rendered.warnings.push(format!(
                "{} has no directory here: give it {ADMIN}/{CLUSTER_KEY} yourself",
                label(member)
            ));
        }
    }
    let readable_keys = readable_keys_warning(root, &cluster.hosts);
    rendered.warnings.extend(readable_keys);
    rendered.write()?;
    if step == RotationStep::DropOld {
        KeyRotation::clean_up(root);
    }
    Ok(WrittenStep { step, rendered })
}

/// Returns the status of the cluster once every member has exactly these `keys`.
async fn wait_for_keys(
    root: &Path,
    session: &Session,
    keys: &[Vec<u8>],
) -> Result<ClusterStatus, Failure> {
    let deadline = Instant::now() + RELOAD_TIMEOUT;
    let wait = async |cluster: &mut Cluster<'_>| loop {
        let status = cluster.status().await?;
        let mut awaited = Vec::new();
        for member in &status.members {
            if let Some(reason) = why_keys_are_unconfirmed(member, keys, &status) {
                awaited.push(format!("{}, which {reason}", label(member)));
            }
        }
        if awaited.is_empty() {
            return Ok(status);
        }
        if Instant::now() > deadline {
            return Err(refused(
                format!("waiting for {}", awaited.join("; ")),
                &format!(
                    "nothing was changed. Follow the steps that `{}` prints, and try again. \
                     A member that is permanently gone needs `nsctl cluster remove`",
                    cluster_command("verify", root)
                ),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    session.on_cluster_as_admin(wait).await
}

fn why_keys_are_unconfirmed(
    member: &MemberStatus,
    keys: &[Vec<u8>],
    status: &ClusterStatus,
) -> Option<&'static str> {
    if !member.reachable {
        return Some("does not answer");
    }
    match &member.enforces {
        None => Some("does not report its keys: it is starting or stopping"),
        Some(enforced) if has_keys(enforced, keys, status) => None,
        Some(_) => Some("does not have the keys of admin/cluster.key"),
    }
}

/// Returns true if the last step was written but not applied everywhere: the directories have one key, and a node has others too.
async fn is_last_step_unfinished(root: &Path) -> Result<bool, Failure> {
    let keys = KeyRotation::read(root)?.keys;
    let views = AdminClient::new(root)?.ask_until_settled().await;
    let Some(view) = views.best() else {
        return Ok(false);
    };
    let members = view.status.members.iter();
    let mut reports = members
        .filter(|member| member.reachable)
        .filter_map(|member| member.enforces.as_ref());
    Ok(keys.len() == 1 && reports.any(|enforced| !has_keys(enforced, &keys, &view.status)))
}

/// Prints a line to the stream to which the playbook prints its own.
fn print_progress(session: &Session, line: &str) {
    match session.format {
        Format::Text => drop(output::line(line, &mut io::stdout())),
        _ => output::error_line(line),
    }
}
