//! The programs of the workload `lock`: `nsctl lock` with the jobs of `programs/jobs.txt`, and a stray name server.
//!
//! The first competitor locates its server as Pyro does, and the stray one answers its broadcasts. A new client cannot
//! know which registry is meant, so the stray server is paused until that competitor has reached the cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use parking_lot::Mutex;
use rustix::process::Signal;

use super::Stage;
use super::standby::LOCK;
use crate::error::{Result, RigError};
use crate::process::Process;
use crate::programs;

const JOBS: &str = include_str!("../../programs/jobs.txt");

/// The program at the heart of each job. Only SIGKILL ends it early.
const WORK: &str = r#"#!/bin/sh
trap '' TERM
for _ in $(seq 100); do echo "$FENCING_TOKEN" >> "$TERMS"; sleep 0.2; done
"#;

const STRAY_PORT: &str = "9190";
const STRAY_BROADCAST_PORT: &str = "9191";

pub(super) struct Locks<'a> {
    stage: &'a Stage,
    /// `HOST:PORT` of the cluster, and the variables with which it resolves.
    server: &'a str,
    environment: &'a [(String, String)],
    /// The file to which the jobs append their tokens.
    terms: &'a str,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    start_count: usize,
    stray: Option<Process>,
    /// The length of the first competitor's log when it was started.
    log_len: usize,
}

impl<'a> Locks<'a> {
    pub(super) fn new(
        stage: &'a Stage,
        server: &'a str,
        environment: &'a [(String, String)],
        terms: &'a str,
    ) -> Self {
        let state = Mutex::default();
        Self {
            stage,
            server,
            environment,
            terms,
            state,
        }
    }

    /// Starts a competitor with the next job.
    pub(super) fn start(&self, number: usize, name: &str) -> Result<Process> {
        let (mut state, work) = (self.state.lock(), self.file(LOCK, "work"));
        if state.stray.is_none() {
            fs::write(&work, WORK)
                .and_then(|()| fs::set_permissions(&work, fs::Permissions::from_mode(0o755)))
                .map_err(RigError::system(work.display().to_string()))?;
            let mut stray = self.command("hearthd");
            stray.args([
                "-n",
                "0.0.0.0",
                "-p",
                STRAY_PORT,
                "--bcport",
                STRAY_BROADCAST_PORT,
            ]);
            state.stray = Some(self.spawn("stray", stray)?);
        }
        let mut command = self.command("nsctl");
        command.envs(self.environment.iter().cloned());
        command.envs(self.stage.swarm.client_environment(&self.stage.run));
        command.env("WORK", work).env("TERMS", self.terms);
        match (number, &self.stage.net, self.server.split_once(':')) {
            (0, Some(net), Some((host, port))) => {
                state.stray.iter_mut().for_each(Process::pause);
                state.log_len = self.first_log().len();
                command.env("PYRO_NS_HOST", host).env("PYRO_NS_PORT", port);
                command.env("PYRO_NS_BCPORT", STRAY_BROADCAST_PORT);
                command.env("PYRO_BROADCAST_ADDRS", net.broadcast_address().to_string())
            }
            _ => command.args(["--endpoints", self.server]),
        };
        let lines = JOBS.lines().filter(|line| !line.starts_with('#'));
        let mut jobs = lines
            .filter_map(|line| Some(line.split_once(": ")?.1))
            .cycle();
        let job = jobs.nth(state.start_count).unwrap_or_default();
        state.start_count += 1;
        command.args([
            "lock",
            LOCK,
            "--",
            "bash",
            "-c",
            &format!("echo started; {job}"),
        ]);
        self.spawn(name, command)
    }

    /// Lets the stray server answer once the first competitor has seen a holder, or has become one.
    pub(super) fn tend_stray(&self, first: &Process) {
        let mut state = self.state.lock();
        let is_waiting = |new: &str| new.contains("held by");
        if self
            .first_log()
            .get(state.log_len..)
            .is_some_and(is_waiting)
            || !first.printed().is_empty()
        {
            state
                .stray
                .iter_mut()
                .for_each(|it| it.signal(Signal::CONT));
        }
    }

    fn first_log(&self) -> String {
        fs::read_to_string(self.file(&format!("{LOCK}-0"), "log")).unwrap_or_default()
    }

    fn file(&self, name: &str, kind: &str) -> PathBuf {
        self.stage.run.folder().join(format!("{name}-{kind}"))
    }

    fn command(&self, program: &str) -> Command {
        let program = self.stage.settings.programs.join(program);
        let mut command = match &self.stage.net {
            Some(net) => net.command(net.place_of_programs(), &program),
            None => Command::new(&program),
        };
        programs::clear_environment(&mut command);
        command
    }

    fn spawn(&self, name: &str, command: Command) -> Result<Process> {
        let (printed, log) = (self.file(name, "printed"), self.file(name, "log"));
        Process::spawn(&self.stage.run, name, command, &printed, &log)
    }
}
