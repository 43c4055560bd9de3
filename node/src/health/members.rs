//! The questions between nodes: for their settings, and for their opinion of daemons.
//!
//! A question is a [`Question`] in JSON. The answer is [`Settings`], or a list with an [`Outcome`] for each daemon; it is
//! empty if the question cannot be read. A replica has one handler of questions, so [`answer`] also serves those about
//! loopback URIs, enforced settings, the floating address and probes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hearth_raft::{AskMemberError, MemberInfo};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::alarms::Topic;
use super::{Context, ROLE_INTERVAL};
use crate::config::{HealthCheck, HealthConfig};
use crate::probe::{CHECK_COUNT_MAX, Outcome, Plan, patiently};
use crate::service::addresses;
use crate::service::cluster::{contacts, enforced, floating, running, transfers};
use crate::service::health::{Address, Health, object_target};

/// Time between two comparisons of the settings, and the longest time that one waits for an answer.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of learners that are asked for their opinion, besides all voters.
const LEARNER_COUNT_MAX: usize = 8;

/// Maximum number of daemons in one question.
pub(super) const DAEMON_COUNT_MAX: usize = CHECK_COUNT_MAX;

/// Maximum number of bytes of the object ids in one question. With all characters escaped, it stays below 1 MiB.
pub(super) const OBJECTS_LEN_MAX: usize = 64 << 10;

/// Daemons, each with the objects in doubt.
pub(super) type Doubts = Vec<(Address, BTreeSet<String>)>;

#[derive(Debug, Serialize, Deserialize)]
enum Question {
    /// The sender's check if it leads.
    Settings(Option<HealthCheck>),
    Check(Plan, Doubts),
}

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

/// The answers of the other nodes to one question.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// For each node that has answered, an outcome for each daemon.
    pub(super) outcomes: Vec<Vec<Outcome>>,
    /// True if the cluster has another voter, whether it has answered or not.
    pub(super) has_second_voter: bool,
    /// True if a node on another machine has answered.
    pub(super) has_far: bool,
}

/// Answers the questions of other nodes for as long as `context` exists.
pub(super) fn answer(context: &Arc<Context>) {
    let weak = Arc::downgrade(context);
    context.replica().answer_members(move |question| {
        let context = weak.upgrade();
        async move {
            let answer = match (context, serde_json::from_slice(&question)) {
                (Some(context), Ok(Question::Settings(leaders))) => {
                    follow(&context, leaders);
                    serde_json::to_vec(&Settings::of(&context))
                }
                (Some(context), Ok(Question::Check(plan, doubts))) => {
                    serde_json::to_vec(&check(&context, plan, doubts).await)
                }
                (Some(context), _) if question == addresses::QUESTION => {
                    Ok(context.service.addresses_answer())
                }
                (Some(context), _) if question == enforced::QUESTION => {
                    Ok(context.service.enforced_answer())
                }
                (Some(context), _) if question == running::QUESTION => {
                    Ok(context.service.running_answer().await)
                }
                (Some(context), _) if question == floating::QUESTION => {
                    Ok(context.service.floating_answer())
                }
                (Some(context), _) if question == contacts::QUESTION => {
                    serde_json::to_vec(&context.service.own_contacts().await)
                }
                (Some(context), _) if question == transfers::QUESTION => {
                    serde_json::to_vec(&context.service.own_transfers())
                }
                (Some(context), _) => Ok(match context.service.standbys_answer(&question) {
                    Some(answer) => answer,
                    None => context.service.probes_answer(&question).await,
                }),
                (None, _) => Ok(Vec::new()),
            };
            answer.unwrap_or_default()
        }
    });
}

fn follow(context: &Context, leaders: Option<HealthCheck>) {
    if leaders.is_some_and(|check| context.service.follow_health_check(check)) {
        tracing::warn!(
            "this node has --health-check off, but the leader has {}: this node uses the leader's results, and \
             confirms them when it is asked",
            HealthCheck::word(leaders)
        );
    }
}

async fn check(context: &Context, mut plan: Plan, mut doubts: Doubts) -> Vec<Outcome> {
    plan.patience = plan.patience.min(HealthConfig::TIMEOUT_MAX);
    doubts.truncate(DAEMON_COUNT_MAX);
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
    join_all(doubts.into_iter().map(check)).await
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
pub(super) async fn ask_all(context: &Context, plan: Plan, doubts: Doubts) -> Answers {
    let Some(others) = others(context) else {
        return Answers {
            has_second_voter: true,
            ..Answers::default()
        };
    };
    let (mut asked, learners): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| it.voter);
    let has_second_voter = !asked.is_empty();
    asked.extend(learners.into_iter().take(LEARNER_COUNT_MAX));
    let (daemon_count, question) = (doubts.len(), &Question::Check(plan, doubts));
    let ask_one = |member: MemberInfo| async move {
        let (outcomes, is_far) = tokio::join!(
            ask::<Vec<Outcome>>(context, member.id, question, plan.patience * 2),
            context.prober.is_far(&member.peer_addr, plan.patience)
        );
        let outcomes = outcomes.ok().filter(|it| it.len() == daemon_count)?;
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
pub(super) async fn compare_settings(context: &Context) -> Infallible {
    if context.config.check.is_none() {
        return std::future::pending().await;
    }
    let mut last = None;
    loop {
        let status = context.replica().status();
        let leads = status.leader == Some(status.node_id);
        let mut asked = others(context).unwrap_or_default();
        asked.retain(|member| leads || status.leader == Some(member.id));
        let found = join_all(asked.into_iter().map(|it| difference(context, it, leads))).await;
        let found = found.into_iter().flatten().next();
        // A node that is starting or stopping answers as one of an earlier release does.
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
    let question = Question::Settings(own.check.filter(|_| leads));
    match ask::<Settings>(context, id, &question, SETTINGS_INTERVAL).await {
        Ok(theirs) if theirs == own => None,
        // A learner never leads, and uses the results in any case.
        Ok(theirs) if leads && (theirs.check.is_some() || !member.voter) => None,
        Ok(theirs) => Some(format!(
            "this node has {own}, but node {id} has {theirs}: only the settings of the leader apply, so give all \
             nodes the same"
        )),
        Err(AskMemberError::Unsupported(reason)) => Some(format!(
            "health checks need all nodes to be upgraded and running: {reason}"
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

async fn ask<T: DeserializeOwned>(
    context: &Context,
    id: u64,
    question: &Question,
    timeout: Duration,
) -> Result<T, AskMemberError> {
    let unreadable = |error: serde_json::Error| AskMemberError::NoAnswer(error.to_string());
    let question = serde_json::to_vec(question).map_err(unreadable)?;
    let answer = context.replica().ask_member(id, question, timeout).await?;
    serde_json::from_slice(&answer).map_err(unreadable)
}
