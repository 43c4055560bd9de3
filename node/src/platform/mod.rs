//! What differs between Linux, macOS and Windows. See also `hearth_platform` for files, and `hearth_net::platform` for sockets.

#[cfg(unix)]
pub(crate) mod file_mode;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod other;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub(crate) use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use self::other::*;
#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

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

/// What `ulimit` allows this process. `None` is no limit.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    pub(crate) address_space_len: Option<u64>,
    pub(crate) data_len: Option<u64>,
    pub(crate) stack_len: Option<u64>,
    pub(crate) thread_count: Option<u64>,
}
