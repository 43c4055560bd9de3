//! What changes for each host, and the steps that put it into force in an order that keeps clients served.

use std::path::Path;

use serde::Serialize;
use serde_json::{Value as Json, json};

use super::node::{ADMIN, Node};
use super::plan::SETTINGS;
use super::target::{Target, WITHOUT_PACKAGE, cluster_command, nsctl, restart_services, word};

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

    /// Returns the lines of those steps that have a command.
    pub(super) fn lines(steps: impl IntoIterator<Item = Self>) -> Vec<String> {
        let mut lines = Vec::new();
        for (number, step) in (1..).zip(steps.into_iter().filter(|it| !it.commands.is_empty())) {
            lines.extend([String::new(), format!("{number}. {}", step.text)]);
            lines.extend(step.commands.iter().map(|it| format!("     {it}")));
            lines.extend(step.remark.map(|it| format!("   {it}")));
        }
        lines
    }
}

impl Rollout {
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
        lines.extend(Step::lines(self.steps(out).into_iter().chain([last])));
        lines
    }

    pub(super) fn steps(&self, out: &Path) -> Vec<Step> {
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
            Step::new(
                "Give keepalived its new file, after `sudo apt install keepalived`. Firewalls must pass VRRP (IP protocol 112):",
                floating.map(Target::start_keepalived),
            ),
        ];
        let remove =
            |node: &Node| nsctl(out, &format!("cluster remove {}", word(node.peer_addr())));
        let mut voters = self.hosts.iter().filter(|it| !it.target.node.is_learner);
        let has_no_cluster =
            !self.removed.is_empty() && voters.clone().all(|it| it.applied == Applied::Start);
        match voters.next().filter(|_| has_no_cluster) {
            Some(first) => steps.extend([
                Step {
                    remark: Some(
                        "Writes that this node has missed are lost: docs/recovery.md says how to choose it, and how to restore a snapshot instead.",
                    ),
                    ..Step::new(
                        "No voter stays, so the new nodes have no cluster to join. Stop all nodes, move the data directory of one to where \
                         this host's settings name it, and make a new cluster of it. Empty the data directories of all others:",
                        [recover(out, &first.target)],
                    )
                },
                self.start(out, "Start that node, and then the others:"),
            ]),
            None => steps.extend([
                self.start(out, "Start each new node. If it replaces a member at the same address, run `nsctl cluster remove` first:"),
                Step::new(
                    "Remove each node that has left, if it is still a member, and then delete its directory:",
                    self.removed.iter().map(remove),
                ),
            ]),
        }
        let stop =
            |it: &Node| format!("ssh -t {} sudo systemctl disable --now keepalived", it.host);
        // After a renumbering, the old addresses may be those of other machines.
        let left = self.no_longer_floating.iter().filter(|_| !has_no_cluster);
        steps.extend([
            self.restart(out),
            Step::new(
                "Stop keepalived where the floating address no longer belongs:",
                left.map(stop),
            ),
        ]);
        steps
    }

    fn targets(&self, applied: Applied) -> impl Iterator<Item = &Target> {
        self.hosts
            .iter()
            .filter(move |it| it.applied == applied)
            .map(|it| &it.target)
    }

    fn start(&self, out: &Path, text: &'static str) -> Step {
        let start = |it: &Target| match it.fits_package {
            true => it.start_service(),
            false => it.hearthd(out, ""),
        };
        Step {
            remark: self
                .targets(Applied::Start)
                .any(|it| it.fits_package)
                .then_some(WITHOUT_PACKAGE),
            ..Step::new(text, self.targets(Applied::Start).map(start))
        }
    }

    fn restart(&self, out: &Path) -> Step {
        let mut targets = Vec::from_iter(self.targets(Applied::Restart));
        // A mistake in the settings shows first where no majority depends on it.
        targets.sort_by_key(|it| !it.node.is_learner);
        let commands = targets
            .chunk_by(|one, next| one.fits_package && next.fits_package)
            .map(|some| match some {
                [one] if !one.fits_package => one.hearthd(out, ""),
                _ => restart_services(some),
            });
        Step {
            remark: targets
                .iter()
                .any(|it| it.fits_package)
                .then_some(WITHOUT_PACKAGE),
            ..Step::new(
                "Restart one node at a time, and wait until it serves again:",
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

/// Returns the command that makes a new cluster of a node's data. It asks before it changes anything.
fn recover(out: &Path, target: &Target) -> String {
    const RECOVER: &str = "recover --force-new-cluster ";
    match target.fits_package {
        true => target.on_host(&format!(
            "sudo hearthd {RECOVER}--config /etc/hearth/{SETTINGS}"
        )),
        false => target.hearthd(out, RECOVER),
    }
}
