//! The last part of some scenarios: all hosts die for good, and an operator makes a new cluster of what is left.
//!
//! One host is recovered, often with entries that it has not applied, or a saved state is restored on it. The others
//! join it with empty disks. The new cluster must have every name that the old one had committed and that was in that
//! host's log or in the saved state, and its nodes must come to one state. Raft's invariants begin anew with it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hearth_raft::offline::{self, OfflineError, Recovery, RestoreAs};
use hearth_raft::{Bootstrap, ClusterChange};
use hearth_storage::{Answer, ChunkCursor, Query, Store};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::node::{Node, Order, Phase, peer_addr};
use super::scene::Scene;
use crate::history::Action;

const RECOVER: &str = "recover";
const UNAPPLIED: &str = "recover with unapplied entries";
const INTERRUPTED: &str = "interrupted recover";
const RESTORE: &str = "restore";

/// The names under which disasters are counted among the faults.
pub(super) const NAMES: [&str; 4] = [RECOVER, UNAPPLIED, INTERRUPTED, RESTORE];

/// The longest wait for a step that makes a disaster more telling, and that a damaged cluster may never take.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The number of entries in one append that shows that a node is catching up.
const CATCH_UP_COUNT_MIN: usize = 4;

/// A state that was saved while the old cluster ran.
struct Saved {
    header: Vec<u8>,
    chunks: Vec<Vec<u8>>,
    last_applied: u64,
}

/// The new cluster, and its debts to the old one.
pub(super) struct Aftermath {
    /// The names that it must have, each with the index of the entry that registered it.
    owed: BTreeMap<String, u64>,
    /// Those of [`NAMES`] that have happened.
    pub(super) happened: Vec<&'static str>,
}

/// Ends the working cluster of `scene`, and prepares the disks and settings of a new one. Leaves all hosts off.
///
/// # Errors
/// A description of the step that failed.
pub(super) fn strike(scene: &mut Scene<'_>, random: &mut SmallRng) -> Result<Aftermath, String> {
    let members = scene.expected();
    let survivor = Rc::clone(members.choose(random).ok_or("no node is left")?);
    let saved = last_hour(scene, random, &members, &survivor)?;
    let saved = saved.filter(|_| random.random_ratio(1, 4));
    let mut owed = die(scene, random, &survivor)?;
    let record = scene.world.record.clone();
    let mut happened = Vec::new();
    if let Some(saved) = saved {
        owed.retain(|_, index| *index <= saved.last_applied);
        survivor.wipe();
        record.begin_anew(survivor.disk_id());
        survivor.enlist(Bootstrap::Done);
        restore(&survivor, saved, random.random_range(1..=5))?;
        happened.push(RESTORE);
    } else {
        owed.retain(|_, index| record.has_committed(survivor.disk_id(), *index));
        happened.push(RECOVER);
        happened.extend(
            record
                .has_unapplied(survivor.disk_id())
                .then_some(UNAPPLIED),
        );
        record.begin_anew(survivor.disk_id());
        survivor.enlist(Bootstrap::Done);
        recover(scene, random, &survivor, &mut happened)?;
    }
    scene.note(&format_args!("{happened:?} on {}", survivor.number));
    for node in &scene.nodes {
        if node.number != survivor.number {
            node.wipe();
            node.enlist(Bootstrap::Join {
                seeds: vec![peer_addr(survivor.number)],
                learner: random.random_ratio(1, 5),
            });
        }
    }
    Ok(Aftermath { owed, happened })
}

impl Aftermath {
    /// Records a problem for each node of the new cluster that does not serve, or that lacks a name.
    pub(super) fn check(&self, scene: &Scene<'_>) {
        for node in &scene.nodes {
            let problem = match &*node.replica.borrow() {
                None => Some(format!("does not serve: {:?}", node.phase())),
                Some(replica) => self.owed.iter().find_map(|(name, index)| {
                    match replica.answer(&Query::Lookup(name.clone())) {
                        Ok(Answer::Entry(Some(_))) => None,
                        other => Some(format!("has lost {name} of entry {index}: {other:?}")),
                    }
                }),
            };
            if let Some(problem) = problem {
                let text = format!("after {:?}, n{} {problem}", self.happened, node.number);
                scene.world.record.problem(text);
            }
        }
    }
}

/// Restarts the members, so that they open new sessions and their clients work again, and may change the membership.
/// Most often the survivor misses all this, and is catching up when this returns. Returns a state that a node saved.
fn last_hour(
    scene: &mut Scene<'_>,
    random: &mut SmallRng,
    members: &[Rc<Node>],
    survivor: &Node,
) -> Result<Option<Saved>, String> {
    scene.world.is_over.store(false, Ordering::Relaxed);
    let lags = random.random_ratio(3, 4);
    let mut running = members.to_vec();
    running.retain(|node| !lags || node.number != survivor.number);
    for node in members {
        scene.crash(node, u64::MAX);
    }
    for node in &running {
        scene.boot(node);
    }
    let serves = |node: &Rc<Node>| node.phase() == Phase::Serving;
    run_until(scene, WAIT_MAX, || running.iter().all(serves))?;
    run_for_a_moment(scene, random)?;
    let through = running.choose(random).ok_or("no node runs")?;
    let saved = save(through)?;
    match random.random_range(0..4) {
        0 => {
            let seeds = vec![peer_addr(through.number)];
            let learner = random.random();
            scene.add(Bootstrap::Join { seeds, learner }, None);
        }
        1 => {
            let id = members.choose(random).and_then(|node| node.id());
            if let Some(id) = id {
                through.order(Order::Change(ClusterChange::Remove { id }));
            }
        }
        _ => {}
    }
    run_for_a_moment(scene, random)?;
    if lags {
        // What it writes stays unsynced long enough for a power failure to cut it in two.
        let disk = survivor.disk.borrow().clone();
        let slow = Duration::from_millis(30);
        disk.set_sync_duration(slow, slow);
        scene.boot(survivor);
        run_until(scene, WAIT_MAX, || {
            let append = disk.longest_unsynced_append();
            append.is_some_and(|(count, _)| count >= CATCH_UP_COUNT_MIN)
        })?;
        let (least, most) = scene.sync();
        disk.set_sync_duration(least, most);
    }
    Ok(saved)
}

/// Crashes all hosts. Returns the names that any of them had applied and that no client removes, each with the index
/// of the entry that registered it. All such names that were acknowledged are among them, unless only the survivor
/// had applied them.
fn die(
    scene: &mut Scene<'_>,
    random: &mut SmallRng,
    survivor: &Node,
) -> Result<BTreeMap<String, u64>, String> {
    scene.world.is_over.store(true, Ordering::Relaxed);
    let history = scene.world.record.history().into_iter();
    let names: BTreeSet<String> = history
        .filter_map(|operation| match operation.action {
            Action::Register { name, .. } if name.starts_with("set.") => Some(name),
            _ => None,
        })
        .collect();
    let mut committed = BTreeMap::new();
    for node in scene.nodes.clone() {
        let disk = node.disk.borrow().clone();
        let keep = match disk.longest_unsynced_append() {
            _ if node.number != survivor.number => u64::MAX,
            Some((_, writes)) => writes,
            None => random.random_range(0..=disk.unsynced_count()),
        };
        scene.crash(&node, keep);
        let home = disk.open();
        for name in &names {
            if let Some(entry) = home.entry(name).map_err(|error| error.to_string())? {
                committed.insert(name.clone(), entry.created.index);
            }
        }
    }
    Ok(committed)
}

/// Recovers the survivor. The power may fail during the first attempts; the operator then tries to start the node.
fn recover(
    scene: &mut Scene<'_>,
    random: &mut SmallRng,
    survivor: &Node,
    happened: &mut Vec<&'static str>,
) -> Result<(), String> {
    let disk = survivor.disk.borrow().clone();
    let attempt = || Recovery::on(Arc::new(disk.open()))?.carry_out();
    if let Err(OfflineError::Refused(reason)) = Recovery::on(Arc::new(disk.open()))
        && reason.contains("only voter")
    {
        // All other voters were removed, so it starts as it is.
        happened.clear();
        return Ok(());
    }
    while random.random_ratio(1, 3) {
        disk.stop_after(random.random_range(1..=6));
        let result = attempt();
        disk.crash(random.random_range(0..=disk.unsynced_count()));
        match result {
            Ok(_) => return Ok(()),
            Err(OfflineError::Store(_)) => happened.push(INTERRUPTED),
            Err(error) => return Err(format!("recover is refused: {error}")),
        }
        let boots = survivor.boots();
        scene.boot(survivor);
        run_until(scene, WAIT_MAX, || {
            survivor.boots() > boots && survivor.phase() != Phase::Starting
        })?;
        let phase = survivor.phase();
        scene.crash(survivor, u64::MAX);
        match phase {
            // Only the end of the command was missing.
            Phase::Serving => return Ok(()),
            Phase::Gone(reason) if reason.contains("hearthd recover") => {}
            other => {
                return Err(format!(
                    "after an interrupted recover, a start is {other:?}"
                ));
            }
        }
    }
    let result = attempt().map(drop);
    result.map_err(|error| format!("recover fails: {error}"))
}

/// Returns the state of a node, or `None` if it does not serve.
fn save(node: &Node) -> Result<Option<Saved>, String> {
    let Some(replica) = node.replica.borrow().clone() else {
        return Ok(None);
    };
    let state = replica.save_state().map_err(|error| error.to_string())?;
    let mut chunks = Vec::new();
    let mut cursor = ChunkCursor::default();
    while let Some((chunk, next)) = state.chunk(&cursor).map_err(|error| error.to_string())? {
        chunks.push(chunk);
        cursor = next;
    }
    Ok(Some(Saved {
        header: state.header(),
        chunks,
        last_applied: state.about().last_applied,
    }))
}

fn restore(node: &Node, saved: Saved, node_id: u64) -> Result<(), String> {
    let who = RestoreAs {
        node_id,
        cluster_name: node.config.borrow().cluster_name.clone(),
    };
    let home = Arc::new(node.disk.borrow().open());
    let mut chunks = saved.chunks.into_iter().map(Ok);
    let result = offline::restore_on(home, who, &saved.header, &mut chunks).map(drop);
    result.map_err(|error| format!("restore fails: {error}"))
}

fn run_for_a_moment(scene: &mut Scene<'_>, random: &mut SmallRng) -> Result<(), String> {
    let moment = Duration::from_millis(random.random_range(100..500));
    run_until(scene, moment, || false)
}

/// Runs the simulation until `is_done`, for `most` at most.
fn run_until(
    scene: &mut Scene<'_>,
    most: Duration,
    is_done: impl Fn() -> bool,
) -> Result<(), String> {
    let end = scene.sim.elapsed() + most;
    while !is_done() && scene.sim.elapsed() < end {
        scene.step()?;
    }
    Ok(())
}
