//! The process group of a command that must be dead before its lease can expire.
//!
//! `nsctl` may be killed or stopped, so it runs itself twice more, under other names. The *starter* begins a session, stops
//! until it is guarded, and becomes the command. In a session of its own, the command can still read the terminal. The
//! *guard* reads the time of each renewal from a pipe, and kills the group when they end or the pipe closes.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitCode, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{self as sys, Pid, Signal, WaitId, WaitIdOptions};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};

use crate::nsctl::output::error_line;

const STARTER: &str = "hearth-lock-start";
const GUARD: &str = "hearth-lock-guard";

/// The parts of the lease after which the group gets SIGTERM and SIGKILL. The rest allows for the rates of clocks.
const TERM_SHARE: f64 = 0.75;
const KILL_SHARE: f64 = 0.9;

/// The longest time from SIGTERM to SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(10);

/// Interval at which the guard reads the clock, because timers stand still while the machine sleeps.
const TICK: Duration = Duration::from_millis(50);

/// Returns the time of a clock that all processes share, and that goes on while the machine sleeps.
pub(super) fn now() -> Duration {
    clock_gettime(ClockId::Boottime)
        .try_into()
        .unwrap_or_default()
}

/// Returns the exit code that shells give a process which a signal has killed.
pub(super) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

pub(super) struct Group {
    id: Pid,
    command: Child,
    guard: Child,
}

/// The pipe to the guard.
pub(super) struct Guard(ChildStdin);

impl Guard {
    /// Tells of a successful renewal that was sent at this time.
    pub(super) async fn renewed(&mut self, sent: Duration) {
        // `Group::exited` notices a guard that is gone.
        let _ = self
            .0
            .write_all(format!("{}\n", sent.as_millis()).as_bytes())
            .await;
    }
}

impl Group {
    pub(super) async fn start(
        words: &[OsString],
        token: u64,
        ttl: Duration,
        renewed: Duration,
    ) -> io::Result<(Self, Guard)> {
        let helper = |name| {
            let mut command = Command::new("/proc/self/exe");
            command.arg0(name);
            command
        };
        let ttl_ms = ttl.as_millis().to_string();
        let latest_ms = (renewed + ttl.mul_f64(TERM_SHARE)).as_millis().to_string();
        let command = helper(STARTER)
            .arg(latest_ms)
            .args(words)
            .env("FENCING_TOKEN", token.to_string())
            .kill_on_drop(true)
            .spawn()?;
        let id = command
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().ok()?))
            .ok_or(io::ErrorKind::NotFound)?;
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::io::retry_on_intr(|| sys::waitid(WaitId::Pid(id), stopped))?;
        let numbers = [
            id.as_raw_nonzero().to_string(),
            ttl_ms,
            renewed.as_millis().to_string(),
        ];
        let mut guard = helper(GUARD)
            .args(numbers)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let pipe = guard.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut ready = guard.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        tokio::io::AsyncReadExt::read_u8(&mut ready).await?;
        let group = Self { id, command, guard };
        group.signal(Signal::CONT);
        Ok((group, Guard(pipe)))
    }

    pub(super) fn signal(&self, signal: Signal) {
        // It fails if all have exited.
        let _ = sys::kill_process_group(self.id, signal);
    }

    /// Waits until the command or the guard has exited.
    pub(super) async fn exited(&mut self) {
        tokio::select! {
            _ = self.command.wait() => {}
            _ = self.guard.wait() => {}
        }
    }

    /// Stops all processes of the group. Returns the exit code of the command, or the reason why the guard has stopped it.
    pub(super) async fn stop(mut self, pipe: Guard) -> io::Result<Result<u8, String>> {
        drop(pipe);
        let guarding = async {
            let code = self.guard.wait().await.ok().and_then(|it| it.code());
            if code != Some(0) {
                let _ = sys::kill_process_group(self.id, Signal::KILL);
            }
            code
        };
        let (status, guard_code) = tokio::join!(self.command.wait(), guarding);
        let status = status?;
        Ok(match guard_code {
            Some(0) => Ok(status
                .signal()
                .map_or(status.code().unwrap_or(1) as u8, code_of_signal)),
            Some(_) => Err("its lease was not renewed in time".to_owned()),
            None => Err(format!("the process {GUARD} was killed")),
        })
    }
}

/// Runs the starter or the guard, if this process is one.
pub(crate) fn run_helper(words: &[OsString]) -> Option<ExitCode> {
    let millis = |word: &OsString| Some(Duration::from_millis(word.to_str()?.parse().ok()?));
    match words {
        [name, latest, program, arguments @ ..] if name == STARTER => {
            let Err(error) = start(millis(latest)?, program, arguments);
            error_line(&format!("Error: cannot run {program:?}: {error}"));
            Some(
                if error.kind() == io::ErrorKind::NotFound {
                    127
                } else {
                    126
                }
                .into(),
            )
        }
        [name, id, ttl, renewed] if name == GUARD => {
            let id = Pid::from_raw(id.to_str()?.parse().ok()?)?;
            let is_in_time = guard(id, millis(ttl)?, millis(renewed)?).unwrap_or(false);
            Some(u8::from(!is_in_time).into())
        }
        _ => None,
    }
}

fn start(
    latest: Duration,
    program: &OsString,
    arguments: &[OsString],
) -> io::Result<std::convert::Infallible> {
    sys::set_parent_process_death_signal(Some(Signal::KILL))?;
    sys::setsid()?;
    sys::kill_process(sys::getpid(), Signal::STOP)?;
    sys::set_parent_process_death_signal(None)?;
    if now() >= latest {
        return Err(io::ErrorKind::TimedOut.into());
    }
    Err(std::process::Command::new(program).args(arguments).exec())
}

/// Stops the group when standard input closes, and returns true; or when a renewal is overdue.
fn guard(group: Pid, ttl: Duration, mut renewed: Duration) -> io::Result<bool> {
    // A service manager sends SIGTERM to all processes at once. The command is guarded until it has exited.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _inside = runtime.enter();
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        drop(tokio::signal::unix::signal(signal.as_raw().into())?);
    }
    let (sender, renewals) = mpsc::channel();
    std::thread::Builder::new().spawn(move || {
        let mut times = io::stdin()
            .lines()
            .map_while(|line| line.ok()?.parse().ok());
        times.try_for_each(|millis| sender.send(Duration::from_millis(millis)))
    })?;
    io::Write::write_all(&mut io::stdout(), b"\n")?;
    let is_in_time = loop {
        let received = renewals.recv_timeout(TICK);
        renewed = received.unwrap_or(renewed);
        let is_in_time = now() < renewed + ttl.mul_f64(TERM_SHARE);
        if !is_in_time || received == Err(RecvTimeoutError::Disconnected) {
            break is_in_time;
        }
    };
    let grace = ttl.mul_f64(KILL_SHARE - TERM_SHARE).min(GRACE_MAX);
    let end = (now() + grace).min(renewed + ttl.mul_f64(KILL_SHARE));
    let _ = sys::kill_process_group(group, Signal::TERM);
    while sys::test_kill_process_group(group).is_ok() {
        if now() >= end {
            let _ = sys::kill_process_group(group, Signal::KILL);
            break;
        }
        std::thread::sleep(TICK / 5);
    }
    Ok(is_in_time)
}
