//! A real `hearthd`, and an `nsctl` that runs beside the test.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use hearth_test_support::{Process, Server, reserved_port};
use serde_json::Value as Json;

use super::{Finished, clean, nsctl, run};

/// The longest time for anything, on a machine that compiles at the same time.
const PATIENCE: Duration = hearth_test_support::PATIENCE;

#[track_caller]
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    hearth_test_support::wait_until(PATIENCE, what, condition);
}

/// A `hearthd` on 127.0.0.1.
pub struct Node {
    pub process: Server,
    pub address: String,
    pub port: String,
}

impl Node {
    /// Starts the `hearthd` that was built beside `nsctl`, and waits until it answers.
    pub fn start(options: &[&str]) -> Self {
        Self::start_on(reserved_port(), options)
    }

    pub fn start_on(port: u16, options: &[&str]) -> Self {
        let node = Self::spawn(port, options);
        node.wait_until_ready();
        node
    }

    pub fn spawn(port: u16, options: &[&str]) -> Self {
        let program = nsctl().with_file_name("hearthd");
        let mut command = clean(Command::new(program));
        command.args(["-n", "127.0.0.1", "-p", &port.to_string(), "-x"]);
        command.args(options);
        Self {
            process: Server::spawn(command),
            address: format!("127.0.0.1:{port}"),
            port: port.to_string(),
        }
    }

    pub fn wait_until_ready(&self) {
        wait_until("hearthd answers", || self.nsctl(&["count"]).code == Some(0));
    }

    pub fn nsctl(&self, arguments: &[&str]) -> Finished {
        at(&self.address, arguments, "")
    }

    #[track_caller]
    pub fn done(&self, arguments: &[&str]) -> String {
        self.nsctl(arguments).done()
    }

    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Json {
        serde_json::from_str(&self.done(&[&["-o", "json"], arguments].concat())).expect("JSON")
    }
}

/// Runs `nsctl` with these endpoints.
pub fn at(endpoints: &str, arguments: &[&str], input: &str) -> Finished {
    let all = [&["--endpoints", endpoints], arguments].concat();
    run(&nsctl(), &all, &[], input)
}

/// Checks the exit code of a command that has failed, and a part of its error and hint.
#[track_caller]
pub fn assert_fails(finished: &Finished, code: i32, text: &str) {
    let is_right = finished.code == Some(code) && finished.stderr.contains(text);
    assert!(is_right, "expected {code} and {text:?}: {finished:?}");
}

/// An `nsctl -v` that runs beside the test.
pub struct Running {
    pub process: Process,
    out: Receiver<String>,
    err: Receiver<String>,
}

impl Running {
    pub fn start(endpoints: &str, arguments: &[&str]) -> Self {
        let mut process = Self::spawn(endpoints, arguments);
        Self {
            out: lines(process.0.stdout.take().expect("a pipe")),
            err: lines(process.0.stderr.take().expect("a pipe")),
            process,
        }
    }

    /// Starts it with pipes that nobody reads yet.
    pub fn spawn(endpoints: &str, arguments: &[&str]) -> Process {
        let child = clean(Command::new(nsctl()))
            .args(["-v", "--endpoints", endpoints])
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        Process(child.expect("nsctl starts"))
    }

    /// Returns the next line of standard output.
    #[track_caller]
    pub fn line(&self) -> String {
        let line = self.out.recv_timeout(PATIENCE);
        line.unwrap_or_else(|_| panic!("no line; {:?}", Vec::from_iter(self.err.try_iter())))
    }

    /// Returns the next line of standard error that has `text`.
    #[track_caller]
    pub fn says(&self, text: &str) -> String {
        let (deadline, mut others) = (Instant::now() + PATIENCE, Vec::new());
        loop {
            match self
                .err
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(line) if line.contains(text) => return line,
                Ok(line) => others.push(line),
                Err(_) => panic!("no {text:?} in {others:?}"),
            }
        }
    }

    /// Waits for its end. The result has the lines that were not taken yet.
    #[track_caller]
    pub fn finish(mut self) -> Finished {
        let rest = |lines: &Receiver<String>| lines.iter().map(|line| line + "\n").collect();
        Finished {
            code: self.process.exit_code(),
            stdout: rest(&self.out),
            stderr: rest(&self.err),
        }
    }
}

fn lines(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    receiver
}
