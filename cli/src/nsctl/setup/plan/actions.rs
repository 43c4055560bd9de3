//! The one function that decides what each host needs, and in which order. It reads nothing, and uses no other module.
//!
//! `update` observes the directories, `verify` the running nodes, and `apply` the hosts too.

/// What a host is to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Removed,
    Learner,
    Voter { floats: bool },
}

/// How a host differs from its directory. The default is a node that runs, and of which no difference is known.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub(crate) process: Process,
    /// The files of which it has other contents.
    pub(crate) uncopied: Vec<String>,
    /// What its process cannot take on while it runs: settings, or a program.
    pub(crate) pending: Vec<String>,
    /// True if its last change was not checked, or its service is not enabled.
    pub(crate) is_unfinished: bool,
    pub(crate) keepalived: Keepalived,
    pub(crate) standing: Standing,
    pub(crate) has_address: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Process {
    Absent,
    /// It has not found its cluster yet.
    Waiting,
    #[default]
    Running,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Keepalived {
    /// Not observed, or not Hearth's alone.
    #[default]
    Unmanaged,
    Off,
    /// It moves another address, or is only enabled, or only started.
    Astray,
    /// It moves the right address, with an earlier file.
    Outdated,
    Current,
}

/// How much the cluster depends on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    NoMember,
    Unready,
    #[default]
    Spare,
    Needed,
}

/// What is done on a host, in this order but for repairs. `Start` and `Restart` copy the files too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Copy,
    Start,
    /// Waits for a node that has been started.
    Await,
    Remove,
    /// Ends the service of a node that has left.
    Retire,
    /// Before the restarts, because a restarted node tells programs the floating address at once.
    StartKeepalived,
    /// One node at a time, and only when `cluster wait --may-stop` agrees.
    Restart,
    /// After that node's restart, because the file's checks follow the node's ports.
    ReloadKeepalived,
    StopKeepalived,
}

/// Returns the actions in their order, each with the index of its host.
pub(crate) fn plan(hosts: &[(Role, &Observed)], is_address_taken: bool) -> Vec<(Action, usize)> {
    let mut actions = Vec::new();
    for (index, &(role, found)) in hosts.iter().enumerate() {
        let is_copied = found.uncopied.is_empty();
        let node = match found.process {
            process if role == Role::Removed => {
                (process != Process::Absent).then_some(Action::Retire)
            }
            Process::Waiting if is_copied && found.pending.is_empty() => Some(Action::Await),
            Process::Absent | Process::Waiting => Some(Action::Start),
            Process::Running if !found.pending.is_empty() => Some(Action::Restart),
            Process::Running => (!is_copied || found.is_unfinished).then_some(Action::Copy),
        };
        let restarts = matches!(node, Some(Action::Start | Action::Restart));
        let keepalived = match (role == Role::Voter { floats: true }, found.keepalived) {
            (_, Keepalived::Unmanaged) | (false, Keepalived::Off) => None,
            (false, _) => Some(Action::StopKeepalived),
            (true, Keepalived::Current) => None,
            (true, Keepalived::Outdated) if restarts => Some(Action::ReloadKeepalived),
            (true, Keepalived::Off | Keepalived::Astray) if is_address_taken => None,
            (true, _) => Some(Action::StartKeepalived),
        };
        let leaves = role == Role::Removed && found.standing != Standing::NoMember;
        let all = [node, keepalived, leaves.then_some(Action::Remove)];
        actions.extend(all.into_iter().flatten().map(|it| (it, index)));
    }
    let removes = actions.iter().any(|it| it.0 == Action::Remove);
    // A mistake shows first where no majority depends on it. The holder comes last, so that the address moves once.
    actions.sort_by_key(|&(action, index)| {
        let (role, found) = hosts[index];
        let turn = (role != Role::Learner, found.standing, found.has_address);
        // Without a voter that leaves, the majority may need a broken one.
        let repairs = removes && action == Action::Restart && found.standing == Standing::Unready;
        let stage = if repairs { Action::Await } else { action };
        (stage, action, (action != Action::Start).then_some(turn))
    });
    actions
}
