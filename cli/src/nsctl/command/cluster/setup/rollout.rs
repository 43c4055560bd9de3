//! What changes for each host, and the steps that put it into force in an order that keeps clients served.
//!
//! `update` finds the changes in the directories, `verify` in the nodes, and `apply` on the hosts. The printed steps and the
//! playbook then have one order: copy, start the new nodes, remove members, start keepalived, and restart in turn.
//! keepalived comes before the restarts, because a restarted node tells programs the floating address at once.

use std::path::Path;

use serde::Serialize;
use serde_json::{Value as Json, json};

use super::keepalived::KEEPALIVED;
use super::node::{ADMIN, Node};
use super::target::{
    Target, WITHOUT_PACKAGE, cluster_command, nsctl, offer_apply, restart_services, word,
};

const TWO_WAYS: &str = "\
If the old voters can still reach each other, list them in cluster.toml again, and replace one host at a time. That loses nothing.
If they are gone, or all have lost their addresses, follow \"A majority is lost\" in docs/guides/lost-nodes.md.";

const LEFT_HOST: &str = "If its host still runs or returns, disable the services hearthd and keepalived there, where it has them.";

const WITHOUT_SERVICE: &str = "Stop the old hearthd just before you start the new one. If `cluster wait` fails, do not go on.";

/// What puts a change into force, the least disruptive first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Applied {
    #[default]
    Nothing,
    /// The change matters only to a later start.
    NextStart,
    Reload,
    Restart,
    /// The node is new.
    Start,
}

/// The changes in one host's directory.
pub(super) struct Changed {
    pub(super) target: Target,
    pub(super) changes: Vec<String>,
    pub(super) applied: Applied,
    /// True if the host has the files already.
    pub(super) is_copied: bool,
}

/// For [`Rollout::pauses`].
pub(super) const PAUSE_WARNING: &str =
    "with fewer than three voters, the service pauses during each restart";

/// All changes of one command.
#[derive(Default)]
pub(super) struct Rollout {
    pub(super) hosts: Vec<Changed>,
    /// The changes in the administrator's directory.
    pub(super) admin: Vec<String>,
    pub(super) removed: Vec<Node>,
    /// The hosts with a new `keepalived.conf`.
    pub(super) floating: Vec<Node>,
    /// The hosts to which the floating address must no longer move.
    pub(super) no_longer_floating: Vec<Node>,
    pub(super) warnings: Vec<String>,
}

/// A step for a person.
pub(super) struct Step {
    text: &'static str,
    commands: Vec<String>,
    remark: Option<&'static str>,
}

impl Step {
    pub(super) fn new(text: &'static str, commands: impl IntoIterator<Item = String>) -> Self {
        Self {
            text,
            commands: commands.into_iter().collect(),
            remark: None,
        }
    }

    /// Returns the step with which every change ends.
    pub(super) fn verify(out: &Path) -> Self {
        Self::new(
            "Check that every node runs what its directory has:",
            [cluster_command("verify", out)],
        )
    }

    /// Returns the lines of those steps that have a command or a remark.
    pub(super) fn lines(steps: impl IntoIterator<Item = Self>) -> Vec<String> {
        let mut lines = Vec::new();
        let is_needed = |it: &Self| !it.commands.is_empty() || it.remark.is_some();
        for (number, step) in (1..).zip(steps.into_iter().filter(is_needed)) {
            lines.extend([String::new(), format!("{number}. {}", step.text)]);
            lines.extend(step.commands.iter().map(|it| format!("     {it}")));
            let remark = step.remark.unwrap_or_default();
            lines.extend(remark.lines().map(|it| format!("   {it}")));
        }
        lines
    }
}

impl Rollout {
    /// Returns true if a restart leaves a cluster of so many voters without a majority.
    pub(super) fn pauses(&self, voter_count: usize) -> bool {
        voter_count < 3 && self.targets(Applied::Restart).any(|it| !it.node.is_learner)
    }

    /// Returns the changes and the steps, which end with `last`.
    pub(super) fn lines(&self, out: &Path, last: Step) -> Vec<String> {
        let mut lines = Vec::new();
        for Changed {
            target,
            changes,
            applied,
            ..
        } in &self.hosts
        {
            let how = match applied {
                Applied::Nothing => "unchanged",
                Applied::NextStart => "changed for its next start",
                Applied::Reload if changes == &[KEEPALIVED] => "changed; keepalived needs the file",
                Applied::Reload => {
                    "changed; applies within seconds of the copy, or at once on SIGHUP"
                }
                Applied::Restart => "changed; needs a restart",
                Applied::Start => "new",
            };
            lines.push(format!("{}: {how}", target.node.name));
            lines.extend(changes.iter().map(|it| format!("  {it}")));
        }
        lines.extend(self.removed.iter().map(|it| {
            format!(
                "{}: not in cluster.toml; its directory is left as it is",
                it.name
            )
        }));
        if !self.admin.is_empty() {
            lines.push(format!("{ADMIN}: changed"));
            lines.extend(self.admin.iter().map(|it| format!("  {it}")));
        }
        lines.extend(self.warnings.iter().map(|it| format!("warning: {it}")));
        lines.extend(self.shortcut(out));
        lines.extend(Step::lines(self.steps(out).into_iter().chain([last])));
        lines
    }

    /// Returns the lines that offer `cluster apply` in place of the steps, if it could make them.
    pub(super) fn shortcut(&self, out: &Path) -> Vec<String> {
        let has_steps = self.steps(out).iter().any(|it| !it.commands.is_empty());
        match has_steps && !self.hosts.iter().any(|it| it.target.node.has_neighbours()) {
            true => offer_apply(out).into(),
            false => Vec::new(),
        }
    }

    pub(super) fn steps(&self, out: &Path) -> Vec<Step> {
        let mut voters = self.hosts.iter().filter(|it| !it.target.node.is_learner);
        if !self.removed.is_empty() && voters.all(|it| it.applied == Applied::Start) {
            // The directories do not show whether the old cluster runs, nor who has its addresses now.
            return vec![Step {
                remark: Some(TWO_WAYS),
                ..Step::new(
                    "No voter stays, so the new nodes have no cluster to join. Choose one of two ways:",
                    [],
                )
            }];
        }
        let changed = self
            .hosts
            .iter()
            .filter(|it| it.applied != Applied::Nothing && !it.is_copied);
        let copied = changed
            .map(|it| &it.target)
            .filter(|it| !it.node.is_local());
        let floating = self
            .hosts
            .iter()
            .map(|it| &it.target)
            .filter(|it| self.floating.contains(&it.node));
        let mut steps = vec![
            Step::new(
                "Copy the files to each host. This replaces edits that were made only there, and touches no data:",
                copied.clone().map(|it| it.copy(out)),
            ),
            Step::new(
                "With the Debian package, install them there:",
                copied.filter(|it| it.fits_package).map(Target::install),
            ),
        ];
        let remove =
            |node: &Node| nsctl(out, &format!("cluster remove {}", word(node.peer_addr())));
        steps.extend([
            self.start(out),
            Step {
                // Such a host is often dead, and a command for it would hang.
                remark: (!self.removed.is_empty()).then_some(LEFT_HOST),
                ..Step::new(
                    "Remove each node that has left, if it is still a member, and then delete its directory:",
                    self.removed.iter().map(remove),
                )
            },
        ]);
        let stop =
            |it: &Node| format!("ssh -t {} sudo systemctl disable --now keepalived", it.host);
        steps.extend([
            Step::new(
                "Give keepalived its new file, after `sudo apt install keepalived`. Firewalls must pass VRRP (IP protocol 112):",
                floating.map(Target::start_keepalived),
            ),
            self.restart(out),
            Step::new(
                "Stop keepalived where the floating address no longer belongs:",
                self.no_longer_floating.iter().map(stop),
            ),
        ]);
        steps
    }

    /// Returns the hosts on which this puts the change into force, in their turn.
    pub(super) fn targets(&self, applied: Applied) -> impl Iterator<Item = &Target> {
        let hosts = self.hosts.iter().filter(|it| it.applied == applied);
        let mut targets = Vec::from_iter(hosts.map(|it| &it.target));
        // A mistake shows first where no majority depends on it.
        targets.sort_by_key(|it| applied == Applied::Start || !it.node.is_learner);
        targets.into_iter()
    }

    fn start(&self, out: &Path) -> Step {
        let start = |it: &Target| match it.fits_package {
            true => it.start_service(),
            false => it.hearthd(out),
        };
        Step {
            remark: self
                .targets(Applied::Start)
                .any(|it| it.fits_package)
                .then_some(WITHOUT_PACKAGE),
            ..Step::new(
                "Start each new node. If it replaces a member at the same address, run `nsctl cluster remove` first:",
                self.targets(Applied::Start).map(start),
            )
        }
    }

    fn restart(&self, out: &Path) -> Step {
        let targets = Vec::from_iter(self.targets(Applied::Restart));
        let commands = targets
            .chunk_by(|one, next| one.fits_package && next.fits_package)
            .flat_map(|some| match some {
                [one] if !one.fits_package => one.restart_hearthd(out).to_vec(),
                _ => vec![restart_services(out, some)],
            });
        Step {
            remark: match targets.iter().any(|it| it.fits_package) {
                true => Some(WITHOUT_PACKAGE),
                false => targets.first().map(|_| WITHOUT_SERVICE),
            },
            ..Step::new(
                "Restart one node at a time, and wait until it is back in the cluster:",
                commands,
            )
        }
    }

    pub(super) fn json(&self, out: &Path) -> Json {
        let host = |it: &Changed| {
            let (node, directory) = (&it.target.node, out.join(&it.target.node.name));
            json!({"host": node.host, "directory": directory.to_string_lossy(), "changes": it.changes, "applied_by": it.applied})
        };
        json!({
            "nodes": self.hosts.iter().map(host).collect::<Json>(),
            "admin": self.admin,
            "removed": self.removed.iter().map(Node::peer_addr).collect::<Json>(),
            "warnings": self.warnings,
        })
    }
}
