//! A closed loop: each client sends its next request when it has checked the last response.
//!
//! The first failed call ends the run, also during the warm-up.

use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use hdrhistogram::Histogram;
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

#[derive(Clone)]
struct Load {
    target: Target,
    operation: Operation,
    name_count: u64,
    /// The calls that end in this time are counted.
    measured: Range<Instant>,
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
    let measured = began + warm_up..began + warm_up + duration;
    let load = Load {
        target,
        operation,
        name_count,
        measured: measured.clone(),
    };
    // Each run asks for other names, so that a cache gains nothing from the run before.
    let mut seeds = Random(std::process::id().into());
    let mut tasks = JoinSet::new();
    for (index, client) in (0..).zip(clients) {
        let pace =
            spacing.map(|spacing| interval_at(began + spacing * index, spacing * client_count));
        tasks.spawn(
            load.clone()
                .repeat(client?, index.into(), Random(seeds.next()), pace),
        );
    }

    let cpu = async {
        let own = [std::process::id().try_into()?];
        sleep_until(measured.start).await;
        let before = (process::cpu_seconds(&pids)?, process::cpu_seconds(&own)?);
        sleep_until(measured.end).await;
        Result::Ok((
            process::cpu_seconds(&pids)? - before.0,
            process::cpu_seconds(&own)? - before.1,
        ))
    };
    let latencies = async {
        let mut all = histogram()?;
        while let Some(result) = tasks.join_next().await {
            all.add(result??)?;
        }
        Result::Ok(all)
    };
    let both = timeout(warm_up + duration + WAIT_MAX, async {
        tokio::try_join!(cpu, latencies)
    });
    let ((server_cpu, own_cpu), latencies) = both
        .await
        .map_err(|_| format!("a call took more than {WAIT_MAX:?}"))??;
    if latencies.is_empty() {
        return Err(format!("no call ended within {duration:?}").into());
    }
    let count = latencies.len() as f64;
    Ok(json!({
        "rate": count / duration.as_secs_f64(),
        "mean_ms": latencies.mean() / 1e3,
        "p50_ms": latencies.value_at_quantile(0.5) as f64 / 1e3,
        "p99_ms": latencies.value_at_quantile(0.99) as f64 / 1e3,
        "server_cpu_us": server_cpu * 1e6 / count,
        "client_cpu_us": own_cpu * 1e6 / count,
    }))
}

impl Load {
    /// Makes the calls of one client, and returns their latencies.
    async fn repeat(
        self,
        mut client: Client,
        index: u64,
        mut random: Random,
        mut pace: Option<Interval>,
    ) -> Result<Histogram<u64>> {
        if let Some(pace) = &mut pace {
            // Catching up would carry the delays of the warm-up into the measurement.
            pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        }
        let mut latencies = histogram()?;
        loop {
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            let number = random.next() % self.name_count;
            let began = Instant::now();
            match self.operation {
                Operation::Register => client.register(number, random.next()).await?,
                Operation::Lookup(reads) => _ = client.lookup(number, reads).await?,
                Operation::ConnectLookup => {
                    drop(client);
                    client = self.target.connect(index).await?;
                    client.lookup(number, Reads::Linearizable).await?;
                }
            }
            let ended = Instant::now();
            if ended >= self.measured.end {
                return Ok(latencies);
            }
            if ended >= self.measured.start {
                latencies.saturating_record((ended - began).as_micros() as u64);
            }
        }
    }
}

/// Returns a histogram of microseconds, up to two minutes, with three significant digits.
fn histogram() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_max(120_000_000, 3)?)
}
