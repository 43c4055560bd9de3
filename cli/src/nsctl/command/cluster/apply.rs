//! The `cluster apply` command: runs the playbook of `deploy/ansible`, and then `verify`.
//!
//! Ansible does all work on the hosts. The playbook inspects them, and calls `cluster playbook-step` for the plan, and
//! `cluster wait` for the gates around each restart.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::verify::verify;
use super::wait::node_timeout;
use crate::nsctl::args::Format;
use crate::nsctl::confirm::Confirm;
use crate::nsctl::exit_code::EXIT_CONFLICT;
use crate::nsctl::failure::{Failure, invalid};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::check_apply;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::ansible::{Playbook, RunOptions, RunResult};
use crate::nsctl::setup::execute::contract::MembersRequest;
use crate::nsctl::setup::execute::members::change_members;
use crate::nsctl::setup::observe::founder::ask_if_founder_is_outgrown;
use crate::nsctl::setup::observe::views::admin_session;
use crate::nsctl::setup::plan::consent::Question;
use crate::nsctl::setup::render::transaction;
use crate::nsctl::setup::render::update::{RenderOptions, RenderedCluster};
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::files::{ADMIN, OLD_NSCTL_TOML};
use crate::nsctl::setup::spec::permissions::close_to_others;

const EXAMPLES: &str = r#"Examples:
  nsctl cluster apply lab                   after `cluster init`, and after each edit in lab/admin
  nsctl cluster apply lab --dry-run         checks the hosts, and shows what would change
  nsctl cluster apply lab --program hearth_0.9.0-1_amd64.deb
                                            upgrades one node at a time
  nsctl cluster apply lab --renew-certificates
  nsctl cluster apply lab -- -u admin -K    logs in as admin, and asks for sudo's password

Does what `cluster update` does, lets Ansible make the steps on the hosts, and ends with `cluster verify`. This machine needs ansible-core 2.14 or later. The hosts need Linux with systemd, ssh, Python 3, and root or sudo. A host without hearthd gets the one beside nsctl, as a service that starts at every boot.

Checks all hosts before it changes one. Restarts only what needs it, one voter at a time, and only while the cluster can do without that voter. If a node is not back within 60 s, or --timeout, its earlier files are put back and the command stops. You can interrupt it and run it again. It never touches data. It asks before it removes a member, or replaces something that this copy of DIR has never known; --yes agrees. While it runs, another run against the same hosts is refused.

Exit codes: 0 verified, 4 refused, stopped or not verified (the reason is printed), 1 a mistake in DIR, or Ansible did not run. If the last check reaches no node, those of `cluster verify`.

JSON: as for `cluster verify`; the steps go to standard error. If it does not get that far, {"verified": false}."#;

/// Set a cluster up on its hosts, change it, or upgrade it
#[derive(Debug, Args)]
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
    options: RenderOptions,

    /// Words for ansible-playbook, such as -u USER, -K or --limit HOST
    #[arg(last = true, value_name = "ANSIBLE_OPTION")]
    ansible_arguments: Vec<OsString>,
}

impl Apply {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        check_apply(std::env::consts::OS)?;
        let _lock = transaction::lock(&self.dir)?;
        if !self.dry_run {
            close_to_others(&self.dir);
        }
        let may_grow = ClusterDir::read(&self.dir)?.has_sole_founder();
        let mut applier = Applier::new(&self.dir, session, &self.ansible_arguments);
        let mut result = applier.apply(RunOptions {
            is_dry: self.dry_run,
            program: self.program.as_deref(),
            render: self.options,
            ..applier.default_options()
        })?;
        if !result.is_complete {
            return Ok(stopped());
        }
        if self.dry_run {
            let json = json!({"verified": false, "dry_run": true});
            return Ok(Outcome::done("Dry run, nothing was changed.", json));
        }
        // If this run has let the first nodes join a sole founder, a second run must restart it with settings that join them.
        if ask_if_founder_is_outgrown(&ClusterDir::read(&self.dir)?).await {
            result = applier.apply(applier.default_options())?;
            if !result.is_complete {
                return Ok(stopped());
            }
        }
        if may_grow {
            let request = MembersRequest {
                remove: Vec::new(),
                seconds: node_timeout(session).as_secs(),
            };
            // This waits for the votes. `verify` says what is wrong if no voter answers.
            let _ = change_members(&self.dir, &request).await;
        }
        applier.verify(&result).await
    }
}

/// Applies a cluster's directory to its hosts, once or several times, and asks the person what the plans need.
pub(super) struct Applier<'a> {
    root: &'a Path,
    session: &'a Session,
    ansible_arguments: &'a [OsString],
    /// Kept from the first run on, so that sudo's password is asked for only once.
    playbook: Option<Playbook>,
}

impl<'a> Applier<'a> {
    pub(super) const fn new(
        root: &'a Path,
        session: &'a Session,
        ansible_arguments: &'a [OsString],
    ) -> Self {
        Self {
            root,
            session,
            ansible_arguments,
            playbook: None,
        }
    }

    /// Returns the options of a plain `cluster apply`, which only the options for all commands of `nsctl` affect.
    pub(super) fn default_options(&self) -> RunOptions<'static> {
        RunOptions {
            is_dry: false,
            program: None,
            render: RenderOptions::default(),
            yes: self.session.confirm() == Confirm::Assumed,
            agreed_keys: Vec::new(),
            shown_digest: None,
            node_timeout: node_timeout(self.session),
            prints_to_stderr: self.session.format != Format::Text,
        }
    }

    /// Checks what can be checked on this machine, and runs the playbook.
    pub(super) fn apply(&mut self, mut options: RunOptions<'_>) -> Result<RunResult, Failure> {
        let mut cluster = ClusterDir::read(self.root)?;
        check_one_node_per_machine(&cluster)?;
        cluster.use_service_paths();
        // This rendered cluster is only for the inventory. `cluster playbook-step` renders the one that is written.
        let rendered = RenderedCluster::render(&cluster, options.render)?;
        if let Some(program) = options.program {
            check_program(program)?;
        }
        let playbook = match &mut self.playbook {
            Some(playbook) => playbook,
            empty => empty.insert(Playbook::find(self.ansible_arguments.to_vec())?),
        };
        // A run with open questions changes nothing. Repeat it with the answers, because the hosts may have changed meanwhile.
        loop {
            let result = playbook.run(&rendered, &options)?;
            if result.report.questions.is_empty() {
                return Ok(result);
            }
            options.shown_digest = Some(result.report.lines_digest);
            for question in result.report.questions {
                ask(self.session, &question)?;
                options.agreed_keys.push(question.key);
            }
        }
    }

    /// Ends the command with `cluster verify`, after the `last` run of the playbook.
    pub(super) async fn verify(&self, last: &RunResult) -> Result<Outcome, Failure> {
        let session = admin_session(self.root)?;
        let outcome = verify(self.root, &session, &last.report.left_undone).await?;
        if outcome.exit_code() == 0 {
            // All nodes run the new settings, so `nsctl` no longer needs the old ones to reach them.
            let _ = fs::remove_file(self.root.join(ADMIN).join(OLD_NSCTL_TOML));
        }
        Ok(outcome)
    }
}

/// Returns the outcome of a command whose playbook has stopped, and has printed why.
pub(super) fn stopped() -> Outcome {
    Outcome::Message {
        text: None,
        json: json!({"verified": false}),
        exit_code: EXIT_CONFLICT,
    }
}

/// Asks the person, and fails unless the answer is yes.
fn ask(session: &Session, question: &Question) -> Result<(), Failure> {
    let prompt = format!("{} (y/n)?", question.text);
    let hint =
        "bring this directory up to date, and list each member that is to stay in cluster.toml";
    session
        .confirm()
        .require(&prompt, "no host was changed", hint)
}

fn check_one_node_per_machine(cluster: &ClusterDir) -> Result<(), Failure> {
    let mut hosts = cluster.hosts.all.iter();
    let Some(host) = hosts.find(|host| host.may_share_machine()) else {
        return Ok(());
    };
    Err(invalid(
        format!(
            "{} is at a loopback address or shares its host, and a host can run only one node as a service",
            host.name
        ),
        "start such nodes with hearthd --config, and follow the steps of `nsctl cluster update`",
    ))
}

/// Checks by its first bytes that a file is a program for Linux or a Debian package. The playbook tries whether it runs.
fn check_program(path: &Path) -> Result<(), Failure> {
    const ELF_MAGIC: &[u8] = b"\x7fELF";
    const DEB_MAGIC: &[u8] = b"!<arch>\ndebian-binary";
    const HINT: &str = "--program takes the file hearthd of a release for Linux, or the release's .deb; unpack an archive or a wheel first";
    let name = path.display();
    let mut start = Vec::new();
    File::open(path)
        .and_then(|file| file.take(DEB_MAGIC.len() as u64).read_to_end(&mut start))
        .map_err(|error| invalid(format!("{name}: {error}"), HINT))?;
    if !start.starts_with(ELF_MAGIC) && !start.starts_with(DEB_MAGIC) {
        let reason = format!("{name} is neither a program for Linux nor a Debian package");
        return Err(invalid(reason, HINT));
    }
    Ok(())
}
