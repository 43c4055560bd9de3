//! The commands, clients and clusters that the tests of `hearthd` share.

// A panic here fails the test.
#![allow(unreachable_pub, clippy::unwrap_used)]

pub mod authority;
pub mod client;
pub mod cluster;
pub mod failing_disk;
pub mod load;
pub mod original;

use std::process::Command;
use std::time::Duration;

pub use hearth_test_support::{Server, python};

/// The longest time that a step may take on a loaded host before a test fails as hung.
pub const PATIENCE: Duration = hearth_test_support::PATIENCE;

/// Returns the command for `hearthd` with these arguments, in an environment without its settings.
pub fn hearthd(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hearthd"));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("PYRO_") || text.starts_with("HEARTH_") {
            command.env_remove(&name);
        }
    }
    command.args(args);
    command
}

/// Returns the command for `hearthd` with these arguments, started by a shell script that has the command line
/// as `"$@"`.
pub fn hearthd_by(script: &str, args: &[&str]) -> Command {
    let program = hearthd(args);
    let mut command = Command::new("sh");
    command
        .args(["-c", script, "sh"])
        .arg(program.get_program())
        .args(program.get_args());
    for (name, _) in program.get_envs() {
        command.env_remove(name);
    }
    command
}

/// Starts `hearthd` with these arguments and waits until it serves.
pub fn start_node(args: &[&str]) -> Server {
    Server::run(hearthd(args))
}

/// Like [`start_node`], but the node sees `core_count` cores.
pub fn start_node_with_cores(core_count: usize, args: &[&str]) -> Server {
    let directory = tempfile::tempdir().unwrap();
    let library = hearth_test_support::imitate_cores(core_count, directory.path()).unwrap();
    let mut command = hearthd(args);
    command.env("LD_PRELOAD", library);
    Server::run(command)
}

/// Starts a node that sees many cores. Tests of memory use it, because their bounds must hold on any machine.
pub fn start_large_node(args: &[&str]) -> Server {
    start_node_with_cores(64, args)
}

/// Returns a value of `/proc/ID/status` in KiB, such as `VmHWM:`.
pub fn memory_kib(id: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
