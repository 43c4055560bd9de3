//! The planner: decides which actions each host needs, and in which order. It is a pure function of the hosts' states.

use crate::nsctl::setup::observe::state::{HostState, Keepalived, Membership, Process};
use crate::nsctl::setup::spec::host::Host;

/// Something that is done for one host. A plan runs the actions in the order in which they are declared here.
///
/// `Start`, `Repair` and `Restart` include the copying of the host's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    /// Copies files that the running node takes on without a restart.
    Copy,
    /// Starts a node that does not serve. All such nodes start at once, because they may need each other to form a majority.
    Start,
    /// Waits for a node that has already been started with the right files.
    AwaitStart,
    /// Restarts a broken node ahead of `Remove`, because the majority may need it once the removed voter is gone.
    Repair,
    /// Removes a node from the cluster's members.
    Remove,
    /// Stops and disables the service of a node that has been removed.
    DisableService,
    /// Starts keepalived, or reloads it. This precedes `Restart`, because a restarted node announces the floating address at once.
    StartKeepalived,
    /// Restarts one node at a time, each only when `cluster wait --may-stop` agrees.
    Restart,
    /// Reloads keepalived directly after its node's start or restart, because the new file checks the node's new ports.
    ReloadKeepalived,
    StopKeepalived,
}

/// One action for one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) action: Action,
    /// The index of the host in [`Actions::states`].
    pub(super) host_index: usize,
}

/// The actions that bring all hosts in line with their directories.
pub(crate) struct Actions {
    states: Vec<HostState>,
    pub(super) steps: Vec<Step>,
}

impl Actions {
    /// Makes the plan. While `is_address_taken` by a machine outside the cluster, it starts no keepalived.
    pub(crate) fn new(states: Vec<HostState>, is_address_taken: bool) -> Self {
        let removes_member = states.iter().any(needs_removal);
        let mut steps = Vec::new();
        for (host_index, state) in states.iter().enumerate() {
            let for_node = node_action(state, removes_member);
            let for_keepalived = keepalived_action(state, for_node, is_address_taken);
            let removal = needs_removal(state).then_some(Action::Remove);
            for action in [for_node, for_keepalived, removal].into_iter().flatten() {
                steps.push(Step { action, host_index });
            }
        }
        steps.sort_by_key(|step| {
            // Nodes that start at once keep the order of `cluster.toml`.
            let is_one_at_a_time = step.action != Action::Start;
            let risk = is_one_at_a_time.then(|| Risk::of(&states[step.host_index]));
            (step.action, risk)
        });
        Self { states, steps }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the states from which the plan was made.
    pub(crate) fn states(&self) -> &[HostState] {
        &self.states
    }

    /// Returns the names of the files that `host` needs a copy of.
    pub(crate) fn outdated_files(&self, host: &Host) -> &[String] {
        let mut states = self.states.iter();
        match states.find(|state| state.host.name == host.name) {
            Some(state) => &state.outdated_files,
            None => &[],
        }
    }

    /// Returns the hosts that need `action`, in the order in which they get it.
    pub(crate) fn hosts_with(&self, action: Action) -> impl Iterator<Item = &Host> {
        self.steps
            .iter()
            .filter(move |step| step.action == action)
            .map(|step| &self.states[step.host_index].host)
    }

    /// Returns true if any host needs `action`.
    pub(crate) fn has(&self, action: Action) -> bool {
        self.hosts_with(action).next().is_some()
    }

    /// Returns true if `host` needs `action`.
    pub(crate) fn needs(&self, host: &Host, action: Action) -> bool {
        self.hosts_with(action).any(|other| other.name == host.name)
    }

    /// Returns true if `host` needs any action.
    pub(crate) fn touches(&self, host: &Host) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| self.states[step.host_index].host.name == host.name)
    }

    /// Returns the hosts whose running nodes are restarted, in their order.
    fn restarted_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts_with(Action::Repair)
            .chain(self.hosts_with(Action::Restart))
    }

    /// Returns true if the running node of `host` is restarted.
    pub(crate) fn restarts(&self, host: &Host) -> bool {
        self.restarted_hosts().any(|other| other.name == host.name)
    }

    /// Returns true if `host` gets a new process of `hearthd`, whether or not it has one now.
    pub(crate) fn starts_or_restarts(&self, host: &Host) -> bool {
        self.needs(host, Action::Start) || self.restarts(host)
    }

    /// Returns true if the keepalived of `host` gets its `keepalived.conf`.
    pub(crate) fn gives_keepalived_conf(&self, host: &Host) -> bool {
        self.needs(host, Action::StartKeepalived) || self.needs(host, Action::ReloadKeepalived)
    }

    pub(crate) fn restarts_a_voter(&self) -> bool {
        self.restarted_hosts().any(|host| !host.is_learner)
    }

    /// Returns a warning if a restart leaves a cluster of `voter_count` voters without a majority.
    pub(crate) fn pause_warning(&self, voter_count: usize) -> Option<String> {
        let text = "with fewer than three voters, the service pauses during each restart";
        (voter_count < 3 && self.restarts_a_voter()).then(|| text.to_owned())
    }
}

/// What is at stake if a change breaks a node. Hosts get an action from the lowest risk to the highest, comparing the fields in order.
///
/// A mistake then shows first where no majority depends on it, and the floating address moves only once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Risk {
    is_voter: bool,
    membership: Membership,
    holds_floating_address: bool,
}

impl Risk {
    const fn of(state: &HostState) -> Self {
        Self {
            // The directory of a removed host may not show that it has been promoted, so count it as a voter.
            is_voter: state.is_removed || !state.host.is_learner,
            membership: state.membership,
            holds_floating_address: state.holds_floating_address,
        }
    }
}

fn needs_removal(state: &HostState) -> bool {
    state.is_removed && state.membership != Membership::NotMember
}

/// Returns what a host's `hearthd` needs. `removes_member` is true if the plan removes any member.
fn node_action(state: &HostState, removes_member: bool) -> Option<Action> {
    if state.is_removed {
        return (state.process != Process::NotRunning).then_some(Action::DisableService);
    }
    let needs_copy = !state.outdated_files.is_empty();
    let needs_restart = !state.restart_reasons.is_empty();
    let is_broken = state.membership == Membership::NotReady;
    match state.process {
        Process::NotRunning => Some(Action::Start),
        Process::Starting if needs_copy || needs_restart => Some(Action::Start),
        Process::Starting => Some(Action::AwaitStart),
        Process::Running if needs_restart && is_broken && removes_member => Some(Action::Repair),
        Process::Running if needs_restart => Some(Action::Restart),
        Process::Running if needs_copy || state.needs_recheck => Some(Action::Copy),
        Process::Running => None,
    }
}

/// Returns what a host's keepalived needs, given the action for its node.
fn keepalived_action(
    state: &HostState,
    node_action: Option<Action>,
    is_address_taken: bool,
) -> Option<Action> {
    if !state.wants_keepalived {
        let is_on = !matches!(state.keepalived, Keepalived::Unmanaged | Keepalived::Off);
        return is_on.then_some(Action::StopKeepalived);
    }
    let node_starts = matches!(
        node_action,
        Some(Action::Start | Action::Repair | Action::Restart)
    );
    match state.keepalived {
        Keepalived::Unmanaged | Keepalived::Current => None,
        Keepalived::Outdated if node_starts => Some(Action::ReloadKeepalived),
        Keepalived::Outdated => Some(Action::StartKeepalived),
        Keepalived::Off | Keepalived::Misconfigured if is_address_taken => None,
        Keepalived::Off | Keepalived::Misconfigured => Some(Action::StartKeepalived),
    }
}
