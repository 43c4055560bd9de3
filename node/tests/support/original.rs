//! The real `pyro4-ns` and `pyro5-ns`.

#![allow(clippy::unwrap_used)]

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use hearth_test_support::{Process, reserved_port};
use hearth_wire::Family;

use super::PATIENCE;
use super::client::Client;

/// Both families.
pub const FAMILIES: [Family; 2] = [Family::Pyro4, Family::Pyro5];

/// A running name server of Pyro. Dropping it kills the process.
pub struct Original {
    child: Process,
    family: Family,
    port: u16,
}

/// Returns the command of a name server on a free port with this storage, and the port.
fn command(python: &str, family: Family, storage: &str) -> (Command, u16) {
    let module = match family {
        Family::Pyro4 => "Pyro4.naming",
        Family::Pyro5 => "Pyro5.nameserver",
    };
    let port = reserved_port();
    let mut command = Command::new(python);
    command
        .args([
            "-W",
            "ignore",
            "-u",
            "-m",
            module,
            "-n",
            "127.0.0.1",
            "-s",
            storage,
        ])
        .args(["-p", &port.to_string()])
        .stdin(Stdio::null());
    (command, port)
}

/// Runs a name server that cannot start, and returns what it says.
pub fn refused(python: &str, family: Family, storage: &str) -> Output {
    let (mut command, _) = command(python, family, storage);
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    output
}

impl Original {
    /// Starts a name server and waits until it serves.
    pub fn start(python: &str, family: Family, storage: &str) -> Self {
        let (mut command, port) = command(python, family, storage);
        let child = command.stdout(Stdio::null()).spawn().unwrap();
        let mut original = Self {
            child: Process(child),
            family,
            port,
        };
        let began = Instant::now();
        while let Err(error) = Client::connect_as(family, port) {
            assert!(began.elapsed() < PATIENCE, "{family:?}: {error}");
            assert_eq!(original.child.try_wait().unwrap(), None, "{family:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
        original
    }

    /// Connects to the server.
    pub fn client(&self) -> Client {
        Client::connect_as(self.family, self.port).unwrap()
    }
}
