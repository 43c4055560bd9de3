//! What changes for each host, and the planner's actions as steps for a person.

use std::path::Path;

use serde_json::{Value as Json, json};

use crate::nsctl::setup::execute::host_commands::{
    Target, WITHOUT_PACKAGE, cluster_command, nsctl, offer_apply, restart_services, word,
};
use crate::nsctl::setup::plan::actions as planner;
use crate::nsctl::setup::plan::actions::{Action, Observed, Role};
use crate::nsctl::setup::render::keepalived::KEEPALIVED;
use crate::nsctl::setup::spec::cluster_file::SETTINGS;
use crate::nsctl::setup::spec::host::{ADMIN, Node};

const TWO_WAYS: &str = "\
If the old voters can still reach each other, list them in cluster.toml again, and replace one host at a time. That loses nothing.
If they are gone, or all have lost their addresses, follow \"A majority is lost\" in docs/guides/lost-nodes.md.";

const LEFT_HOST: &str = "If its host still runs or returns, disable the services hearthd and keepalived there, where it has them.";

const WITHOUT_SERVICE: &str = "Stop the old hearthd just before you start the new one. If `cluster wait` fails, do not go on.";

/// A host, and what has just changed in its directory.
#[derive(Clone)]
pub(crate) struct Changed {
    pub(crate) target: Target,
    pub(crate) changes: Vec<String>,
    pub(crate) found: Observed,
}

/// For [`Rollout::pauses`].
pub(crate) const PAUSE_WARNING: &str =
    "with fewer than three voters, the service pauses during each restart";

/// All changes of one command.
#[derive(Default)]
pub(crate) struct Rollout {
    pub(crate) hosts: Vec<Changed>,
    /// The changes in the administrator's directory.
    pub(crate) admin: Vec<String>,
    pub(crate) removed: Vec<(Node, Observed)>,
    /// True if a machine that is no member has the floating address.
    pub(crate) is_address_taken: bool,
    pub(crate) warnings: Vec<String>,
}

/// A step for a person.
pub(crate) struct Step {
    text: &'static str,
    commands: Vec<String>,
    remark: Option<&'static str>,
}

impl Step {
    pub(crate) fn new(text: &'static str, commands: impl IntoIterator<Item = String>) -> Self {
        Self {
            text,
            commands: commands.into_iter().collect(),
            remark: None,
        }
    }

    pub(crate) fn with(self, remark: Option<&'static str>) -> Self {
        Self { remark, ..self }
    }

    /// Returns the step with which every change ends.
    pub(crate) fn verify(out: &Path) -> Self {
        Self::new(
            "Check that every node runs what its directory has:",
            [cluster_command("verify", out)],
        )
    }

    /// Returns the lines of those steps that have a command or a remark.
    pub(crate) fn lines(steps: impl IntoIterator<Item = Self>) -> Vec<String> {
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
    pub(crate) fn add(&mut self, target: Target, changes: Vec<String>, found: Observed) {
        self.hosts.push(Changed {
            target,
            changes,
            found,
        });
    }

    /// Returns all hosts, also those that have left.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        let staying = self.hosts.iter().map(|it| &it.target.node);
        staying.chain(self.removed.iter().map(|it| &it.0))
    }

    /// Returns the planner's actions, each with the index of its host in [`Self::nodes`].
    pub(crate) fn actions(&self) -> Vec<(Action, usize)> {
        let mut hosts = Vec::from_iter(self.hosts.iter().map(|it| (it.target.role(), &it.found)));
        hosts.extend(self.removed.iter().map(|it| (Role::Removed, &it.1)));
        planner::plan(&hosts, self.is_address_taken)
    }

    /// Returns the hosts that need an action, in their turn.
    pub(crate) fn turn(&self, action: Action) -> impl Iterator<Item = &Node> {
        let needed = self.actions().into_iter().filter(move |it| it.0 == action);
        needed.filter_map(|it| self.nodes().nth(it.1))
    }

    fn targets(&self, action: Action) -> impl Iterator<Item = &Target> {
        let needed = self.actions().into_iter().filter(move |it| it.0 == action);
        needed.filter_map(|it| Some(&self.hosts.get(it.1)?.target))
    }

    pub(crate) fn needs(&self, host: &Changed, action: Action) -> bool {
        self.turn(action).any(|it| *it == host.target.node)
    }

    /// Returns true if a restart leaves a cluster of so many voters without a majority.
    pub(crate) fn pauses(&self, voter_count: usize) -> bool {
        voter_count < 3 && self.turn(Action::Restart).any(|it| !it.is_learner)
    }

    /// Returns what puts a host's change into force: for JSON, and for people.
    fn applied_by(&self, host: &Changed) -> (&'static str, &'static str) {
        const SOON: &str = "changed; applies within seconds of the copy, or at once on SIGHUP";
        match &host.found.uncopied {
            _ if self.needs(host, Action::Start) => ("start", "new"),
            _ if self.needs(host, Action::Restart) => ("restart", "changed; needs a restart"),
            _ if !self.needs(host, Action::Copy) => ("nothing", "unchanged"),
            files if files == &[SETTINGS] => ("next-start", "changed for its next start"),
            files if files == &[KEEPALIVED] => ("reload", "changed; keepalived needs the file"),
            _ => ("reload", SOON),
        }
    }

    /// Returns the changes and the steps, which end with `last`.
    pub(crate) fn lines(&self, out: &Path, last: Step) -> Vec<String> {
        let mut lines = Vec::new();
        for host in &self.hosts {
            let (name, (_, how)) = (&host.target.node.name, self.applied_by(host));
            lines.push(format!("{name}: {how}"));
            lines.extend(host.changes.iter().map(|it| format!("  {it}")));
        }
        let left = |name| format!("{name}: not in cluster.toml; its directory is left as it is");
        lines.extend(self.removed.iter().map(|it| left(&it.0.name)));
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
    pub(crate) fn shortcut(&self, out: &Path) -> Vec<String> {
        let has_steps = self.steps(out).iter().any(|it| !it.commands.is_empty());
        match has_steps && !self.hosts.iter().any(|it| it.target.node.has_neighbours()) {
            true => offer_apply(out).into(),
            false => Vec::new(),
        }
    }

    pub(crate) fn steps(&self, out: &Path) -> Vec<Step> {
        let mut voters = self.hosts.iter().filter(|it| !it.target.node.is_learner);
        if !self.removed.is_empty() && voters.all(|it| self.needs(it, Action::Start)) {
            // The directories do not show whether the old cluster runs, nor who has its addresses now.
            let text =
                "No voter stays, so the new nodes have no cluster to join. Choose one of two ways:";
            return vec![Step::new(text, []).with(Some(TWO_WAYS))];
        }
        let lacks = |it: &&Changed| !it.found.uncopied.is_empty() || self.needs(it, Action::Start);
        let copied = self.hosts.iter().filter(lacks).map(|it| &it.target);
        let copied = copied.filter(|it| !it.node.is_local());
        let start = |it: &Target| match it.fits_package {
            true => it.start_service(),
            false => it.hearthd(out),
        };
        let remove = |it: &Node| nsctl(out, &format!("cluster remove {}", word(it.peer_addr())));
        let floating = self.targets(Action::StartKeepalived);
        let restarted = Vec::from_iter(self.targets(Action::Restart));
        let restarts = restarted
            .chunk_by(|one, next| one.fits_package && next.fits_package)
            .flat_map(|some| match some {
                [one] if !one.fits_package => one.restart_hearthd(out).to_vec(),
                _ => vec![restart_services(out, some)],
            });
        let stop =
            |it: &Node| format!("ssh -t {} sudo systemctl disable --now keepalived", it.host);
        let remark =
            |action| (self.targets(action).any(|it| it.fits_package)).then_some(WITHOUT_PACKAGE);
        vec![
            Step::new(
                "Copy the files to each host. This replaces edits that were made only there, and touches no data:",
                copied.clone().map(|it| it.copy(out)),
            ),
            Step::new(
                "With the Debian package, install them there:",
                copied.filter(|it| it.fits_package).map(Target::install),
            ),
            Step::new(
                "Start each new node. If it replaces a member at the same address, run `nsctl cluster remove` first:",
                self.targets(Action::Start).map(start),
            )
            .with(remark(Action::Start)),
            // Such a host is often dead, and a command for it would hang.
            Step::new(
                "Remove each node that has left, if it is still a member, and then delete its directory:",
                self.turn(Action::Remove).map(remove),
            )
            .with(self.turn(Action::Retire).next().map(|_| LEFT_HOST)),
            Step::new(
                "Give keepalived its new file, after `sudo apt install keepalived`. Firewalls must pass VRRP (IP protocol 112):",
                floating.map(Target::start_keepalived),
            ),
            Step::new("Restart one node at a time, and wait until it is back in the cluster:", restarts)
                .with(remark(Action::Restart).or(restarted.first().map(|_| WITHOUT_SERVICE))),
            Step::new(
                "Stop keepalived where the floating address no longer belongs:",
                self.turn(Action::StopKeepalived).map(stop),
            ),
        ]
    }

    pub(crate) fn json(&self, out: &Path) -> Json {
        let host = |it: &Changed| {
            let (node, directory) = (&it.target.node, out.join(&it.target.node.name));
            json!({"host": node.host, "directory": directory.to_string_lossy(), "changes": it.changes, "applied_by": self.applied_by(it).0})
        };
        json!({
            "nodes": self.hosts.iter().map(host).collect::<Json>(),
            "admin": self.admin,
            "removed": self.turn(Action::Remove).map(Node::peer_addr).collect::<Json>(),
            "warnings": self.warnings,
        })
    }
}
