//! Compares all members of a running cluster with the cluster's directory, for `cluster verify`.

use std::path::Path;

use hearth_cli::{ClusterStatus, MemberStatus};

use super::comparison::{Comparison, has_external_hmac_key, hmac_key_problem};
use super::state::{HostState, Keepalived, Process, RestartReason};
use super::views::take_member_on;
use crate::nsctl::members::label;
use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::render::keepalived::digest::digest_in;
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::files::{KEEPALIVED_CONF, read_bytes};

/// How the running cluster differs from its directory.
#[derive(Default)]
pub(crate) struct MemberComparison {
    /// One entry for each host, and for each member that has no directory.
    pub(crate) problems: Vec<Problems>,
    pub(crate) warnings: Vec<String>,
    /// True if a difference may go away by itself: a node may not have noticed a copied file yet, or may be starting.
    pub(crate) may_be_transient: bool,
    /// The directories of the hosts that stay.
    pub(crate) dirs: Vec<HostDir>,
    /// The states of those hosts, and of the removed ones that are still members.
    pub(crate) states: Vec<HostState>,
}

/// What is wrong with one host or member. Without `texts`, it is up to date.
pub(crate) struct Problems {
    pub(crate) name: String,
    pub(crate) texts: Vec<String>,
}

impl MemberComparison {
    /// Compares the members in `status`. If another machine has the floating address, keepalived is rightly off, and is not compared.
    pub(crate) fn new(
        cluster: &ClusterDir,
        status: &ClusterStatus,
        is_address_taken: bool,
    ) -> Self {
        let root = &cluster.root;
        let mut result = Self::default();
        // An HMAC key that all directories have is compared like any other setting. Otherwise, compare the members with each other.
        let compares_hmac_keys =
            cluster.hosts.differ_in_hmac_key() || status.members.iter().any(has_external_hmac_key);
        let mut unmatched: Vec<&MemberStatus> = status.members.iter().collect();

        for (host, settings) in cluster.hosts.with_settings() {
            let dir = HostDir::existing(root, host, settings, Vec::new());
            let mut state = HostState::up_to_date(&dir);
            let mut comparison = Comparison::default();
            if let Some(member) = take_member_on(&mut unmatched, host) {
                comparison = Comparison::with_directory(root, host, settings, member, status);
                // A node that has not been restarted for a new floating address still reports on the old one.
                if !is_address_taken
                    && !comparison.is_pending("floating-address")
                    && let Some(problem) = keepalived_problem(member, &root.join(&host.name))
                {
                    comparison.add_problem(problem);
                    state.keepalived = Keepalived::Off;
                }
                if compares_hmac_keys {
                    comparison.problems.extend(hmac_key_problem(status, member));
                }
            } else {
                comparison.add_problem(
                    "is not a member: it does not run, or its log says why it cannot join",
                );
                state.process = Process::NotRunning;
            }
            state.outdated_files = comparison.outdated_files.iter().cloned().collect();
            let pending = comparison.pending_settings.iter().cloned();
            state.restart_reasons = pending.map(RestartReason::Setting).collect();
            result.add(&host.name, &comparison);
            result.dirs.push(dir);
            result.states.push(state);
        }

        for host in &cluster.hosts.removed {
            if take_member_on(&mut unmatched, host).is_some() {
                result.problems.push(Problems {
                    name: host.name.clone(),
                    texts: vec!["is not in cluster.toml, but still a member".to_owned()],
                });
                result.states.push(HostState::removed(host));
            }
        }

        for member in unmatched {
            let comparison = compare_unlisted(root, member, status);
            result.add(&label(member), &comparison);
        }
        result
    }

    fn add(&mut self, name: &str, comparison: &Comparison) {
        self.may_be_transient |=
            !comparison.outdated_files.is_empty() || !comparison.problems.is_empty();
        for warning in &comparison.warnings {
            self.warnings.push(format!("{name}: {warning}"));
        }
        self.problems.push(Problems {
            name: name.to_owned(),
            texts: comparison.differences(),
        });
    }
}

/// Compares a member that has no directory, such as a learner that was started by hand.
fn compare_unlisted(root: &Path, member: &MemberStatus, status: &ClusterStatus) -> Comparison {
    let mut comparison = Comparison::with_admin(root, member, status);
    comparison.problems.extend(hmac_key_problem(status, member));
    if member.voter {
        comparison.add_problem(
            "votes, but is not in cluster.toml: list it there, or run `nsctl cluster remove`",
        );
    } else if comparison.problems.is_empty() {
        let warning = "it has no directory, so only its rules and keys were compared";
        comparison.warnings.push(warning.to_owned());
    }
    comparison
}

/// Returns a problem if keepalived does not check a voter, or checks it with another file than the one in `dir`.
fn keepalived_problem(member: &MemberStatus, dir: &Path) -> Option<&'static str> {
    let floating = member.floating.as_ref()?;
    if !floating.checked {
        return Some("keepalived does not check it, so the floating address cannot move there");
    }
    let content = read_bytes(&dir.join(KEEPALIVED_CONF)).ok()?;
    let text = String::from_utf8_lossy(&content);
    if floating.file == digest_in(&text).unwrap_or_default() {
        return None;
    }
    Some("keepalived does not run the keepalived.conf of its directory")
}
