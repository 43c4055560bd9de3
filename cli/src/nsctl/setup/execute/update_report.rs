//! The output of `cluster update` and `rotate-key`: what has changed in each directory, and the steps that put it into force.

use serde_json::{Value as Json, json};

use super::manual_steps::{ManualStep, ManualSteps};
use crate::nsctl::setup::observe::state::HostState;
use crate::nsctl::setup::plan::actions::{Action, Actions};
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::spec::files::{ADMIN, HEARTHD_TOML, KEEPALIVED_CONF};
use crate::nsctl::setup::spec::host::Host;

/// A rendered cluster, with the plan that follows if each host runs what its directory had before.
pub(crate) struct UpdateReport<'a> {
    rendered: &'a RenderedCluster,
    actions: Actions,
}

/// What puts the change of one host's directory into force.
#[derive(Clone, Copy)]
enum AppliedBy {
    Nothing,
    Start,
    Restart,
    /// Only settings that a first start reads have changed.
    NextStart,
    KeepalivedReload,
    NodeReload,
}

impl AppliedBy {
    const fn json_name(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Start => "start",
            Self::Restart => "restart",
            Self::NextStart => "next-start",
            Self::KeepalivedReload | Self::NodeReload => "reload",
        }
    }

    const fn description(self) -> &'static str {
        match self {
            Self::Nothing => "unchanged",
            Self::Start => "new",
            Self::Restart => "changed; needs a restart",
            Self::NextStart => "changed for its next start",
            Self::KeepalivedReload => "changed; keepalived needs the file",
            Self::NodeReload => "changed; applies within seconds of the copy, or at once on SIGHUP",
        }
    }
}

impl<'a> UpdateReport<'a> {
    pub(crate) fn new(rendered: &'a RenderedCluster) -> Self {
        // Without a look at the network, the floating address counts as free.
        let is_address_taken = false;
        let actions = Actions::new(HostState::assumed(rendered), is_address_taken);
        Self { rendered, actions }
    }

    pub(crate) fn steps(&self) -> ManualSteps {
        ManualSteps::new(&self.rendered.root, &self.rendered.dirs, &self.actions)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.rendered.warnings.clone();
        warnings.extend(self.actions.pause_warning(self.rendered.voter_count()));
        warnings.extend_from_slice(&self.rendered.result_warnings);
        warnings
    }

    /// Returns the text for a person. Its steps end with `last_step`.
    pub(crate) fn lines(&self, last_step: ManualStep) -> Vec<String> {
        let mut lines = Vec::new();
        for dir in &self.rendered.dirs {
            let description = self.applied_by(&dir.host).description();
            lines.push(format!("{}: {description}", dir.host.name));
            lines.extend(dir.changes.iter().map(|change| format!("  {change}")));
        }
        for host in &self.rendered.removed {
            lines.push(format!(
                "{}: not in cluster.toml; its directory is left as it is",
                host.name
            ));
        }
        if !self.rendered.admin_changes.is_empty() {
            lines.push(format!("{ADMIN}: changed"));
        }
        for change in &self.rendered.admin_changes {
            lines.push(format!("  {change}"));
        }
        for warning in self.warnings() {
            lines.push(format!("warning: {warning}"));
        }
        let mut steps = self.steps();
        steps.steps.push(last_step);
        lines.extend(steps.lines());
        lines
    }

    pub(crate) fn json(&self) -> Json {
        let mut nodes = Vec::new();
        for dir in &self.rendered.dirs {
            let changes: Vec<String> = dir.changes.iter().map(ToString::to_string).collect();
            nodes.push(json!({
                "host": dir.host.hostname,
                "directory": self.rendered.root.join(&dir.host.name).to_string_lossy(),
                "changes": changes,
                "applied_by": self.applied_by(&dir.host).json_name(),
            }));
        }
        let admin_changes = self.rendered.admin_changes.iter().map(ToString::to_string);
        let removed = self.actions.hosts_with(Action::Remove).map(Host::peer_addr);
        json!({
            "nodes": nodes,
            "admin": admin_changes.collect::<Json>(),
            "removed": removed.collect::<Json>(),
            "warnings": self.warnings(),
        })
    }

    fn applied_by(&self, host: &Host) -> AppliedBy {
        let files = self.actions.outdated_files(host);
        if self.actions.needs(host, Action::Start) {
            AppliedBy::Start
        } else if self.actions.restarts(host) {
            AppliedBy::Restart
        } else if !self.actions.needs(host, Action::Copy) {
            AppliedBy::Nothing
        } else if files == [HEARTHD_TOML] {
            AppliedBy::NextStart
        } else if files == [KEEPALIVED_CONF] {
            AppliedBy::KeepalivedReload
        } else {
            AppliedBy::NodeReload
        }
    }
}
