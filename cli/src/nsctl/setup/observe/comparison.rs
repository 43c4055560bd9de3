//! Compares what one running member reports with its directory.

use std::collections::BTreeSet;
use std::path::Path;

use hearth_admin::proof::KEY_COUNT_MAX;
use hearth_cli::{ClusterStatus, Enforced, MemberStatus};
use hearth_settings::running::{Digests, Running, digest_of_file, is_for_first_start};
use hearth_text::Secrets;

use super::founder::{INITIAL_CLUSTER, withholds_votes};
use crate::nsctl::members::has_keys;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{
    ACCESS_TOML, ADMIN, CLUSTER_KEY, HEARTHD_TOML, read_access_rules, read_bytes,
};
use crate::nsctl::setup::spec::host::Host;

/// How a member differs from its directory.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The names of the files that its host needs a copy of.
    pub(crate) outdated_files: BTreeSet<String>,
    /// The keys of the settings that it needs a restart for.
    pub(crate) pending_settings: Vec<String>,
    /// The differences that neither a copy nor a restart removes.
    pub(super) problems: Vec<String>,
    /// What could not be compared, and so may hide a difference.
    pub(super) warnings: Vec<String>,
}

impl Comparison {
    /// Compares a member with the directory of `host`, which has these `settings`.
    pub(crate) fn with_directory(
        root: &Path,
        host: &Host,
        settings: &Document,
        member: &MemberStatus,
        status: &ClusterStatus,
    ) -> Self {
        let mut comparison = Self::default();
        let Some(enforced) = comparison.check_reports(member) else {
            return comparison;
        };
        comparison.compare_role(member, host, status);
        let sources = settings.sources();
        let running = &member.settings;
        match running {
            Some(running) => {
                let withholds_votes = withholds_votes(status, member);
                comparison.compare_settings(running, &sources.digests(), withholds_votes);
            }
            None => comparison.add_problem(
                "does not report its settings and certificates: it is starting or stopping",
            ),
        }
        for (key, file) in sources.named_files() {
            let path = root.join(&host.name).join(file);
            if Path::new(file).is_absolute() || !path.exists() {
                comparison.warnings.push(format!(
                    "{file} ({key}) is not in its directory, and was not compared"
                ));
                continue;
            }
            // Skip a file whose setting waits for a restart: until then, the node reads the file that its old settings name.
            if comparison.is_pending(key) {
                continue;
            }
            let reported = running
                .as_ref()
                .and_then(|running| running.contents.get(key));
            let is_same = match key {
                "access" => enforces_rules(&enforced, &path),
                "cluster-key-file" => enforces_keys(&enforced, &path, status),
                _ => reported.is_none() || digest_of_file(key, &path).as_ref() == reported,
            };
            if !is_same {
                comparison.outdated_files.insert(file.to_owned());
            }
        }
        comparison
    }

    /// Compares a member that has no directory with the rules and keys in the administrator's.
    pub(super) fn with_admin(root: &Path, member: &MemberStatus, status: &ClusterStatus) -> Self {
        let mut comparison = Self::default();
        let Some(enforced) = comparison.check_reports(member) else {
            return comparison;
        };
        let lacks = |file: &Path| {
            format!(
                "does not have {}, and has no directory here: give it that file yourself",
                file.display()
            )
        };
        let rules = root.join(ADMIN).join(ACCESS_TOML);
        if !enforces_rules(&enforced, &rules) {
            comparison.add_problem(lacks(&rules));
        }
        let keys = root.join(ADMIN).join(CLUSTER_KEY);
        if !enforces_keys(&enforced, &keys, status) {
            comparison.add_problem(lacks(&keys));
        }
        comparison
    }

    /// Returns true if the node needs a restart for this key.
    pub(super) fn is_pending(&self, key: &str) -> bool {
        self.pending_settings.iter().any(|pending| pending == key)
    }

    /// Describes each difference. The list is empty if the member runs what its directory has.
    pub(crate) fn differences(&self) -> Vec<String> {
        let mut texts = Vec::new();
        if !self.outdated_files.is_empty() {
            let files: Vec<&str> = self.outdated_files.iter().map(String::as_str).collect();
            texts.push(format!("needs a copy of {}", files.join(", ")));
        }
        if !self.pending_settings.is_empty() {
            let keys = self.pending_settings.join(", ");
            texts.push(format!("needs a restart for {keys}"));
        }
        texts.extend_from_slice(&self.problems);
        texts
    }

    pub(super) fn add_problem(&mut self, text: impl Into<String>) {
        self.problems.push(text.into());
    }

    /// Returns the rules and keys that the member reports. It adds a problem if there is no such report, or the member is not ready.
    fn check_reports(&mut self, member: &MemberStatus) -> Option<Enforced> {
        if !member.reachable {
            let reason = member.error.as_deref().unwrap_or("no reason given");
            self.add_problem(format!("does not answer: {reason}"));
            return None;
        }
        let enforced = member.enforces.as_ref();
        if enforced.is_none() {
            self.add_problem("does not report its rules and keys: it is starting or stopping");
        } else if !member.ready {
            self.add_problem("runs, but cannot serve; `nsctl cluster health` says why");
        }
        enforced.cloned()
    }

    fn compare_role(&mut self, member: &MemberStatus, host: &Host, status: &ClusterStatus) {
        if host.is_learner {
            if member.voter {
                self.add_problem(
                    "is listed as a learner, but votes: remove it, and start it with an empty data directory",
                );
            }
        } else if !member.voter && status.members.iter().any(|it| withholds_votes(status, it)) {
            self.add_problem("has no vote while the founder runs with initial-cluster");
        } else if !member.voter && member.promotes_itself {
            self.add_problem(
                "has no vote yet: it gets one when it has caught up and every voter answers",
            );
        } else if !member.voter {
            self.add_problem("is listed as a voter, but has no vote: run `nsctl cluster promote`");
        }
    }

    fn compare_settings(&mut self, running: &Running, wanted: &Digests, withholds_votes: bool) {
        if running.started.is_none() {
            self.add_problem(format!(
                "was started without its {HEARTHD_TOML}: restart it with --config"
            ));
            return;
        }
        if running.on_disk.as_ref() != Some(wanted) {
            self.outdated_files.insert(HEARTHD_TOML.to_owned());
        }
        self.pending_settings = pending_settings(running, wanted, withholds_votes);
        for (key, origin) in &running.overridden {
            if wanted.contains_key(key) {
                self.add_problem(format!(
                    "{origin} overrides {key} in its {HEARTHD_TOML}: restart it without that"
                ));
            } else {
                self.warnings.push(format!(
                    "{origin} sets {key}, which its directory does not have"
                ));
            }
        }
    }
}

/// Returns the keys in which `wanted` differs from what a node has started with, apart from those that only a first start reads.
///
/// The list of founders counts too if the node `withholds_votes` because of it.
pub(super) fn pending_settings(
    running: &Running,
    wanted: &Digests,
    withholds_votes: bool,
) -> Vec<String> {
    let matters = |key: &str| !is_for_first_start(key) || withholds_votes && key == INITIAL_CLUSTER;
    let none = Digests::default();
    let started = running.started.as_ref().unwrap_or(&none);
    let keys: BTreeSet<&String> = started.keys().chain(wanted.keys()).collect();
    keys.into_iter()
        .filter(|key| started.get(*key) != wanted.get(*key) && matters(key))
        .cloned()
        .collect()
}

/// Returns true if a member has its HMAC key from its environment or command line, where no directory shows it.
pub(crate) fn has_external_hmac_key(member: &MemberStatus) -> bool {
    member
        .settings
        .as_ref()
        .is_some_and(|running| running.overridden.contains_key("key"))
}

/// Returns a problem if a member has no HMAC key while another has one, or if another key is at least as common as its own.
pub(crate) fn hmac_key_problem(status: &ClusterStatus, member: &MemberStatus) -> Option<String> {
    // The fingerprint is empty for a member without a key.
    let fingerprint_of = |member: &MemberStatus| member.enforces.as_ref()?.hmac_key.clone();
    let own = fingerprint_of(member)?;
    let all: Vec<String> = status.members.iter().filter_map(fingerprint_of).collect();
    let count = |key: &String| all.iter().filter(|other| *other == key).count();
    let mut other_keys = all.iter().filter(|key| !key.is_empty() && **key != own);
    let is_outlier = other_keys.any(|key| own.is_empty() || count(key) >= count(&own));
    let text = "does not have the HMAC key of the others: restart it with that key";
    is_outlier.then(|| text.to_owned())
}

fn enforces_rules(enforced: &Enforced, file: &Path) -> bool {
    read_access_rules(file).is_ok_and(|rules| rules.digest() == enforced.access)
}

fn enforces_keys(enforced: &Enforced, file: &Path, status: &ClusterStatus) -> bool {
    let content = read_bytes(file).unwrap_or_default();
    let secrets = Secrets::parse(&content, KEY_COUNT_MAX);
    secrets.is_ok_and(|secrets| has_keys(enforced, &secrets.listed, status))
}
