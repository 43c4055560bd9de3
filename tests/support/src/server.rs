//! A server process of a test: started, watched, signalled and always cleaned up.

use std::io::{BufRead, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};

use crate::process::{PATIENCE, Process, wait_until};

/// A running `hearthd`, or another server that prints its URI. Dropping it kills the process.
#[derive(Debug)]
pub struct Server {
    child: Process,
    lines: Receiver<String>,
    stderr: Option<JoinHandle<()>>,
    log: Arc<Mutex<String>>,
    /// The lines of standard output that were read so far.
    pub printed: Vec<String>,
}

impl Server {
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
            .expect("the server starts");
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

    /// Returns the id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Stops the process with SIGSTOP, and waits until all of its threads stand still.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let id = Pid::from_child(&self.child);
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        wait_until(PATIENCE, "the server stands still", || {
            waitid(WaitId::Pid(id), options)
                .expect("the child is ours")
                .is_some()
        });
    }

    /// Returns true if the process has exited.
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
