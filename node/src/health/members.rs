//! Asks the other nodes for their settings and for their opinion of daemons, and gives them this node's.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join_all};
use hearth_raft::{AskMemberError, MemberInfo};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::alarms::Topic;
use super::{Context, ROLE_INTERVAL};
use crate::config::{HealthCheck, HealthConfig};
use crate::probe::{CHECK_COUNT_MAX, Outcome, Plan, patiently};
pub(super) use crate::service::cluster::messages::Suspects;
use crate::service::cluster::messages::{Checker, Request, json};
use crate::service::health::{Address, Health, object_target};

/// Time between two comparisons of the settings, and the longest time that one waits for an answer.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of learners that are asked for their opinion, besides all voters.
const LEARNER_COUNT_MAX: usize = 8;

/// Maximum number of daemons in one request.
pub(super) const DAEMON_COUNT_MAX: usize = CHECK_COUNT_MAX;

/// Maximum number of bytes of the object ids in one request. With all characters escaped, it stays below 1 MiB.
pub(super) const OBJECTS_LEN_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Settings {
    check: Option<HealthCheck>,
    interval: Duration,
    timeout: Option<Duration>,
}

impl Settings {
    fn of(context: &Context) -> Self {
        Self {
            check: context.config.check,
            interval: context.config.interval,
            timeout: context.config.timeout,
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--health-check {}", HealthCheck::word(self.check))?;
        if self.check.is_none() {
            return Ok(());
        }
        write!(f, " --health-interval {}", self.interval.as_secs_f64())?;
        match self.timeout {
            Some(timeout) => write!(f, " --health-timeout {}", timeout.as_secs_f64()),
            None => Ok(()),
        }
    }
}

/// The answers of the other nodes to one request.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// For each node that has answered, an outcome for each daemon.
    pub(super) outcomes: Vec<Vec<Outcome>>,
    /// True if the cluster has another voter, whether it has answered or not.
    pub(super) has_second_voter: bool,
    /// True if a node on another machine has answered.
    pub(super) has_far: bool,
}

/// Answers the requests of other nodes for as long as `context` exists.
pub(super) fn answer(context: &Arc<Context>) {
    let weak = Arc::downgrade(context);
    let respond = async |context: Option<Arc<Context>>, request: Vec<u8>| {
        let context = context.as_deref()?;
        context.service.respond(&request, Some(context)).await
    };
    let handler = move |request| respond(weak.upgrade(), request).map(Option::unwrap_or_default);
    context.replica().answer_members(handler);
}

impl Checker for Context {
    fn settings(&self, leaders: Option<HealthCheck>) -> Vec<u8> {
        if leaders.is_some_and(|check| self.service.follow_health_check(check)) {
            tracing::warn!(
                "this node has --health-check off, but the leader has {}: this node uses the leader's results, and \
                 confirms them when it is asked",
                HealthCheck::word(leaders)
            );
        }
        json(Settings::of(self))
    }

    fn check(&self, plan: Plan, suspects: Suspects) -> BoxFuture<'_, Vec<u8>> {
        check(self, plan, suspects).map(json).boxed()
    }
}

async fn check(context: &Context, mut plan: Plan, mut suspects: Suspects) -> Vec<Outcome> {
    plan.patience = plan.patience.min(HealthConfig::TIMEOUT_MAX);
    suspects.truncate(DAEMON_COUNT_MAX);
    let check = |(address, objects): (Address, BTreeSet<String>)| async move {
        // One slow check must not keep the others from the leader, which waits for twice the patience.
        let report = patiently(
            plan.patience * 3 / 2,
            context.prober.check(&address, &objects, plan),
        )
        .await;
        let outcome = match report {
            Some(report) if report.is_cut_short => {
                Outcome::Alive(still_missing(context, &address, objects))
            }
            Some(report) => report.outcome,
            None => Outcome::Unknown,
        };
        context.count_check(&outcome);
        outcome
    };
    join_all(suspects.into_iter().map(check)).await
}

/// Returns those of `objects` that are marked as missing: a daemon that has not told in time has not brought them back.
fn still_missing(
    context: &Context,
    address: &Address,
    mut objects: BTreeSet<String>,
) -> BTreeSet<String> {
    let (marks, location) = (context.marks(), address.to_string());
    objects.retain(|it| Health::of(marks.get(&object_target(&location, it))) == Health::Unhealthy);
    objects
}

/// Lets the other nodes check daemons.
pub(super) async fn ask_all(context: &Context, plan: Plan, suspects: Suspects) -> Answers {
    let Some(others) = others(context) else {
        return Answers {
            has_second_voter: true,
            ..Answers::default()
        };
    };
    let (mut asked, learners): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| it.voter);
    let has_second_voter = !asked.is_empty();
    asked.extend(learners.into_iter().take(LEARNER_COUNT_MAX));
    let (daemon_count, request) = (suspects.len(), &Request::Check(plan, suspects));
    let ask_one = |member: MemberInfo| async move {
        let (outcomes, is_far) = tokio::join!(
            context.service.ask(member.id, request, plan.patience * 2),
            context.prober.is_far(&member.peer_addr, plan.patience)
        );
        let outcomes = outcomes
            .ok()?
            .filter(|it: &Vec<_>| it.len() == daemon_count)?;
        Some((outcomes, is_far == Some(true)))
    };
    let answers = join_all(asked.into_iter().map(ask_one)).await;
    Answers {
        has_second_voter,
        has_far: answers.iter().flatten().any(|(_, is_far)| *is_far),
        outcomes: answers.into_iter().flatten().map(|it| it.0).collect(),
    }
}

/// Tells the other nodes of this node's checks while it leads, and raises an alarm while settings differ. A node without
/// checks asks nobody, so the leader reports it, and any other node reports itself.
pub(super) async fn compare_settings(context: &Context) -> ! {
    if context.config.check.is_none() {
        std::future::pending().await
    }
    let mut last = None;
    loop {
        let status = context.replica().status();
        let leads = status.leader == Some(status.node_id);
        let mut asked = others(context).unwrap_or_default();
        asked.retain(|member| leads || status.leader == Some(member.id));
        let found = join_all(asked.into_iter().map(|it| difference(context, it, leads))).await;
        let found = found.into_iter().flatten().next();
        // A node that is starting or stopping answers no questions for a moment.
        let is_lasting = found == last;
        context
            .alarms
            .set(Topic::Settings, found.clone().filter(|_| is_lasting));
        last = found;
        sleep(if is_lasting && status.leader.is_some() {
            SETTINGS_INTERVAL
        } else {
            ROLE_INTERVAL * 5
        })
        .await;
    }
}

/// Describes how the settings of `member` keep those of this node from applying.
async fn difference(context: &Context, member: MemberInfo, leads: bool) -> Option<String> {
    let (id, own) = (member.id, Settings::of(context));
    let request = Request::CheckSettings(own.check.filter(|_| leads));
    let response = context.service.ask(id, &request, SETTINGS_INTERVAL).await;
    match response.transpose()? {
        Ok(theirs) if own == theirs => None,
        // A learner never leads, and uses the results in any case.
        Ok(theirs) if leads && (theirs.check.is_some() || !member.voter) => None,
        Ok(theirs) => Some(format!(
            "this node has {own}, but node {id} has {theirs}: only the settings of the leader apply, so give all \
             nodes the same"
        )),
        Err(AskMemberError::Unsupported(reason)) => Some(format!(
            "health checks need all nodes to be running: {reason}"
        )),
        Err(_) => None,
    }
}

/// Returns the members besides this node. `None` once it has stopped.
fn others(context: &Context) -> Option<Vec<MemberInfo>> {
    let own_id = context.replica().status().node_id;
    let mut members = context.replica().members().ok()?;
    members.retain(|member| member.id != own_id);
    Some(members)
}
