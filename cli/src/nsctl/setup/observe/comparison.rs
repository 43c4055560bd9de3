//! Compares one running member with its directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use hearth_admin::access::Access;
use hearth_admin::proof::KEY_COUNT_MAX;
use hearth_cli::{ClusterStatus, MemberStatus};
use hearth_settings::running::{Digests, Running, digest_of_file, is_for_first_start};
use hearth_text::Secrets;
use serde::Deserialize;

use crate::nsctl::members::Enforced;
use crate::nsctl::setup::render::contents::{ACCESS, CLUSTER_KEY, read_bytes};
use crate::nsctl::setup::render::update::read_rules;
use crate::nsctl::setup::spec::cluster_file::SETTINGS;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::Node;

/// How a member differs from its directory.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The files of which its host has other contents.
    pub(crate) uncopied: BTreeSet<String>,
    /// The settings that it has not put into force.
    pub(crate) pending: Vec<String>,
    /// What neither a copy nor a restart mends.
    pub(crate) problems: Vec<String>,
    /// What is no difference, but could hide one.
    pub(crate) warnings: Vec<String>,
}

impl Comparison {
    /// Compares a member that has no directory with the rules and keys in `admin`.
    pub(crate) fn with_admin(member: &MemberStatus, admin: &Path, status: &ClusterStatus) -> Self {
        let mut found = Self::default();
        if let Some(enforced) = found.enforced(member) {
            let (rules, keys) = (admin.join(ACCESS), admin.join(CLUSTER_KEY));
            let lack = |file: &Path| {
                format!(
                    "does not have {}, and has no directory here: give it that file yourself",
                    file.display()
                )
            };
            let problems = &mut found.problems;
            problems.extend((!has_rules(&enforced, &rules)).then(|| lack(&rules)));
            problems.extend((!has_keys(&enforced, &keys, status)).then(|| lack(&keys)));
        }
        found
    }

    /// Compares a member with `dir`, which has these `settings`.
    pub(crate) fn with_directory(
        member: &MemberStatus,
        node: &Node,
        dir: &Path,
        settings: &Document,
        status: &ClusterStatus,
    ) -> Self {
        let mut found = Self::default();
        let Some(enforced) = found.enforced(member) else {
            return found;
        };
        found.compare_role(member, node);
        let sources = settings.sources();
        let running = running(member);
        match &running {
            Some(running) => found.compare_settings(running, &sources.digests()),
            None => found.problems.push("does not report its settings and certificates: it is starting, or runs a version before 0.5.0".to_owned()),
        }
        for (key, file) in sources.named_files() {
            let path: PathBuf = dir.join(file);
            if Path::new(file).is_absolute() || !path.exists() {
                found.warnings.push(format!(
                    "{file} ({key}) is not in its directory, and was not compared"
                ));
                continue;
            }
            let in_use = running.as_ref().and_then(|it| it.contents.get(key));
            let is_same = match key {
                "access" => has_rules(&enforced, &path),
                "cluster-key-file" => has_keys(&enforced, &path, status),
                _ => in_use.is_none_or(|it| digest_of_file(key, &path).as_ref() == Some(it)),
            };
            // Before its restart, a node has the file of its earlier settings.
            if !is_same && !found.pending.iter().any(|it| it == key) {
                found.uncopied.insert(file.to_owned());
            }
        }
        found
    }

    pub(crate) fn is_same(&self) -> bool {
        self.uncopied.is_empty() && self.pending.is_empty() && self.problems.is_empty()
    }

    /// Describes the differences.
    pub(crate) fn texts(&self) -> Vec<String> {
        let uncopied = Vec::from_iter(self.uncopied.iter().map(String::as_str));
        let needs = [
            ("a copy of", uncopied.join(", ")),
            ("a restart for", self.pending.join(", ")),
        ];
        let needs = needs.into_iter().filter(|(_, list)| !list.is_empty());
        needs
            .map(|(what, list)| format!("needs {what} {list}"))
            .chain(self.problems.clone())
            .collect()
    }

    fn enforced(&mut self, member: &MemberStatus) -> Option<Enforced> {
        let enforced = Enforced::of(member).filter(|_| member.reachable);
        if !member.reachable {
            let reason = member.error.as_deref().unwrap_or("no reason given");
            self.problems.push(format!("does not answer: {reason}"));
        } else if enforced.is_none() {
            self.problems.push("does not report its rules and keys: it is starting, or runs a version before 0.4.0".to_owned());
        } else if member.ready == Some(false) {
            self.problems
                .push("runs, but cannot serve; `nsctl cluster health` says why".to_owned());
        }
        enforced
    }

    fn compare_role(&mut self, member: &MemberStatus, node: &Node) {
        let problem = match (member.voter, node.is_learner) {
            (true, true) => {
                "is listed as a learner, but votes: remove it, and start it with an empty data directory"
            }
            (false, false) if member.promotes_itself => {
                "has no vote yet: it gets one when it has caught up and every voter answers"
            }
            (false, false) => "is listed as a voter, but has no vote: run `nsctl cluster promote`",
            _ => return,
        };
        self.problems.push(problem.to_owned());
    }

    fn compare_settings(&mut self, running: &Running, wanted: &Digests) {
        if running.started.is_none() {
            return self.problems.push(format!(
                "was started without its {SETTINGS}: restart it with --config"
            ));
        }
        if running.on_disk.as_ref() != Some(wanted) {
            self.uncopied.insert(SETTINGS.to_owned());
        }
        self.pending = pending(running, wanted);
        for (key, origin) in &running.overridden {
            match wanted.contains_key(key) {
                true => self.problems.push(format!(
                    "{origin} overrides {key} in its {SETTINGS}: restart it without that"
                )),
                false => self.warnings.push(format!(
                    "{origin} sets {key}, which its directory does not have"
                )),
            }
        }
    }
}

/// Returns the `wanted` settings that a node has not put into force.
pub(crate) fn pending(running: &Running, wanted: &Digests) -> Vec<String> {
    let none = Digests::default();
    let started = running.started.as_ref().unwrap_or(&none);
    let keys = BTreeSet::from_iter(started.keys().chain(wanted.keys()));
    let is_pending =
        |key: &&String| started.get(*key) != wanted.get(*key) && !is_for_first_start(key);
    keys.into_iter().filter(is_pending).cloned().collect()
}

/// Returns what a member tells of its settings.
pub(crate) fn running(member: &MemberStatus) -> Option<Running> {
    Running::deserialize(member.more.get("settings")?).ok()
}

/// Returns true if a member has an HMAC key that is not that of its settings file.
pub(crate) fn has_outside_key(member: &MemberStatus) -> bool {
    running(member).is_some_and(|it| it.overridden.contains_key("key"))
}

/// Reports a member that lacks an HMAC key of the others. Such a key may come from outside the directories.
pub(crate) fn hmac_problem(status: &ClusterStatus, member: &MemberStatus) -> Option<String> {
    let key = |it: &MemberStatus| Enforced::of(it)?.hmac_key;
    let own = key(member)?;
    let all = Vec::from_iter(status.members.iter().filter_map(key));
    let count = |key: &String| all.iter().filter(|it| *it == key).count();
    let is_odd = all
        .iter()
        .any(|it| *it != own && !it.is_empty() && (own.is_empty() || count(it) >= count(&own)));
    is_odd.then(|| "does not have the HMAC key of the others: restart it with that key".to_owned())
}

fn has_rules(enforced: &Enforced, file: &Path) -> bool {
    read_rules(file).is_ok_and(|it| Access::digest(&it) == enforced.access)
}

fn has_keys(enforced: &Enforced, file: &Path, status: &ClusterStatus) -> bool {
    let secrets = Secrets::parse(&read_bytes(file).unwrap_or_default(), KEY_COUNT_MAX);
    secrets.is_ok_and(|it| enforced.has_keys(&it.listed, status))
}
