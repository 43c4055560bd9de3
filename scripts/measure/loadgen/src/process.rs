//! The CPU time and memory of other processes, and signals to them.

use std::io;

use crate::Result;

/// Returns the CPU seconds that all threads of these processes have used, in the kernel and outside.
pub fn cpu_seconds(pids: &[i32]) -> Result<f64> {
    let mut total = 0.0;
    for &pid in pids {
        let (mut clock, mut time) = (
            0,
            libc::timespec {
                tv_sec: 0,
                tv_nsec: 0,
            },
        );
        // SAFETY: both calls only write to the variables that they are given.
        let is_read = unsafe {
            libc::clock_getcpuclockid(pid, &mut clock) == 0
                && libc::clock_gettime(clock, &mut time) == 0
        };
        if !is_read {
            return Err(format!("process {pid} has exited").into());
        }
        total += time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
    }
    Ok(total)
}

pub fn resident_bytes(pid: i32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let field = status
        .lines()
        .find_map(|line| line.strip_circumfix("VmRSS:", "kB"));
    Ok(field
        .ok_or(format!("process {pid} has exited"))?
        .trim()
        .parse::<u64>()?
        * 1024)
}

pub fn signal(pid: i32, signal: i32) -> Result<()> {
    // Other numbers would address groups of processes.
    if pid <= 0 {
        return Err(format!("invalid process id {pid}").into());
    }
    // SAFETY: the call has no pointer arguments.
    match unsafe { libc::kill(pid, signal) } {
        0 => Ok(()),
        _ => Err(format!(
            "cannot signal process {pid}: {}",
            io::Error::last_os_error()
        )
        .into()),
    }
}
