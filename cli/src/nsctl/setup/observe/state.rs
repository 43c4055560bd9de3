//! How a host differs from its rendered directory. This is all that the planner knows about it.

use std::fmt;

use hearth_settings::running::is_for_first_start;

use super::founder::INITIAL_CLUSTER;
use crate::nsctl::setup::render::host_dir::{Change, HostDir};
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::spec::files::{HEARTHD_TOML, KEEPALIVED_CONF};
use crate::nsctl::setup::spec::host::Host;

/// The observed state of one host. The default is a running node of which no difference is known.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostState {
    pub(crate) host: Host,
    /// True if it was taken out of `cluster.toml`, and is to leave the cluster.
    pub(crate) is_removed: bool,
    /// True if its keepalived is meant to move the floating address.
    pub(crate) wants_keepalived: bool,
    pub(crate) process: Process,
    /// The names of the files that it needs a copy of.
    pub(crate) outdated_files: Vec<String>,
    /// What its running process cannot take on without a restart.
    pub(crate) restart_reasons: Vec<RestartReason>,
    /// True if an interrupted run has not checked its last change, or if its service is not enabled.
    pub(crate) needs_recheck: bool,
    pub(crate) keepalived: Keepalived,
    pub(crate) membership: Membership,
    pub(crate) holds_floating_address: bool,
}

/// The state of a host's `hearthd`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Process {
    NotRunning,
    /// It runs, but has not found its cluster yet.
    Starting,
    #[default]
    Running,
}

/// The state of a host's keepalived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Keepalived {
    /// Its state is not known, or its file has more than Hearth's lines. It is left alone.
    #[default]
    Unmanaged,
    /// It runs no file of Hearth. `update` and `verify` also say this of an outdated file, because a person starts keepalived and
    /// reloads it with the same printed command.
    Off,
    /// It has a file of Hearth, but for another address; or it is enabled but not started, or started but not enabled.
    Misconfigured,
    /// It moves the right address, but with an earlier file.
    Outdated,
    Current,
}

/// How much the cluster depends on a node, from least to most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Membership {
    NotMember,
    /// It is a member that does not serve.
    NotReady,
    /// It serves, and the cluster works as well without it.
    #[default]
    Redundant,
    /// It serves, and must not stop now.
    Essential,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RestartReason {
    /// The node runs with another value of this key.
    Setting(String),
    /// Its `hearthd.toml` may have changed, and the node does not report which settings it runs with.
    UnknownSettings,
    /// It gets another `hearthd`, or still runs one that has been replaced.
    Program,
}

impl fmt::Display for RestartReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Setting(key) => key,
            Self::UnknownSettings => "its settings",
            Self::Program => "the program",
        })
    }
}

impl HostState {
    /// Returns the state of a host whose node runs with everything that its directory has.
    pub(super) fn up_to_date(dir: &HostDir) -> Self {
        Self {
            host: dir.host.clone(),
            wants_keepalived: dir.has_keepalived && !dir.host.is_learner,
            ..Self::default()
        }
    }

    /// Returns the state of a host that was taken out of `cluster.toml`, and whose node is still a running member.
    pub(super) fn removed(host: &Host) -> Self {
        Self {
            host: host.clone(),
            is_removed: true,
            ..Self::default()
        }
    }

    /// Returns the states that the hosts are in if each runs what its directory had before it was rendered.
    pub(crate) fn assumed(rendered: &RenderedCluster) -> Vec<Self> {
        let staying = rendered.dirs.iter().map(Self::before_changes);
        let removed = rendered.removed.iter().map(Self::removed);
        staying.chain(removed).collect()
    }

    fn before_changes(dir: &HostDir) -> Self {
        let mut state = Self::up_to_date(dir);
        if dir.is_new {
            state.process = Process::NotRunning;
            state.keepalived = Keepalived::Off;
            return state;
        }
        for change in &dir.changes {
            if let Change::File(name) = change {
                state.outdated_files.push((*name).to_owned());
            }
        }
        if dir.setting_changes().next().is_some() {
            state.outdated_files.push(HEARTHD_TOML.to_owned());
        }
        for change in dir.setting_changes() {
            // A sole founder lets no other node vote until it has been restarted.
            let old_list = change.old.as_ref().and_then(toml::Value::as_array);
            let was_sole_founder =
                change.key == INITIAL_CLUSTER && old_list.is_some_and(|list| list.len() == 1);
            if was_sole_founder || !is_for_first_start(&change.key) {
                let reason = RestartReason::Setting(change.key.clone());
                state.restart_reasons.push(reason);
            }
        }
        state.keepalived = keepalived_before_changes(dir);
        state
    }
}

fn keepalived_before_changes(dir: &HostDir) -> Keepalived {
    let mut settings = dir.setting_changes();
    let address = settings.find(|change| change.key == "floating-address");
    if address.is_some_and(|change| change.new.is_none()) {
        return Keepalived::Misconfigured;
    }
    let is_address_new = address.is_some_and(|change| change.old.is_none());
    if is_address_new || dir.changes.contains(&Change::File(KEEPALIVED_CONF)) {
        return Keepalived::Off;
    }
    Keepalived::Unmanaged
}
