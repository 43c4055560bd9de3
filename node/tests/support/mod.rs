//! A `hearthd` process for each test: started, watched, signalled and always cleaned up.

// A panic here fails the test.
#![allow(unreachable_pub, clippy::unwrap_used)]

pub mod authority;
pub mod client;
pub mod cluster;
pub mod failing_disk;
pub mod load;
pub mod original;

use std::io::{BufRead, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hearth_test_support::Process;
pub use hearth_test_support::python;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};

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

/// Returns the variables with which a Python script can start `hearthd` as a `hearth.Server`.
pub fn python_package() -> [(&'static str, &'static str); 3] {
    let (programs, _) = env!("CARGO_BIN_EXE_hearthd").rsplit_once('/').unwrap();
    [
        (
            "PYTHONPATH",
            concat!(env!("CARGO_MANIFEST_DIR"), "/../python"),
        ),
        ("HEARTH_BIN_DIR", programs),
        // Python would leave its compiled modules among the sources.
        ("PYTHONDONTWRITEBYTECODE", "1"),
    ]
}

/// A running `hearthd`. Dropping it kills the process.
pub struct Server {
    child: Process,
    lines: Receiver<String>,
    stderr: Option<JoinHandle<()>>,
    log: Arc<Mutex<String>>,
    /// The lines of standard output that were read so far.
    pub printed: Vec<String>,
}

impl Server {
    /// Starts `hearthd` with these arguments and waits until it serves.
    pub fn start(args: &[&str]) -> Self {
        Self::run(hearthd(args))
    }

    /// Runs `command` and waits until the server serves.
    pub fn run(command: Command) -> Self {
        let mut server = Self::spawn(command);
        server.wait_for_uri();
        server
    }

    /// Runs `command` without waiting.
    pub fn spawn(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the test's own binary starts");
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let log = Arc::new(Mutex::new(String::new()));
        let written = Arc::clone(&log);
        let stderr = std::thread::spawn(move || {
            let mut stderr = BufReader::new(stderr);
            let mut line = String::new();
            while stderr.read_line(&mut line).is_ok_and(|len| len > 0) {
                written
                    .lock()
                    .expect("nobody panics with it")
                    .push_str(&line);
                line.clear();
            }
        });
        Self {
            child: Process(child),
            lines,
            stderr: Some(stderr),
            log,
            printed: Vec::new(),
        }
    }

    /// Waits for the last line of a start: `URI = …`, or `external URI = …` behind a NAT.
    pub fn wait_for_uri(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        while !self
            .printed
            .iter()
            .any(|line| line.starts_with("URI = ") || line.starts_with("external URI = "))
        {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => self.printed.push(line),
                Err(RecvTimeoutError::Timeout) => panic!("no URI yet: {:?}", self.printed),
                Err(RecvTimeoutError::Disconnected) => {
                    let status = self.child.wait();
                    let log = self.stderr();
                    panic!("ended without a URI, {status:?}: {:?}\n{log}", self.printed);
                }
            }
        }
    }

    /// Returns true if the server has printed a URI line. Does not wait.
    pub fn has_printed_uri(&mut self) -> bool {
        self.printed.extend(self.lines.try_iter());
        let is_uri = |line: &String| line.contains("URI = ");
        self.printed.iter().any(is_uri)
    }

    /// Returns the address and port in the URI line, or the path of the unix socket.
    pub fn location(&self) -> &str {
        self.printed
            .iter()
            .find_map(|line| {
                line.strip_prefix("internal URI = ")
                    .or_else(|| line.strip_prefix("URI = "))
            })
            .and_then(|uri| uri.strip_prefix("PYRO:Pyro.NameServer@"))
            .expect("a server that runs has printed its URI")
    }

    /// Returns the TCP port.
    pub fn port(&self) -> u16 {
        let (_, port) = self
            .location()
            .rsplit_once(':')
            .expect("a location has a port");
        port.parse().expect("a port is a number")
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Stops the process with SIGSTOP, and waits until all of its threads stand still.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let id = Pid::from_child(&self.child);
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        cluster::until("the server stands still", || {
            waitid(WaitId::Pid(id), options).unwrap().is_some()
        });
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("the child is ours").is_some()
    }

    /// Waits for the process to end. Returns the status, the lines of standard output, and the log.
    pub fn wait(mut self) -> (ExitStatus, Vec<String>, String) {
        let deadline = Instant::now() + PATIENCE;
        let status = loop {
            if let Some(status) = self.child.try_wait().expect("the child is ours") {
                break status;
            }
            assert!(
                Instant::now() < deadline,
                "does not end: {:?}\n{}",
                self.printed,
                self.log_so_far()
            );
            std::thread::sleep(Duration::from_millis(2));
        };
        while let Ok(line) = self.lines.recv_timeout(PATIENCE) {
            self.printed.push(line);
        }
        let log = self.stderr();
        (status, std::mem::take(&mut self.printed), log)
    }

    /// Sends SIGTERM and waits for the process to end.
    pub fn stop(self) -> (ExitStatus, Vec<String>, String) {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Kills the process with SIGKILL, so that it writes and closes nothing itself.
    pub fn kill(mut self) {
        self.child.kill().expect("the child is ours");
        self.child.wait().expect("the child is ours");
    }

    /// Returns the content of standard error so far.
    pub fn log_so_far(&self) -> String {
        self.log.lock().expect("nobody panics with it").clone()
    }

    /// Returns the content of standard error once it is closed.
    fn stderr(&mut self) -> String {
        if let Some(reader) = self.stderr.take() {
            reader.join().expect("the reader does not panic");
        }
        self.log_so_far()
    }
}

/// Returns a value of `/proc/ID/status` in KiB, such as `VmHWM:`.
pub fn memory_kib(id: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
