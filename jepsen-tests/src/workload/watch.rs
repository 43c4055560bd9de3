//! The workload `watch`: writers change names, while watchers take a few items at one node and resume at the next.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::{Change, ClientError, Registry};
use hearth_storage::EventId;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::observers::PAUSE;
use super::{FINAL_READ_TIMEOUT, Stage, Work, Workload, at_once, judged};
use crate::artifacts::CheckerVerdict;
use crate::check::watch::{self, NEEDLESS_RESET, WATCH};
use crate::client::{Client, NO_ADDRESS, plain};
use crate::error::{Result, RigError};
use crate::history::{Action, Answer, Operation, Outcome};

/// The workload.
#[derive(Debug)]
pub struct Watch;

/// The name of the workload.
pub const NAME: &str = "watch";

/// The name that is registered after all other writes. A watcher stops when it gets that change.
const END: &str = "watch.end";

/// The number of watchers.
const WATCHER_COUNT: u32 = 4;

/// The time without an item after which a watcher moves on.
const SILENCE_MAX: Duration = Duration::from_secs(3);

impl Workload for Watch {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "watchers follow the writes of other clients and resume at other nodes; all get each change once and in order"
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        Box::pin(async move {
            let since = position(&stage).await?;
            let watcher = |at| follow(at, since.clone(), Arc::clone(&stage));
            let watchers = at_once((0..WATCHER_COUNT).map(watcher));
            let writers = async {
                at_once((0..stage.clients).map(|it| write(it, Arc::clone(&stage)))).await?;
                mark_the_end(&stage).await
            };
            tokio::select! {
                ended = watchers => ended,
                failed = writers => failed,
            }
        })
    }

    fn final_reads(&self, stage: Arc<Stage>) -> Work {
        Box::pin(async move { stage.list_families().await })
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        let (verdict, found) = watch::check(history);
        vec![judged(
            "each change once and in order",
            NAME,
            verdict,
            found.to_string(),
        )]
    }
}

/// Returns a revision from before all writes.
async fn position(stage: &Stage) -> Result<String> {
    let mut client = stage.client(0);
    loop {
        match events(&mut client, None).await {
            Ok(changes) => return Ok(changes.revision),
            Err(error) if stage.is_over() => {
                let (what, source) = ("the first revision".into(), Box::new(error));
                return Err(RigError::Node { what, source });
            }
            Err(_) => client.move_on(),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn events(
    client: &mut Client,
    since: Option<&str>,
) -> std::result::Result<hearth_cli::Changes, ClientError> {
    let mut registry = Registry::on(client.connection().await?);
    registry.events(since, 100).await
}

async fn write(number: u32, stage: Arc<Stage>) -> Result<()> {
    let (mut client, mut random) = (stage.client(number), stage.random(number));
    let mut family = 0;
    for round in 0_u64.. {
        if stage.is_over() {
            break;
        }
        stage.wander(&mut client, &mut random);
        let action = choose(format!("{NAME}.{number}-{family}."), round, &mut random);
        let told = client.perform(action).await;
        // The write may still take effect at any time, so no later change of these names is known in advance.
        family += u64::from(matches!(told.outcome, Outcome::Unknown(_)));
        stage.rest_after(&told, &mut random).await;
    }
    Ok(())
}

fn choose(prefix: String, round: u64, random: &mut SmallRng) -> Action {
    let name = format!("{prefix}{}", random.random_range(0..8));
    match random.random_range(0..100) {
        0..60 => Action::Register {
            name,
            entry: plain(format!("{NO_ADDRESS}{round}")),
            safe: false,
        },
        60..75 => Action::SetMetadata {
            name,
            tags: [format!("{NAME}-{round}")].into(),
        },
        75..90 => Action::Remove { name },
        // One command with several changes, between which a watcher may resume.
        _ => Action::RemovePrefix {
            prefix,
            by_regex: false,
        },
    }
}

/// Registers [`END`] again and again, because a reset may skip it. Returns only if the watchers do not stop.
async fn mark_the_end(stage: &Stage) -> Result<()> {
    let (mut client, begin) = (stage.client(0), Instant::now());
    for round in (0_u64..).take_while(|_| begin.elapsed() < FINAL_READ_TIMEOUT) {
        let end = Action::Register {
            name: END.into(),
            entry: plain(format!("{NO_ADDRESS}{round}")),
            safe: false,
        };
        client.perform(end).await;
        tokio::time::sleep(PAUSE).await;
    }
    Err(RigError::Timeout {
        what: "the last change at every watcher".into(),
        timeout: FINAL_READ_TIMEOUT,
        seen: "a watcher that still waits".into(),
    })
}

async fn follow(at: u32, mut since: String, stage: Arc<Stage>) -> Result<()> {
    let number = 200 + at;
    let (mut client, mut random) = (stage.client(number), stage.random(number));
    loop {
        let count = random.random_range(1..=if at == 0 { 1_000 } else { 60 });
        let (call, mut items) = (stage.recorder.now(), Vec::new());
        let answer = match take(&mut client, &since, count, &mut items).await {
            Err(error) if items.is_empty() => Err(error),
            _ => Ok(Answer::Changes(items.clone())),
        };
        client.record(call, Action::other(WATCH, &since), answer);
        for item in items {
            if item.name == END {
                return Ok(());
            }
            if item.is_reset() {
                question_reset(&mut client, &since, &item.revision, &stage).await;
            }
            since = item.revision;
        }
        client.move_on();
        // The first watcher stays away for long, so that it also resumes from before the snapshot of a node.
        let pause_count = if at == 0 {
            random.random_range(1..100)
        } else {
            1
        };
        for _ in 0..pause_count {
            tokio::time::sleep(PAUSE).await;
            if stage.is_over() {
                break;
            }
        }
    }
}

/// Takes up to `count` items of a new stream.
async fn take(
    client: &mut Client,
    since: &str,
    count: usize,
    items: &mut Vec<Change>,
) -> std::result::Result<(), ClientError> {
    let registry = Registry::on(client.connection().await?);
    let mut watch = registry
        .watch(&format!("{NAME}."), Some(since), None)
        .await?;
    while items.len() < count && items.last().is_none_or(|item| item.name != END) {
        match tokio::time::timeout(SILENCE_MAX, watch.next()).await {
            Ok(item) => items.push(item?),
            Err(_) => break,
        }
    }
    Ok(())
}

/// Records it if the client's node, which has sent a reset from `since` to `upto`, has all changes between them. Changes
/// of other names may come before the gap.
async fn question_reset(client: &mut Client, since: &str, upto: &str, stage: &Stage) {
    let (node, call) = (client.node(), stage.recorder.now());
    let id = |revision: &str| revision.parse::<EventId>().ok();
    let mut position = since.to_owned();
    while id(&position) < id(upto) {
        match events(client, Some(&position)).await {
            Ok(page) if client.node() == node && !page.reset && !page.events.is_empty() => {
                position = page.revision;
            }
            _ => return,
        }
    }
    client.record(call, Action::other(NEEDLESS_RESET, since), Ok(Answer::Done));
}
