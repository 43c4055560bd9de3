//! A closed loop: each client sends its next request when it has checked the last response.
//!
//! The first failed call ends the run, also during the warm-up.

use std::str::FromStr;
use std::time::Duration;

use hearth_load::{Caller, Fault, Tally, Times, repeat};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until, timeout};

use crate::arguments::Arguments;
use crate::client::{Client, Reads, Target};
use crate::names::Random;
use crate::{Result, process};

/// The longest wait for a connection, and for the calls in flight at the end.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Operation {
    Register,
    Lookup(Reads),
    /// What Pyro does for a `PYRONAME` URI: connect, handshake, look up, close.
    ConnectLookup,
}

impl FromStr for Operation {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        match text {
            "register" => Ok(Self::Register),
            "lookup" => Ok(Self::Lookup(Reads::Linearizable)),
            "stale-lookup" => Ok(Self::Lookup(Reads::Stale)),
            "connect-lookup" => Ok(Self::ConnectLookup),
            _ => Err("expected register, lookup, stale-lookup or connect-lookup"),
        }
    }
}

/// One client, and what it asks for.
struct Driver {
    target: Target,
    operation: Operation,
    name_count: u64,
    index: u64,
    /// `None` only while it connects again.
    client: Option<Client>,
    random: Random,
    pace: Option<Interval>,
}

pub async fn run(mut arguments: Arguments) -> Result<Value> {
    let target: Target = arguments.take("--target")?;
    let operation = arguments.take("--operation")?;
    let name_count = arguments.take::<std::num::NonZeroU64>("--names")?.get();
    let client_count: u32 = arguments.take("--clients")?;
    let duration = Duration::try_from_secs_f64(arguments.take("--seconds")?)?;
    let warm_up = Duration::try_from_secs_f64(arguments.take("--warm-up")?)?;
    let spacing = arguments
        .optional::<f64>("--rate")?
        .map(|rate| Duration::try_from_secs_f64(1.0 / rate))
        .transpose()?;
    let pids: String = arguments.take("--pids")?;
    let pids = pids
        .split(',')
        .map(str::parse)
        .collect::<std::result::Result<Vec<i32>, _>>()?;
    arguments.finish()?;

    // All at once, because a new session of ZooKeeper is a write.
    let mut connecting = JoinSet::new();
    for index in 0..client_count {
        let target = target.clone();
        connecting.spawn(async move { timeout(WAIT_MAX, target.connect(index.into())).await? });
    }
    let clients = connecting.join_all().await;
    let began = Instant::now();
    let times = Times::from_now(warm_up, duration);
    // Each run asks for other names, so that a cache gains nothing from the run before.
    let mut seeds = Random(std::process::id().into());
    let mut tasks = JoinSet::new();
    for (index, client) in (0..).zip(clients) {
        let pace = spacing.map(|spacing| {
            let mut pace = interval_at(began + spacing * index, spacing * client_count);
            // Catching up would carry the delays of the warm-up into the measurement.
            pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
            pace
        });
        let driver = Driver {
            target: target.clone(),
            operation,
            name_count,
            index: index.into(),
            client: Some(client?),
            random: Random(seeds.next()),
            pace,
        };
        tasks.spawn(repeat(driver, times.clone()));
    }

    let cpu = async {
        let own = [std::process::id().try_into()?];
        sleep_until(times.start.into()).await;
        let before = (process::cpu_seconds(&pids)?, process::cpu_seconds(&own)?);
        sleep_until(times.end.into()).await;
        Result::Ok((
            process::cpu_seconds(&pids)? - before.0,
            process::cpu_seconds(&own)? - before.1,
        ))
    };
    let latencies = async {
        let mut all = Tally::default();
        while let Some(result) = tasks.join_next().await {
            all.add(result??);
        }
        Result::Ok(all.latency)
    };
    let both = timeout(warm_up + duration + WAIT_MAX, async {
        tokio::try_join!(cpu, latencies)
    });
    let ((server_cpu, own_cpu), latencies) = both
        .await
        .map_err(|_| format!("a call took more than {WAIT_MAX:?}"))??;
    if latencies.is_empty() {
        return Err(format!("no call began within {duration:?}").into());
    }
    let count = latencies.len() as f64;
    Ok(json!({
        "rate": count / duration.as_secs_f64(),
        "mean_ms": latencies.mean() / 1e6,
        "p50_ms": latencies.value_at_quantile(0.5) as f64 / 1e6,
        "p99_ms": latencies.value_at_quantile(0.99) as f64 / 1e6,
        "server_cpu_us": server_cpu * 1e6 / count,
        "client_cpu_us": own_cpu * 1e6 / count,
    }))
}

impl Caller for Driver {
    type Error = crate::Error;

    async fn prepare(&mut self, _: &Times, _: &mut Tally) {
        if let Some(pace) = &mut self.pace {
            pace.tick().await;
        }
    }

    async fn call(&mut self) -> Result<Option<Fault>> {
        if matches!(self.operation, Operation::ConnectLookup) {
            self.client = None;
        }
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(self.target.connect(self.index).await?),
        };
        let number = self.random.next() % self.name_count;
        match self.operation {
            Operation::Register => client.register(number, self.random.next()).await?,
            Operation::Lookup(reads) => _ = client.lookup(number, reads).await?,
            Operation::ConnectLookup => _ = client.lookup(number, Reads::Linearizable).await?,
        }
        Ok(None)
    }
}
