//! The guard: the parent of a command whose processes must all be dead before its lease can expire.
//!
//! `nsctl` may be killed or stopped, so it runs itself once more, under another name. The guard starts the command in
//! the process group of `nsctl`, where the terminal and a shell's job control treat it as without a lock. It then
//! leaves for a session of its own. As a subreaper, it stays an ancestor of whatever the command starts.
//!
//! The *job* is the command with all its descendants. The guard has three tasks:
//!
//! - It forwards the signals that `nsctl` gets, so that each process of the job gets each signal once.
//! - When the command exits, it stops the processes that the command has left behind.
//! - When the lease is not renewed in time, or `nsctl` closes the connection, it sends the job SIGTERM and then SIGKILL.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{self as sys, Signal, WaitOptions};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::link::{self, FromGuard, JobOutcome, Receiver, Sender, ToGuard};
use super::notes::note;
use super::processes::{self, Identity, Process, SignalMask, descendants, mask_of, now};
use super::signals::{FORWARDED, Signals, code_of_signal};
use crate::nsctl::output::error_line;

/// The guard's `argv[0]`, by which `nsctl` knows that it is to run as one.
pub(super) const GUARD: &str = "hearth-lock-guard";

/// The fractions of the lease's duration, from its last renewal, after which the job gets SIGTERM and SIGKILL. The rest is a
/// margin for clock drift between this machine and the leader.
const TERM_FRACTION: f64 = 0.75;
const KILL_FRACTION: f64 = 0.9;

/// The longest time from SIGTERM to SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(10);

/// Interval at which the guard checks its deadlines. It polls, because timers do not run while the machine is suspended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Number of attempts to kill the job while the guard has a child that it cannot find in `/proc`.
const KILL_ATTEMPT_COUNT: usize = 100;

/// The exit codes that shells give a command which is not found, and one which cannot be executed.
const EXIT_NOT_FOUND: u8 = 127;
const EXIT_NOT_EXECUTABLE: u8 = 126;

const NOT_RENEWED: &str = "its lease was not renewed in time";

/// Runs the guard, if this process was started as one: with the name [`GUARD`], the duration of the lease, and the time of its
/// last renewal.
pub(crate) fn run_helper(words: &[OsString]) -> Option<ExitCode> {
    let [name, ttl, renewed_at] = words else {
        return None;
    };
    if name != GUARD {
        return None;
    }
    let ttl = parse_millis(ttl)?;
    let renewed_at = parse_millis(renewed_at)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = runtime.and_then(|runtime| runtime.block_on(guard_job(ttl, renewed_at)));
    if let Err(error) = result {
        error_line(&format!("Error: cannot guard the command: {error}"));
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

fn parse_millis(word: &OsString) -> Option<Duration> {
    let millis = word.to_str()?.parse().ok()?;
    Some(Duration::from_millis(millis))
}

/// Receives the command from `nsctl`, runs it, and sends the outcome back.
async fn guard_job(ttl: Duration, renewed_at: Duration) -> io::Result<()> {
    let link::Accepted {
        to_nsctl,
        from_nsctl,
        stdin,
        command,
    } = link::accept()?;
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut guard = Guard::new(ttl, renewed_at, to_nsctl)?;
    let outcome = guard.run(program, arguments, stdin, from_nsctl).await?;
    let survivors = outcome.survivors.clone();
    let is_delivered = guard.to_nsctl.send(&FromGuard::Ended(outcome));
    if !is_delivered && let Some(survivors) = survivors {
        error_line(&format!(
            "Error: nsctl lock has died, and may not stop {survivors}: it is still running"
        ));
    }
    Ok(())
}

/// Starts the command, and returns its process id.
fn spawn(program: &OsString, arguments: &[OsString], stdin: OwnedFd) -> io::Result<i32> {
    let direct = Command::new(program)
        .args(arguments)
        .stdin(stdin.try_clone()?)
        .spawn();
    let child = match direct {
        // The kernel cannot execute a script without `#!`. Let the shell run it, as `execvp` does.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", r#"exec "$0" "$@""#]).arg(program);
            shell.args(arguments).stdin(stdin).spawn()?
        }
        child => child?,
    };
    child.id().try_into().map_err(io::Error::other)
}

/// The processes of the job that got a signal directly from its sender. The guard must not send it to them again.
#[derive(Clone, Copy)]
enum DeliveredTo {
    /// It was sent only to `nsctl`, or only to the guard, as by `kill PID`.
    NoProcess,
    /// It was sent to the process group of `nsctl`, as by Ctrl-C.
    Group { at: Duration },
    /// That group and the guard both got it. So it was sent to each process, as a service manager does.
    AllProcesses,
}

/// The state of the guard. Times are values of [`now`].
struct Guard {
    /// The duration of the lease.
    ttl: Duration,
    /// The time at which the last successful renewal was sent.
    renewed_at: Duration,
    to_nsctl: Sender<FromGuard>,
    /// This process before `setsid`. It has the process group and the session of `nsctl`.
    initial: Process,
    /// 0 until the command has been started.
    command_pid: i32,
    /// Set once the command has exited, or could not be started.
    exit_code: Option<u8>,
    /// The signals that the guard got, and that `nsctl` has not reported too.
    unmatched_signals: SignalMask,
    /// Number of [`FromGuard::FlushSignals`] that `nsctl` has yet to answer.
    pending_flush_count: usize,
    /// The signals that were forwarded to the job.
    forwarded_signals: SignalMask,
    /// The signals that each process got, from the guard or directly.
    signals_by_process: HashMap<Identity, SignalMask>,
    /// True once the command has exited, and the guard has begun to stop its descendants.
    is_stopping_leftovers: bool,
    /// The end of the grace period between SIGTERM and SIGKILL.
    kill_deadline: Option<Duration>,
    /// Set once the lock is lost.
    loss_reason: Option<&'static str>,
}

impl Guard {
    fn new(ttl: Duration, renewed_at: Duration, to_nsctl: Sender<FromGuard>) -> io::Result<Self> {
        crate::nsctl::platform::adopt_orphans()?;
        Ok(Self {
            ttl,
            renewed_at,
            to_nsctl,
            initial: Process::own()?,
            command_pid: 0,
            exit_code: None,
            unmatched_signals: 0,
            pending_flush_count: 0,
            forwarded_signals: 0,
            signals_by_process: HashMap::new(),
            is_stopping_leftovers: false,
            kill_deadline: None,
            loss_reason: None,
        })
    }

    /// Runs the job. Returns once none of its processes is left, or after a loss of the lock none that can be killed.
    async fn run(
        &mut self,
        program: &OsString,
        arguments: &[OsString],
        stdin: OwnedFd,
        mut from_nsctl: Receiver<ToGuard>,
    ) -> io::Result<JobOutcome> {
        let mut signals = Signals::new()?;
        let mut child_exits = unix::signal(SignalKind::child())?;
        // Catch the signals of job control, so that they cannot stop the guard before `setsid`. A command that reads the
        // terminal from the background causes one for its whole group. tokio keeps a handler when its stream is dropped.
        for signal in [Signal::TSTP, Signal::TTIN, Signal::TTOU] {
            if !self.initial.ignores(signal) {
                drop(unix::signal(SignalKind::from_raw(signal.as_raw()))?);
            }
        }
        if let Ok(signal) = timeout(Duration::ZERO, signals.next()).await {
            // The signal came before the command could get it. Do not start the command, and exit as if it had been killed.
            self.exit_code = Some(code_of_signal(signal.as_raw()));
        } else if self.is_renewal_overdue() {
            self.loss_reason = Some(NOT_RENEWED);
        } else {
            self.start_command(program, arguments, stdin);
        }
        // The command has inherited the process group. Leave it, so that a signal to the group cannot kill or stop the guard.
        sys::setsid()?;
        while self.reap() {
            tokio::select! {
                biased;
                signal = signals.next() => {
                    self.unmatched_signals |= mask_of(signal);
                    self.request_flush();
                }
                message = from_nsctl.next(), if self.loss_reason.is_none() => self.handle_message(message),
                _ = child_exits.recv() => {}
                () = sleep(POLL_INTERVAL) => {}
            }
            if self.loss_reason.is_none() && self.is_renewal_overdue() {
                self.handle_lock_loss(NOT_RENEWED);
            }
            if self.kill_deadline.is_some_and(|deadline| now() >= deadline) {
                self.kill_deadline = None;
                if let Some(survivors) = self.end_grace_period() {
                    return Ok(self.outcome(Some(survivors)));
                }
            }
        }
        Ok(self.outcome(None))
    }

    fn start_command(&mut self, program: &OsString, arguments: &[OsString], stdin: OwnedFd) {
        match spawn(program, arguments, stdin) {
            Ok(pid) => self.command_pid = pid,
            Err(error) => {
                error_line(&format!("Error: cannot run {program:?}: {error}"));
                self.exit_code = Some(match error.kind() {
                    io::ErrorKind::NotFound => EXIT_NOT_FOUND,
                    _ => EXIT_NOT_EXECUTABLE,
                });
            }
        }
    }

    fn outcome(&self, survivors: Option<String>) -> JobOutcome {
        let code = match self.loss_reason {
            Some(reason) => Err(reason.to_owned()),
            None => Ok(self.exit_code.unwrap_or(1)),
        };
        JobOutcome { code, survivors }
    }

    fn is_renewal_overdue(&self) -> bool {
        now() >= self.renewed_at + self.ttl.mul_f64(TERM_FRACTION)
    }

    /// Returns the time from SIGTERM to SIGKILL.
    fn grace_period(&self) -> Duration {
        self.ttl
            .mul_f64(KILL_FRACTION - TERM_FRACTION)
            .min(GRACE_MAX)
    }

    /// Asks `nsctl` to report the signals that it got. [`Self::handle_flush`] runs when it has.
    fn request_flush(&mut self) {
        if self.to_nsctl.send(&FromGuard::FlushSignals) {
            self.pending_flush_count += 1;
        }
    }

    /// Handles a message from `nsctl`. `None` means that it has closed the connection, or died.
    fn handle_message(&mut self, message: Option<ToGuard>) {
        match message {
            Some(ToGuard::Renewed(sent_at)) => self.renewed_at = sent_at,
            Some(ToGuard::Signal {
                number,
                time,
                is_for_group,
            }) => {
                let Some(signal) = Signal::from_named_raw(number) else {
                    return;
                };
                let has_guard_got_it = self.unmatched_signals & mask_of(signal) != 0;
                self.unmatched_signals &= !mask_of(signal);
                let delivered_to = match (is_for_group, has_guard_got_it) {
                    (false, _) => DeliveredTo::NoProcess,
                    (true, false) => DeliveredTo::Group { at: time },
                    (true, true) => DeliveredTo::AllProcesses,
                };
                self.forward(signal, delivered_to);
            }
            Some(ToGuard::SignalsFlushed) => {
                self.pending_flush_count = self.pending_flush_count.saturating_sub(1);
                if self.pending_flush_count == 0 {
                    self.handle_flush();
                }
            }
            None => self.handle_lock_loss("nsctl has given it up"),
        }
    }

    /// Acts on the guard's own signals and on the command's exit, now that `nsctl` has reported all its signals. Any earlier,
    /// a process might get the same signal twice.
    fn handle_flush(&mut self) {
        // These signals were sent to the guard alone, as by `kill $PPID` in the command.
        let unmatched_signals = std::mem::take(&mut self.unmatched_signals);
        for signal in FORWARDED {
            if unmatched_signals & mask_of(signal) != 0 {
                self.forward(signal, DeliveredTo::NoProcess);
            }
        }
        if self.exit_code.is_some() && !self.is_stopping_leftovers {
            self.is_stopping_leftovers = true;
            self.kill_deadline = Some(now() + self.grace_period());
            self.stop_leftovers();
        }
    }

    /// Reaps the children that have exited. Returns false if no child is left.
    fn reap(&mut self) -> bool {
        let was_running = self.exit_code.is_none();
        let mut has_reaped_orphan = false;
        loop {
            match sys::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status)))
                    if pid.as_raw_pid() == self.command_pid && self.exit_code.is_none() =>
                {
                    self.exit_code = Some(match status.terminating_signal() {
                        Some(signal) => code_of_signal(signal),
                        None => status.exit_status().unwrap_or(1) as u8,
                    });
                }
                Ok(Some(_)) => has_reaped_orphan = true,
                Ok(None) => break,
                Err(_) => return false,
            }
        }
        if was_running && self.exit_code.is_some() {
            // A signal to the group may have killed the command. Find that out before its descendants get SIGTERM as well.
            self.request_flush();
        } else if has_reaped_orphan && self.is_stopping_leftovers {
            // The children of that process are orphans now.
            self.stop_leftovers();
        }
        true
    }

    /// Forwards a signal to the processes of the job that did not get it from its sender.
    fn forward(&mut self, signal: Signal, delivered_to: DeliveredTo) {
        self.forwarded_signals |= mask_of(signal);
        let nsctl_group = self.initial.group;
        let mut targets = descendants(|_| true);
        if let DeliveredTo::Group { at } = delivered_to {
            targets.retain(|process| {
                let is_in_main_group =
                    process.group == nsctl_group || process.group == self.command_pid;
                // Programs start a helper in its own session to shield it from Ctrl-C. Send such a helper only SIGTERM.
                let is_shielded = signal != Signal::TERM && process.session != self.initial.session;
                // Spare a process that started after the signal, because it may be a part of the clean-up.
                is_in_main_group || (!is_shielded && process.is_older_than(at))
            });
        }
        self.send_signal(&targets, signal, |process| match delivered_to {
            DeliveredTo::NoProcess => false,
            DeliveredTo::Group { .. } => process.group == nsctl_group,
            DeliveredTo::AllProcesses => true,
        });
    }

    /// Sends a signal to those of `processes` that do not get it in another way, and records it for all of them.
    fn send_signal(
        &mut self,
        processes: &[Process],
        signal: Signal,
        has_got_it: impl Fn(&Process) -> bool,
    ) {
        // The program `timeout` forwards signals to its child and its process group itself, so skip those.
        let relay_pids: Vec<i32> = processes
            .iter()
            .filter(|process| process.name == "timeout" && process.catches(signal))
            .map(|process| process.pid)
            .collect();
        for process in processes {
            let is_relayed = relay_pids.iter().any(|&relay| {
                relay != process.pid && (relay == process.parent || relay == process.group)
            });
            if !has_got_it(process) && !is_relayed {
                process.signal(signal);
            }
            // Do not record an ignored signal. A script's background processes ignore SIGINT, and still need a SIGTERM later.
            if signal == Signal::TERM || !process.ignores(signal) {
                *self
                    .signals_by_process
                    .entry(process.identity())
                    .or_default() |= mask_of(signal);
            }
        }
    }

    /// Sends SIGTERM to those of `processes` that got none of the signals in `unless_got`.
    fn terminate(&mut self, processes: &[Process], unless_got: SignalMask) {
        let targets: Vec<Process> = processes
            .iter()
            .filter(|process| !self.has_got_any(process, unless_got))
            .cloned()
            .collect();
        self.send_signal(&targets, Signal::TERM, |_| false);
        // Continue stopped processes, so that they can handle the signal and clean up.
        for process in processes.iter().filter(|process| process.is_stopped) {
            process.signal(Signal::CONT);
        }
    }

    fn has_got_any(&self, process: &Process, signals: SignalMask) -> bool {
        let received = self.signals_by_process.get(&process.identity());
        received.is_some_and(|received| received & signals != 0)
    }

    /// Returns the signals that count as a request to exit: SIGTERM, SIGINT, and any that has killed the command.
    fn termination_signals(&self) -> SignalMask {
        let mut signals = mask_of(Signal::TERM) | mask_of(Signal::INT);
        for signal in FORWARDED {
            if self.exit_code == Some(code_of_signal(signal.as_raw())) {
                signals |= mask_of(signal);
            }
        }
        signals
    }

    /// Sends SIGTERM to the orphans that nobody has asked to exit, and to their descendants. An orphan that was asked may be
    /// cleaning up, so its descendants are left alone.
    fn stop_leftovers(&mut self) {
        let signals = self.termination_signals();
        let leftovers = descendants(|child| !self.has_got_any(child, signals));
        self.terminate(&leftovers, signals);
    }

    /// Sends the job SIGTERM, and sets the deadline for SIGKILL, which is before the lease can expire.
    fn handle_lock_loss(&mut self, reason: &'static str) {
        let latest_deadline = self.renewed_at + self.ttl.mul_f64(KILL_FRACTION);
        let deadline = latest_deadline.min(now() + self.grace_period());
        self.loss_reason = Some(reason);
        self.kill_deadline = Some(deadline);
        // After a suspend the deadline may have passed, and the next holder may run. Then leave no time for a clean-up.
        if now() < deadline {
            self.terminate(&descendants(|_| true), mask_of(Signal::TERM));
        }
    }

    /// Sends the job SIGKILL. Returns the processes that the guard has no permission to kill.
    fn kill_job(&mut self) -> Vec<Process> {
        // A process that keeps forking and exiting can escape a scan of /proc. So repeat while `wait` still finds a child.
        for _ in 0..KILL_ATTEMPT_COUNT {
            let survivors = processes::kill_all(|_| true);
            if !survivors.is_empty() || !self.reap() {
                return survivors;
            }
        }
        Vec::new()
    }

    /// Kills what is left of the job. If processes survive although the lock is lost, returns their description.
    fn end_grace_period(&mut self) -> Option<String> {
        let holds_lock = self.loss_reason.is_none();
        let was_asked_to_exit = self.forwarded_signals & self.termination_signals() != 0;
        // A job that the user has asked to exit may take its time to clean up, as long as the lock is held.
        let remaining = if holds_lock && was_asked_to_exit {
            descendants(|_| true)
        } else {
            self.kill_job()
        };
        if !self.reap() {
            return None;
        }
        let description = processes::describe(&remaining);
        if holds_lock {
            note(format!(
                "Waiting for {description}, which the command has left running"
            ));
            return None;
        }
        Some(description)
    }
}
