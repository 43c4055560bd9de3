//! What the tests of all crates share.

mod ports;
mod skipped;

pub use ports::{reserved_addr, reserved_addrs, reserved_port};
pub use skipped::{LOG, skipped};
