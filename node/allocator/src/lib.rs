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
/// The number of arenas is fixed. By default there are four for each core, and each keeps freed memory that the threads
/// of the other arenas cannot use.
#[cfg(target_os = "linux")]
#[unsafe(export_name = "malloc_conf")]
#[used]
static SETTINGS: &[u8; 47] = b"dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:8\0";
