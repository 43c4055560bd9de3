//! The workload `health`: unchanged Pyro4 and Pyro5 workers that all nodes can reach, and tag queries for them at
//! every node. One worker after the other is stopped until it is hidden, which shows that the checks run.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;

use super::observers::{self, PAUSE};
use super::program::FAMILIES;
use super::{FINAL_READ_TIMEOUT, Stage, Work, Workload, at_once, insist, judged};
use crate::artifacts::{CheckerVerdict, FaultLine, Network};
use crate::check::hidden::{self, RUNS, STOPS};
use crate::client::{Client, NO_ADDRESS};
use crate::error::Result;
use crate::history::{Action, Answer, Entry, Operation};
use crate::programs;
use crate::worker::{TAG, Worker};

/// The workload.
#[derive(Debug)]
pub struct Health;

/// The name of the workload. Nodes check the health of names if it is selected.
pub const NAME: &str = "health";

/// The number of workers.
const WORKER_COUNT: usize = 4;

impl Workload for Health {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "workers with the real Pyro4 and Pyro5 under --health-check pyro; tag queries have every worker that runs. \
         Not part of `all`"
    }

    fn why_not_here(&self, _network: Network) -> Option<String> {
        programs::python().err()
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        let mut all = observers::all(&stage, NAME, &query());
        all.push(Box::pin(stop_in_turn(stage)));
        Box::pin(at_once(all.into_iter()))
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        self.check_under(history, &[])
    }

    fn check_under(&self, history: &[Operation], faults: &[FaultLine]) -> Vec<CheckerVerdict> {
        let (verdict, found) = hidden::check(history, faults);
        vec![judged(
            "no running worker is hidden",
            NAME,
            verdict,
            found.to_string(),
        )]
    }
}

fn query() -> Action {
    Action::Tagged { tag: TAG.into() }
}

async fn stop_in_turn(stage: Arc<Stage>) -> Result<()> {
    let (mut client, mut random) = (stage.client(0), stage.random(0));
    let note = |client: &mut Client, kind, worker: &Worker| {
        let action = Action::other(kind, worker.name());
        client.record(stage.recorder.now(), action, Ok(Answer::Done));
    };
    // A query whose matches are all unhealthy returns all of them. This match is never checked.
    let unchecked = Action::Register {
        name: format!("{NAME}.unchecked"),
        entry: Entry {
            uri: NO_ADDRESS.into(),
            tags: [TAG.to_owned()].into(),
        },
        safe: false,
    };
    insist(&mut client, &unchecked).await?;
    let mut workers = Vec::new();
    for (number, family) in (0..).zip(FAMILIES.iter().cycle().take(WORKER_COUNT)) {
        let (net, place) = (stage.net.as_ref(), stage.free_place);
        let worker = Worker::start(&stage.run, net, place, number, family, &stage.endpoints);
        let worker = worker.await?;
        note(&mut client, RUNS, &worker);
        workers.push(worker);
    }
    let first = random.random_range(0..WORKER_COUNT);
    for turn in 0.. {
        // The first turn is completed even after the end of the work, because the verdict needs it.
        let is_over = || turn > 0 && stage.is_over();
        let worker = &mut workers[(first + turn) % WORKER_COUNT];
        note(&mut client, STOPS, worker);
        worker.pause();
        if !wait_until(&mut client, worker, false, is_over).await {
            break;
        }
        worker.resume();
        note(&mut client, RUNS, worker);
        wait_until(&mut client, worker, true, is_over).await;
        if stage.is_over() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..3_000))).await;
    }
    // Dropping a worker kills it, and a query may still be under way.
    for worker in workers.iter().filter(|worker| !worker.is_paused()) {
        note(&mut client, STOPS, worker);
    }
    Ok(())
}

/// Repeats the query until it has the worker, or lacks it. Returns false if the time is over before.
async fn wait_until(
    client: &mut Client,
    worker: &Worker,
    is_shown: bool,
    is_over: impl Fn() -> bool,
) -> bool {
    let begin = Instant::now();
    while !is_over() && begin.elapsed() < FINAL_READ_TIMEOUT {
        if let Some(Answer::Entries(entries)) = client.perform(query()).await.answer()
            && entries.contains_key(worker.name()) == is_shown
        {
            return true;
        }
        tokio::time::sleep(PAUSE).await;
    }
    false
}
