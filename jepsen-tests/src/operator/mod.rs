//! An operator as the nemesis: one who restores, rolls back, clones, wipes, recovers and moves nodes while clients
//! write, and who mends each mistake as `docs/guides/lost-nodes.md` says.
//!
//! The nemeses of a [`campaign`](crate::campaign) never take acknowledged writes away, and these steps do, so this
//! run has checkers of its own: [`health`], [`kept`] and `holders`. It leaves `operator.log` (what the operator did),
//! `looks.jsonl`, `writes.jsonl`, `promises.jsonl`, `verdict.txt` and the log of each place. All times are milliseconds since the
//! run began.

mod clients;
mod forgotten;
mod holders;
mod site;
mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::artifacts::{CheckerVerdict, JsonLines, RunDir, Valid};
use crate::check::health::{self, Checked, Millis};
use crate::check::kept;
use crate::cluster::RECOVERY_TIMEOUT;
use crate::error::{Result, RigError};
use crate::net::Net;
use crate::node::{self, Settings};
use crate::swarm::Swarm;
use holders::Holder;
use site::Site;

pub use step::Step;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The number of voters, three or more.
    pub voters: u64,
    /// No step begins after this time, once each has had a turn.
    pub time: Duration,
    /// The seed of the nodes' settings, of the order of the steps, and of the nodes that they hit.
    pub seed: u64,
    /// The steps.
    pub steps: Vec<Step>,
    /// The directory for the results, which is new or empty.
    pub folder: PathBuf,
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// The number of times that each step was taken and mended.
    pub steps: BTreeMap<Step, u64>,
    /// The number of acknowledged writes.
    pub write_count: usize,
    /// The result of each checker.
    pub checkers: Vec<CheckerVerdict>,
}

impl Report {
    /// Returns the combined result. It is not better than unknown if a step had no turn.
    pub fn valid(&self) -> Valid {
        let steps = match self.steps.values().all(|&count| count > 0) {
            true => Valid::True,
            false => Valid::Unknown,
        };
        let checkers = self.checkers.iter().map(|checker| checker.valid);
        checkers.fold(steps, Valid::and)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "steps")?;
        for (step, count) in &self.steps {
            writeln!(f, "  {step:<20} {count:>4}")?;
        }
        writeln!(f, "\nacknowledged writes: {}\n\ncheckers", self.write_count)?;
        for checker in &self.checkers {
            let valid = checker.valid.to_string();
            writeln!(f, "  {valid:<8} {}: {}", checker.name, checker.text)?;
        }
        write!(f, "\nvalid: {}", self.valid())
    }
}

/// Carries out a run. It ends early, after the current step, when `interrupted` becomes true, and at once if the
/// cluster cannot be mended. Prints its progress to standard error.
///
/// # Errors
/// [`RigError`] if the machines cannot be built, the cluster cannot be founded, or the rig itself fails.
pub async fn run(options: &Options, interrupted: watch::Receiver<bool>) -> Result<Report> {
    if let Some(reason) = Net::why_not() {
        let what = "a run with an operator".into();
        return Err(RigError::Refused { what, reason });
    }
    let dir = RunDir::create(&options.folder)?;
    let swarm = Swarm {
        learner: true,
        floating: false,
        ..Swarm::draw(options.seed)
    };
    eprintln!("settings: {swarm}");
    let mut site = Site::build(options.voters, Settings::new()?, swarm)?;
    let mut clients = JoinSet::new();
    for (place, address) in site.cluster.endpoints() {
        for step in 0..3 {
            let holder = Holder {
                clients: Arc::clone(&site.clients),
                home: (place + step - 1) % (options.voters + 2) + 1,
                place,
                address: address.clone(),
                uri: format!("PYRO:dead@{}:1", site.net.address(1)),
            };
            clients.spawn(holder.run());
        }
        clients.spawn(Arc::clone(&site.clients).keep_looking(place, address.clone()));
        clients.spawn(Arc::clone(&site.clients).keep_writing(place, address));
    }
    let mut turns = Turns {
        counts: options.steps.iter().map(|&step| (step, 0)).collect(),
        begun: Vec::new(),
    };
    let mut done = site.found().await;
    if done.is_ok() {
        done = match work(&mut site, options, &mut turns, &interrupted).await {
            Err(error @ (RigError::System { .. } | RigError::Refused { .. })) => Err(error),
            Err(error) => {
                let text = format!("the cluster was not mended, and the run ended: {error}");
                site.broken.push((site.clients.now(), text));
                Ok(())
            }
            Ok(()) => Ok(()),
        };
    }
    clients.shutdown().await;
    save(&mut site, &dir)?;
    done?;
    let report = judge(&site, turns);
    write(&dir, "verdict.txt", format!("{report}\n"))?;
    Ok(report)
}

/// The steps so far.
struct Turns {
    counts: BTreeMap<Step, u64>,
    begun: Vec<(Millis, Step)>,
}

/// Takes the steps in rounds, each in another order. Then stops the writes, and lets the voters converge.
async fn work(
    site: &mut Site,
    options: &Options,
    turns: &mut Turns,
    interrupted: &watch::Receiver<bool>,
) -> Result<()> {
    let begin = Instant::now();
    let mut random = SmallRng::seed_from_u64(options.seed);
    let mut round = Vec::new();
    while !*interrupted.borrow()
        && (turns.begun.len() < options.steps.len() || begin.elapsed() < options.time)
    {
        if round.is_empty() {
            round.clone_from(&options.steps);
            round.shuffle(&mut random);
        }
        let Some(step) = round.pop() else { break };
        let now = site.clients.now();
        eprintln!("{now:>8} ms  {step}");
        site.note(format!("step {step}"));
        turns.begun.push((now, step));
        step.take(site, &mut random).await?;
        site.settle().await?;
        *turns.counts.entry(step).or_default() += 1;
    }
    site.note("the clients stop writing".into());
    site.clients.are_writing.store(false, Ordering::Relaxed);
    let (voters, since) = (site.voters.clone(), site.clients.now());
    let have_one_state = |site: &Site| {
        let states: BTreeSet<_> = voters.iter().map(|&it| site.look(it).state).collect();
        let all_serve = voters.iter().all(|&place| site.serves(place, since));
        all_serve && states.len() == 1 && !states.contains(&None)
    };
    site.wait(&voters, RECOVERY_TIMEOUT, have_one_state).await?;
    site.settle().await
}

/// Writes the records of a run to its directory. A panic in a log is a broken promise.
fn save(site: &mut Site, dir: &RunDir) -> Result<()> {
    for (place, log) in node::logs(site.cluster.run()) {
        let to = dir.log_path(place);
        fs::copy(&log, &to).map_err(RigError::system(to.display().to_string()))?;
        let log = site.cluster.node(place).log_since(0);
        if let Some(line) = node::panic_in(&log) {
            site.broken.push((0, format!("place {place}: {line}")));
        }
    }
    let journal = site.journal.iter();
    let journal: Vec<_> = journal.map(|(at, it)| format!("{at:>8} {it}\n")).collect();
    write(dir, "operator.log", journal.concat())?;
    write_lines(dir, "looks.jsonl", &site.clients.looks.lock())?;
    write_lines(dir, "promises.jsonl", &site.clients.promises.lock())?;
    write_lines(dir, "writes.jsonl", &site.clients.writes.lock())
}

fn write(dir: &RunDir, name: &str, text: String) -> Result<()> {
    let path = dir.path().join(name);
    fs::write(&path, text).map_err(RigError::system(path.display().to_string()))
}

fn write_lines(dir: &RunDir, name: &str, values: &[impl Serialize]) -> Result<()> {
    let lines = JsonLines::create(&dir.path().join(name))?;
    values.iter().for_each(|value| lines.add(value));
    lines.flush()
}

fn judge(site: &Site, turns: Turns) -> Report {
    let verdict = |name: &str, checked: Checked, what: &str| {
        let valid = match (checked.violations.is_empty(), checked.count) {
            (false, _) => Valid::False,
            (true, 0) => Valid::Unknown,
            (true, _) => Valid::True,
        };
        let mut text = format!("{} {what}", checked.count);
        for (at, violation) in checked.violations {
            let step = turns.begun.iter().rfind(|(begin, _)| *begin <= at);
            let step = step.map(|(_, step)| format!(", {step}"));
            text += &format!("\n    {at} ms{}: {violation}", step.unwrap_or_default());
        }
        CheckerVerdict::new(name, valid, text)
    };
    let (looks, writes) = (site.clients.looks.lock(), site.clients.writes.lock());
    let kept = kept::check(&writes, &site.eras, &site.lists);
    let excused = format!(
        "writes sought in {} lists; excused: {} after a snapshot or a survivor's log, {} at a wrong registry",
        site.lists.len(),
        kept.too_late_count,
        kept.astray_count
    );
    let promises = Checked {
        count: turns.begun.len(),
        violations: site.broken.clone(),
    };
    let (healthy, equal) = (
        health::healthy_answers(&looks),
        health::equal_states(&looks),
    );
    let ends = turns.begun.iter().skip(1).map(|it| it.0 + holders::TTL_MS);
    let steps = turns.begun.iter().zip(ends.chain([Millis::MAX]));
    let losses = steps.filter(|((_, step), _)| matches!(step, Step::RestoreAll | Step::Recover));
    let losses: Vec<_> = losses.map(|((begin, _), end)| *begin..end).collect();
    let held = holders::check(&site.clients.promises.lock(), &losses);
    let checkers = vec![
        verdict("one holder, growing tokens", held, "grants and renewals"),
        verdict("healthy only when it is", healthy, "healthy answers"),
        verdict("equal states", equal, "pairs of states"),
        verdict("no needless loss", kept.checked, &excused),
        verdict("guarantees under mistakes", promises, "steps"),
    ];
    Report {
        steps: turns.counts,
        write_count: writes.len(),
        checkers,
    }
}
