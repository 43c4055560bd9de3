//! A command and all its descendants, as `nsctl` sees them through their guard.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::guard::GUARD;
use super::link::{self, End, Order, Receiver, Report, Sender};
use super::processes::{self, Identity, Process, now};
use super::signals::{PASSED_ON, Signals, Witness, code_of_signal};

/// The time that a service manager has to signal all other processes after the first.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Job {
    guard: Child,
    reports: Receiver<Report>,
    witness: Witness,
    /// The processes that were there before, such as those of a shell that has become `nsctl`.
    others: Vec<Identity>,
    end: Option<End>,
}

impl Job {
    pub(super) fn start(
        words: &[OsString],
        token: u64,
        ttl: Duration,
        renewed: Duration,
    ) -> io::Result<(Self, Sender<Order>)> {
        let others = processes::descendants(|_| true);
        // If the guard is killed, its descendants become those of this process.
        crate::nsctl::platform::adopt_orphans()?;
        let (socket, stdin) = link::open()?;
        let witness = Witness::start();
        let guard = Command::new("/proc/self/exe")
            .arg0(GUARD)
            .args([ttl, renewed].map(|it| it.as_millis().to_string()))
            .env("FENCING_TOKEN", token.to_string())
            .stdin(stdin)
            .spawn()?;
        let (orders, reports) = link::begin(socket, words)?;
        let job = Self {
            guard,
            reports,
            witness,
            others: others.iter().map(Process::identity).collect(),
            end: None,
        };
        Ok((job, orders))
    }

    /// Passes signals on until the job has ended.
    pub(super) async fn run(&mut self, signals: &mut Signals, orders: &Sender<Order>) {
        loop {
            let first = tokio::select! {
                biased;
                signal = signals.next() => Some(signal),
                report = self.reports.next() => match report {
                    Some(Report::Question) => None,
                    Some(Report::Ended(end)) => return self.end = Some(end),
                    None => return,
                },
            };
            let (time, mut received) = (now(), Vec::from_iter(first));
            let collecting = async {
                loop {
                    let signal = signals.next().await;
                    received.retain(|it| *it != signal);
                    received.push(signal);
                }
            };
            let _: Result<(), _> = timeout(SIGNAL_DELAY, collecting).await;
            let is_for_group = !received.is_empty() && self.witness.has_got(&received).await;
            for signal in received {
                let number = signal.as_raw();
                orders.send(&Order::Signal {
                    number,
                    time,
                    is_for_group,
                });
            }
            if first.is_none() {
                orders.send(&Order::Answer);
            }
        }
    }

    /// Stops whatever is left of the job.
    pub(super) async fn stop(mut self, orders: Sender<Order>) -> io::Result<End> {
        orders.close();
        while let Some(report) = self.reports.next().await {
            if let Report::Ended(end) = report {
                self.end = Some(end);
            }
        }
        let signal = self.guard.wait().await?.signal();
        if let Some(end) = self.end {
            return Ok(end);
        }
        let survivors = processes::kill_all(|child| !self.others.contains(&child.identity()));
        // It handles these signals before it starts the command.
        let early = signal.filter(|number| PASSED_ON.iter().any(|it| it.as_raw() == *number));
        Ok(End {
            code: early
                .map(code_of_signal)
                .ok_or_else(|| format!("the process {GUARD} was killed")),
            survivors: (!survivors.is_empty()).then(|| processes::listed(&survivors)),
        })
    }
}
