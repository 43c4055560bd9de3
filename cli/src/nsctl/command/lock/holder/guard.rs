//! The guard: the parent of a command whose processes must all be dead before its lease can expire.
//!
//! `nsctl` may be killed or stopped, so it runs itself once more, under another name. The guard starts the command in
//! the process group of `nsctl`, where the terminal and a shell's job control treat it as without a lock. It then
//! leaves for a session of its own. As a subreaper, it stays an ancestor of whatever the command starts.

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

use super::link::{self, End, Order, Receiver, Report, Sender};
use super::notes::note;
use super::processes::{self, Identity, Process, bit, descendants, now};
use super::signals::{PASSED_ON, Signals, code_of_signal};
use crate::nsctl::output::error_line;

pub(super) const GUARD: &str = "hearth-lock-guard";

/// The parts of the lease after which the job gets SIGTERM and SIGKILL. The rest allows for the rates of clocks.
const TERM_SHARE: f64 = 0.75;
const KILL_SHARE: f64 = 0.9;

/// The longest time from SIGTERM to SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(10);

/// Interval at which the guard reads the clock, because timers stand still while the machine sleeps.
const TICK: Duration = Duration::from_millis(50);

/// Number of tries to find a process that is left, and that `/proc` may hide.
const KILL_TRY_COUNT: usize = 100;

const LATE: &str = "its lease was not renewed in time";

/// Runs the guard, if this process is one.
pub(crate) fn run_helper(words: &[OsString]) -> Option<ExitCode> {
    let millis = |word: &OsString| Some(Duration::from_millis(word.to_str()?.parse().ok()?));
    let [name, ttl, renewed] = words else {
        return None;
    };
    let (ttl, renewed) = millis(ttl).zip(millis(renewed)).filter(|_| name == GUARD)?;
    let guarding = async {
        let (reports, orders, stdin, command) = link::accept()?;
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut guard = Guard::new(ttl, renewed, reports)?;
        let end = guard.run(program, arguments, stdin, orders).await?;
        let survivors = end.survivors.clone();
        if let (false, Some(survivors)) = (guard.reports.send(&Report::Ended(end)), survivors) {
            error_line(&format!(
                "Error: nsctl lock has died, and may not stop {survivors}: it is still running"
            ));
        }
        io::Result::Ok(())
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    Some(
        match runtime.and_then(|runtime| runtime.block_on(guarding)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                error_line(&format!("Error: cannot guard the command: {error}"));
                ExitCode::FAILURE
            }
        },
    )
}

/// Starts the command, and returns its process id.
fn spawn(program: &OsString, arguments: &[OsString], stdin: OwnedFd) -> io::Result<i32> {
    let direct = Command::new(program)
        .args(arguments)
        .stdin(stdin.try_clone()?)
        .spawn();
    let child = match direct {
        // A script without `#!`.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", r#"exec "$0" "$@""#]).arg(program);
            shell.args(arguments).stdin(stdin).spawn()?
        }
        child => child?,
    };
    child.id().try_into().map_err(io::Error::other)
}

/// What the sender of a signal has reached.
#[derive(Clone, Copy)]
enum Reach {
    NoProcess,
    /// The process group of `nsctl`, at this time.
    Group(Duration),
    /// The guard too, and so each process: a service manager.
    All,
}

struct Guard {
    ttl: Duration,
    renewed: Duration,
    reports: Sender<Report>,
    /// This process as it began: in the group and the session of `nsctl`.
    origin: Process,
    command: i32,
    code: Option<u8>,
    /// The set of signals that the guard got, and `nsctl` has not told of.
    own: u64,
    /// Number of questions that `nsctl` has yet to answer.
    question_count: usize,
    /// The set of signals that were passed on.
    asked: u64,
    /// The set of signals that each process got.
    got: HashMap<Identity, u64>,
    is_stopping_leftovers: bool,
    /// The end of the time that the remaining processes have after SIGTERM.
    grace_end: Option<Duration>,
    loss: Option<&'static str>,
}

impl Guard {
    fn new(ttl: Duration, renewed: Duration, reports: Sender<Report>) -> io::Result<Self> {
        crate::nsctl::platform::adopt_orphans()?;
        Ok(Self {
            ttl,
            renewed,
            reports,
            origin: Process::own()?,
            command: 0,
            code: None,
            own: 0,
            question_count: 0,
            asked: 0,
            got: HashMap::new(),
            is_stopping_leftovers: false,
            grace_end: None,
            loss: None,
        })
    }

    /// Returns once no process of the job is left, or after a loss none that can be killed.
    async fn run(
        &mut self,
        program: &OsString,
        arguments: &[OsString],
        stdin: OwnedFd,
        mut orders: Receiver<Order>,
    ) -> io::Result<End> {
        let (mut signals, mut exits) = (Signals::new()?, unix::signal(SignalKind::child())?);
        // A command that reads the terminal from the background stops its whole group, which the guard has not left yet.
        for signal in [Signal::TSTP, Signal::TTIN, Signal::TTOU] {
            if !self.origin.ignores(signal) {
                drop(unix::signal(SignalKind::from_raw(signal.as_raw()))?);
            }
        }
        // Such a signal has missed the command.
        if let Ok(signal) = timeout(Duration::ZERO, signals.next()).await {
            self.code = Some(code_of_signal(signal.as_raw()));
        } else if self.is_late() {
            self.loss = Some(LATE);
        } else {
            match spawn(program, arguments, stdin) {
                Ok(id) => self.command = id,
                Err(error) => {
                    error_line(&format!("Error: cannot run {program:?}: {error}"));
                    self.code = Some(if error.kind() == io::ErrorKind::NotFound {
                        127
                    } else {
                        126
                    });
                }
            }
        }
        sys::setsid()?;
        while self.reap() {
            tokio::select! {
                biased;
                signal = signals.next() => {
                    self.own |= bit(signal);
                    self.ask();
                }
                order = orders.next(), if self.loss.is_none() => self.obey(order),
                _ = exits.recv() => {}
                () = sleep(TICK) => {}
            }
            if self.loss.is_none() && self.is_late() {
                self.lose(LATE);
            }
            if self.grace_end.take_if(|end| now() >= *end).is_some()
                && let Some(survivors) = self.end_grace()
            {
                return Ok(self.end(Some(survivors)));
            }
        }
        Ok(self.end(None))
    }

    fn end(&self, survivors: Option<String>) -> End {
        let code = self.loss.map_or(Ok(self.code.unwrap_or(1)), Err);
        End {
            code: code.map_err(str::to_owned),
            survivors,
        }
    }

    fn is_late(&self) -> bool {
        now() >= self.renewed + self.ttl.mul_f64(TERM_SHARE)
    }

    fn grace(&self) -> Duration {
        self.ttl.mul_f64(KILL_SHARE - TERM_SHARE).min(GRACE_MAX)
    }

    fn ask(&mut self) {
        self.question_count += usize::from(self.reports.send(&Report::Question));
    }

    fn obey(&mut self, order: Option<Order>) {
        match order {
            Some(Order::Renewed(sent)) => self.renewed = sent,
            Some(Order::Signal {
                number,
                time,
                is_for_group,
            }) => {
                let Some(signal) = Signal::from_named_raw(number) else {
                    return;
                };
                let is_own = self.own & bit(signal) != 0;
                self.own &= !bit(signal);
                let reach = match (is_for_group, is_own) {
                    (false, _) => Reach::NoProcess,
                    (true, false) => Reach::Group(time),
                    (true, true) => Reach::All,
                };
                self.pass_on(signal, reach);
            }
            Some(Order::Answer) => {
                self.question_count = self.question_count.saturating_sub(1);
                if self.question_count == 0 {
                    self.settle();
                }
            }
            None => self.lose("nsctl has given it up"),
        }
    }

    /// Acts on what no signal to `nsctl` explains.
    fn settle(&mut self) {
        // As after `kill $PPID`.
        let own = std::mem::take(&mut self.own);
        for signal in PASSED_ON.into_iter().filter(|it| own & bit(*it) != 0) {
            self.pass_on(signal, Reach::NoProcess);
        }
        if self.code.is_some() && !std::mem::replace(&mut self.is_stopping_leftovers, true) {
            self.grace_end = Some(now() + self.grace());
            self.stop_leftovers();
        }
    }

    /// Collects the children that have exited. Returns false if none is left.
    fn reap(&mut self) -> bool {
        let (was_running, mut has_reaped) = (self.code.is_none(), false);
        loop {
            match sys::wait(WaitOptions::NOHANG) {
                Ok(Some((id, status)))
                    if id.as_raw_pid() == self.command && self.code.is_none() =>
                {
                    let exited = status.exit_status().unwrap_or(1) as u8;
                    self.code = Some(status.terminating_signal().map_or(exited, code_of_signal));
                }
                Ok(Some(_)) => has_reaped = true,
                Ok(None) => break,
                Err(_) => return false,
            }
        }
        if was_running && self.code.is_some() {
            self.ask();
        } else if has_reaped && self.is_stopping_leftovers {
            self.stop_leftovers();
        }
        true
    }

    fn pass_on(&mut self, signal: Signal, reach: Reach) {
        self.asked |= bit(signal);
        let (mut job, origin, command) = (descendants(|_| true), &self.origin, self.command);
        if let Reach::Group(time) = reach {
            // Programs shield helpers from Ctrl-C by a session. A younger process may be a part of the clean-up.
            let is_exposed = |it: &Process| signal == Signal::TERM || it.session == origin.session;
            job.retain(|it| {
                [origin.group, command].contains(&it.group)
                    || is_exposed(it) && it.is_older_than(time)
            });
        }
        let group = origin.group;
        self.signal(&job, signal, |process| match reach {
            Reach::NoProcess => false,
            Reach::Group(_) => process.group == group,
            Reach::All => true,
        });
    }

    /// Sends a signal to the processes that do not get it in another way.
    fn signal(&mut self, processes: &[Process], signal: Signal, has_it: impl Fn(&Process) -> bool) {
        // `timeout` passes signals on to its child and its process group.
        let is_relay = |it: &&Process| it.name == "timeout" && it.catches(signal);
        let relays: Vec<i32> = processes.iter().filter(is_relay).map(|it| it.id).collect();
        for process in processes {
            let is_relayed =
                |id: &i32| *id != process.id && [process.parent, process.group].contains(id);
            if !has_it(process) && !relays.iter().any(is_relayed) {
                process.signal(signal);
            }
            // A script's background processes ignore SIGINT, and so still need their SIGTERM.
            if signal == Signal::TERM || !process.ignores(signal) {
                *self.got.entry(process.identity()).or_default() |= bit(signal);
            }
        }
    }

    /// Sends SIGTERM to the processes that got none of a set of signals.
    fn terminate(&mut self, processes: &[Process], signals: u64) {
        let unasked = processes.iter().filter(|it| !self.has_got(it, signals));
        let unasked: Vec<Process> = unasked.cloned().collect();
        self.signal(&unasked, Signal::TERM, |_| false);
        // A stopped process could not clean up.
        for process in processes.iter().filter(|it| it.is_stopped) {
            process.signal(Signal::CONT);
        }
    }

    fn has_got(&self, process: &Process, signals: u64) -> bool {
        self.got
            .get(&process.identity())
            .is_some_and(|got| got & signals != 0)
    }

    /// Returns the set of signals that ask for a stop: SIGTERM, SIGINT, and any that has killed the command.
    fn stop_signals(&self) -> u64 {
        let is_deadly = |it: &Signal| self.code == Some(code_of_signal(it.as_raw()));
        let deadly = PASSED_ON.into_iter().find(is_deadly).map_or(0, bit);
        bit(Signal::TERM) | bit(Signal::INT) | deadly
    }

    /// Terminates the orphans that nobody has asked to stop. The helpers of those that clean up are left alone.
    fn stop_leftovers(&mut self) {
        let signals = self.stop_signals();
        self.terminate(&descendants(|child| !self.has_got(child, signals)), signals);
    }

    fn lose(&mut self, reason: &'static str) {
        let end = (now() + self.grace()).min(self.renewed + self.ttl.mul_f64(KILL_SHARE));
        (self.loss, self.grace_end) = (Some(reason), Some(end));
        if now() < end {
            self.terminate(&descendants(|_| true), bit(Signal::TERM));
        }
    }

    /// Returns the processes that may not be signalled.
    fn kill(&mut self) -> Vec<Process> {
        // A process that keeps forking and exiting can escape a look.
        for _ in 0..KILL_TRY_COUNT {
            let left = processes::kill_all(|_| true);
            if !left.is_empty() || !self.reap() {
                return left;
            }
        }
        Vec::new()
    }

    /// Kills the job, unless it is stopping on request. Returns the processes that outlive a loss.
    fn end_grace(&mut self) -> Option<String> {
        let left = match self.loss.is_none() && self.asked & self.stop_signals() != 0 {
            true => descendants(|_| true),
            false => self.kill(),
        };
        let left = self.reap().then(|| processes::listed(&left))?;
        if self.loss.is_none() {
            note(format!(
                "Waiting for {left}, which the command has left running"
            ));
        }
        self.loss.map(|_| left)
    }
}
