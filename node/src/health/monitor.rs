//! Runs the checks of the leader: each daemon's when it is due, whatever the others take.
//!
//! # The guard
//!
//! To nodes on one machine, a cut in front of them looks as if all other machines were gone. Where there are more than
//! [`FEW`] daemons on other machines, a silent one therefore turns unhealthy only if another machine has answered
//! between its first failure and its last check, or if a node on another machine confirms it. A refusal is an answer, so
//! any number of daemons may exit at once.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, sleep};

use super::Context;
use super::alarms::Topic;
use super::daemon::{DOUBTED_LEN_MAX, Judgement, Opinions, Record};
use super::marker::Marker;
use super::members::{self, Answers, Suspects};
use super::targets::{self, Daemons, Update};
use crate::autoclean::Autoclean;
use crate::probe::{CHECK_COUNT_MAX, FEW, Failure, Finding, Outcome, Plan, Report, Verdict};
use crate::service::health::{Address, Health, object_target, split_target};

/// Maximum number of checks that have begun. Some of them wait only for other nodes.
const RUNNING_COUNT_MAX: usize = 2 * CHECK_COUNT_MAX;

/// Bounds of the time between two looks for checks that are due. Each look asks each other node at most one question.
const TICK_MIN: Duration = Duration::from_millis(50);
const TICK_MAX: Duration = Duration::from_millis(250);

/// The shortest pause before a check, as a part of its nominal one. The difference spreads the checks over time.
const JITTER_MIN: f64 = 0.85;

/// Mean time between the first checks of a new leader.
const START_PACE: Duration = Duration::from_millis(2);

/// The shortest time between two checks of an unhealthy daemon for which names are registered.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// Time between two looks at the machines of the members.
const SPREAD_INTERVAL: Duration = Duration::from_secs(3);

const MISSING_OBJECT: &str = "the daemon does not have the object";

const _: () = assert!(DOUBTED_LEN_MAX <= members::OBJECTS_LEN_MAX);

/// Checks all daemons, and tells `marker` and `autoclean` the results.
pub(super) async fn run(
    context: &Context,
    marker: &Marker<'_>,
    autoclean: Option<&Autoclean<'_>>,
) -> ! {
    let look = || {
        context
            .prober
            .is_spread(context.replica(), context.patience())
    };
    let is_spread = AtomicBool::new(look().await);
    let keep_looking = async {
        loop {
            sleep(SPREAD_INTERVAL).await;
            is_spread.store(look().await, Ordering::Relaxed);
        }
    };
    let (sender, updates) = mpsc::channel(1);
    let monitor = Monitor {
        context,
        marker,
        autoclean,
        daemons: HashMap::new(),
        far_answer: None,
        far_count: 0,
    };
    tokio::select! {
        never = keep_looking => never,
        never = targets::follow(context, autoclean, sender) => never,
        never = monitor.run(updates, &is_spread) => never,
    }
}

/// A daemon that is checked.
#[derive(Debug)]
struct Daemon {
    objects: Arc<BTreeSet<String>>,
    record: Record,
    /// The time of the next check. `None` while one runs.
    due: Option<Instant>,
    /// The begin of the last check.
    began: Instant,
    /// The begin of the first check in a row that has not reached the daemon; its end if it could still connect.
    missed_since: Instant,
    finding: Option<Finding>,
    /// Where the last check found it with all objects. Addresses with the same place share their checks.
    place: Option<SocketAddr>,
}

/// The addresses of one check with their objects. The first is tried, and the others are its aliases.
type Group = Vec<(Address, Arc<BTreeSet<String>>)>;

/// The question of one tick to the other nodes, which all checks in it share.
type Question<'a> = Shared<BoxFuture<'a, Arc<Answers>>>;

/// A check that has ended.
struct Done {
    began: Instant,
    /// [`Monitor::far_answer`] at the begin.
    far_answer: Option<Instant>,
    /// `None` for an alias that needs a check of its own.
    reports: Vec<(Address, Option<Report>)>,
    /// The answers, and the position of the daemon in them.
    answers: Option<(Arc<Answers>, usize)>,
}

struct Monitor<'a> {
    context: &'a Context,
    marker: &'a Marker<'a>,
    autoclean: Option<&'a Autoclean<'a>>,
    daemons: HashMap<Address, Daemon>,
    /// The begin of the latest check that another machine has answered.
    far_answer: Option<Instant>,
    /// Number of daemons on other machines.
    far_count: usize,
}

impl<'a> Monitor<'a> {
    async fn run(mut self, mut updates: mpsc::Receiver<Update>, is_spread: &AtomicBool) -> ! {
        let mut ticks =
            tokio::time::interval((self.context.interval() / 20).clamp(TICK_MIN, TICK_MAX));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(done) = running.next() => self.finish(done),
                Some(update) = updates.recv() => match update {
                    Update::All(daemons) => self.replace(daemons),
                    Update::Registered(daemons) => self.add(daemons),
                },
                _ = ticks.tick() => {
                    let plan = Plan {
                        shakes_hands: self.context.shakes_hands(),
                        patience: self.context.patience(),
                        is_spread: is_spread.load(Ordering::Relaxed),
                    };
                    self.guard();
                    let checks = self.begin(RUNNING_COUNT_MAX - running.len(), plan);
                    running.extend(checks);
                }
            }
        }
    }

    /// Takes all targets, and drops the marks of others.
    fn replace(&mut self, all: Daemons) {
        let located: HashMap<String, _> = all
            .iter()
            .map(|(at, objects)| (at.to_string(), objects))
            .collect();
        for target in self.context.marks().keys() {
            let (location, object) = split_target(target);
            if !located
                .get(location)
                .is_some_and(|objects| object.is_none_or(|it| objects.contains(it)))
            {
                self.marker.want(target.clone(), Health::Unknown, "");
            }
        }
        self.daemons.retain(|address, _| all.contains_key(address));
        let count = u32::try_from(all.len()).unwrap_or(u32::MAX);
        let spread = (START_PACE * count).min(self.context.interval());
        for (address, objects) in all {
            self.daemon(address, spread).objects = Arc::new(objects);
        }
    }

    /// Takes the targets of new registrations. A program that registers a name is likely back.
    fn add(&mut self, registered: Daemons) {
        for (address, objects) in registered {
            let daemon = self.daemon(address, Duration::ZERO);
            if !objects.is_subset(&daemon.objects) {
                Arc::make_mut(&mut daemon.objects).extend(objects);
            }
            if daemon.record.miss_count() > 0 {
                daemon.due = daemon.due.min(Some(daemon.began + RECHECK_PAUSE));
            }
        }
    }

    /// Returns the daemon at `address`. A new one is due within `spread`, or at once if it is not known to be healthy.
    fn daemon(&mut self, address: Address, spread: Duration) -> &mut Daemon {
        self.daemons.entry(address).or_insert_with_key(|address| {
            let (now, state) = (
                Instant::now(),
                Health::of(self.context.marks().get(&address.to_string())),
            );
            let delay = if state == Health::Healthy {
                rand::random()
            } else {
                0.0
            };
            Daemon {
                objects: Arc::default(),
                record: Record::new(state),
                due: Some(now + spread.mul_f64(delay)),
                began: now,
                missed_since: now,
                finding: None,
                place: None,
            }
        })
    }

    /// Returns the checks that are due, at most `count_max`, the most overdue first.
    fn begin(&mut self, count_max: usize, plan: Plan) -> Vec<BoxFuture<'a, Done>> {
        let (began, context, far_answer) = (Instant::now(), self.context, self.far_answer);
        let mut due: Vec<_> = self
            .daemons
            .iter_mut()
            .filter(|(_, it)| it.due.is_some_and(|due| due <= began))
            .collect();
        due.sort_unstable_by_key(|(_, daemon)| daemon.due);
        let (mut groups, mut suspects, mut objects_len) = (Vec::new(), Suspects::new(), 0);
        let mut places = HashSet::new();
        for (address, daemon) in due {
            if groups.len() + places.len() == count_max {
                break;
            }
            if let Some(place) = daemon.place {
                places.insert(place);
                continue;
            }
            let mut position = None;
            daemon.record.delegate(&daemon.objects);
            if let Some(objects) = daemon.record.doubts() {
                let len = objects_len + objects.iter().map(String::len).sum::<usize>();
                if suspects.len() == members::DAEMON_COUNT_MAX || len > members::OBJECTS_LEN_MAX {
                    continue;
                }
                (position, objects_len) = (Some(suspects.len()), len);
                suspects.push((address.clone(), objects.clone()));
            }
            (daemon.due, daemon.began) = (None, began);
            groups.push((
                vec![(address.clone(), Arc::clone(&daemon.objects))],
                position,
            ));
        }
        groups.extend(self.take_at(&places, began).map(|group| (group, None)));
        let question = members::ask_all(context, plan, suspects)
            .map(Arc::new)
            .boxed()
            .shared();
        let run = |(group, position): (Group, Option<usize>)| {
            let question = position.map(|position| (question.clone(), position));
            let done = check(context, group, plan, question).map(move |(reports, answers)| Done {
                began,
                far_answer,
                reports,
                answers,
            });
            done.boxed()
        };
        groups.into_iter().map(run).collect()
    }

    /// Begins the checks of all addresses that lead to `places`, and returns a group for each place.
    fn take_at(
        &mut self,
        places: &HashSet<SocketAddr>,
        began: Instant,
    ) -> impl Iterator<Item = Group> + use<> {
        let mut groups: HashMap<SocketAddr, Group> = HashMap::new();
        for (address, daemon) in &mut self.daemons {
            if let Some(place) = daemon.place.take_if(|place| places.contains(place)) {
                (daemon.due, daemon.began) = (None, began);
                groups
                    .entry(place)
                    .or_default()
                    .push((address.clone(), Arc::clone(&daemon.objects)));
            }
        }
        groups.into_values()
    }

    fn finish(&mut self, mut done: Done) {
        for (address, report) in std::mem::take(&mut done.reports) {
            // The names of the daemon may have been removed meanwhile, and others registered.
            match (
                self.daemons
                    .get_mut(&address)
                    .filter(|it| it.began == done.began),
                report,
            ) {
                (Some(_), Some(report)) => self.judge(&address, report, &done),
                (Some(daemon), None) => daemon.due = Some(done.began),
                (None, _) => {}
            }
        }
    }

    /// Schedules the next check of a daemon, and passes the result of this one to the marker.
    fn judge(&mut self, address: &Address, report: Report, done: &Done) {
        let Some(daemon) = self.daemons.get_mut(address) else {
            return;
        };
        let (marks, location) = (self.context.marks(), address.to_string());
        let has_answer = report.place.is_some() || report.finding.verdict == Verdict::Refused;
        if report.finding.is_far && has_answer {
            self.far_answer = self.far_answer.max(Some(done.began));
        }
        daemon.finding = Some(report.finding);
        daemon.place = report.place.filter(|_| is_sound(&report));
        let opinions = done.answers.as_ref().map(|(answers, position)| Opinions {
            outcomes: answers
                .outcomes
                .iter()
                .filter_map(|it| it.get(*position).cloned())
                .collect(),
            are_needed: answers.has_second_voter,
        });
        if let Some(autoclean) = self.autoclean {
            let was_hung = marks
                .get(&location)
                .is_some_and(|mark| mark.reason == Failure::Hung.as_str());
            let finding = for_autoclean(report.finding, opinions.as_ref(), was_hung);
            autoclean.observe(address, finding, done.began);
        }
        let is_marked = |object: &str| {
            Health::of(marks.get(&object_target(&location, object))) == Health::Unhealthy
        };
        let state = Health::of(marks.get(&location));
        let judgement = daemon
            .record
            .judge(report.outcome, opinions, state, is_marked);
        let pause = daemon.record.pause(self.context.interval());
        daemon.due = Some(done.began + pause.mul_f64(rand::random_range(JITTER_MIN..=1.0)));
        if daemon.record.miss_count() == 1 {
            // The network may have failed between the connection and the response.
            daemon.missed_since = if has_answer {
                Instant::now()
            } else {
                done.began
            };
        }
        let is_guarded = self.context.config.has_guard
            && report.finding.is_far
            && !has_answer
            && self.far_count > FEW
            && done.far_answer <= Some(daemon.missed_since)
            && !done
                .answers
                .as_ref()
                .is_some_and(|(answers, _)| answers.has_far);
        match judgement {
            Judgement::Undecided => {}
            Judgement::Unhealthy(_) if is_guarded => {}
            Judgement::Unhealthy(failure) => {
                self.marker
                    .want(location, Health::Unhealthy, failure.as_str())
            }
            // A fault of this node says nothing about the daemon.
            Judgement::Unknown if matches!(report.finding.verdict, Verdict::Hindered(_)) => {}
            Judgement::Unknown => self.marker.want(location, Health::Unknown, ""),
            Judgement::Healthy(objects) => {
                let prefix = object_target(&location, "");
                let marked = marks.range(prefix.clone()..);
                for (object, mark) in
                    marked.map_while(|(it, mark)| Some((it.strip_prefix(&prefix)?, mark)))
                {
                    if !mark.is_healthy
                        && !report.is_cut_short
                        && objects.has(object)
                        && daemon.objects.contains(object)
                    {
                        self.marker
                            .want(object_target(&location, object), Health::Healthy, "");
                    }
                }
                for object in objects.gone.intersection(&daemon.objects) {
                    self.marker.want(
                        object_target(&location, object),
                        Health::Unhealthy,
                        MISSING_OBJECT,
                    );
                }
                self.marker.want(location, Health::Healthy, "");
            }
        }
    }

    /// Counts the daemons on other machines, and raises an alarm while this node reaches none and that hides nothing.
    fn guard(&mut self) {
        let far = self.daemons.iter().filter_map(|(address, daemon)| {
            let finding = daemon.finding.filter(|it| it.is_far)?;
            Some((address, daemon.record.miss_count(), finding.verdict))
        });
        self.far_count = far.clone().count();
        let is_lost = |(_, miss_count, verdict)| {
            miss_count > 2 && !matches!(verdict, Verdict::Alive | Verdict::Refused)
        };
        let mut alarm = None;
        if self.context.config.check.is_some() && self.far_count > FEW && far.clone().all(is_lost) {
            let marks = self.context.marks();
            let mut kept =
                far.filter(|(at, ..)| Health::of(marks.get(&at.to_string())) != Health::Unhealthy);
            alarm = kept.next().map(|(_, _, verdict)| {
                let way_out = match verdict {
                    Verdict::Hindered(reason) => format!("The checks fail on this node: {reason}"),
                    _ => "To mark them unhealthy anyway, start the nodes with --autoclean-guard off".to_owned(),
                };
                format!(
                    "health checks reach none of the {} daemons on other machines, so their names are not marked \
                     unhealthy: check the network and the name resolution of this node. {way_out}",
                    self.far_count
                )
            });
        }
        self.context.alarms.set(Topic::Guard, alarm);
    }
}

/// Checks a daemon, while the other nodes do the same if there is a `question`.
async fn check(
    context: &Context,
    mut group: Group,
    plan: Plan,
    question: Option<(Question<'_>, usize)>,
) -> (
    Vec<(Address, Option<Report>)>,
    Option<(Arc<Answers>, usize)>,
) {
    // The prober knows the protocol of the address that it tried before.
    group.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    let mut group = group.into_iter();
    let Some((address, mut objects)) = group.next() else {
        return (Vec::new(), None);
    };
    for (_, others) in group.as_slice() {
        Arc::make_mut(&mut objects).extend(others.iter().cloned());
    }
    let report = {
        let mut own = std::pin::pin!(context.prober.check(&address, &objects, plan));
        match &question {
            Some((answers, _)) => tokio::select! {
                report = &mut own => report,
                _ = answers.clone() => own.await,
            },
            None => own.await,
        }
    };
    if context.config.check.is_some() {
        context.count_check(&report.outcome);
    }
    let answers = match question.filter(|_| !is_sound(&report)) {
        Some((answers, position)) => Some((answers.await, position)),
        None => None,
    };
    let mut reports = Vec::new();
    for (alias, _) in group {
        let is_same = match report.place.filter(|_| is_sound(&report)) {
            Some(place) => context.prober.leads_to(&alias, place, plan).await,
            None => false,
        };
        reports.push((alias, is_same.then(|| report.clone())));
    }
    reports.push((address, Some(report)));
    (reports, answers)
}

/// Returns this node's finding, unless something else shows that the daemon's process exists. `was_hung` is true if its
/// mark says so, which outlasts the node that had a connection to it: a full queue is silent, and an exit is a refusal.
fn for_autoclean(own: Finding, opinions: Option<&Opinions>, was_hung: bool) -> Finding {
    let has_connected = |outcome: &Outcome| {
        matches!(
            outcome,
            Outcome::Alive(_) | Outcome::Failed(Failure::Hung | Failure::Closed)
        )
    };
    let verdict = match own.verdict {
        _ if opinions.is_some_and(|it| it.outcomes.iter().any(has_connected)) => Verdict::Alive,
        Verdict::Silent if was_hung => Verdict::Unclear,
        verdict => verdict,
    };
    Finding { verdict, ..own }
}

/// Returns true if the daemon has answered, and misses no object.
fn is_sound(report: &Report) -> bool {
    matches!(&report.outcome, Outcome::Alive(missing) if missing.is_empty())
}
