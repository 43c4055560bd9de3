//! Model check of the read index that a follower's request acknowledges ([`Acknowledgement`]): explores every order of
//! elections, replication, membership changes, restarts and reads, up to a bound.
//!
//! The rule is the real one. Around it is a short model of openraft, in which messages are delayed, reordered,
//! repeated and lost:
//!
//! - A request to vote or to append may arrive at any time after it was sent. An answer that arrives late is a
//!   leader that acts on it late.
//! - A follower accepts any prefix of the leader's log, and drops its own entries from the first difference on.
//! - The voters are those of the last membership in a node's own log, committed or not. A leader and the next
//!   one may therefore count different majorities.
//! - A write is acknowledged as soon as the leader knows that it is committed, which is the earliest moment.
//! - A restarted node has its log and its vote, and no longer leads.
//!
//! In every state each node begins a read and sends its request to the leader that it has voted for. Only the
//! last request of a node to each leader is kept, because its read must see the most. It may be answered at any
//! later time.
//!
//! The first leader is known to all nodes at the beginning. Two candidates can follow it, with one write, one
//! restart or one membership change among three voters and a learner, and one candidate with two changes: 9,000
//! to 670,000 states each. The rule also holds if the leader counts the voters of the last *committed*
//! membership; [`Without`] lists the conditions that it cannot do without.

use std::collections::BTreeSet;

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::*;
use crate::codec::log_id;

/// Number of nodes, with ids from 0 on.
const NODE_COUNT: usize = 4;

/// Names of the properties that an injected fault may break.
const READS: &str = "a read sees all acknowledged writes";
const COMMITS: &str = "leaders commit the same entries";

/// A condition that is left out, so that the check must fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Without {
    Nothing,
    /// The node that answers leads.
    Leadership,
    /// The follower's vote is that of the leader.
    SameVote,
    /// The leader has committed an entry of its own term.
    OwnEntry,
    /// The leader and the follower are a majority.
    Majority,
    /// The leader and the follower are two nodes.
    TwoNodes,
    /// The follower reads its vote after the read has begun (`leader/router.rs`).
    VoteAfterBegin,
    /// A restarted leader does not lead on in its term (`enable_leader_restore` in `config.rs`).
    NewTermAfterRestart,
    /// A leader changes the voters only after it has committed an entry of its own term. openraft ensures it.
    OwnEntryBeforeChange,
}

/// The kind of membership changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Changes {
    /// One voter comes or goes with each entry, as in `membership/mod.rs`.
    Single,
    /// An entry with the old and the new voters precedes the one with the new voters.
    Joint,
}

/// The bounds of a check.
struct Cluster {
    without: Without,
    changes: Changes,
    /// The voters at the beginning.
    voters: Set,
    /// The nodes that may become voters or cease to be.
    movable: Set,
    /// Maximum number of candidates after the first leader.
    candidate_count_max: u8,
    write_count_max: u8,
    change_count_max: u8,
    /// Maximum number of restarts of leaders and candidates. Other nodes have nothing to lose.
    restart_count_max: u8,
    /// The actions with which each run begins.
    begin: Vec<Action>,
}

/// A set of nodes: one bit for each id.
type Set = u8;

/// The id of a leader or candidate: the term and the node.
type Leader = (u8, u8);

/// A vote: the candidate, and true if the node knows that it was elected. Votes are ordered as in openraft.
type Given = (Leader, bool);

/// The voters. The two sets differ only if the membership is joint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Voters(Set, Set);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Entry {
    leader: Leader,
    /// The voters, if this is a membership entry.
    voters: Option<Voters>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    vote: Given,
    log: Vec<Entry>,
    /// The number of entries that the node knows to be committed. Kept for leaders only.
    committed: u8,
}

/// A candidate or leader, and the messages that it has sent and received.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Term {
    leader: Leader,
    stage: Stage,
    /// The nodes that have voted for the candidate.
    votes: Set,
    /// The log of the candidate, or all entries that the leader has sent.
    log: Vec<Entry>,
    /// The number of entries that each node has acknowledged.
    acked: [u8; NODE_COUNT],
    /// The number of entries that the last read of each node must see. 0 if the node has not asked this leader.
    least: [u8; NODE_COUNT],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    Campaigns,
    Leads,
    /// The node has given a later vote or has restarted. Its messages may still arrive.
    Over,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    nodes: Vec<Node>,
    terms: Vec<Term>,
    /// The entries that some leader has committed. Clients may know them.
    acknowledged: Vec<Entry>,
    /// True if two leaders have committed different entries.
    is_split: bool,
    candidate_count: u8,
    write_count: u8,
    change_count: u8,
    restart_count: u8,
}

/// An action. The first number is the position of the term, or the node that campaigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Action {
    /// A node becomes a candidate in this term.
    Campaign(u8, u8),
    /// The candidate's request arrives at a node, which grants its vote.
    Vote(usize, u8),
    /// The candidate learns that it is elected.
    Lead(usize),
    /// A request with so many entries of the leader's log arrives at a node.
    Append(usize, u8, u8),
    /// The leader learns that a majority has so many entries.
    Commit(usize, u8),
    Write(usize),
    Change(usize, Voters),
    Restart(usize),
}

/// Returns the length of a log.
fn len(log: &[Entry]) -> u8 {
    u8::try_from(log.len()).unwrap()
}

/// Returns the number of entries that two logs have in common.
fn common(one: &[Entry], other: &[Entry]) -> u8 {
    let pairs = one.iter().zip(other);
    u8::try_from(pairs.take_while(|(one, other)| one == other).count()).unwrap()
}

/// Returns the last membership in a log, and its position.
fn membership(log: &[Entry]) -> (usize, Voters) {
    let at = log
        .iter()
        .rposition(|entry| entry.voters.is_some())
        .unwrap();
    (at, log[at].voters.unwrap())
}

/// Returns true if `id` is in the set.
fn has(set: Set, id: u8) -> bool {
    set >> id & 1 == 1
}

impl Voters {
    fn of(set: Set) -> Self {
        Self(set, set)
    }

    fn all(self) -> Set {
        self.0 | self.1
    }

    fn have_majority(self, nodes: Set) -> bool {
        let is_majority = |set: Set| 2 * (set & nodes).count_ones() > set.count_ones();
        is_majority(self.0) && is_majority(self.1)
    }

    /// Returns the memberships that may follow this one.
    fn next(self, changes: Changes) -> Vec<Self> {
        let Self(old, new) = self;
        match changes {
            Changes::Joint if old != new => vec![Self::of(new)],
            Changes::Joint => (1..1 << NODE_COUNT)
                .filter(|&set| set != old)
                .map(|set| Self(old, set))
                .collect(),
            Changes::Single => (0..NODE_COUNT)
                .map(|id| old ^ 1 << id)
                .filter(|&set| set != 0)
                .map(Self::of)
                .collect(),
        }
    }

    fn to_membership(self) -> Membership {
        let ids = |set| -> BTreeSet<u64> {
            let all = 0..NODE_COUNT as u8;
            all.filter(|&id| has(set, id)).map(u64::from).collect()
        };
        let mut sets = vec![ids(self.0), ids(self.1)];
        sets.dedup();
        Membership::new_with_defaults(sets, [])
    }
}

impl Term {
    fn campaign(leader: Leader, log: Vec<Entry>) -> Self {
        Self {
            leader,
            stage: Stage::Campaigns,
            votes: 1 << leader.1,
            log,
            acked: [0; NODE_COUNT],
            least: [0; NODE_COUNT],
        }
    }

    /// Returns the position of the leader in lists of nodes.
    fn node(&self) -> usize {
        usize::from(self.leader.1)
    }

    /// Returns the number of entries of earlier leaders.
    fn inherited(&self) -> u8 {
        let own = self
            .log
            .iter()
            .position(|entry| entry.leader == self.leader);
        own.map_or(len(&self.log), |own| len(&self.log[..own]))
    }

    /// Returns the number of entries that the leader can commit, if there is a new one. It must be its own.
    fn committable(&self, committed: u8) -> Option<u8> {
        let (_, voters) = membership(&self.log);
        let first = committed.max(self.inherited()) + 1;
        (first..=len(&self.log)).rev().find(|&count| {
            let acked = (0..NODE_COUNT).filter(|&id| self.acked[id] >= count);
            voters.have_majority(acked.map(|id| 1 << id).sum())
        })
    }
}

impl State {
    /// Appends an entry to the log of a leader.
    fn propose(&mut self, at: usize, voters: Option<Voters>) {
        let term = &mut self.terms[at];
        let (id, leader) = (term.node(), term.leader);
        let log = &mut self.nodes[id].log;
        log.push(Entry { leader, voters });
        term.log.clone_from(log);
        term.acked[id] = len(log);
    }

    fn commit(&mut self, at: usize, count: u8) {
        let term = &self.terms[at];
        self.nodes[term.node()].committed = count;
        let committed = &term.log[..usize::from(count)];
        let known = &self.acknowledged;
        self.is_split |= usize::from(common(committed, known)) < committed.len().min(known.len());
        if committed.len() > known.len() {
            self.acknowledged = committed.to_vec();
        }
    }

    /// Sends the reads that begin now, and drops what cannot matter any more, so that equivalent states are
    /// equal.
    fn settle(&mut self, without: Without) {
        let nodes = &mut self.nodes;
        for term in &mut self.terms {
            let own = &nodes[term.node()];
            if own.vote.0 != term.leader {
                term.stage = Stage::Over;
            }
            if term.stage != Stage::Campaigns {
                term.votes = 0;
            }
            // Earlier entries are committed with the first own one.
            let old = own.committed.max(term.inherited());
            for (id, node) in nodes.iter().enumerate() {
                if term.stage != Stage::Leads {
                    (term.acked[id], term.least[id]) = (0, 0);
                    continue;
                }
                if term.acked[id] <= old {
                    term.acked[id] = 0;
                }
                let asks = match without {
                    Without::SameVote => true,
                    Without::VoteAfterBegin => term.least[id] > 0,
                    _ => false,
                };
                if asks || node.vote == (term.leader, true) {
                    term.least[id] = len(&self.acknowledged);
                }
            }
        }
        for (id, node) in (0..).zip(nodes.iter_mut()) {
            let ((_, leader), is_elected) = node.vote;
            if !(is_elected && leader == id) && without != Without::Leadership {
                node.committed = 1;
            }
        }
        self.terms.retain(|term| {
            let hears = |node: &Node| node.vote <= (term.leader, true);
            term.stage != Stage::Over || nodes.iter().any(hears)
        });
    }
}

impl Cluster {
    /// One write and one restart among three voters.
    fn new(without: Without) -> Self {
        Self {
            without,
            changes: Changes::Single,
            voters: 0b0111,
            movable: 0,
            candidate_count_max: 2,
            write_count_max: 1,
            change_count_max: 0,
            restart_count_max: 1,
            begin: Vec::new(),
        }
    }

    /// Changes of the voters, and no other writes.
    fn changing(changes: Changes, movable: Set, change_count_max: u8) -> Self {
        Self {
            changes,
            movable,
            write_count_max: 0,
            change_count_max,
            restart_count_max: 0,
            ..Self::new(Without::Nothing)
        }
    }

    /// Returns the answer of node `me` to the request that `node` has sent to `leader`.
    fn answer(&self, state: &State, me: u8, node: u8, leader: Leader) -> Option<u8> {
        let own = &state.nodes[usize::from(me)];
        let to_vote = |((term, node), is_elected): Given| Vote {
            committed: is_elected,
            ..Vote::new(u64::from(term), u64::from(node))
        };
        let last = own.log[usize::from(own.committed) - 1].leader;
        let mut committed = log_id(last.0.into(), last.1.into(), own.committed.into());
        let mut vote = to_vote(own.vote);
        let mut acknowledgement = Acknowledgement {
            node: node.into(),
            vote: to_vote((leader, true)),
        };
        let mut voters = membership(&own.log).1;
        match self.without {
            Without::Leadership => {
                let leader = vote.leader_id;
                let ids = [
                    &mut vote.leader_id,
                    &mut acknowledgement.vote.leader_id,
                    &mut committed.leader_id,
                ];
                for id in ids.into_iter().filter(|id| **id == leader) {
                    id.node_id = me.into();
                }
            }
            Without::SameVote => acknowledgement.vote = vote,
            Without::OwnEntry => committed.leader_id = vote.leader_id,
            Without::Majority => voters = Voters::of(1 << me | 1 << node),
            Without::TwoNodes if node == me => acknowledgement.node = u64::from((me + 1) % 3),
            _ => {}
        }
        let index =
            acknowledgement.index(me.into(), vote, Some(&committed), &voters.to_membership());
        index.map(|index| u8::try_from(index).unwrap())
    }

    /// Returns the nodes that answer a request to the leader of `term`, each with the node that asks.
    fn requests(&self, term: &Term) -> impl Iterator<Item = (u8, u8)> + use<> {
        let ids = 0..NODE_COUNT as u8;
        let (leader, without) = (term.leader.1, self.without);
        let leads = term.stage == Stage::Leads;
        let pairs = ids
            .clone()
            .flat_map(move |me| ids.clone().map(move |node| (me, node)));
        pairs.filter(move |&(me, node)| {
            leads
                && (me == leader || without == Without::Leadership)
                && (me != node || without == Without::TwoNodes)
        })
    }

    /// Returns true if some node would answer a read with too low an index.
    fn answers_too_low(&self, state: &State) -> bool {
        state.terms.iter().any(|term| {
            self.requests(term).any(|(me, node)| {
                state.nodes[usize::from(me)].committed < term.least[usize::from(node)]
                    && self.answer(state, me, node, term.leader).is_some()
            })
        })
    }

    /// Adds the deliveries of the candidate's or leader's requests.
    fn deliveries(&self, state: &State, at: usize, actions: &mut Vec<Action>) {
        let term = &state.terms[at];
        let inherited = term.inherited();
        let campaign = &term.log[..usize::from(inherited)];
        let last = |log: &[Entry]| (log.last().map(|entry| entry.leader), log.len());
        let committed = state.nodes[term.node()].committed;
        for (id, node) in (0..).zip(&state.nodes) {
            if id == term.leader.1 || !has(self.voters | self.movable, id) {
                continue;
            }
            if node.vote < (term.leader, false) && last(campaign) >= last(&node.log) {
                actions.push(Action::Vote(at, id));
            }
            if node.vote <= (term.leader, true) && inherited < len(&term.log) {
                let common = common(&term.log, &node.log);
                let acked = term.acked[usize::from(id)].max(inherited).max(committed);
                let is_news =
                    node.vote < (term.leader, true) || term.stage == Stage::Leads && common > acked;
                let first = if is_news { common } else { common + 1 };
                let counts = first..=len(&term.log);
                actions.extend(counts.map(|count| Action::Append(at, id, count)));
            }
        }
    }

    /// Returns the memberships that the leader of `term` may propose.
    fn changes(&self, state: &State, term: &Term) -> Vec<Voters> {
        let own = &state.nodes[term.node()];
        let (at, voters) = membership(&own.log);
        let needs_own =
            self.changes == Changes::Single && self.without != Without::OwnEntryBeforeChange;
        if at >= usize::from(own.committed) || needs_own && own.committed <= term.inherited() {
            return Vec::new();
        }
        let mut next = voters.next(self.changes);
        next.retain(|next| (next.all() ^ voters.all()) & !self.movable == 0);
        next
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let first = Entry {
            leader: (0, 0),
            voters: Some(Voters::of(self.voters)),
        };
        let node = Node {
            vote: ((1, 0), true),
            log: vec![first],
            committed: 1,
        };
        let mut state = State {
            nodes: vec![node; NODE_COUNT],
            terms: vec![Term {
                stage: Stage::Leads,
                ..Term::campaign((1, 0), vec![first])
            }],
            acknowledged: vec![first],
            is_split: false,
            candidate_count: 0,
            write_count: 0,
            change_count: 0,
            restart_count: 0,
        };
        state.propose(0, None);
        state.settle(self.without);
        for &action in &self.begin {
            state = self.next_state(&state, action).unwrap();
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (at, term) in state.terms.iter().enumerate() {
            self.deliveries(state, at, actions);
            match term.stage {
                Stage::Over => continue,
                Stage::Campaigns => {
                    if membership(&term.log).1.have_majority(term.votes) {
                        actions.push(Action::Lead(at));
                    }
                }
                Stage::Leads => {
                    let count = term.committable(state.nodes[term.node()].committed);
                    actions.extend(count.map(|count| Action::Commit(at, count)));
                    if state.write_count < self.write_count_max {
                        actions.push(Action::Write(at));
                    }
                    if state.change_count < self.change_count_max {
                        let changes = self.changes(state, term).into_iter();
                        actions.extend(changes.map(|voters| Action::Change(at, voters)));
                    }
                }
            }
            if state.restart_count < self.restart_count_max {
                actions.push(Action::Restart(at));
            }
        }
        if state.candidate_count == self.candidate_count_max {
            return;
        }
        let last = state
            .terms
            .iter()
            .map(|term| term.leader.0)
            .max()
            .unwrap_or(0);
        for (id, node) in (0..).zip(&state.nodes) {
            let ((term, leader), is_elected) = node.vote;
            if !has(membership(&node.log).1.all(), id) {
                continue;
            }
            if !(is_elected && leader == id) {
                actions.push(Action::Campaign(id, term + 1));
            }
            // Another node has told it of a later term.
            if last > term {
                actions.push(Action::Campaign(id, last + 1));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        match action {
            Action::Campaign(id, term) => {
                let leader = (term, id);
                if state.terms.iter().any(|term| term.leader == leader) {
                    return None;
                }
                state.candidate_count += 1;
                let node = &mut state.nodes[usize::from(id)];
                node.vote = (leader, false);
                state.terms.push(Term::campaign(leader, node.log.clone()));
                state.terms.sort_by_key(|term| term.leader);
            }
            Action::Vote(at, id) => {
                let term = &mut state.terms[at];
                state.nodes[usize::from(id)].vote = (term.leader, false);
                term.votes |= 1 << id;
            }
            Action::Lead(at) => {
                let term = &mut state.terms[at];
                term.stage = Stage::Leads;
                state.nodes[term.node()].vote = (term.leader, true);
                state.propose(at, None);
            }
            Action::Append(at, id, count) => {
                let term = &mut state.terms[at];
                let node = &mut state.nodes[usize::from(id)];
                let sent = &term.log[..usize::from(count)];
                if !node.log.starts_with(sent) {
                    node.log = sent.to_vec();
                }
                node.vote = (term.leader, true);
                node.committed = count.min(len(&state.acknowledged));
                let acked = &mut term.acked[usize::from(id)];
                *acked = count.max(*acked);
            }
            Action::Commit(at, count) => state.commit(at, count),
            Action::Write(at) => {
                state.write_count += 1;
                state.propose(at, None);
            }
            Action::Change(at, voters) => {
                state.change_count += 1;
                state.propose(at, Some(voters));
            }
            Action::Restart(at) => {
                state.restart_count += 1;
                let term = &mut state.terms[at];
                let id = term.node();
                let node = &mut state.nodes[id];
                node.committed = 1;
                term.acked = [0; NODE_COUNT];
                if term.stage == Stage::Leads && self.without == Without::NewTermAfterRestart {
                    term.acked[id] = len(&node.log);
                } else {
                    node.vote.1 = false;
                    term.stage = Stage::Over;
                }
            }
        }
        state.settle(self.without);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READS, |cluster: &Self, state: &State| {
                !cluster.answers_too_low(state)
            }),
            Property::always(COMMITS, |_, state: &State| !state.is_split),
            Property::sometimes("a later leader answers", |cluster: &Self, state: &State| {
                state
                    .terms
                    .iter()
                    .filter(|term| term.leader.0 > 1)
                    .any(|term| {
                        let mut requests = cluster.requests(term);
                        requests.any(|(me, node)| {
                            cluster.answer(state, me, node, term.leader).is_some()
                        })
                    })
            }),
            Property::sometimes("a leader is behind the next one", |_, state: &State| {
                let mut leaders = state.terms.iter().filter(|term| term.stage == Stage::Leads);
                leaders.any(|term| state.nodes[term.node()].committed < len(&state.acknowledged))
            }),
            Property::sometimes(
                "all changes are committed",
                |cluster: &Self, state: &State| {
                    let entries = state.acknowledged.iter().skip(1);
                    let changes = entries.filter(|entry| entry.voters.is_some());
                    changes.count() == usize::from(cluster.change_count_max)
                },
            ),
        ]
    }
}

fn check(cluster: Cluster) {
    let checker = cluster.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
#[ignore = "slow"]
fn reads_are_linearizable_while_leaders_change() {
    check(Cluster::new(Without::Nothing));
}

#[test]
#[ignore = "slow"]
fn reads_are_linearizable_while_a_voter_comes_or_goes() {
    check(Cluster::changing(Changes::Single, 0b1111, 1));
}

#[test]
#[ignore = "slow"]
fn reads_are_linearizable_while_two_voters_come_or_go() {
    let two = Cluster::changing(Changes::Single, 0b1111, 2);
    check(Cluster {
        candidate_count_max: 1,
        ..two
    });
}

#[test]
#[ignore = "slow"]
fn reads_are_linearizable_in_a_joint_membership() {
    let joint = Cluster::changing(Changes::Joint, 0b1100, 2);
    check(Cluster {
        candidate_count_max: 1,
        ..joint
    });
}

/// Returns the steps to the first violation of `property`, which the cluster must have.
fn find(cluster: Cluster, property: &'static str) -> Vec<Action> {
    let without = cluster.without;
    let checker = cluster
        .checker()
        .finish_when(HasDiscoveries::AnyOf(BTreeSet::from([property])))
        .spawn_bfs()
        .join();
    let path = checker.discovery(property);
    let path = path.unwrap_or_else(|| panic!("{without:?}: {property} holds"));
    let actions = path.into_actions();
    let count = checker.unique_state_count();
    println!("{without:?}: after {count} states: {actions:?}");
    actions
}

#[test]
#[ignore = "slow"]
fn each_condition_is_necessary() {
    for without in [
        Without::Leadership,
        Without::SameVote,
        Without::OwnEntry,
        Without::Majority,
        Without::TwoNodes,
        Without::VoteAfterBegin,
        Without::NewTermAfterRestart,
    ] {
        let cluster = Cluster {
            // A learner is no part of a majority.
            movable: 0b1000,
            ..Cluster::new(without)
        };
        find(cluster, READS);
    }
}

/// The bug of single-server changes that Ongaro described in 2015: two leaders remove different voters, and the
/// remaining majorities do not meet.
#[test]
#[ignore = "slow"]
fn changes_by_a_leader_without_an_entry_of_its_own_are_unsafe() {
    let changing = Cluster::changing(Changes::Single, 0b1001, 2);
    let cluster = Cluster {
        without: Without::OwnEntryBeforeChange,
        voters: 0b1111,
        begin: vec![
            Action::Change(0, Voters::of(0b0111)),
            Action::Campaign(2, 2),
        ],
        ..changing
    };
    find(cluster, COMMITS);
}
