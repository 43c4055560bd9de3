//! The fault schedule of a scenario.

mod kind;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use hearth_raft::{Bootstrap, ClusterChange};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

use self::kind::{ALL, Kind};
use super::disaster;
use super::node::{Node, Order, Phase, host, peer_addr};
use super::scene::Scene;

/// Maximum number of hosts that are added to those that bootstrap the cluster.
const ADDED_COUNT_MAX: usize = 2;

/// Maximum number of nodes that are removed or lose their data. With one, the others are still a majority of
/// three.
const LOST_COUNT_MAX: usize = 1;

/// The time for which the leader that crashed in [`End::WipeWhileBehind`] stays off; its followers lack some of
/// its entries.
const LEADER_AWAY: Duration = Duration::from_secs(4);

/// Returns the names of all faults.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    ALL.into_iter().map(Kind::name).chain(disaster::NAMES)
}

/// The action that ends a fault.
#[derive(Debug, Clone)]
enum End {
    Boot(u64),
    Connect(Vec<(u64, u64)>),
    Quicken(u64, u64),
    Disk(u64),
    /// Reconnects a host that was cut off. At the same moment, a host that knows more entries loses its data
    /// and the leader crashes.
    WipeWhileBehind {
        wiped: u64,
        behind: u64,
        leader: u64,
    },
}

/// The faults of a scenario: the kinds that it draws from, and the faults in progress.
pub(super) struct Faults {
    kinds: Vec<Kind>,
    /// The shortest and the longest pause between two faults, in milliseconds.
    pause: (u64, u64),
    /// The shortest and the longest duration of a fault, in milliseconds.
    length: (u64, u64),
    latency: (Duration, Duration),
    next: Duration,
    ends: Vec<(Duration, End)>,
    counts: BTreeMap<String, u64>,
    lost: usize,
}

impl Faults {
    /// Draws a few kinds of faults: combinations that are rare among many kinds are frequent among few.
    pub(super) fn draw(random: &mut SmallRng, latency: (Duration, Duration)) -> Self {
        let count = random.random_range(1..=6);
        let kinds = ALL.sample(random, count).copied().collect();
        let pause = random.random_range(100..1500);
        let length = random.random_range(100..3000);
        Self {
            kinds,
            pause: (pause / 4, pause * 2),
            length: (length / 5, length * 2),
            latency,
            // Some scenarios begin before the cluster has bootstrapped.
            next: Duration::from_millis(random.random_range(0..3000)),
            ends: Vec::new(),
            counts: BTreeMap::new(),
            lost: 0,
        }
    }

    /// Returns the number of injections of each fault.
    pub(super) fn counts(&self) -> BTreeMap<String, u64> {
        self.counts.clone()
    }

    /// Ends the faults that are due, and injects the next one when its time has come.
    pub(super) fn act(&mut self, scene: &mut Scene<'_>, random: &mut SmallRng) {
        let now = scene.sim.elapsed();
        while let Some(at) = self.ends.iter().position(|(at, _)| *at <= now) {
            let (_, end) = self.ends.remove(at);
            self.end(scene, end);
        }
        if now < self.next {
            return;
        }
        self.next = now + millis(random, self.pause);
        if let Some(&kind) = self.kinds.choose(random)
            && self.begin(kind, scene, random)
        {
            self.count(kind.name());
        }
    }

    /// Counts one injection of the fault `name`.
    pub(super) fn count(&mut self, name: &str) {
        *self.counts.entry(name.to_owned()).or_default() += 1;
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self, scene: &mut Scene<'_>) {
        for (_, end) in std::mem::take(&mut self.ends) {
            self.end(scene, end);
        }
        // If two faults overlapped, the end of the first one may have undone too little.
        self.connect(scene, &pairs(&numbers(scene)));
    }

    fn end(&mut self, scene: &mut Scene<'_>, end: End) {
        scene.note(&format_args!("end of {end:?}"));
        match end {
            End::Boot(number) => {
                let node = scene.nodes.iter().find(|node| node.number == number);
                if let Some(node) = node.map(Rc::clone)
                    && matches!(node.phase(), Phase::Off | Phase::Ended)
                {
                    scene.boot(&node);
                }
            }
            End::Connect(pairs) => self.connect(scene, &pairs),
            End::Quicken(one, other) => {
                scene
                    .sim
                    .set_link_max_message_latency(host(one), host(other), self.latency.1);
            }
            End::WipeWhileBehind {
                wiped,
                behind,
                leader,
            } => {
                let later = scene.sim.elapsed();
                self.ends.push((later, End::Boot(wiped)));
                wipe(scene, wiped, false);
                let ends = scene.nodes.iter().find(|node| node.number == leader);
                if let Some(node) = ends.map(Rc::clone)
                    && node.phase() == Phase::Serving
                {
                    scene.crash(&node, 0);
                    let later = later + LEADER_AWAY;
                    self.ends.push((later, End::Boot(leader)));
                }
                let others = without(&numbers(scene), behind);
                self.connect(scene, &across(&[behind], &others));
            }
            End::Disk(number) => {
                if let Some(node) = scene.nodes.iter().find(|node| node.number == number) {
                    let (least, most) = scene.sync();
                    node.disk.borrow().set_sync_duration(least, most);
                }
            }
        }
    }

    fn connect(&self, scene: &Scene<'_>, pairs: &[(u64, u64)]) {
        for &(one, other) in pairs {
            scene.sim.release(host(one), host(other));
        }
    }

    fn until(&mut self, scene: &Scene<'_>, random: &mut SmallRng, end: End) {
        let at = scene.sim.elapsed() + millis(random, self.length);
        self.ends.push((at, end));
    }

    /// Injects a fault. Returns false if that was not possible.
    fn begin(&mut self, kind: Kind, scene: &mut Scene<'_>, random: &mut SmallRng) -> bool {
        let all = numbers(scene);
        let mut shuffled = all.clone();
        shuffled.shuffle(random);
        let half = all.len() / 2;
        match kind {
            Kind::CrashOne => self.crash(scene, random, &shuffled[..1]),
            Kind::CrashMinority => {
                let count = random.random_range(1..=half.max(1));
                self.crash(scene, random, &shuffled[..count.min((all.len() - 1) / 2)])
            }
            Kind::CrashMajority => self.crash(scene, random, &shuffled[..=half]),
            Kind::CrashAll => self.crash(scene, random, &all),
            Kind::CrashLeader => match leader(scene) {
                Some(leader) => self.crash(scene, random, &[leader]),
                None => false,
            },
            Kind::Stop => self.stop(scene, random),
            Kind::Halves => {
                let (here, there) = shuffled.split_at(half);
                self.cut(scene, random, across(here, there))
            }
            Kind::Isolate => self.cut(scene, random, across(&shuffled[..1], &shuffled[1..])),
            Kind::IsolateLeader => match leader(scene) {
                Some(leader) => self.cut(scene, random, across(&[leader], &without(&all, leader))),
                None => false,
            },
            Kind::Bridge => {
                let rest = &shuffled[1..];
                let (here, there) = rest.split_at(rest.len() / 2);
                self.cut(scene, random, across(here, there))
            }
            Kind::Ring => self.cut(scene, random, not_neighbours(&shuffled)),
            Kind::OneWay => self.one_way(scene, random, &shuffled),
            Kind::Hold => {
                let (one, other) = (shuffled[0], shuffled[1]);
                scene.note(&format_args!("hold {one} {other}"));
                scene.sim.hold(host(one), host(other));
                self.until(scene, random, End::Connect(vec![(one, other)]));
                true
            }
            Kind::Slow => self.slow(scene, random, shuffled[0], shuffled[1]),
            Kind::SlowDisk => {
                let most = Duration::from_millis(random.random_range(20..400));
                self.disk(scene, random, shuffled[0], Duration::ZERO, most)
            }
            Kind::StalledDisk => {
                let long = millis(random, self.length);
                self.disk(scene, random, shuffled[0], long, long)
            }
            Kind::Transfer => {
                let to = serving(scene).choose(random).and_then(|node| node.id());
                let to = to.filter(|_| random.random());
                order(scene, random, ClusterChange::TransferLeader { to })
            }
            Kind::Join => join(scene, random, &all),
            Kind::Remove => self.remove(scene, random),
            Kind::Wipe => self.wipe(scene, random, &all),
        }
    }

    fn stop(&mut self, scene: &Scene<'_>, random: &mut SmallRng) -> bool {
        let Some(node) = serving(scene).choose(random).map(Rc::clone) else {
            return false;
        };
        scene.note(&format_args!("stop of {}", node.number));
        self.until(scene, random, End::Boot(node.number));
        node.order(Order::Stop)
    }

    /// Drops all messages from the first host to the others, or all messages to it.
    fn one_way(&mut self, scene: &Scene<'_>, random: &mut SmallRng, numbers: &[u64]) -> bool {
        let (one, others) = numbers.split_at(1);
        let pairs = if random.random() {
            across(one, others)
        } else {
            across(others, one)
        };
        scene.note(&format_args!("one way {pairs:?}"));
        for &(from, to) in &pairs {
            scene.sim.partition_oneway(host(from), host(to));
        }
        self.until(scene, random, End::Connect(pairs));
        true
    }

    fn slow(&mut self, scene: &Scene<'_>, random: &mut SmallRng, one: u64, other: u64) -> bool {
        let most = Duration::from_millis(random.random_range(50..600));
        scene.note(&format_args!("slow {one} {other} {most:?}"));
        scene
            .sim
            .set_link_max_message_latency(host(one), host(other), most);
        self.until(scene, random, End::Quicken(one, other));
        true
    }

    fn remove(&mut self, scene: &Scene<'_>, random: &mut SmallRng) -> bool {
        if self.lost >= LOST_COUNT_MAX {
            return false;
        }
        let Some(id) = serving(scene).choose(random).and_then(|node| node.id()) else {
            return false;
        };
        let sent = order(scene, random, ClusterChange::Remove { id });
        self.lost += usize::from(sent);
        sent
    }

    /// Wipes a host that does not lead. In half of the cases another host is cut off before, and returns at the
    /// moment of the loss.
    fn wipe(&mut self, scene: &mut Scene<'_>, random: &mut SmallRng, all: &[u64]) -> bool {
        let leader = leader(scene);
        let mut nodes = serving(scene);
        nodes.retain(|node| Some(node.number) != leader);
        nodes.shuffle(random);
        let (Some(node), true) = (nodes.first(), self.lost < LOST_COUNT_MAX) else {
            return false;
        };
        self.lost += 1;
        let wiped = node.number;
        if let (Some(behind), Some(leader), true) = (nodes.get(1), leader, random.random()) {
            // Writes that are acknowledged without this host are on the other hosts alone.
            let behind = behind.number;
            for (one, other) in across(&[behind], &without(all, behind)) {
                scene.sim.partition(host(one), host(other));
            }
            scene.note(&format_args!("behind {behind}, to be wiped {wiped}"));
            let end = End::WipeWhileBehind {
                wiped,
                behind,
                leader,
            };
            self.until(scene, random, end);
            return true;
        }
        wipe(scene, wiped, random.random());
        self.until(scene, random, End::Boot(wiped));
        true
    }

    fn crash(&mut self, scene: &mut Scene<'_>, random: &mut SmallRng, numbers: &[u64]) -> bool {
        let nodes: Vec<Rc<Node>> = scene
            .nodes
            .iter()
            .filter(|node| numbers.contains(&node.number))
            .filter(|node| matches!(node.phase(), Phase::Starting | Phase::Serving))
            .map(Rc::clone)
            .collect();
        // The end of a process loses nothing. A power failure loses all unsynced writes or a part of them.
        let power = random.random_range(0..3);
        for node in &nodes {
            let unsynced = node.disk.borrow().unsynced_count();
            let keep = match power {
                0 => unsynced,
                1 => 0,
                _ => random.random_range(0..=unsynced),
            };
            scene.crash(node, keep);
            self.until(scene, random, End::Boot(node.number));
        }
        !nodes.is_empty()
    }

    /// Stops all messages between the two hosts of each pair: either they are lost, or they wait for the end of
    /// the fault.
    fn cut(&mut self, scene: &mut Scene<'_>, random: &mut SmallRng, cut: Vec<(u64, u64)>) -> bool {
        if cut.is_empty() {
            return false;
        }
        let holds = random.random_ratio(1, 2);
        scene.note(&format_args!("cut {cut:?}, holds {holds}"));
        for &(one, other) in &cut {
            if holds {
                scene.sim.hold(host(one), host(other));
            } else {
                scene.sim.partition(host(one), host(other));
            }
        }
        self.until(scene, random, End::Connect(cut));
        true
    }

    fn disk(
        &mut self,
        scene: &mut Scene<'_>,
        random: &mut SmallRng,
        number: u64,
        least: Duration,
        most: Duration,
    ) -> bool {
        scene.note(&format_args!("disk of {number} takes up to {most:?}"));
        if let Some(node) = scene.nodes.iter().find(|node| node.number == number) {
            node.disk.borrow().set_sync_duration(least, most);
        }
        self.until(scene, random, End::Disk(number));
        true
    }
}

/// Crashes a serving host and wipes its data. When it boots again, it joins the cluster if `joins`, and
/// otherwise starts as it did the first time.
fn wipe(scene: &mut Scene<'_>, number: u64, joins: bool) {
    let seeds = numbers(scene)
        .into_iter()
        .filter(|&other| other != number)
        .map(peer_addr)
        .collect();
    let node = scene.nodes.iter().find(|node| node.number == number);
    let Some(node) = node.map(Rc::clone) else {
        return;
    };
    if node.phase() != Phase::Serving {
        return;
    }
    scene.crash(&node, 0);
    node.wipe();
    if joins && let Some(cluster) = &mut node.config.borrow_mut().cluster {
        cluster.bootstrap = Bootstrap::Join {
            seeds,
            learner: false,
        };
    }
    scene.note(&format_args!("wiped {number}"));
}

/// Adds a host, which joins the cluster through the hosts `all`. Returns false if there are enough, or if no node
/// leads.
fn join(scene: &mut Scene<'_>, random: &mut SmallRng, all: &[u64]) -> bool {
    let count_max = scene.founder_count() + ADDED_COUNT_MAX;
    if scene.nodes.len() >= count_max || leader(scene).is_none() {
        return false;
    }
    let seeds = all.iter().map(|&number| peer_addr(number)).collect();
    let learner = random.random_ratio(1, 4);
    scene.note(&format_args!("join, learner {learner}"));
    scene.add(Bootstrap::Join { seeds, learner }, None);
    true
}

/// Sends the change to some serving node. Returns false if there is none.
fn order(scene: &Scene<'_>, random: &mut SmallRng, change: ClusterChange) -> bool {
    let Some(node) = serving(scene).choose(random).map(Rc::clone) else {
        return false;
    };
    scene.note(&format_args!("{change:?} through {}", node.number));
    node.order(Order::Change(change))
}

fn millis(random: &mut SmallRng, (least, most): (u64, u64)) -> Duration {
    Duration::from_millis(random.random_range(least..=most.max(least)))
}

fn numbers(scene: &Scene<'_>) -> Vec<u64> {
    scene.nodes.iter().map(|node| node.number).collect()
}

fn serving(scene: &Scene<'_>) -> Vec<Rc<Node>> {
    let nodes = scene.nodes.iter();
    nodes
        .filter(|node| node.phase() == Phase::Serving)
        .map(Rc::clone)
        .collect()
}

/// Returns the host of the leader that most nodes name.
fn leader(scene: &Scene<'_>) -> Option<u64> {
    let serving = serving(scene);
    let mut votes: BTreeMap<u64, usize> = BTreeMap::new();
    for node in &serving {
        let replica = node.replica.borrow();
        if let Some(leader) = replica.as_ref().and_then(|replica| replica.status().leader) {
            *votes.entry(leader).or_default() += 1;
        }
    }
    let (leader, _) = votes.into_iter().max_by_key(|&(_, votes)| votes)?;
    let node = serving.iter().find(|node| node.id() == Some(leader))?;
    Some(node.number)
}

fn without(numbers: &[u64], left_out: u64) -> Vec<u64> {
    let numbers = numbers.iter().copied();
    numbers.filter(|&number| number != left_out).collect()
}

/// Returns all pairs that are not neighbours in a ring.
fn not_neighbours(ring: &[u64]) -> Vec<(u64, u64)> {
    let count = ring.len();
    let positions = (0..count).flat_map(|one| (one + 1..count).map(move |other| (one, other)));
    positions
        .filter(|&(one, other)| other - one > 1 && other - one < count - 1)
        .map(|(one, other)| (ring[one], ring[other]))
        .collect()
}

/// Returns each of `here` paired with each of `there`.
fn across(here: &[u64], there: &[u64]) -> Vec<(u64, u64)> {
    here.iter()
        .flat_map(|&one| there.iter().map(move |&other| (one, other)))
        .collect()
}

/// Returns each pair of `numbers`, the smaller number first.
fn pairs(numbers: &[u64]) -> Vec<(u64, u64)> {
    let set: BTreeSet<(u64, u64)> = across(numbers, numbers)
        .into_iter()
        .filter(|(one, other)| one < other)
        .collect();
    set.into_iter().collect()
}
