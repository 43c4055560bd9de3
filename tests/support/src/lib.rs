//! What the tests of all crates share.

mod cores;
mod find;
mod ports;
mod process;
mod seed;
mod server;
mod skipped;
mod small_disk;

pub use cores::{imitate_cores, thread_count};
pub use find::{
    last_release, mutants, programs, python, python_minor, python_with, tool, try_programs,
    try_python,
};
pub use ports::{close_listener, reserved_addr, reserved_addrs, reserved_port};
pub use process::{PATIENCE, Process, growing, wait_until};
pub use seed::seed;
pub use server::Server;
pub use skipped::skipped;
pub use small_disk::SmallDisk;
