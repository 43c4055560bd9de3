//! The output of `cluster update` and `rotate-key`: what changed for each host, and an order that keeps clients served.

use std::path::Path;

use serde::Serialize;
use serde_json::{Value as Json, json};

use super::contents::NSCTL;
use super::keepalived;
use super::node::{ADMIN, Node};
use super::plan::{Plan, SETTINGS};
use super::steps::{copy_command, path_word, word};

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
    pub(super) node: Node,
    pub(super) changes: Vec<String>,
    pub(super) applied: Applied,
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

impl Rollout {
    /// Returns the changes and the steps. `last` is the final step and its command.
    pub(super) fn lines(&self, out: &Path, plan: &Plan, last: (&str, String)) -> Vec<String> {
        let mut lines = Vec::new();
        for Changed {
            node,
            changes,
            applied,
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
            lines.push(format!("{}: {how}", node.name));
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
        let mut steps = self.steps(out, plan);
        steps.retain(|(_, commands)| !commands.is_empty());
        steps.push((last.0, vec![last.1]));
        for (number, (text, commands)) in (1..).zip(steps) {
            lines.extend([String::new(), format!("{number}. {text}")]);
            lines.extend(commands.iter().map(|it| format!("     {it}")));
        }
        lines
    }

    fn steps(&self, out: &Path, plan: &Plan) -> Vec<(&str, Vec<String>)> {
        let copied = self
            .hosts
            .iter()
            .filter(|it| it.applied != Applied::Nothing && !it.node.is_local());
        let copied = copied.map(|it| &it.node);
        let packaged = copied.clone().filter(|it| plan.fits_package(it));
        let starts = |applied| {
            let mut nodes: Vec<_> = self
                .hosts
                .iter()
                .filter(|it| it.applied == applied)
                .map(|it| &it.node)
                .collect();
            // A mistake in the settings shows first where no majority depends on it.
            nodes.sort_by_key(|it| !it.is_learner);
            let start = |node: &Node| match (plan.fits_package(node), node.is_local()) {
                (true, _) => format!("sudo systemctl restart hearthd  # on {}", node.host),
                (_, true) => format!(
                    "hearthd --config {}",
                    path_word(&out.join(&node.name).join(SETTINGS))
                ),
                _ => format!("hearthd --config {}/{SETTINGS}", node.name),
            };
            nodes.into_iter().map(start).collect()
        };
        let remove =
            |node: &Node| nsctl(out, &format!("cluster remove {}", word(node.peer_addr())));
        vec![
            (
                "Copy each changed directory to its host. This overwrites edits that were made only there:",
                copied.map(|it| copy_command(out, it)).collect(),
            ),
            (
                "With the Debian package, install it there:",
                packaged
                    .map(|it| format!("sudo install -m 600 -o hearth {}/* /etc/hearth/", it.name))
                    .collect(),
            ),
            (
                "Give keepalived its new file, after `sudo apt install keepalived`. Firewalls must pass VRRP (IP protocol 112):",
                self.floating
                    .iter()
                    .flat_map(keepalived::install_commands)
                    .collect(),
            ),
            (
                "Start each new node. If it replaces a member at the same address, run `nsctl cluster remove` first:",
                starts(Applied::Start),
            ),
            (
                "Remove each node that has left, if it is still a member, and then delete its directory:",
                self.removed.iter().map(remove).collect(),
            ),
            (
                "Restart one node at a time, and wait until it prints its URI:",
                starts(Applied::Restart),
            ),
            (
                "Stop keepalived where the floating address no longer belongs:",
                self.no_longer_floating
                    .iter()
                    .map(|it| format!("sudo systemctl disable --now keepalived  # on {}", it.host))
                    .collect(),
            ),
        ]
    }

    pub(super) fn json(&self, out: &Path) -> Json {
        let host = |it: &Changed| {
            let directory = out.join(&it.node.name);
            json!({"host": it.node.host, "directory": directory.to_string_lossy(), "changes": it.changes, "applied_by": it.applied})
        };
        json!({
            "nodes": self.hosts.iter().map(host).collect::<Json>(),
            "admin": self.admin,
            "removed": self.removed.iter().map(Node::peer_addr).collect::<Json>(),
            "warnings": self.warnings,
        })
    }
}

/// Returns a command for the cluster in `out`.
pub(super) fn nsctl(out: &Path, words: &str) -> String {
    format!(
        "nsctl --config {} {words}",
        path_word(&out.join(ADMIN).join(NSCTL))
    )
}
