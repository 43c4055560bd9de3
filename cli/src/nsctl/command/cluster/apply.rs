//! The `cluster apply` command: runs the playbook of `deploy/ansible`, and then `verify`.
//!
//! Ansible does all work on the hosts. The playbook gathers facts, and asks `nsctl` for the plan (`plan`) and for the gates
//! around each restart (`wait`).

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::nsctl::args::Format;
use crate::nsctl::command::cluster::verify::Verify;
use crate::nsctl::command::cluster::wait::node_timeout;
use crate::nsctl::confirm::Confirm;
use crate::nsctl::exit_code::EXIT_CONFLICT;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::ansible::{Playbook, text_of};
use crate::nsctl::setup::observe::views::admin_session;
use crate::nsctl::setup::render::contents::EARLIER_NSCTL;
use crate::nsctl::setup::render::transaction as directory;
use crate::nsctl::setup::render::update::{Extras, Lab};
use crate::nsctl::setup::spec::host::{ADMIN, invalid, refused};

const EXAMPLES: &str = r#"Examples:
  nsctl cluster apply lab                   after `cluster init`, and after each edit in lab/admin
  nsctl cluster apply lab --dry-run         checks the hosts, and shows what would change
  nsctl cluster apply lab --program hearth_0.8.0-1_amd64.deb
                                            upgrades one node at a time
  nsctl cluster apply lab --renew-certificates
  nsctl cluster apply lab -- -u admin -K    logs in as admin, and asks for sudo's password

Does what `cluster update` does, lets Ansible make the steps on the hosts, and ends with `cluster verify`. This machine needs ansible-core 2.14 or later. The hosts need Linux with systemd, ssh, Python 3, and root or sudo. A host without hearthd gets the one beside nsctl, as a service that starts at every boot.

Checks all hosts before it changes one. Restarts only what needs it, one voter at a time, and only while the cluster can do without that voter. If a node is not back within 60 s, or --timeout, its earlier files are put back and the command stops. You can interrupt it and run it again. It never touches data. It asks before it removes a member, or replaces something that this copy of DIR has never known; --yes agrees. A second run against the same hosts is refused.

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
    pub(crate) fn plain(out: &Path, words: &[OsString]) -> Self {
        Self {
            dir: out.to_owned(),
            words: words.to_vec(),
            ..Self::default()
        }
    }

    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        crate::nsctl::platform::check_apply(std::env::consts::OS)?;
        let _lock = directory::lock(&self.dir)?;
        let mut playbook = None;
        let mut is_done = self.change_hosts(session, &mut playbook)?;
        // Only now may the other voters have joined a sole founder.
        if is_done && !self.dry_run && Lab::read(&self.dir)?.follow_growth(&self.dir).await {
            is_done = Self::plain(&self.dir, &self.words).change_hosts(session, &mut playbook)?;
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

    /// Runs the playbook. Returns false if that has stopped, and said why. `playbook` is kept for further runs.
    pub(crate) fn change_hosts(
        &self,
        session: &Session,
        playbook: &mut Option<Playbook>,
    ) -> Result<bool, Failure> {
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
        let playbook = match playbook {
            Some(playbook) => playbook,
            none => none.insert(Playbook::find(self.words.clone())?),
        };
        let mut agreed = Vec::new();
        // A plan with questions changes nothing. After the answers, the hosts are inspected anew.
        loop {
            let file = tempfile::NamedTempFile::new()?;
            let variables = json!({
                "hearth_agreed": agreed,
                "hearth_ask_through": text_of(file.path())?,
                "hearth_yes": session.confirm() == Confirm::Assumed,
                "hearth_rejoin": self.extras.rejoin,
                "hearth_renew_certificates": self.extras.renew_certificates,
                "hearth_timeout": node_timeout(session).as_secs().clamp(1, u32::MAX.into()),
            });
            let program = self.program.as_deref();
            let is_done = playbook.run(out, self.dry_run, program, session, &draft, variables)?;
            let Ok(questions) = serde_json::from_reader::<_, Vec<(String, String)>>(file) else {
                return Ok(is_done);
            };
            for (key, question) in questions {
                let answer = session.confirm().is_sure(&format!("{question} (y/n)?"));
                // Since 0.6.0, a removal without an answer is an error, and no refusal.
                let is_removal = key.contains(':');
                if !answer.or_else(|error| if is_removal { Err(error) } else { Ok(false) })? {
                    let hint = "bring this directory up to date, and list each member that is to stay in cluster.toml";
                    return Err(refused("no host was changed", hint));
                }
                agreed.push(key);
            }
        }
    }

    pub(crate) async fn verify(&self) -> Result<Outcome, Failure> {
        let outcome = Verify::compare(&self.dir, &admin_session(&self.dir)?).await?;
        if outcome.exit_code() == 0 {
            // No node has the earlier settings any more.
            let _ = fs::remove_file(self.dir.join(ADMIN).join(EARLIER_NSCTL));
        }
        Ok(outcome)
    }
}

/// Checks that a file is a program for Linux or a Debian package. The hosts try whether it runs.
fn check_program(path: &Path) -> Result<(), Failure> {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|it| it.take(21).read_to_end(&mut start));
    let hint = "--program takes the file hearthd of a release for Linux, or the release's .deb; unpack an archive or a wheel first";
    read.map_err(|error| invalid(format!("{}: {error}", path.display()), hint))?;
    if !start.starts_with(b"\x7fELF") && !start.starts_with(b"!<arch>\ndebian-binary") {
        let path = path.display();
        let reason = format!("{path} is neither a program for Linux nor a Debian package");
        return Err(invalid(reason, hint));
    }
    Ok(())
}

/// Returns the outcome after the playbook has said why it stops.
pub(crate) fn stopped() -> Outcome {
    Outcome::Message {
        text: None,
        json: json!({"verified": false}),
        exit_code: EXIT_CONFLICT,
    }
}

/// Prints a line where the playbook prints its own.
pub(crate) fn progress(session: &Session, line: &str) {
    match session.format {
        Format::Text => drop(output::line(line, &mut io::stdout())),
        _ => output::error_line(line),
    }
}
