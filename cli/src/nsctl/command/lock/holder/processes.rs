//! The descendants of this process, as `/proc` shows them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;
use std::{fmt, fs, io};

use hearth_wire::repr::str_repr;
use rustix::process::{self as sys, Pid, Signal};
use rustix::time::clock_gettime;

use crate::nsctl::platform::SLEEPLESS_CLOCK;

/// The unit of the times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// Number of scans of `/proc` in a row that must find nothing to kill. One can miss a process whose parent is just exiting.
const EMPTY_SCAN_COUNT: usize = 3;

/// Returns the time of a clock that all processes share, and that goes on while the machine is suspended.
pub(super) fn now() -> Duration {
    clock_gettime(SLEEPLESS_CLOCK)
        .try_into()
        .unwrap_or_default()
}

/// A set of signals, in the format of `/proc`. See [`mask_of`].
pub(super) type SignalMask = u64;

/// Identifies a process, even after its PID has been reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    pid: i32,
    start_ticks: u64,
}

/// A process, as its line in `/proc/PID/stat` described it.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) pid: i32,
    pub(super) name: String,
    pub(super) parent: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    /// The process group in the foreground of its terminal.
    pub(super) foreground: i32,
    pub(super) is_stopped: bool,
    /// The time of its start since the boot, in units of [`TICK`].
    start_ticks: u64,
    ignored: SignalMask,
    caught: SignalMask,
    has_exited: bool,
    /// True for a thread other than the main one. `/proc` does not list those, but has them under their ids.
    is_thread: bool,
}

impl Process {
    /// Returns this process.
    pub(super) fn own() -> io::Result<Self> {
        let own = Self::read("self").filter(|own| own.pid == sys::getpid().as_raw_pid());
        own.ok_or_else(|| {
            io::Error::other(
                "cannot follow the command's processes: mount the /proc of this PID namespace",
            )
        })
    }

    fn read(directory: &str) -> Option<Self> {
        let line = fs::read(format!("/proc/{directory}/stat")).ok()?;
        Self::parse(&String::from_utf8_lossy(&line))
    }

    fn parse(line: &str) -> Option<Self> {
        let (pid, rest) = line.split_once(" (")?;
        // The name may contain spaces and parentheses, so split at the last one.
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        // The numbers are those of proc_pid_stat(5).
        let field = |number: usize| fields.get(number - 3);
        Some(Self {
            pid: pid.parse().ok()?,
            name: name.to_owned(),
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            foreground: field(8)?.parse().ok()?,
            is_stopped: *field(3)? == "T",
            start_ticks: field(22)?.parse().ok()?,
            ignored: field(33)?.parse().ok()?,
            caught: field(34)?.parse().ok()?,
            // A process whose main thread has exited shows as a zombie, but still runs if it has other threads.
            has_exited: matches!(*field(3)?, "Z" | "X") && matches!(*field(20)?, "0" | "1"),
            is_thread: *field(38)? == "-1",
        })
    }

    pub(super) fn identity(&self) -> Identity {
        Identity {
            pid: self.pid,
            start_ticks: self.start_ticks,
        }
    }

    /// Returns true if it started at least one tick before this value of [`now`].
    pub(super) fn is_older_than(&self, time: Duration) -> bool {
        // Add a second tick, because the start time is rounded down.
        u128::from(self.start_ticks + 2) * TICK.as_millis() <= time.as_millis()
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored & mask_of(signal) != 0
    }

    pub(super) fn catches(&self, signal: Signal) -> bool {
        self.caught & mask_of(signal) != 0
    }

    /// Sends it a signal. Returns false if it has exited, or belongs to another user.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        Pid::from_raw(self.pid).is_some_and(|pid| sys::kill_process(pid, signal).is_ok())
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} ({})", self.pid, str_repr(&self.name))
    }
}

/// Returns the set that has only this signal.
pub(super) fn mask_of(signal: Signal) -> SignalMask {
    1 << (signal.as_raw() - 1)
}

/// Returns the children of this process that `selects_child` accepts, and all their descendants. Parents come first.
pub(super) fn descendants(selects_child: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut children_by_parent: HashMap<i32, Vec<Process>> = HashMap::new();
    for process in all_processes() {
        children_by_parent
            .entry(process.parent)
            .or_default()
            .push(process);
    }
    let own_pid = sys::getpid().as_raw_pid();
    let mut found = children_by_parent.remove(&own_pid).unwrap_or_default();
    found.retain(selects_child);
    // A breadth-first search, with `found` as its queue.
    let mut index = 0;
    while let Some(parent) = found.get(index) {
        let children = children_by_parent.remove(&parent.pid).unwrap_or_default();
        found.extend(children);
        index += 1;
    }
    found.retain(|process| !process.has_exited);
    found
}

/// Scans `/proc`.
fn all_processes() -> impl Iterator<Item = Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| name.starts_with(|first: char| first.is_ascii_digit()))
        .filter_map(|pid| Process::read(&pid))
}

/// Kills the [`descendants`], and waits until they have exited. Returns those that this process has no permission to kill.
pub(super) fn kill_all(selects_child: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut empty_scan_count = 0;
    loop {
        let last_pid_before_scan = last_pid();
        let remaining = descendants(&selects_child);
        let mut killed_count = 0;
        for process in &remaining {
            if process.signal(Signal::KILL) {
                killed_count += 1;
            }
        }
        if let Some(pid) = last_pid_before_scan {
            killed_count += kill_newer(pid, &remaining, &selects_child);
        }
        if killed_count == 0 {
            empty_scan_count += 1;
        } else {
            empty_scan_count = 0;
        }
        if empty_scan_count == EMPTY_SCAN_COUNT {
            return remaining;
        }
        std::thread::sleep(TICK / 2);
    }
}

/// Returns the PID that the kernel has assigned last.
fn last_pid() -> Option<i32> {
    let line = fs::read_to_string("/proc/loadavg").ok()?;
    line.split_whitespace().nth(4)?.parse().ok()
}

/// Kills the descendants whose PIDs are above `seen_pid`, until no more appear. Returns their number. `known` has the
/// descendants that the last scan has found.
///
/// A process that keeps forking and exiting has a new PID long before all of `/proc` is read. The kernel assigns PIDs in
/// order, so this follows them, and kills each process as soon as it has read it.
fn kill_newer(
    mut seen_pid: i32,
    known: &[Process],
    selects_child: impl Fn(&Process) -> bool,
) -> usize {
    let own_pid = sys::getpid().as_raw_pid();
    let mut descendant_pids: HashSet<i32> = known.iter().map(|process| process.pid).collect();
    let mut killed_count = 0;
    while let Some(newest_pid) = last_pid() {
        let count_before = killed_count;
        // If PIDs wrap around, this range is empty. The next scan of /proc finds those processes.
        let new_processes =
            (seen_pid + 1..=newest_pid).filter_map(|pid| Process::read(&pid.to_string()));
        for process in new_processes.filter(|process| !process.is_thread) {
            let is_selected_child = process.parent == own_pid && selects_child(&process);
            if is_selected_child || descendant_pids.contains(&process.parent) {
                if process.signal(Signal::KILL) {
                    killed_count += 1;
                }
                descendant_pids.insert(process.pid);
            }
        }
        if killed_count == count_before {
            break;
        }
        seen_pid = newest_pid;
    }
    killed_count
}

/// Names the remaining processes in a message. The list is empty if `wait` finds a child that `/proc` does not show.
pub(super) fn describe(processes: &[Process]) -> String {
    match processes {
        [] => "a process that /proc hides".to_owned(),
        [only] => only.to_string(),
        [first, others @ ..] => format!("{first} and {} more", others.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_with_parentheses_does_not_shift_the_other_fields() {
        let own = fs::read_to_string("/proc/self/stat").unwrap();
        let (_, fields) = own.rsplit_once(") ").unwrap();
        let process = Process::parse(&format!("7 (a) Z 1 (b) {fields}")).unwrap();
        assert_eq!(process.to_string(), "process 7 ('a) Z 1 (b')");
        assert_eq!(process.parent, Process::own().unwrap().parent);
        assert!(process.ignores(Signal::PIPE) && !process.has_exited);
    }
}
