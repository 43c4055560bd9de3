//! The memory allocator of `hearthd`: on Linux jemalloc, with settings that are part of the program however it is built.
//!
//! It is here because it returns memory to the system after a peak. Neither it nor mimalloc makes a node faster.

#[cfg(not(target_os = "linux"))]
pub use std::alloc::System as Allocator;

#[cfg(target_os = "linux")]
pub use tikv_jemallocator::{Jemalloc, Jemalloc as Allocator};

/// jemalloc reads this C string before its first allocation: freed memory returns to the system after a second. A
/// feature of the crate enables the background threads that return it. The variable `MALLOC_CONF` overrides both.
///
/// Each arena keeps freed memory that the threads of the other arenas cannot use, and by default there are four for each
/// core. So their number is fixed, and all allocations of 1 MiB or more share one further arena.
#[cfg(target_os = "linux")]
#[unsafe(export_name = "malloc_conf")]
#[used]
static SETTINGS: &[u8; 74] =
    b"dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:4,oversize_threshold:1048576\0";
