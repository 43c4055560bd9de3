//! The common parts of the tests of the command line and the client library: the real Pyro
//! programs, and a scripted server.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test program uses a part of it"
)]

pub mod fake;
pub mod lab;
pub mod node;

use std::env;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hearth_test_support::Server;

/// A Python interpreter with Pyro4 and Pyro5.
pub struct Python {
    interpreter: PathBuf,
}

impl Python {
    pub fn find() -> Self {
        Self {
            interpreter: hearth_test_support::python().into(),
        }
    }

    /// Runs a piece of Python code and returns its output.
    pub fn evaluate(&self, code: &str) -> String {
        let mut command = clean(Command::new(&self.interpreter));
        let output = command.args(["-c", code]).output().expect("python starts");
        String::from_utf8(output.stdout).expect("python prints UTF-8")
    }

    /// Runs the interpreter with these arguments.
    pub fn run(&self, arguments: &[&str]) -> Finished {
        run(&self.interpreter, arguments, &[], "")
    }

    /// Returns the path of one of the programs that Pyro installs.
    pub fn program(&self, name: &str) -> PathBuf {
        self.interpreter.with_file_name(name)
    }
}

/// A real name server on a free port of 127.0.0.1 or on a unix socket. It stops when it is dropped.
pub struct RealServer {
    process: Server,
    /// The URI that it prints.
    pub uri: String,
}

impl RealServer {
    /// Starts `pyro4-ns` or `pyro5-ns`.
    pub fn start(python: &Python, program: &str) -> Self {
        Self::start_with(python, program, &["-n", "127.0.0.1", "-p", "0"], &[])
    }

    /// Starts `pyro4-ns` or `pyro5-ns` with these arguments and environment variables.
    pub fn start_with(
        python: &Python,
        program: &str,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        let command = Command::new(python.program(program));
        Self::spawn(command, arguments, variables)
    }

    /// Starts a script in `cli/tests/support` that prints `URI = ` as the real servers do.
    pub fn start_script(python: &Python, script: &str, arguments: &[&str]) -> Self {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support");
        let mut command = Command::new(&python.interpreter);
        command.arg(folder.join(script));
        Self::spawn(command, arguments, &[])
    }

    fn spawn(command: Command, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let mut command = clean(command);
        command.args(arguments).envs(variables.iter().copied());
        let process = Server::run(command);
        let last = process.printed.last().expect("it has printed its URI");
        let uri = last.trim_start_matches("URI = ").to_owned();
        Self { process, uri }
    }

    pub fn port(&self) -> String {
        let (_, port) = self.uri.rsplit_once(':').expect("a port in the URI");
        port.to_owned()
    }
}

/// The result of a finished program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finished {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    /// Returns the output of a program that must have succeeded.
    #[track_caller]
    pub fn done(self) -> String {
        assert_eq!((self.code, self.stderr.as_str()), (Some(0), ""), "{self:?}");
        self.stdout
    }
}

/// Runs a program. Of all `PYRO_` and `NSCTL_` variables it has only those in `variables`, and it reads no
/// configuration file of the user.
pub fn run(
    program: &Path,
    arguments: &[&str],
    variables: &[(&str, &str)],
    input: &str,
) -> Finished {
    let mut child = clean(Command::new(program))
        .args(arguments)
        .envs(variables.iter().copied())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut stdin = child.stdin.take().expect("standard input is piped");
    // A program that asks nothing may end before the input is written.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().expect("the program ends");
    Finished {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).expect("UTF-8"),
        stderr: String::from_utf8(output.stderr).expect("UTF-8"),
    }
}

/// Path of the `nsctl` program.
pub fn nsctl() -> PathBuf {
    hearth_test_support::programs().join("nsctl")
}

/// Removes all variables that have an effect on `nsctl` and on Pyro, and fixes those that change their output.
pub fn clean(mut command: Command) -> Command {
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if name.starts_with("PYRO_") || name.starts_with("NSCTL_") {
            command.env_remove(name);
        }
    }
    command
        .env("NSCTL_CONFIG", "")
        .env("PYTHONUNBUFFERED", "1")
        .env("PYTHONIOENCODING", "utf-8")
        .env("COLUMNS", "80");
    command
}
