//! What differs between Linux and macOS. For sockets, see `hearth_net::platform`.

use std::process::{Command, Stdio};

#[cfg(target_os = "linux")]
pub(crate) use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use self::other::*;

/// The numbers of a process, with the names that all Prometheus clients give them.
#[derive(Debug)]
pub(crate) struct ProcessNumbers {
    pub(crate) cpu_seconds: f64,
    pub(crate) open_file_count: Option<u64>,
    /// `None` if there is no limit.
    pub(crate) open_file_count_max: Option<u64>,
    pub(crate) virtual_len: u64,
    pub(crate) resident_len: u64,
    /// Seconds since 1970.
    pub(crate) start_time: Option<f64>,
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

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;

    use procfs::process::{LimitValue, Process};
    use socket2::Socket;

    use super::ProcessNumbers;

    /// The reason why this system cannot have a floating address, if it cannot.
    pub(crate) const NO_FLOATING_ADDRESS: Option<&str> = None;

    /// Lets `socket` be bound to an address that this machine does not have.
    pub(crate) fn allow_absent_address(socket: &Socket) -> io::Result<()> {
        // This option counts for both IP versions.
        socket.set_freebind_v4(true)
    }

    pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    /// Returns the id of this installation of the system, or an empty text.
    pub(crate) fn machine_id() -> String {
        std::fs::read_to_string("/etc/machine-id").unwrap_or_default()
    }

    /// Reads the numbers of this process. `None` where the system has no `/proc`.
    pub(crate) fn process_numbers() -> Option<ProcessNumbers> {
        let process = Process::myself().ok()?;
        let stat = process.stat().ok()?;
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        let file_limit = process.limits().ok()?.max_open_files.soft_limit;
        Some(ProcessNumbers {
            cpu_seconds: seconds(stat.utime + stat.stime),
            open_file_count: process.fd_count().ok().map(|count| count as u64),
            open_file_count_max: match file_limit {
                LimitValue::Value(count) => Some(count),
                LimitValue::Unlimited => None,
            },
            virtual_len: stat.vsize,
            resident_len: stat.rss * procfs::page_size(),
            start_time: procfs::boot_time_secs()
                .ok()
                .map(|booted| booted as f64 + seconds(stat.starttime)),
        })
    }
}

#[cfg(not(target_os = "linux"))]
mod other {
    use std::io;
    use std::os::unix::net::SocketAddr;

    use socket2::Socket;

    use super::ProcessNumbers;

    const NEEDS_KEEPALIVED: &str =
        "a floating address needs keepalived, which runs only on Linux; leave this setting out";

    pub(crate) const NO_FLOATING_ADDRESS: Option<&str> = Some(NEEDS_KEEPALIVED);

    pub(crate) fn allow_absent_address(_: &Socket) -> io::Result<()> {
        Err(io::Error::other(NEEDS_KEEPALIVED))
    }

    pub(crate) fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
        Err(io::Error::other("only Linux has abstract sockets"))
    }

    pub(crate) fn machine_id() -> String {
        machine_uid::get().unwrap_or_default()
    }

    pub(crate) fn process_numbers() -> Option<ProcessNumbers> {
        None
    }
}

#[cfg(test)]
mod tests {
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
}
