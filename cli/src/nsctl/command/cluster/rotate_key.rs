//! The `cluster rotate-key` command: adds a new key, then uses it, then drops the old one.
//!
//! [`ROTATION`] holds the fingerprint of the new key, and the place of that key in `cluster.key` tells the next step. A
//! comment in the key file could not: earlier releases accept it as a key.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use hearth_admin::proof::{KEY_COUNT_MAX, fingerprint};
use hearth_cli::{Cluster, ClusterStatus, MemberStatus};
use hearth_text::Secrets;

use crate::nsctl::command::cluster::apply::{Apply, progress, stopped};
use crate::nsctl::command::cluster::verify::RELOAD_TIMEOUT;
use crate::nsctl::failure::Failure;
use crate::nsctl::members::Enforced;
use crate::nsctl::members::label;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::host_commands::{Target, cluster_command};
use crate::nsctl::setup::execute::manual_steps::{Rollout, Step};
use crate::nsctl::setup::observe::views::{AdminClient, View, admin_session};
use crate::nsctl::setup::plan::actions::Observed;
use crate::nsctl::setup::render::contents::{
    CLUSTER_KEY, Shared, new_key, open_secrets, read_bytes,
};
use crate::nsctl::setup::render::transaction as directory;
use crate::nsctl::setup::render::transaction::{Edit, SECRET};
use crate::nsctl::setup::render::update::Lab;
use crate::nsctl::setup::spec::host::{ADMIN, failed, refused};

/// The file in the administrator's directory that exists during a rotation.
const ROTATION: &str = "key-rotation";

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
    words: Vec<OsString>,
}

impl RotateKey {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let _lock = directory::lock(&self.dir)?;
        match self.apply {
            true => self.rotate(session).await,
            false => Ok(self.make_step(session).await?.1),
        }
    }

    async fn rotate(&self, session: &Session) -> Result<Outcome, Failure> {
        crate::nsctl::platform::check_apply(std::env::consts::OS)?;
        let (out, admin) = (self.dir.as_path(), self.dir.join(ADMIN));
        let apply = Apply::plain(out, &self.words);
        let (mut step, mut playbook) = (0, None);
        if is_last_step_unfinished(out).await? {
            let text = "Some nodes still accept an old key, so this only ends that rotation.";
            progress(session, text);
            step = 3;
        }
        // The first round checks the hosts, and ends a step that was interrupted.
        while apply.change_hosts(session, &mut playbook)? {
            if step == 3 {
                return apply.verify().await;
            }
            let mut keys = Shared::read(&admin)?.keys()?;
            let mut pending = read_bytes(&admin.join(ROTATION)).unwrap_or_default();
            let (next, text) = advance(&mut keys, &mut pending);
            if next == 3 && !session.confirm().is_sure(LAST_QUESTION)? {
                return Err(refused(
                    "the nodes use the new key, and still accept the old one",
                    "run the same command again to drop it",
                ));
            }
            (step, _) = self.make_step(&admin_session(out)?).await?;
            progress(session, &format!("Step {step} of 3: {text}."));
        }
        Ok(stopped())
    }

    /// Makes the next step in the directories, and returns its number.
    async fn make_step(&self, session: &Session) -> Result<(u8, Outcome), Failure> {
        let (out, admin) = (self.dir.as_path(), self.dir.join(ADMIN));
        let Lab { hosts, shared, .. } = Lab::read(out)?;
        let mut keys = shared.keys()?;
        let status = self.await_members(session, &keys).await?;

        let mut pending = read_bytes(&admin.join(ROTATION)).unwrap_or_default();
        let (step, done) = advance(&mut keys, &mut pending);
        let content = [keys.join(&b'\n'), vec![b'\n']].concat();
        if !Secrets::parse(&content, KEY_COUNT_MAX).is_ok_and(|it| it.listed == keys) {
            return Err(failed(
                format!(
                    "{ADMIN}/{CLUSTER_KEY} cannot take another key: it is not text, or has {KEY_COUNT_MAX} keys"
                ),
                "leave one line of text in it, and run `nsctl cluster update`",
            ));
        }
        let key_in = |dir: &str| Edit::new(out.join(dir).join(CLUSTER_KEY), SECRET, &*content);
        let mut edits = vec![
            Edit::new(admin.join(ROTATION), SECRET, pending),
            key_in(ADMIN),
        ];
        let mut rollout = Rollout::default();
        for (node, settings) in hosts.written() {
            edits.push(key_in(&node.name));
            let mut found = Observed::default();
            found.uncopied.push(CLUSTER_KEY.to_owned());
            let target = Target::read(out, node, settings);
            rollout.add(target, found.uncopied.clone(), found);
        }
        for member in &status.members {
            if !(rollout.nodes()).any(|it| Some(it.peer_addr()) == member.peer_addr) {
                rollout.warnings.push(format!(
                    "{} has no directory here: give it {ADMIN}/{CLUSTER_KEY} yourself",
                    label(member)
                ));
            }
        }
        rollout.warnings.extend(open_secrets(out, &hosts));
        directory::change(out, &edits, &[])?;
        let last = if step < 3 {
            Step::new("Make the next step:", [cluster_command("rotate-key", out)])
        } else {
            // Beside a single key, the file means nothing.
            let _ = hearth_platform::remove_file(admin.join(ROTATION));
            let verify = cluster_command("verify", out);
            Step::new("Check that no host still accepts the old key:", [verify])
        };
        let mut lines = vec![format!("Step {step} of 3: {done}.")];
        lines.extend(rollout.lines(out, last));
        let mut json = rollout.json(out);
        json["step"] = step.into();
        Ok((step, Outcome::report(lines, json)))
    }

    /// Returns the status of the cluster once every member has `keys`.
    async fn await_members(
        &self,
        session: &Session,
        keys: &[Vec<u8>],
    ) -> Result<ClusterStatus, Failure> {
        let deadline = Instant::now() + RELOAD_TIMEOUT;
        let work = async |cluster: &mut Cluster<'_>| loop {
            let status = cluster.status().await?;
            let late = |it| Some(format!("{}, which {}", label(it), lack(it, keys, &status)?));
            let late: Vec<_> = status.members.iter().filter_map(late).collect();
            if late.is_empty() {
                return Ok(status);
            }
            if Instant::now() > deadline {
                return Err(refused(
                    format!("waiting for {}", late.join("; ")),
                    &format!(
                        "nothing was changed. Follow the steps that `{}` prints, and try again. \
                         A member that is permanently gone needs `nsctl cluster remove`",
                        cluster_command("verify", &self.dir)
                    ),
                ));
            }
            tokio::time::sleep(RELOAD_TIMEOUT / 20).await;
        };
        session.on_cluster_as_admin(work).await
    }
}

/// Returns true if the directories have one key, and a node that accepts it also accepts others.
async fn is_last_step_unfinished(out: &Path) -> Result<bool, Failure> {
    let keys = Shared::read(&out.join(ADMIN))?.keys()?;
    let views = AdminClient::new(out)?.ask_until_known().await;
    Ok(views.best().is_some_and(|View { status, .. }| {
        let members = status.members.iter().filter(|it| it.reachable);
        let mut reports = members.filter_map(Enforced::of);
        keys.len() == 1 && reports.any(|it| !it.has_keys(&keys, status))
    }))
}

/// Says why a member is not known to have these keys.
fn lack(member: &MemberStatus, keys: &[Vec<u8>], status: &ClusterStatus) -> Option<&'static str> {
    match Enforced::of(member) {
        _ if !member.reachable => Some("does not answer"),
        None => Some("does not report its keys: it is starting, or runs a version before 0.4.0"),
        Some(enforced) if enforced.has_keys(keys, status) => None,
        Some(_) => Some("does not have the keys of admin/cluster.key"),
    }
}

/// Makes the next step, and returns its number and its description. `pending` is the content of [`ROTATION`].
fn advance(keys: &mut Vec<Vec<u8>>, pending: &mut Vec<u8>) -> (u8, &'static str) {
    let is_new = |key: &Vec<u8>| fingerprint(key, "").as_bytes() == pending.trim_ascii();
    match keys.iter().position(is_new).filter(|_| keys.len() > 1) {
        None => {
            let key = new_key().into_bytes();
            *pending = format!("{}\n", fingerprint(&key, "")).into();
            keys.push(key);
            (1, "a new key is added")
        }
        Some(0) => {
            keys.truncate(1);
            (3, "the old key is dropped")
        }
        Some(index) => {
            keys.swap(0, index);
            (2, "the new key is used")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_rotation_continues_and_the_next_one_starts_over() {
        let (mut keys, mut pending) = (
            vec![b"old".to_vec(), b"new".to_vec()],
            b"a10d1342cdd6ab0e\n".to_vec(),
        );
        assert_eq!(advance(&mut keys, &mut pending).0, 2);
        assert_eq!(keys, [b"new", b"old"]);
        assert_eq!(advance(&mut keys, &mut pending).0, 3);
        assert_eq!(keys, [b"new"]);
        assert_eq!(
            [(); 3].map(|()| advance(&mut keys, &mut pending).0),
            [1, 2, 3]
        );
        assert_eq!(keys.concat().len(), 64);
    }
}
