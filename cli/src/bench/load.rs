//! The run of a load: its threads, and the connections on each.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hearth_load::{Caller, Fault, LoadError, Tally, Times, repeat};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::endpoint::Endpoint;
use super::log::CallLog;
use super::plan::{Job, Plan};
use super::report::Report;
use super::workload::{self, Worker};

/// Pause between two rounds of connecting to all servers.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

/// Counts operations, to show progress.
#[derive(Debug, Default)]
pub struct Progress(AtomicU64);

impl Progress {
    /// The number of operations completed so far, including the warm-up.
    pub fn operation_count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Runs the load of `plan` on these servers, with the connections spread evenly over them, and removes the
/// names that it registered, unless the plan keeps them. Several servers must be nodes of one cluster.
///
/// # Errors
/// [`LoadError`] if the load could not be run. Wrong replies during the load are counted in the report
/// instead, and so are lost connections if the plan says to reconnect.
pub async fn run(
    endpoints: &[Endpoint],
    plan: &Plan,
    cluster_keys: &[Vec<u8>],
    progress: Arc<Progress>,
) -> Result<Report, LoadError> {
    let plan = &Job {
        plan: plan.clone(),
        cluster_keys: cluster_keys.to_vec(),
    };
    plan.check()?;
    if plan.operation.needs_names() && !plan.reuse_names {
        workload::prepare(endpoints, plan).await?;
    }
    let result = load(endpoints, plan, &progress).await;
    if plan.operation.needs_names() && !plan.keep_names {
        workload::clean(endpoints, plan).await?;
    }
    result
}

/// Runs the load on its own threads; each has its share of the connections.
async fn load(
    endpoints: &[Endpoint],
    plan: &Job,
    progress: &Arc<Progress>,
) -> Result<Report, LoadError> {
    let log = match &plan.log {
        Some(path) => Some(Arc::new(CallLog::create(path).map_err(log_error)?)),
        None => None,
    };
    let thread_count = plan.thread_count.clamp(1, plan.connection_count);
    let (ready, mut all_ready) = mpsc::channel(thread_count);
    let (start, started) = watch::channel(None);
    let mut threads = JoinSet::new();
    for thread in 0..thread_count {
        let share = Share {
            endpoints: endpoints.into(),
            plan: plan.clone(),
            numbers: (thread..plan.connection_count)
                .step_by(thread_count)
                .collect(),
            progress: Arc::clone(progress),
            log: log.clone(),
        };
        let (ready, started) = (ready.clone(), started.clone());
        threads.spawn_blocking(move || share.run(ready, started));
    }
    drop(ready);
    // A thread that cannot connect sends nothing here; its error follows below.
    let mut ready_count = 0;
    while ready_count < thread_count && all_ready.recv().await.is_some() {
        ready_count += 1;
    }
    let times = Times::from_now(plan.warm_up, plan.duration);
    if ready_count == thread_count {
        start.send_replace(Some(times.clone()));
    }
    drop(start);
    let mut total = Tally::default();
    while let Some(joined) = threads.join_next().await {
        total.add(joined.map_err(|error| ended(&error))??);
    }
    if let Some(log) = log {
        log.finish().map_err(log_error)?;
    }
    Ok(Report::new(endpoints, plan, total, times.longest_gap()))
}

fn ended(error: &tokio::task::JoinError) -> LoadError {
    LoadError::Plan(format!("a benchmark thread failed: {error}"))
}

fn log_error(error: std::io::Error) -> LoadError {
    LoadError::Plan(format!("cannot write the call log: {error}"))
}

/// One thread's part of a load.
struct Share {
    endpoints: Arc<[Endpoint]>,
    plan: Job,
    /// Numbers of the connections.
    numbers: Vec<usize>,
    progress: Arc<Progress>,
    log: Option<Arc<CallLog>>,
}

impl Share {
    fn run(
        self,
        ready: mpsc::Sender<()>,
        mut started: watch::Receiver<Option<Times>>,
    ) -> Result<Tally, LoadError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime =
            runtime.map_err(|error| LoadError::Plan(format!("cannot start a runtime: {error}")))?;
        runtime.block_on(async {
            let mut drivers = Vec::with_capacity(self.numbers.len());
            for number in &self.numbers {
                drivers.push(self.driver(*number).await?);
            }
            let _ = ready.send(()).await;
            drop(ready);
            let times = started.wait_for(Option::is_some).await;
            // Without a start time another thread could not connect.
            let Some(times) = times.ok().and_then(|times| times.clone()) else {
                return Ok(Tally::default());
            };
            let mut tasks = JoinSet::new();
            for driver in drivers {
                tasks.spawn(repeat(driver, times.clone()));
            }
            let mut total = Tally::default();
            while let Some(joined) = tasks.join_next().await {
                total.add(joined.map_err(|error| ended(&error))??);
            }
            Ok(total)
        })
    }

    async fn driver(&self, number: usize) -> Result<Driver, LoadError> {
        let (connection, server) = workload::connect(&self.endpoints, number, &self.plan).await?;
        Ok(Driver {
            number,
            server,
            is_lost: false,
            uncounted: 0,
            worker: Worker::new(number, connection, &self.plan)?,
            endpoints: Arc::clone(&self.endpoints),
            plan: self.plan.clone(),
            progress: Arc::clone(&self.progress),
            log: self.log.clone(),
        })
    }
}

/// Makes the calls of one connection, one after the other.
struct Driver {
    number: usize,
    /// Index of the server that it is connected to.
    server: usize,
    /// True if the last call has lost the connection.
    is_lost: bool,
    /// The number of calls that `progress` lacks. Threads would contend if each call were added.
    uncounted: u64,
    worker: Worker,
    endpoints: Arc<[Endpoint]>,
    plan: Job,
    progress: Arc<Progress>,
    log: Option<Arc<CallLog>>,
}

impl Caller for Driver {
    type Error = LoadError;

    async fn prepare(&mut self, times: &Times, tally: &mut Tally) {
        if std::mem::take(&mut self.is_lost) {
            self.reconnect(times, tally).await;
        }
    }

    async fn call(&mut self) -> Result<Option<Fault>, LoadError> {
        let began = self.log.is_some().then(Instant::now);
        let fault = match self.worker.step().await {
            Ok(checked) => checked.err(),
            Err(error) if self.plan.reconnect => {
                self.is_lost = true;
                Some(Fault::from(&error))
            }
            Err(error) => return Err(error),
        };
        if let Some(began) = began {
            self.note(began, fault.as_ref());
        }
        self.uncounted += 1;
        if self.uncounted == 64 {
            self.progress
                .0
                .fetch_add(std::mem::take(&mut self.uncounted), Ordering::Relaxed);
        }
        Ok(fault)
    }
}

impl Driver {
    /// Tries the servers in turn, beginning with the one after the last, until one accepts or the load ends.
    async fn reconnect(&mut self, times: &Times, tally: &mut Tally) {
        while Instant::now() < times.end {
            let began = Instant::now();
            match workload::connect(&self.endpoints, self.server + 1, &self.plan).await {
                Ok((connection, server)) => {
                    self.server = server;
                    self.worker.take(connection);
                    return;
                }
                Err(error) => {
                    let mut fault = Fault::from(&error);
                    fault.kind = format!("connecting: {}", fault.kind);
                    self.note(began, Some(&fault));
                    if Instant::now() >= times.start {
                        tally.count(fault);
                    }
                    tokio::time::sleep(RECONNECT_PAUSE).await;
                }
            }
        }
    }

    fn note(&self, began: Instant, fault: Option<&Fault>) {
        if let (Some(log), Some(endpoint)) = (&self.log, self.endpoints.get(self.server)) {
            let outcome = fault.map_or("ok", |fault| fault.kind.as_str());
            let finished = Instant::now();
            log.note(finished, self.number, endpoint, finished - began, outcome);
        }
    }
}
