//! Signals, special files and the shell of Linux and macOS.

use std::fs::{File, FileType, Metadata};
use std::future::pending;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use rustix::process::{Flock, FlockType, Signal, fcntl_getlk, kill_current_process_group};
use rustix::time::ClockId;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::signal::unix::{self, SignalKind, signal};

/// The variable with the user's directory, and the place of programs' settings below it.
pub(crate) const USERS_SETTINGS: (&str, &str) = ("HOME", ".config");

/// A clock that all processes share, and that goes on while the machine sleeps.
#[cfg(target_os = "linux")]
pub(crate) const SLEEPLESS_CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
pub(crate) const SLEEPLESS_CLOCK: ClockId = ClockId::Monotonic;

/// Makes this process the parent of each descendant whose own parent exits.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return Ok(rustix::process::set_child_subreaper(Some(
        rustix::process::getpid(),
    ))?);
    #[cfg(not(target_os = "linux"))]
    Err(io::ErrorKind::Unsupported.into())
}

/// Listens for SIGINT and SIGTERM. The result waits for one of them.
pub(crate) fn interruption() -> io::Result<impl Future<Output = ()>> {
    either(SignalKind::interrupt(), SignalKind::terminate())
}

/// Listens for the other signals by which a terminal ends a program. The result waits for one of them.
pub(crate) fn end_of_terminal() -> io::Result<impl Future<Output = ()>> {
    either(SignalKind::quit(), SignalKind::hangup())
}

fn either(one: SignalKind, other: SignalKind) -> io::Result<impl Future<Output = ()>> {
    let (mut one, mut other) = (signal(one)?, signal(other)?);
    Ok(async move {
        tokio::select! {
            _ = one.recv() => {}
            _ = other.recv() => {}
        }
    })
}

/// Stops this process as Ctrl-Z does, and returns when it continues.
pub(crate) fn suspend() -> io::Result<()> {
    // The shell waits for all processes of its job to stop.
    Ok(kill_current_process_group(Signal::TSTP)?)
}

/// Tells each time that this process continues after a stop.
pub(crate) struct Continued(unix::Signal);

impl Continued {
    pub(crate) fn listen() -> io::Result<Self> {
        signal(SignalKind::from_raw(Signal::CONT.as_raw())).map(Self)
    }

    pub(crate) async fn next(&mut self) {
        self.0.recv().await;
    }
}

/// Returns when standard output is a pipe that has lost its reader. A write would tell, but none may be due for hours.
pub(crate) async fn output_closed() {
    // The checked form would make the output non-blocking, also for other processes. A file fails: it cannot be polled.
    let output = io::stdout().as_fd().try_clone_to_owned();
    if let Ok(output) = output.and_then(Sender::from_owned_fd_unchecked)
        && output.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    pending().await
}

/// Returns true for a character device, such as `/dev/null`.
pub(crate) fn is_device(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|it| it.file_type().is_char_device())
}

pub(crate) fn is_pipe(kind: FileType) -> bool {
    kind.is_fifo()
}

/// Returns true if a stream that was given to this process leads to a file, which can be synced.
pub(crate) fn is_on_disk(stream: &File) -> bool {
    stream.metadata().is_ok_and(|it| it.is_file())
}

pub(crate) fn is_standard_output(file: &Metadata) -> bool {
    let output = hearth_platform::duplicate(io::stdout()).and_then(|output| output.metadata());
    output.is_ok_and(|output| (output.dev(), output.ino()) == (file.dev(), file.ino()))
}

/// Returns true if another program has a lock of sqlite's kind on the file that `File::try_lock` would not meet.
pub(crate) fn has_record_lock(file: &File) -> bool {
    matches!(
        fcntl_getlk(file, &Flock::from(FlockType::ReadLock)),
        Ok(Some(_))
    )
}

/// Returns a text as one word for the user's shell.
pub(crate) fn word(text: String) -> String {
    // Only a zero byte cannot be quoted, and no argument has one.
    let quoted = shlex::try_quote(&text).map(String::from);
    quoted.unwrap_or(text)
}

/// Returns the command that gives these variables their values in the user's shell.
pub(crate) fn set_variables(variables: &[(&str, &str)]) -> String {
    let pairs = variables
        .iter()
        .map(|(name, value)| format!(" {name}={value}"));
    format!("export{}", String::from_iter(pairs))
}

/// Warns if a key that was just written is open to other users. Here, `hearthd` judges its mode.
pub(crate) fn warn_if_open(_secret: &Path) {}

/// Returns the mode of a file to which others than its owner have rights.
pub(crate) fn open_mode(path: &Path) -> Option<u32> {
    Some(path.metadata().ok()?.mode() & 0o777).filter(|mode| mode & 0o077 != 0)
}

/// Returns a name for a process that no process of another machine or container has.
pub(crate) fn process_name(pid: &str) -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let machine = boot
        .or_else(|_| dns_lookup::get_hostname())
        .unwrap_or_default();
    let namespace = Path::new("/proc/self/ns/pid")
        .metadata()
        .map_or(0, |it| it.ino());
    format!("{}/{namespace}/{pid}", machine.trim())
}

/// Returns true if the process with this name was one of this machine, and is gone.
pub(crate) fn has_exited(name: &str) -> bool {
    let pid = name.strip_prefix(&process_name(""));
    let pid = pid.and_then(|it| rustix::process::Pid::from_raw(it.parse::<i32>().ok()?.max(0)));
    pid.is_some_and(|it| rustix::process::test_kill_process(it) == Err(rustix::io::Errno::SRCH))
}
