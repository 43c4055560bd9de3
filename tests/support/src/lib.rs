//! What the tests of all crates share.

mod ports;
mod skipped;
mod small_disk;

pub use ports::{close_listener, reserved_addr, reserved_addrs, reserved_port};
pub use skipped::{LOG, skipped};
pub use small_disk::SmallDisk;
