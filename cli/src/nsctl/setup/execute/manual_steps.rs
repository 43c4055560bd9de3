//! Turns a plan into numbered steps that a person can follow without Ansible.

use std::path::Path;

use super::host_commands::{self as commands, WITHOUT_PACKAGE_NOTE};
use crate::nsctl::platform::check_apply;
use crate::nsctl::setup::plan::actions::{Action, Actions};
use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::shell::cluster_command;

const NO_VOTER_STAYS_NOTE: &str = "\
If the old voters can still reach each other, list them in cluster.toml again, and replace one host at a time. That loses nothing.
If they are gone, or all have lost their addresses, follow \"A majority is lost\" in docs/guides/lost-nodes.md.";

const REMOVED_HOST_NOTE: &str = "If its host still runs or returns, disable the services hearthd and keepalived there, where it has them.";

const RESTART_BY_HAND_NOTE: &str = "Stop the old hearthd just before you start the new one. If `cluster wait` fails, do not go on.";

/// One numbered step. It is printed only if it has a command or a note.
pub(crate) struct ManualStep {
    heading: &'static str,
    commands: Vec<String>,
    /// The lines below the commands.
    note: Option<&'static str>,
}

impl ManualStep {
    /// Creates a step with one command.
    pub(crate) fn new(heading: &'static str, command: String) -> Self {
        Self {
            heading,
            commands: vec![command],
            note: None,
        }
    }

    /// Creates the step with which every change ends.
    pub(crate) fn verify(root: &Path) -> Self {
        let heading = "Check that every node runs what its directory has:";
        Self::new(heading, cluster_command("verify", root))
    }
}

/// The steps of one plan.
#[derive(Default)]
pub(crate) struct ManualSteps {
    /// The lines above the steps that offer `cluster apply` instead. There are none if it could not make the steps.
    pub(crate) offer: Vec<String>,
    /// True if the plan needs any command. The steps that a caller appends do not count.
    pub(super) have_host_commands: bool,
    pub(crate) steps: Vec<ManualStep>,
}

impl ManualSteps {
    /// Returns the steps for `actions`. `dirs` are the directories of the hosts that stay.
    pub(crate) fn new(root: &Path, dirs: &[HostDir], actions: &Actions) -> Self {
        let steps = StepWriter {
            root,
            dirs,
            actions,
        }
        .steps();
        let have_host_commands = steps.iter().any(|step| !step.commands.is_empty());
        let can_apply = !dirs.iter().any(|dir| dir.host.may_share_machine());
        let mut offer = Vec::new();
        if have_host_commands && can_apply {
            offer.extend(apply_offer(root));
        }
        Self {
            offer,
            have_host_commands,
            steps,
        }
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = self.offer.clone();
        let steps = self.steps.iter();
        let needed = steps.filter(|step| !step.commands.is_empty() || step.note.is_some());
        for (number, step) in (1..).zip(needed) {
            lines.push(String::new());
            lines.push(format!("{number}. {}", step.heading));
            for command in &step.commands {
                lines.push(format!("     {command}"));
            }
            for line in step.note.unwrap_or_default().lines() {
                lines.push(format!("   {line}"));
            }
        }
        lines
    }
}

/// Returns an empty line, and the sentence that offers `cluster apply` in place of the steps that follow.
pub(super) fn apply_offer(root: &Path) -> [String; 2] {
    let offer = if check_apply(std::env::consts::OS).is_ok() {
        let apply = cluster_command("apply", root);
        format!("Run `{apply}`, or follow these steps by hand.")
    } else {
        "Copy the directory to Linux or into WSL 2 and run `nsctl cluster apply` there, or follow these steps by hand.".to_owned()
    };
    [String::new(), offer]
}

/// Writes one step for each kind of action, in the order of [`Action`].
struct StepWriter<'a> {
    root: &'a Path,
    dirs: &'a [HostDir],
    actions: &'a Actions,
}

impl StepWriter<'_> {
    fn steps(&self) -> Vec<ManualStep> {
        if self.replaces_all_voters() {
            // Print no command, because the directories show neither whether the old cluster runs, nor who has its addresses now.
            return vec![ManualStep {
                heading: "No voter stays, so the new nodes have no cluster to join. Choose one of two ways:",
                commands: Vec::new(),
                note: Some(NO_VOTER_STAYS_NOTE),
            }];
        }
        vec![
            self.copy(),
            self.install(),
            self.start(),
            self.remove(),
            self.start_keepalived(),
            self.restart(),
            self.stop_keepalived(),
        ]
    }

    fn replaces_all_voters(&self) -> bool {
        let has_removed = self.actions.states().iter().any(|state| state.is_removed);
        let mut voters = self.dirs.iter().filter(|dir| !dir.host.is_learner);
        has_removed && voters.all(|dir| self.actions.needs(&dir.host, Action::Start))
    }

    fn copy(&self) -> ManualStep {
        let dirs = self.dirs_to_copy();
        ManualStep {
            heading: "Copy the files to each host. This replaces edits that were made only there, and touches no data:",
            commands: dirs
                .map(|dir| commands::copy_files(self.root, dir))
                .collect(),
            note: None,
        }
    }

    fn install(&self) -> ManualStep {
        let dirs = self.dirs_to_copy().filter(|dir| dir.can_run_as_service());
        ManualStep {
            heading: "With the Debian package, install them there:",
            commands: dirs.map(commands::install_files).collect(),
            note: None,
        }
    }

    fn start(&self) -> ManualStep {
        let mut step = ManualStep {
            heading: "Start each new node. If it replaces a member at the same address, run `nsctl cluster remove` first:",
            commands: Vec::new(),
            note: None,
        };
        for dir in self.dirs_with(Action::Start) {
            let command = if dir.can_run_as_service() {
                step.note = Some(WITHOUT_PACKAGE_NOTE);
                commands::start_service(&dir.host)
            } else {
                commands::run_hearthd(self.root, &dir.host)
            };
            step.commands.push(command);
        }
        step
    }

    fn remove(&self) -> ManualStep {
        let hosts = self.actions.hosts_with(Action::Remove);
        // Disabling the services gets a note and no command, because such a host is often dead, and ssh would hang.
        let disables_service = self.actions.has(Action::DisableService);
        ManualStep {
            heading: "Remove each node that has left, if it is still a member, and then delete its directory:",
            commands: hosts
                .map(|host| commands::remove_member(self.root, host))
                .collect(),
            note: disables_service.then_some(REMOVED_HOST_NOTE),
        }
    }

    fn start_keepalived(&self) -> ManualStep {
        let hosts = self.actions.hosts_with(Action::StartKeepalived);
        ManualStep {
            heading: "Give keepalived its new file, after `sudo apt install keepalived`. Firewalls must pass VRRP (IP protocol 112):",
            commands: hosts.map(commands::start_keepalived).collect(),
            note: None,
        }
    }

    fn restart(&self) -> ManualStep {
        let dirs: Vec<&HostDir> = self.dirs_with(Action::Restart).collect();
        let mut step = ManualStep {
            heading: "Restart one node at a time, and wait until it is back in the cluster:",
            commands: Vec::new(),
            note: None,
        };
        // Consecutive services share one loop. A node that runs by hand has its own commands.
        let are_services =
            |one: &&HostDir, next: &&HostDir| one.can_run_as_service() && next.can_run_as_service();
        for group in dirs.chunk_by(are_services) {
            if let [dir] = group
                && !dir.can_run_as_service()
            {
                let restart = commands::restart_hearthd(self.root, &dir.host);
                step.commands.extend(restart);
                step.note.get_or_insert(RESTART_BY_HAND_NOTE);
            } else {
                let restart = commands::restart_services(self.root, group);
                step.commands.push(restart);
                step.note = Some(WITHOUT_PACKAGE_NOTE);
            }
        }
        step
    }

    fn stop_keepalived(&self) -> ManualStep {
        let hosts = self.actions.hosts_with(Action::StopKeepalived);
        ManualStep {
            heading: "Stop keepalived where the floating address no longer belongs:",
            commands: hosts.map(commands::stop_keepalived).collect(),
            note: None,
        }
    }

    /// Returns the directories of the hosts that need `action`, in the plan's order.
    fn dirs_with(&self, action: Action) -> impl Iterator<Item = &HostDir> {
        let hosts = self.actions.hosts_with(action);
        hosts.filter_map(|host| self.dirs.iter().find(|dir| dir.host.name == host.name))
    }

    /// Returns the directories whose hosts need files. A node at a loopback address reads its directory where it is.
    fn dirs_to_copy(&self) -> impl Iterator<Item = &HostDir> {
        self.dirs.iter().filter(|dir| {
            let needs_files = !self.actions.outdated_files(&dir.host).is_empty()
                || self.actions.needs(&dir.host, Action::Start)
                || self.actions.needs(&dir.host, Action::StartKeepalived);
            needs_files && !dir.host.is_loopback()
        })
    }
}
