//! Signals the leader while clients write at the other nodes, and measures the longest time without an acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

use crate::arguments::Arguments;
use crate::client::{Client, Reads, Target};
use crate::names::Random;
use crate::{Result, process};

const CLIENT_COUNT: u32 = 8;
/// The time between two writes of all clients together.
const SPACING: Duration = Duration::from_micros(2500);
/// A client then gives up and reconnects. etcd does not repeat a write that went to the failed leader, so a longer
/// timeout would be measured in place of the election.
const CALL_TIME_MAX: Duration = Duration::from_millis(100);
/// The number of acknowledged writes before the signal, and after it: one second's worth.
const WRITE_COUNT: usize = 400;
const PHASE_TIME_MAX: Duration = Duration::from_secs(60);

/// An acknowledged write.
struct Write {
    at: Instant,
    number: u64,
}

struct Writers {
    target: Target,
    /// The version that this run writes. It differs from that of the run before.
    version: u64,
    /// Each name is written once, so that a write with an unknown outcome cannot hide the loss of another.
    next: AtomicU64,
    name_count: u64,
    is_stopped: AtomicBool,
    acknowledged: mpsc::UnboundedSender<Write>,
}

pub async fn run(mut arguments: Arguments) -> Result<Value> {
    let target: Target = arguments.take("--target")?;
    let name_count = arguments.take("--names")?;
    let pid = arguments.take("--pid")?;
    let signal = match arguments.take::<String>("--signal")?.as_str() {
        "KILL" => libc::SIGKILL,
        "STOP" => libc::SIGSTOP,
        other => return Err(format!("invalid --signal '{other}': expected KILL or STOP").into()),
    };
    arguments.finish()?;

    let version = target
        .connect(0)
        .await?
        .lookup(0, Reads::Linearizable)
        .await?
        + 1;
    // Name 0 counts the runs.
    target.connect(0).await?.register(0, version).await?;
    let (acknowledged, mut receiver) = mpsc::unbounded_channel();
    let (next, is_stopped) = (AtomicU64::new(1), AtomicBool::new(false));
    let writers = Arc::new(Writers {
        target,
        version,
        next,
        name_count,
        is_stopped,
        acknowledged,
    });
    for index in 0..CLIENT_COUNT {
        tokio::spawn(writers.clone().write(index));
    }

    let mut writes = Vec::new();
    // The signal must not keep step with the leader's heartbeats.
    let extra_count = Random(std::process::id().into()).next() as usize % (WRITE_COUNT / 4);
    collect(
        &mut receiver,
        &mut writes,
        WRITE_COUNT + extra_count,
        "before",
    )
    .await?;
    let signalled = Instant::now();
    process::signal(pid, signal)?;
    collect(&mut receiver, &mut writes, WRITE_COUNT, "after").await?;
    writers.is_stopped.store(true, Relaxed);

    let mut client = writers.target.connect(0).await?;
    for write in &writes {
        if client.lookup(write.number, Reads::Linearizable).await? != version {
            return Err(format!("the acknowledged write of name {} is lost", write.number).into());
        }
    }
    let pause = longest_pause(writes.iter().map(|write| write.at).collect(), signalled);
    Ok(json!({ "pause_ms": pause.as_secs_f64() * 1e3 }))
}

async fn collect(
    receiver: &mut mpsc::UnboundedReceiver<Write>,
    writes: &mut Vec<Write>,
    count: usize,
    when: &str,
) -> Result<()> {
    let deadline = Instant::now() + PHASE_TIME_MAX;
    for done in 0..count {
        let write = tokio::time::timeout_at(deadline, receiver.recv())
            .await
            .ok()
            .flatten();
        writes.push(write.ok_or_else(|| format!("only {done} of {count} writes succeeded within {PHASE_TIME_MAX:?} {when} the signal"))?);
    }
    Ok(())
}

impl Writers {
    async fn write(self: Arc<Self>, index: u32) {
        let mut pace = interval_at(Instant::now() + SPACING * index, SPACING * CLIENT_COUNT);
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut connected: Option<Client> = None;
        while !self.is_stopped.load(Relaxed) {
            pace.tick().await;
            let attempt = async {
                let mut client = match connected.take() {
                    Some(client) => client,
                    None => self.target.connect(index.into()).await?,
                };
                let number = self.next.fetch_add(1, Relaxed);
                if number >= self.name_count {
                    return Err("all names are used".into());
                }
                client.register(number, self.version).await?;
                Result::Ok((client, number))
            };
            if let Ok(Ok((client, number))) = timeout(CALL_TIME_MAX, attempt).await {
                connected = Some(client);
                _ = self.acknowledged.send(Write {
                    at: Instant::now(),
                    number,
                });
            }
        }
    }
}

/// Returns the longest time between two acknowledgements of which the second came after `since`.
fn longest_pause(mut times: Vec<Instant>, since: Instant) -> Duration {
    times.sort();
    let pauses = times
        .windows(2)
        .filter(|pair| pair[1] > since)
        .map(|pair| pair[1] - pair[0]);
    pauses.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_if_it_ends_after_the_signal() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let times = [900, 0, 910, 1400, 1410].map(at).to_vec();
        assert_eq!(longest_pause(times, at(915)), Duration::from_millis(490));
    }
}
