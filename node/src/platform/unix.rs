//! What Linux and macOS have, and Windows does in other ways: signals, terminals, limits, unix sockets, and a service manager.

use std::ffi::OsStr;
use std::fs::{File, FileType, OpenOptions, Permissions};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::fs::OFlags;
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Resource, geteuid, getpgrp, getrlimit};
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp};
use socket2::{Domain, Socket, Type};
use tokio::net::UnixListener;

use super::Limits;

pub(crate) use libc::{EAI_AGAIN, EAI_NODATA, EAI_NONAME};
pub(crate) use sd_notify::watchdog_enabled;
pub(crate) use std::os::fd::AsFd as AsStream;
pub(crate) use tokio::signal::unix::{Signal, SignalKind, signal};

/// The errors of a socket for which there is no file, and no memory.
pub(crate) const NO_FILE: &[Errno] = &[Errno::MFILE, Errno::NFILE];
pub(crate) const NO_MEMORY: &[Errno] = &[Errno::NOBUFS, Errno::NOMEM];

/// Prepares the terminal for colours. Returns false if it would show their codes.
pub(crate) fn enable_colours() -> bool {
    true
}

/// Lets a write beyond `ulimit -f` fail, instead of ending the process.
pub(crate) fn survive_long_files() -> io::Result<()> {
    signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::default()).map(drop)
}

pub(crate) fn limits() -> Limits {
    Limits {
        address_space_len: getrlimit(Resource::As).current,
        data_len: getrlimit(Resource::Data).current,
        stack_len: getrlimit(Resource::Stack).current,
        // No limit holds for root.
        thread_count: getrlimit(Resource::Nproc)
            .current
            .filter(|_| !geteuid().is_root()),
    }
}

/// Returns true if `stream` is the terminal of this process, and another job has it. The system stops the whole process
/// if it reads from it then, and with `stty tostop` also if it writes.
pub(crate) fn is_in_background(stream: impl AsFd) -> bool {
    tcgetpgrp(stream).is_ok_and(|foreground| foreground != getpgrp())
}

/// Returns true if a write to `stream` would stop the process.
pub(crate) fn stops_at_write(stream: impl AsFd) -> bool {
    is_in_background(&stream)
        && tcgetattr(stream).is_ok_and(|it| it.local_modes.contains(LocalModes::TOSTOP))
}

/// Reads `input` to its end. It may be non-blocking: that is a property of the open file, which other processes share
/// and may change at any time.
pub(crate) fn discard(mut input: impl Read + AsRawFd) -> io::Result<()> {
    loop {
        match io::copy(&mut input, &mut io::sink()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => wait_for(&input)?,
            ended => return ended.map(drop),
        }
    }
}

/// Waits until there is something to read, or the end. It may return early.
fn wait_for(input: &impl AsRawFd) -> io::Result<()> {
    let mut poll = Poll::new()?;
    let fd = input.as_raw_fd();
    poll.registry()
        .register(&mut SourceFd(&fd), Token(0), Interest::READABLE)?;
    match poll.poll(&mut Events::with_capacity(1), None) {
        Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
        _ => Ok(()),
    }
}

/// Opens a log, which gets `mode` if it is new. Also returns true if it is a named pipe without a reader, which this process then holds open itself.
pub(crate) fn open_log(
    options: &mut OpenOptions,
    path: &Path,
    mode: u32,
) -> io::Result<(File, bool)> {
    options.mode(mode);
    options.custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let (file, has_no_reader) = match options.open(path) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NXIO) => {
            (options.read(true).open(path)?, true)
        }
        opened => (opened?, false),
    };
    ioctl_fionbio(&file, false)?;
    Ok((file, has_no_reader))
}

pub(crate) fn listen_unix(
    path: &Path,
    mode: Option<u32>,
    backlog: i32,
) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&socket2::SockAddr::unix(path)?)?;
    if let Some(mode) = mode {
        // The file exists, but refuses clients until the socket listens.
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(backlog)?;
    UnixListener::from_std(socket.into())
}

/// Connects to a unix socket, and closes the connection. Blocks.
pub(crate) fn knock_unix(path: impl AsRef<Path>) -> io::Result<()> {
    UnixStream::connect(path).map(drop)
}

pub(crate) fn is_socket(kind: FileType) -> bool {
    kind.is_socket()
}

/// Sends a message to the service manager at a path, or at `@` and an abstract name. The crate `sd-notify` would take the
/// latter for a path.
pub(crate) fn notify(socket: &OsStr, message: &[u8]) -> io::Result<usize> {
    let address = match socket.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => {
            <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?
        }
        #[cfg(not(target_os = "linux"))]
        [b'@', ..] => return Err(io::Error::other("only Linux has abstract sockets")),
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address)
}

/// Returns the line that tells a service manager the present time.
pub(crate) fn time_for_manager() -> Option<String> {
    Some(
        sd_notify::NotifyState::monotonic_usec_now()
            .ok()?
            .to_string(),
    )
}

/// Returns the set of signals that this process ignores, with signal 1 as the lowest bit. Without `/proc`, it has at most
/// SIGHUP, SIGINT and SIGTERM.
pub(crate) fn ignored_signals() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored_in(&status).unwrap_or_else(|| ignored_by(|| Command::new("/bin/sh")))
}

/// Returns true if another process has not yet got to its SIGTERM or SIGKILL. Without `/proc`, it returns false.
pub(crate) fn has_pending_stop(id: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let stops = (1 << (libc::SIGTERM - 1)) | (1 << (libc::SIGKILL - 1));
    signals_in(&status, "ShdPnd:").is_some_and(|it| it & stops != 0)
}

fn ignored_in(status: &str) -> Option<u64> {
    signals_in(status, "SigIgn:")
}

fn signals_in(status: &str, label: &str) -> Option<u64> {
    let mask = status.lines().find_map(|it| it.strip_prefix(label))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

/// A child inherits which signals are ignored, and survives those. Asking `sigaction` would need unsafe code.
fn ignored_by(shell: impl Fn() -> Command) -> u64 {
    let is_survived = |signal: &i32| {
        let mut shell = shell();
        shell.args(["-c", &format!("kill -{signal} $$")]);
        let status = shell.stdin(Stdio::null()).status();
        status.is_ok_and(|it| it.success())
    };
    let signals = [libc::SIGHUP, libc::SIGINT, libc::SIGTERM].into_iter();
    signals.filter(is_survived).map(|it| 1 << (it - 1)).sum()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_mask() {
        let status =
            "Name:\thearthd\nSigBlk:\tffffffffffffffff\nSigIgn:\t0000000000005002\nSigCgt:\t0\n";
        assert_eq!(ignored_in(status), Some(0x5002));
        for status in ["", "SigIgn:\tnone\n"] {
            assert_eq!(ignored_in(status), None);
        }
    }

    #[test]
    fn without_proc_a_shell_shows_the_ignored_signals() {
        // The tests themselves may run under nohup.
        let own = ignored_signals() & 0x4003;
        for (names, mask) in [("QUIT", 0), ("HUP", 0x1), ("INT TERM", 0x4002)] {
            let shell = || {
                let mut command = Command::new("/bin/sh");
                command.args(["-c", &format!("trap '' {names}; exec /bin/sh \"$@\""), "sh"]);
                command
            };
            assert_eq!(ignored_by(shell), own | mask, "{names}");
        }
        assert_eq!(ignored_by(|| Command::new("/no/shell")), 0);
    }

    #[test]
    fn a_non_blocking_input_is_read_to_its_end() {
        let (mut ours, theirs) = UnixStream::pair().unwrap();
        theirs.set_nonblocking(true).unwrap();
        let reader = std::thread::spawn(move || discard(theirs));
        for _ in 0..2 {
            std::thread::sleep(Duration::from_millis(50));
            assert!(!reader.is_finished());
            ours.write_all(b"a line\n").unwrap();
        }
        drop(ours);
        reader.join().unwrap().unwrap();
    }
}
