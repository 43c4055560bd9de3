//! The `cluster apply` command: runs the playbook of `deploy/ansible`, and then `verify`.
//!
//! Ansible does all work on the hosts. The playbook gathers facts, and asks `nsctl` for the plan (`plan`) and for the gates
//! around each restart (`wait`).

mod ansible;
mod checks;
mod facts;
mod plan;
mod step;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use self::ansible::Playbook;
pub(crate) use self::step::PlaybookStep;
use super::contents::EARLIER_NSCTL;
use super::directory;
use super::node::{ADMIN, invalid, refused};
use super::update::{Extras, Lab};
use super::verify::Verify;
use super::views::{AdminClient, admin_session};
use super::wait::node_timeout;
use crate::nsctl::args::Format;
use crate::nsctl::command::cluster::cells::label;
use crate::nsctl::exit_code::EXIT_CONFLICT;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;
use crate::nsctl::session::Session;

const EXAMPLES: &str = r#"Examples:
  nsctl cluster apply lab                   after `cluster init`, and after each edit in lab/admin
  nsctl cluster apply lab --dry-run         checks the hosts, and shows what would change
  nsctl cluster apply lab --program hearth_0.7.0-1_amd64.deb
                                            upgrades one node at a time
  nsctl cluster apply lab --renew-certificates
  nsctl cluster apply lab -- -u admin -K    logs in as admin, and asks for sudo's password

Does what `cluster update` does, lets Ansible make the steps on the hosts, and ends with `cluster verify`. This machine needs ansible-core 2.14 or later. The hosts need Linux with systemd, ssh, Python 3, and root or sudo. A host without hearthd gets the one beside nsctl, as a service that starts at every boot.

Checks all hosts before it changes one. Restarts only what needs it, one voter at a time, and only while the cluster can do without that voter. If a node is not back within 60 s, or --timeout, its earlier files are put back and the command stops. You can interrupt it and run it again. It never touches data, and asks before it removes a member.

Exit codes: 0 verified, 4 refused, stopped or not verified (the reason is printed), 1 a mistake in DIR, or Ansible did not run. If the last check reaches no node, those of `cluster verify`.

JSON: as for `cluster verify`; the steps go to standard error. If it does not get that far, {"verified": false}."#;

/// Set a cluster up on its hosts, change it, or upgrade it
#[derive(Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Apply {
    /// The directory that `cluster init` wrote
    dir: PathBuf,

    /// Check the hosts, show the changes, and make none
    #[arg(long)]
    dry_run: bool,

    /// Install this hearthd or Debian package on each host that has another
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,

    #[command(flatten)]
    extras: Extras,

    /// Words for ansible-playbook, such as -u USER, -K or --limit HOST
    #[arg(last = true, value_name = "ANSIBLE_OPTION")]
    words: Vec<OsString>,
}

impl Apply {
    /// Returns the command without options of its own.
    pub(super) fn plain(out: &Path, words: &[OsString]) -> Self {
        Self {
            dir: out.to_owned(),
            words: words.to_vec(),
            ..Self::default()
        }
    }

    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        crate::nsctl::platform::check_apply(std::env::consts::OS)?;
        let _lock = directory::lock(&self.dir)?;
        let mut is_done = self.change_hosts(session).await?;
        // Only now may the other voters have joined a sole founder.
        if is_done && !self.dry_run && Lab::read(&self.dir)?.follow_growth(&self.dir).await {
            is_done = Self::plain(&self.dir, &self.words)
                .change_hosts(session)
                .await?;
        }
        match is_done {
            false => Ok(stopped()),
            true if self.dry_run => Ok(Outcome::done(
                "Dry run, nothing was changed.",
                json!({"verified": false, "dry_run": true}),
            )),
            true => self.verify().await,
        }
    }

    /// Runs the playbook. Returns false if that has stopped, and said why.
    pub(super) async fn change_hosts(&self, session: &Session) -> Result<bool, Failure> {
        let out = self.dir.as_path();
        let mut lab = Lab::read(out)?;
        if let Some(node) = lab.hosts.nodes().find(|it| it.has_neighbours()) {
            return Err(invalid(
                format!(
                    "{} is at a loopback address or shares its host, and a host can run only one node as a service",
                    node.name
                ),
                "start such nodes with hearthd --config, and follow the steps of `nsctl cluster update`",
            ));
        }
        lab.fit_to_service(|_| true);
        let draft = lab.draft(out, self.extras)?;
        self.program.as_deref().map(check_program).transpose()?;
        let playbook = Playbook::find()?;
        let removals = self.confirm_removals(&lab, session).await?;
        let choices = [
            ("hearth_may_remove", json!(removals)),
            ("hearth_rejoin", json!(self.extras.rejoin)),
            (
                "hearth_renew_certificates",
                json!(self.extras.renew_certificates),
            ),
            (
                "hearth_timeout",
                json!(node_timeout(session).as_secs().clamp(1, u32::MAX.into())),
            ),
        ];
        let inventory = playbook.inventory(out, &draft)?;
        let options = ansible::Options {
            is_dry: self.dry_run,
            prints_on_stderr: session.format != Format::Text,
            program: self.program.as_deref(),
            words: &self.words,
        };
        playbook.run(out, &inventory, &choices, &options)
    }

    pub(super) async fn verify(&self) -> Result<Outcome, Failure> {
        let outcome = Verify::compare(&self.dir, &admin_session(&self.dir)?).await?;
        if outcome.exit_code() == 0 {
            // No node has the earlier settings any more.
            let _ = std::fs::remove_file(self.dir.join(ADMIN).join(EARLIER_NSCTL));
        }
        Ok(outcome)
    }

    /// Asks about each member that the plan may remove, and returns their peer addresses.
    async fn confirm_removals(&self, lab: &Lab, session: &Session) -> Result<Vec<String>, Failure> {
        if lab.hosts.removed.is_empty() && !self.extras.rejoin {
            return Ok(Vec::new());
        }
        let views = AdminClient::new(&self.dir)?.ask_until_known().await;
        let mut agreed = Vec::new();
        for member in views.best().iter().flat_map(|it| &it.status.members) {
            let addr = member.peer_addr.clone().unwrap_or_default();
            let has_left = lab
                .hosts
                .removed
                .iter()
                .any(|it| it.peer_addr().eq_ignore_ascii_case(&addr));
            let when = match has_left {
                true => "",
                false if self.extras.rejoin && !member.reachable => {
                    " if its host has lost its data"
                }
                false => continue,
            };
            let question = format!(
                "Remove {} from the cluster permanently{when} (y/n)?",
                label(member)
            );
            if !self.dry_run && !session.confirm().is_sure(&question)? {
                return Err(refused(
                    format!("{} stays a member, and nothing was changed", label(member)),
                    "to keep it, list it in cluster.toml, and start it with its data",
                ));
            }
            agreed.push(addr);
        }
        Ok(agreed)
    }
}

/// Checks that a file is a program for Linux or a Debian package. The hosts try whether it runs.
fn check_program(path: &Path) -> Result<(), Failure> {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|it| it.take(21).read_to_end(&mut start));
    let hint = "--program takes the file hearthd of a release for Linux, or the release's .deb; unpack an archive or a wheel first";
    read.map_err(|error| invalid(format!("{}: {error}", path.display()), hint))?;
    if !start.starts_with(b"\x7fELF") && !start.starts_with(b"!<arch>\ndebian-binary") {
        let reason = format!(
            "{} is neither a program for Linux nor a Debian package",
            path.display()
        );
        return Err(invalid(reason, hint));
    }
    Ok(())
}

/// Returns the outcome after the playbook has said why it stops.
pub(super) fn stopped() -> Outcome {
    Outcome::Message {
        text: None,
        json: json!({"verified": false}),
        exit_code: EXIT_CONFLICT,
    }
}

/// Prints a line where the playbook prints its own.
pub(super) fn progress(session: &Session, line: &str) {
    match session.format {
        Format::Text => drop(output::line(line, &mut io::stdout())),
        _ => output::error_line(line),
    }
}
