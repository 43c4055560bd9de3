//! Carries out the planner's actions on a model of random hosts. A failure names its seed.

#[path = "../../src/nsctl/setup/plan/actions.rs"]
mod planner;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use self::planner::{Action, Keepalived, Observed, Process, Role, Standing, plan};

#[derive(Debug)]
struct Host {
    role: Role,
    found: Observed,
    votes: bool,
}

impl Host {
    fn random(random: &mut SmallRng, floats: bool) -> Self {
        use Keepalived::{Astray, Current, Off, Outdated, Unmanaged};
        use Process::{Absent, Running, Waiting};
        let mut pick = |count: usize| random.random_range(0..count);
        let voter = Role::Voter { floats };
        let role = [Role::Removed, Role::Learner, voter, voter, voter][pick(5)];
        let process = [Absent, Waiting, Running, Running, Running][pick(5)];
        let pending = vec!["reads".to_owned(); pick(2)];
        // A node that runs may be broken by the very setting that is to change.
        let is_broken = !pending.is_empty() && pick(4) == 0;
        let standing = match process {
            Running if is_broken => Standing::Unready,
            Running => [Standing::Spare, Standing::Needed][pick(2)],
            _ => [Standing::NoMember, Standing::Unready][pick(2)],
        };
        let found = Observed {
            process,
            uncopied: vec!["access.toml".to_owned(); pick(2)],
            pending,
            is_unfinished: pick(5) == 0,
            keepalived: [Unmanaged, Off, Astray, Outdated, Current][pick(5)],
            standing,
            has_address: pick(4) == 0,
        };
        let votes = role != Role::Learner && standing != Standing::NoMember;
        Self { role, found, votes }
    }

    fn serves(&self) -> bool {
        self.found.process == Process::Running && self.found.standing >= Standing::Spare
    }

    fn finish(&mut self, action: Action) {
        let found = &mut self.found;
        match action {
            Action::Copy => (found.uncopied, found.is_unfinished) = (Vec::new(), false),
            Action::Start | Action::Restart => {
                found.pending.clear();
                self.finish(Action::Copy);
                self.finish(Action::Await);
            }
            Action::Await => {
                (found.process, found.standing) = (Process::Running, Standing::Spare);
                (found.is_unfinished, self.votes) = (false, self.role != Role::Learner);
            }
            Action::Remove => (found.standing, self.votes) = (Standing::NoMember, false),
            Action::Retire => found.process = Process::Absent,
            Action::StartKeepalived | Action::ReloadKeepalived => {
                found.keepalived = Keepalived::Current
            }
            Action::StopKeepalived => found.keepalived = Keepalived::Off,
        }
    }
}

fn actions(hosts: &[Host], is_taken: bool) -> Vec<(Action, usize)> {
    plan(
        &Vec::from_iter(hosts.iter().map(|it| (it.role, &it.found))),
        is_taken,
    )
}

fn has_majority(hosts: &[Host]) -> bool {
    let voters = hosts.iter().filter(|it| it.votes);
    voters.clone().filter(|it| it.serves()).count() * 2 > voters.count()
}

/// The model has no gate before a restart, so the order alone must keep the majority.
#[test]
fn the_actions_reach_the_wanted_state_and_keep_the_majority() {
    for seed in 0..50_000 {
        let mut random = SmallRng::seed_from_u64(seed);
        let (count, floats, is_taken) =
            (random.random_range(1..=9), random.random(), random.random());
        let mut hosts = Vec::from_iter((0..count).map(|_| Host::random(&mut random, floats)));
        let voters = hosts.iter().filter(|it| it.role == Role::Voter { floats });
        let must_serve = voters.count() >= 3 && has_majority(&hosts);
        for (action, index) in actions(&hosts, is_taken) {
            let found = &mut hosts[index].found;
            let is_needless = action == Action::Restart && found.pending.is_empty();
            let takes_address =
                action == Action::StartKeepalived && found.keepalived != Keepalived::Outdated;
            assert!(!(is_needless || takes_address && is_taken), "seed {seed}");
            if matches!(action, Action::Start | Action::Restart) {
                found.process = Process::Absent;
            }
            let served_meanwhile = has_majority(&hosts);
            hosts[index].finish(action);
            let serves = served_meanwhile && has_majority(&hosts);
            assert!(
                serves || !must_serve,
                "seed {seed}, {action:?} at {index}: {hosts:?}"
            );
        }
        assert_eq!(actions(&hosts, is_taken), [], "seed {seed}");
        for host @ Host { role, found, votes } in &hosts {
            let is_done = match role {
                Role::Removed => !votes && found.process == Process::Absent,
                _ => host.serves() && found.uncopied.is_empty() && found.pending.is_empty(),
            };
            let moves = match *role == (Role::Voter { floats: true }) {
                true => is_taken || found.keepalived == Keepalived::Current,
                false => found.keepalived == Keepalived::Off,
            };
            assert!(
                is_done && (moves || found.keepalived == Keepalived::Unmanaged),
                "seed {seed}: {host:?}"
            );
        }
    }
}
