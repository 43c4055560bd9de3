//! Process-wide resources of the operating system: signals, memory, threads.

pub(crate) mod open_files;

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::oneshot;

use crate::platform::{self, AsStream, Signal, SignalKind, discard, is_in_background, signal};

/// Number of threads that RocksDB has while it opens a database. Their stacks are as large as `ulimit -s` says.
const STORE_THREAD_COUNT: usize = 18;
/// Number of threads that a node starts besides those for connections: also for Raft, logs and blocking work.
const OTHER_THREAD_COUNT: usize = STORE_THREAD_COUNT + 7;

/// The most threads that serve connections. Each has a stack and a cache of the allocator, and may hold one answer beyond
/// the budget for answers, so without this limit a node's memory would grow with the cores.
const WORKER_COUNT_MAX: usize = 16;

/// Bytes of address space that a node reserves as it starts, without the stacks of RocksDB, and that each thread for
/// connections adds. Little of it is ever used. `ulimit -v` and `ulimit -d` count it all the same.
const RESERVED_LEN: u64 = 176 << 20;
const WORKER_RESERVED_LEN: u64 = 16 << 20;
/// Length of a stack if `ulimit -s` is unlimited.
const STACK_LEN: u64 = 8 << 20;

/// Interval at which a process in the background looks whether it may use its terminal again.
const TERMINAL_LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Prepares the process of a program that runs a node or opens a store. Afterwards, a write beyond the limit on the length
/// of files (`ulimit -f`) fails and no longer ends the process. A library must not call it.
///
/// # Errors
/// A limit on memory or threads is too low. RocksDB and the allocator would abort the process when they meet it.
pub fn prepare_process() -> io::Result<()> {
    platform::survive_long_files()?;
    workers_within_limits(1).map(drop)
}

/// Returns the number of threads that serve connections: one for each core, minus one core for the replica's own thread,
/// from 1 to [`WORKER_COUNT_MAX`], and no more than the limits of the process allow. More threads than cores wake each other
/// for work that another thread has finished by then: on two cores, a second thread costs a quarter of the lookups.
///
/// # Errors
/// The limits do not even allow one.
pub(crate) fn worker_count() -> io::Result<usize> {
    let wanted = thread::available_parallelism().map_or(1, |cores| cores.get() - 1);
    workers_within_limits(wanted.clamp(1, WORKER_COUNT_MAX))
}

fn workers_within_limits(mut wanted: usize) -> io::Result<usize> {
    let limits = platform::limits();
    for (limit, option) in [
        (limits.address_space_len, "-v, LimitAS="),
        (limits.data_len, "-d, LimitDATA="),
    ] {
        let Some(limit) = limit else {
            continue;
        };
        let stack_len = limits.stack_len.unwrap_or(STACK_LEN);
        let stacks_len = stack_len.saturating_mul(STORE_THREAD_COUNT as u64);
        let needed = stacks_len.saturating_add(RESERVED_LEN + WORKER_RESERVED_LEN);
        let Some(spare) = limit.checked_sub(needed) else {
            return Err(io::Error::other(format!(
                "the limit on memory is {} KiB, and hearthd reserves {} KiB, although it uses far less; raise the limit \
                 (ulimit {option})",
                limit >> 10,
                needed >> 10
            )));
        };
        // Half of what is left stays for the names and the clients.
        let further = usize::try_from(spare / 2 / WORKER_RESERVED_LEN).unwrap_or(wanted);
        wanted = wanted.min(1 + further);
    }
    match startable_threads(OTHER_THREAD_COUNT + wanted, limits.thread_count) {
        count if count > OTHER_THREAD_COUNT => Ok(count - OTHER_THREAD_COUNT),
        count => Err(io::Error::other(format!(
            "at most {count} more threads can be started, and hearthd needs {}; raise the limit on processes (ulimit -u, \
             TasksMax=, --pids-limit)",
            OTHER_THREAD_COUNT + 1
        ))),
    }
}

/// Returns how many threads can run at once, up to `wanted`. Only a trial shows it: the limits count other processes, too.
fn startable_threads(wanted: usize, limit: Option<u64>) -> usize {
    // The allocator complains on standard error while a trial has taken all threads.
    if let Some(limit) = limit.filter(|&limit| limit <= OTHER_THREAD_COUNT as u64) {
        return limit.saturating_sub(1) as usize;
    }
    let gate = RwLock::new(());
    let closed = gate.write();
    thread::scope(|scope| {
        let start = |_| {
            let builder = thread::Builder::new().stack_size(64 << 10);
            builder.spawn_scoped(scope, || drop(gate.read())).ok()
        };
        let started: Vec<_> = (0..wanted).map_while(start).collect();
        drop(closed);
        started.into_iter().filter_map(|it| it.join().ok()).count()
    })
}

/// A stream that may be a terminal. While a write to it would stop the process, the writing thread waits instead.
#[derive(Debug)]
pub(crate) struct Unstopping<W>(pub(crate) W);

impl<W: Write + AsStream> Write for Unstopping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        while platform::stops_at_write(&self.0) {
            thread::sleep(TERMINAL_LOOK_INTERVAL);
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The signals that were ignored when this process started. Shells ignore SIGINT for background commands of a
/// script, and `nohup` ignores SIGHUP. These signals stay ignored, as in Python, where they would end the process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct IgnoredSignals(u64);

impl IgnoredSignals {
    /// Reads the set from the system. Must be called before any signal is listened for.
    pub(crate) fn at_start() -> Self {
        Self(platform::ignored_signals())
    }

    /// Returns true if the signal was ignored. Signal 1 is the lowest bit of the mask.
    pub(crate) fn contains(self, kind: SignalKind) -> bool {
        let bit = u32::try_from(kind.as_raw_value() - 1).ok();
        bit.and_then(|bit| self.0.checked_shr(bit))
            .is_some_and(|mask| mask & 1 == 1)
    }
}

/// A signal that is listened for, unless it was ignored at the start.
#[derive(Debug)]
pub(crate) struct Listened(Option<Signal>);

impl Listened {
    /// Listens for the signal, which no longer has its default action.
    ///
    /// # Errors
    /// The error of the operating system if the signal cannot be listened for.
    pub(crate) fn new(kind: SignalKind, ignored: IgnoredSignals) -> io::Result<Self> {
        if ignored.contains(kind) {
            return Ok(Self(None));
        }
        signal(kind).map(|signal| Self(Some(signal)))
    }

    /// Waits for the next signal. Never returns for a signal that stays ignored.
    pub(crate) async fn next(&mut self) {
        match &mut self.0 {
            // A stream of signals ends only together with the runtime.
            Some(signal) => drop(signal.recv().await),
            None => std::future::pending().await,
        }
    }
}

/// The events that stop a node: SIGINT, SIGTERM, and the end of standard input if it is watched.
#[derive(Debug)]
pub(crate) struct StopSignals {
    interrupt: Listened,
    terminate: Listened,
    /// `None`: standard input is not watched, or its end was reported.
    stdin_end: Option<oneshot::Receiver<()>>,
    /// Number of signals that were received.
    signal_count: usize,
}

impl StopSignals {
    /// Listens for both signals, which no longer end the process, and reads standard input if `watches_stdin`.
    ///
    /// # Errors
    /// The error of the operating system if a signal cannot be listened for, or if there is no thread for the
    /// input.
    pub(crate) fn new(ignored: IgnoredSignals, watches_stdin: bool) -> io::Result<Self> {
        Ok(Self {
            interrupt: Listened::new(SignalKind::interrupt(), ignored)?,
            terminate: Listened::new(SignalKind::terminate(), ignored)?,
            stdin_end: watches_stdin.then(end_of_stdin).transpose()?,
            signal_count: 0,
        })
    }

    /// Waits for the next event and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        let stdin_end = async {
            match &mut self.stdin_end {
                Some(end) => drop(end.await),
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            () = self.interrupt.next() => "SIGINT",
            () = self.terminate.next() => "SIGTERM",
            () = stdin_end => {
                self.stdin_end = None;
                return "end of standard input";
            }
        };
        self.signal_count += 1;
        event
    }

    /// Waits until two signals were received since the start. The end of the input is a reason to stop, not one to
    /// hurry: the program that started this one often closes the input and sends a signal, in any order.
    pub(crate) async fn second_signal(&mut self) {
        while self.signal_count < 2 {
            self.next().await;
        }
    }
}

/// Reads standard input on a thread of its own, discards it, and reports its end. An error counts as the end.
///
/// The input is that of the process that started this one. The system closes its side however that process ends, on
/// every system. Linux's signal for the death of a parent comes as soon as the thread that started the child ends.
fn end_of_stdin() -> io::Result<oneshot::Receiver<()>> {
    let (ended, end) = oneshot::channel();
    // Not a thread of the runtime, whose shutdown would wait for it.
    std::thread::Builder::new()
        .name("hearth-stdin".to_owned())
        .spawn(move || {
            while is_in_background(io::stdin()) {
                thread::sleep(TERMINAL_LOOK_INTERVAL);
            }
            let _ = discard(io::stdin().lock());
            let _ = ended.send(());
        })?;
    Ok(end)
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_mask() {
        let ignored = IgnoredSignals(0x5002);
        assert!(ignored.contains(SignalKind::interrupt()));
        assert!(ignored.contains(SignalKind::terminate()));
        assert!(!ignored.contains(SignalKind::hangup()));
        assert!(!IgnoredSignals::default().contains(SignalKind::interrupt()));
    }

    #[tokio::test]
    async fn the_end_of_the_input_does_not_count_as_a_signal() {
        let terminate = || kill_process(getpid(), Signal::TERM).unwrap();
        let mut signals = StopSignals::new(IgnoredSignals::default(), false).unwrap();
        signals.stdin_end = Some(oneshot::channel().1);
        assert_eq!(signals.next().await, "end of standard input");
        terminate();
        let early = tokio::time::timeout(Duration::from_millis(200), signals.second_signal());
        assert!(early.await.is_err());
        terminate();
        signals.second_signal().await;
    }
}
