//! What the tests of all crates share.

mod ports;
mod process;
mod skipped;
mod small_disk;

pub use ports::{close_listener, reserved_addr, reserved_addrs, reserved_port};
pub use process::{Process, wait_until};
pub use skipped::{LOG, skipped};
pub use small_disk::SmallDisk;
