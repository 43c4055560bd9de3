//! What only Linux has.

use std::io;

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
