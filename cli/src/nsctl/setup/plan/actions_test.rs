//! Carries out the planner's actions on a model of random hosts. A failure names its seed.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::actions::{Action, Actions, Step};
use crate::nsctl::setup::observe::state::{
    HostState, Keepalived, Membership, Process, RestartReason,
};

#[derive(Debug)]
struct Model {
    state: HostState,
    votes: bool,
}

impl Model {
    fn random(random: &mut SmallRng, has_floating_address: bool) -> Self {
        use Keepalived::{Current, Misconfigured, Off, Outdated, Unmanaged};
        use Process::{NotRunning, Running, Starting};
        let mut pick = |count: usize| random.random_range(0..count);
        let mut state = HostState::default();
        match pick(5) {
            0 => state.is_removed = true,
            1 => state.host.is_learner = true,
            _ => state.wants_keepalived = has_floating_address,
        }
        state.process = [NotRunning, Starting, Running, Running, Running][pick(5)];
        state.restart_reasons = vec![RestartReason::Program; pick(2)];
        // A node that runs may be broken by the very thing that is to change.
        let is_broken = !state.restart_reasons.is_empty() && pick(4) == 0;
        state.membership = match state.process {
            Running if is_broken => Membership::NotReady,
            Running => [Membership::Redundant, Membership::Essential][pick(2)],
            _ => [Membership::NotMember, Membership::NotReady][pick(2)],
        };
        state.outdated_files = vec!["access.toml".to_owned(); pick(2)];
        state.needs_recheck = pick(5) == 0;
        state.keepalived = [Unmanaged, Off, Misconfigured, Outdated, Current][pick(5)];
        state.holds_floating_address = pick(4) == 0;
        let votes = !state.host.is_learner && state.membership != Membership::NotMember;
        Self { state, votes }
    }

    fn serves(&self) -> bool {
        self.state.process == Process::Running && self.state.membership >= Membership::Redundant
    }

    fn finish(&mut self, action: Action) {
        let state = &mut self.state;
        match action {
            Action::Copy => {
                state.outdated_files.clear();
                state.needs_recheck = false;
            }
            Action::Start | Action::Repair | Action::Restart => {
                state.restart_reasons.clear();
                self.finish(Action::Copy);
                self.finish(Action::AwaitStart);
            }
            Action::AwaitStart => {
                state.process = Process::Running;
                state.membership = Membership::Redundant;
                state.needs_recheck = false;
                self.votes = !state.host.is_learner;
            }
            Action::Remove => {
                state.membership = Membership::NotMember;
                self.votes = false;
            }
            Action::DisableService => state.process = Process::NotRunning,
            Action::StartKeepalived | Action::ReloadKeepalived => {
                state.keepalived = Keepalived::Current;
            }
            Action::StopKeepalived => state.keepalived = Keepalived::Off,
        }
    }

    fn is_as_wanted(&self, is_address_taken: bool) -> bool {
        let state = &self.state;
        let is_node_done = if state.is_removed {
            !self.votes && state.process == Process::NotRunning
        } else {
            self.serves() && state.outdated_files.is_empty() && state.restart_reasons.is_empty()
        };
        let is_keepalived_done = if state.wants_keepalived {
            is_address_taken || state.keepalived == Keepalived::Current
        } else {
            state.keepalived == Keepalived::Off
        };
        is_node_done && (is_keepalived_done || state.keepalived == Keepalived::Unmanaged)
    }
}

fn steps(hosts: &[Model], is_address_taken: bool) -> Vec<Step> {
    let states = hosts.iter().map(|host| host.state.clone()).collect();
    Actions::new(states, is_address_taken).steps
}

fn has_majority(hosts: &[Model]) -> bool {
    let voters = hosts.iter().filter(|host| host.votes);
    voters.clone().filter(|host| host.serves()).count() * 2 > voters.count()
}

/// The model has no gate before a restart, so the order alone must keep the majority.
#[test]
fn the_actions_reach_the_wanted_state_and_keep_the_majority() {
    for seed in 0..50_000 {
        let mut random = SmallRng::seed_from_u64(seed);
        let count = random.random_range(1..=9);
        let has_floating_address = random.random();
        let is_taken = random.random();
        let mut hosts: Vec<Model> = (0..count)
            .map(|_| Model::random(&mut random, has_floating_address))
            .collect();
        let is_staying_voter =
            |host: &&Model| !host.state.is_removed && !host.state.host.is_learner;
        let must_serve = hosts.iter().filter(is_staying_voter).count() >= 3 && has_majority(&hosts);

        for step @ Step { action, host_index } in steps(&hosts, is_taken) {
            let state = &mut hosts[host_index].state;
            let restarts = matches!(action, Action::Repair | Action::Restart);
            assert!(
                !restarts || !state.restart_reasons.is_empty(),
                "seed {seed}"
            );
            let takes_address =
                action == Action::StartKeepalived && state.keepalived != Keepalived::Outdated;
            assert!(!takes_address || !is_taken, "seed {seed}");
            if restarts || action == Action::Start {
                state.process = Process::NotRunning;
            }
            let served_meanwhile = has_majority(&hosts);
            hosts[host_index].finish(action);
            let serves = served_meanwhile && has_majority(&hosts);
            assert!(serves || !must_serve, "seed {seed}, {step:?}: {hosts:?}");
        }
        assert_eq!(steps(&hosts, is_taken), [], "seed {seed}");
        for host in &hosts {
            assert!(host.is_as_wanted(is_taken), "seed {seed}: {host:?}");
        }
    }
}
