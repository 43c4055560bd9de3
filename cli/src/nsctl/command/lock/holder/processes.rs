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

/// Number of looks in a row that must find nothing to kill. One can miss a process whose parent is just exiting.
const QUIET_LOOK_COUNT: usize = 3;

/// Returns the time of a clock that all processes share, and that goes on while the machine sleeps.
pub(super) fn now() -> Duration {
    clock_gettime(SLEEPLESS_CLOCK)
        .try_into()
        .unwrap_or_default()
}

/// The id and the start time of a process, which no later one has.
pub(super) type Identity = (i32, u64);

#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) id: i32,
    pub(super) name: String,
    pub(super) parent: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    /// The process group in the foreground of its terminal.
    pub(super) foreground: i32,
    pub(super) is_stopped: bool,
    start: u64,
    ignored: u64,
    caught: u64,
    has_exited: bool,
    /// True for a later thread of a process, which `/proc` shows only to those who ask for its id.
    is_thread: bool,
}

impl Process {
    /// Returns this process.
    pub(super) fn own() -> io::Result<Self> {
        let own = Self::read("self").filter(|it| it.id == sys::getpid().as_raw_pid());
        own.ok_or_else(|| {
            io::Error::other(
                "cannot follow the command's processes: mount the /proc of this PID namespace",
            )
        })
    }

    fn read(directory: &str) -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(
            &fs::read(format!("/proc/{directory}/stat")).ok()?,
        ))
    }

    fn parse(line: &str) -> Option<Self> {
        let (id, rest) = line.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        // The numbers are those of proc_pid_stat(5).
        let field = |number: usize| fields.get(number - 3);
        Some(Self {
            id: id.parse().ok()?,
            name: name.to_owned(),
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            foreground: field(8)?.parse().ok()?,
            is_stopped: *field(3)? == "T",
            start: field(22)?.parse().ok()?,
            ignored: field(33)?.parse().ok()?,
            caught: field(34)?.parse().ok()?,
            // A zombie with more threads has only lost its first.
            has_exited: matches!(*field(3)?, "Z" | "X") && matches!(*field(20)?, "0" | "1"),
            is_thread: *field(38)? == "-1",
        })
    }

    pub(super) fn identity(&self) -> Identity {
        (self.id, self.start)
    }

    /// Returns true if it certainly ran a moment before this value of [`now`].
    pub(super) fn is_older_than(&self, time: Duration) -> bool {
        u128::from(self.start + 2) * TICK.as_millis() <= time.as_millis()
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored & bit(signal) != 0
    }

    pub(super) fn catches(&self, signal: Signal) -> bool {
        self.caught & bit(signal) != 0
    }

    /// Returns false if it has exited, or belongs to another user.
    pub(super) fn signal(&self, signal: Signal) -> bool {
        Pid::from_raw(self.id).is_some_and(|id| sys::kill_process(id, signal).is_ok())
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} ({})", self.id, str_repr(&self.name))
    }
}

/// Returns the place of a signal in a set of signals.
pub(super) fn bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// Returns the children that `chooses` accepts and all their descendants, parents first.
pub(super) fn descendants(chooses: impl Fn(&Process) -> bool) -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
    let ids = names.filter(|name| name.starts_with(|it: char| it.is_ascii_digit()));
    for process in ids.filter_map(|id| Process::read(&id)) {
        children.entry(process.parent).or_default().push(process);
    }
    let own = sys::getpid().as_raw_pid();
    let mut found = children.remove(&own).unwrap_or_default();
    found.retain(chooses);
    let mut index = 0;
    while let Some(parent) = found.get(index) {
        found.extend(children.remove(&parent.id).unwrap_or_default());
        index += 1;
    }
    found.retain(|process| !process.has_exited);
    found
}

/// Kills the [`descendants`], and waits until they have exited. Returns those that may not be signalled.
pub(super) fn kill_all(chooses: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut quiet_count = 0;
    loop {
        let newest = newest_id();
        let left = descendants(&chooses);
        let killed_count = left.iter().filter(|it| it.signal(Signal::KILL)).count()
            + newest.map_or(0, |newest| kill_newer(newest, &left, &chooses));
        quiet_count = if killed_count == 0 {
            quiet_count + 1
        } else {
            0
        };
        if quiet_count == QUIET_LOOK_COUNT {
            return left;
        }
        std::thread::sleep(TICK / 2);
    }
}

/// Returns the id that the kernel has given out last.
fn newest_id() -> Option<i32> {
    let line = fs::read_to_string("/proc/loadavg").ok()?;
    line.split_whitespace().nth(4)?.parse().ok()
}

/// Kills the descendants whose ids follow `last`, until no more appear. Returns their number.
///
/// A process that keeps forking and exiting has a new id long before all of `/proc` is read. The kernel gives ids out in
/// order, so this follows them, and kills each process as soon as it has read it.
fn kill_newer(mut last: i32, known: &[Process], chooses: impl Fn(&Process) -> bool) -> usize {
    let own = sys::getpid().as_raw_pid();
    let mut parents: HashSet<i32> = known.iter().map(|it| it.id).collect();
    let mut count = 0;
    // When the ids start again from the lowest, the next look goes on.
    while let Some(newest) = newest_id() {
        let count_before = count;
        let processes = (last + 1..=newest).filter_map(|id| Process::read(&id.to_string()));
        for process in processes.filter(|it| !it.is_thread) {
            if parents.contains(&process.parent) || process.parent == own && chooses(&process) {
                count += usize::from(process.signal(Signal::KILL));
                parents.insert(process.id);
            }
        }
        if count == count_before {
            break;
        }
        last = newest;
    }
    count
}

/// Names some processes in a message.
pub(super) fn listed(processes: &[Process]) -> String {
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
    fn a_name_cannot_pose_as_other_fields() {
        let own = fs::read_to_string("/proc/self/stat").unwrap();
        let (_, fields) = own.rsplit_once(") ").unwrap();
        let process = Process::parse(&format!("7 (a) Z 1 (b) {fields}")).unwrap();
        assert_eq!(process.to_string(), "process 7 ('a) Z 1 (b')");
        assert_eq!(process.parent, Process::own().unwrap().parent);
        assert!(process.ignores(Signal::PIPE) && !process.has_exited);
    }
}
