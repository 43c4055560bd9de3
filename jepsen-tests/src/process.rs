//! A process under test, which ends at the latest with its run.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::error::{Result, RigError};
use crate::run::{Life, Run};

/// The interval at which a condition is polled.
pub(crate) const POLL: Duration = Duration::from_millis(5);

/// A running process. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    run: Arc<Run>,
    printed: PathBuf,
    log: PathBuf,
}

impl Process {
    /// Starts `command`. Standard output goes to `printed`, which is truncated; standard error is appended to
    /// `log`.
    ///
    /// # Errors
    /// [`RigError::System`] if a file cannot be opened or the process cannot be started.
    pub fn spawn(
        run: &Arc<Run>,
        name: &str,
        mut command: Command,
        printed: &Path,
        log: &Path,
    ) -> Result<Self> {
        let out = File::create(printed).map_err(RigError::system(printed.display().to_string()))?;
        let err = File::options()
            .create(true)
            .append(true)
            .open(log)
            .map_err(RigError::system(log.display().to_string()))?;
        let life = Arc::new(Life {
            name: name.to_owned(),
            start: Instant::now(),
            exit: OnceLock::new(),
        });
        // A process group of its own keeps an interrupt at the terminal from the nodes.
        let child = command
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .process_group(0)
            .spawn()
            .map_err(RigError::system(format!("cannot start {command:?}")))?;
        let process = Self {
            name: name.to_owned(),
            child,
            run: Arc::clone(run),
            printed: printed.to_owned(),
            log: log.to_owned(),
        };
        run.note_process(process.id(), name)?;
        run.lives().push(Arc::clone(&life));
        // Nobody else may be waiting for a process that exits by itself.
        let id = Pid::from_child(&process.child);
        std::thread::spawn(move || {
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            // This fails only if the process has exited and was reaped.
            let _ = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(id), options));
            life.exit.get_or_init(Instant::now);
        });
        Ok(process)
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns its standard output so far.
    pub fn printed(&self) -> String {
        fs::read_to_string(&self.printed).unwrap_or_default()
    }

    /// Returns the last lines of its log.
    pub fn log_tail(&self, lines: usize) -> String {
        tail(&self.log, lines)
    }

    /// Sends a signal. Does nothing if the process has ended.
    pub fn signal(&mut self, signal: Signal) {
        if self.ended().is_none()
            && let Some(id) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw)
        {
            // This fails only if the process has just ended.
            let _ = kill_process(id, signal);
        }
    }

    /// Stops the process with SIGSTOP, and waits until all of its threads stand still. They go on working until the
    /// one that receives the signal gets a processor.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
        if self.ended().is_none() {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let id = Pid::from_child(&self.child);
            // This fails only for a process that is no child.
            let _ = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(id), options));
        }
    }

    /// Returns the exit status if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Kills the process with SIGKILL, and waits until it has ended.
    pub fn kill(mut self) {
        self.end();
    }

    /// Waits until the process has ended.
    ///
    /// # Errors
    /// [`RigError::Timeout`] if it still runs after `timeout`.
    pub async fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let begin = Instant::now();
        loop {
            if let Some(status) = self.ended() {
                return Ok(status);
            }
            if begin.elapsed() > timeout {
                return Err(RigError::Timeout {
                    what: format!("the end of {}", self.name),
                    timeout,
                    seen: self.log_tail(20),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until a line of the standard output begins with `start`. Returns the rest of that line.
    ///
    /// # Errors
    /// [`RigError::Ended`] if the process ends before, [`RigError::Timeout`] after `timeout`.
    pub async fn wait_for_line(&mut self, start: &str, timeout: Duration) -> Result<String> {
        let begin = Instant::now();
        loop {
            // An incomplete last line does not count.
            let printed = self.printed();
            let whole = printed.rfind('\n').map_or("", |end| &printed[..end]);
            if let Some(rest) = whole.lines().find_map(|line| line.strip_prefix(start)) {
                return Ok(rest.to_owned());
            }
            if let Some(status) = self.ended() {
                return Err(self.ended_early(status));
            }
            if begin.elapsed() > timeout {
                return Err(RigError::Timeout {
                    what: format!("{}: a line {start:?}", self.name),
                    timeout,
                    seen: format!("{printed}\n{}", self.log_tail(20)),
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the error for a process that has ended although it was expected to run.
    pub(crate) fn ended_early(&self, status: ExitStatus) -> RigError {
        RigError::Ended {
            name: self.name.clone(),
            status: status.to_string(),
            log: self.log.clone(),
            tail: self.log_tail(20),
        }
    }

    fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.run.forget_process(self.child.id());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// The memory of a process, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// The current resident memory.
    pub resident: u64,
    /// The largest resident memory since the process started.
    pub resident_max: u64,
}

impl Memory {
    /// Reads the memory of the process with this id.
    ///
    /// # Errors
    /// [`RigError::System`] if the process has ended.
    pub fn of(id: u32) -> Result<Self> {
        let path = format!("/proc/{id}/status");
        let text = fs::read_to_string(&path).map_err(RigError::system(path.as_str()))?;
        let bytes = |key: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(key))
                .and_then(|rest| rest.split_whitespace().next())
                .and_then(|kib| kib.parse::<u64>().ok())
                .map_or(0, |kib| kib * 1024)
        };
        Ok(Self {
            resident: bytes("VmRSS:"),
            resident_max: bytes("VmHWM:"),
        })
    }
}

/// Returns the last lines of a file.
pub(crate) fn tail(path: &Path, lines: usize) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}
