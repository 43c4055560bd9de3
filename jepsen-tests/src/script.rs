//! Python programs that run on their own and print their results.

use std::process::Command;
use std::sync::Arc;

use rustix::time::{ClockId, clock_gettime};

use crate::error::{Result, RigError};
use crate::history::{Nanos, SECOND};
use crate::net::Net;
use crate::process::Process;
use crate::programs;
use crate::run::Run;

/// The directory of the Python package `hearth`.
const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../python");

/// The source of a program.
#[derive(Debug)]
pub(crate) struct Script(pub(crate) &'static str);

impl Script {
    /// Starts the program, at a place of a network or beside this process. `name` is unique in the run.
    ///
    /// # Errors
    /// [`RigError::Refused`] if there is no Python with Pyro; see also [`Process::spawn`].
    pub(crate) fn start(
        &self,
        run: &Arc<Run>,
        place: Option<(&Net, u64)>,
        name: &str,
        args: &[&str],
    ) -> Result<Process> {
        self.start_with(run, place, name, args, Vec::new())
    }

    /// As [`Self::start`], with further environment variables.
    pub(crate) fn start_with(
        &self,
        run: &Arc<Run>,
        place: Option<(&Net, u64)>,
        name: &str,
        args: &[&str],
        environment: Vec<(String, String)>,
    ) -> Result<Process> {
        let python = programs::python().map_err(|reason| RigError::Refused {
            what: "a Python with Pyro4 and Pyro5".into(),
            reason,
        })?;
        let mut command = match place {
            Some((net, place)) => net.command(place, python),
            None => Command::new(python),
        };
        programs::clear_environment(&mut command);
        command.env("PYTHONPATH", PACKAGE).envs(environment);
        command.args(["-B", "-u", "-c", self.0]).args(args);
        let file = |kind| run.folder().join(format!("{name}-{kind}"));
        Process::spawn(run, name, command, &file("printed"), &file("log"))
    }
}

/// Returns the time of the clock that Python's `time.monotonic_ns` reads.
pub(crate) fn monotonic() -> Nanos {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec.unsigned_abs() * SECOND + time.tv_nsec.unsigned_abs()
}

/// Returns the complete lines of a program's output.
pub(crate) fn lines(printed: &str) -> impl Iterator<Item = &str> {
    let lines = printed.split_inclusive('\n');
    lines.filter_map(|line| line.strip_suffix('\n'))
}
