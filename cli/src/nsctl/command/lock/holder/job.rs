//! A command and all its descendants, as `nsctl` sees them through their guard.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use rustix::process::Signal;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::guard::GUARD;
use super::link::{self, FromGuard, JobOutcome, Receiver, Sender, ToGuard};
use super::processes::{self, Identity, Process, now};
use super::signals::{Canary, FORWARDED, Signals, code_of_signal};

/// The wait before a signal is reported to the guard. A service manager signals the processes one by one, and needs this time
/// to reach all of them.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Job {
    guard: Child,
    from_guard: Receiver<FromGuard>,
    canary: Canary,
    /// The descendants that are not of the job. `nsctl` inherits them from a shell that starts it with `exec`.
    unrelated: Vec<Identity>,
    outcome: Option<JobOutcome>,
}

impl Job {
    /// Starts the guard, which starts the command. `renewed_at` is the time of the last renewal of the lease.
    pub(super) fn start(
        words: &[OsString],
        token: u64,
        ttl: Duration,
        renewed_at: Duration,
    ) -> io::Result<(Self, Sender<ToGuard>)> {
        let unrelated = processes::descendants(|_| true);
        // Become a subreaper too, so that this process can still find and kill the job if the guard is killed.
        crate::nsctl::platform::adopt_orphans()?;
        let (socket, stdin) = link::open()?;
        let canary = Canary::start();
        let guard = Command::new("/proc/self/exe")
            .arg0(GUARD)
            .args([ttl, renewed_at].map(|it| it.as_millis().to_string()))
            .env("FENCING_TOKEN", token.to_string())
            .stdin(stdin)
            .spawn()?;
        let (to_guard, from_guard) = link::send_command(socket, words)?;
        let job = Self {
            guard,
            from_guard,
            canary,
            unrelated: unrelated.iter().map(Process::identity).collect(),
            outcome: None,
        };
        Ok((job, to_guard))
    }

    /// Reports the signals of `nsctl` to the guard, until the job has ended or the guard has died.
    pub(super) async fn run(&mut self, signals: &mut Signals, to_guard: &Sender<ToGuard>) {
        loop {
            tokio::select! {
                biased;
                signal = signals.next() => self.report_signals(vec![signal], signals, to_guard).await,
                message = self.from_guard.next() => match message {
                    Some(FromGuard::FlushSignals) => {
                        self.report_signals(Vec::new(), signals, to_guard).await;
                        to_guard.send(&ToGuard::SignalsFlushed);
                    }
                    Some(FromGuard::Ended(outcome)) => {
                        self.outcome = Some(outcome);
                        return;
                    }
                    None => return,
                },
            }
        }
    }

    /// Reports the signals in `received`, and those that follow within [`SIGNAL_DELAY`], each once.
    async fn report_signals(
        &mut self,
        mut received: Vec<Signal>,
        signals: &mut Signals,
        to_guard: &Sender<ToGuard>,
    ) {
        let time = now();
        let collecting = async {
            loop {
                let signal = signals.next().await;
                received.retain(|earlier| *earlier != signal);
                received.push(signal);
            }
        };
        let _: Result<(), _> = timeout(SIGNAL_DELAY, collecting).await;
        if received.is_empty() {
            return;
        }
        let is_for_group = self.canary.was_killed_by(&received).await;
        for signal in received {
            to_guard.send(&ToGuard::Signal {
                number: signal.as_raw(),
                time,
                is_for_group,
            });
        }
    }

    /// Stops whatever is left of the job, and returns its result.
    pub(super) async fn stop(mut self, to_guard: Sender<ToGuard>) -> io::Result<JobOutcome> {
        // The guard takes the end of the connection as the loss of the lock, and stops the job.
        to_guard.close();
        while let Some(message) = self.from_guard.next().await {
            if let FromGuard::Ended(outcome) = message {
                self.outcome = Some(outcome);
            }
        }
        let guard_status = self.guard.wait().await?;
        if let Some(outcome) = self.outcome {
            return Ok(outcome);
        }
        // The guard has died without a result, so kill the job from here.
        let survivors = processes::kill_all(|child| !self.unrelated.contains(&child.identity()));
        let is_forwarded = |number| FORWARDED.iter().any(|signal| signal.as_raw() == number);
        let code = match guard_status.signal() {
            // The guard catches these signals before it starts the command. So the command never ran, and counts as killed.
            Some(number) if is_forwarded(number) => Ok(code_of_signal(number)),
            _ => Err(format!("the process {GUARD} was killed")),
        };
        Ok(JobOutcome {
            code,
            survivors: (!survivors.is_empty()).then(|| processes::describe(&survivors)),
        })
    }
}
