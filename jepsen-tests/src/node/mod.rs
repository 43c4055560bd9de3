//! A node: its addresses, its directory, and its process while it runs.

mod place;
mod settings;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::Address;
use rand::rngs::SmallRng;
use rustix::process::Signal;

use crate::disk::{self, Lost, SYNC_RECORD, SyncedLog};
use crate::error::{Result, RigError};
use crate::net::Net;
use crate::process::{Memory, Process};
use crate::programs::clear_environment;
use crate::run::Run;
use crate::shim::{self, Calls, Clocks};
use crate::volume::Volume;

pub(crate) use place::{
    CLUSTER_KEY, is_alive, key_file, lives, log_path, logs, peer_addr, place, processes,
    socket_addr,
};
pub use settings::{NODE_OPTIONS, Settings};

/// A node. It keeps its place and its directory over restarts.
#[derive(Debug)]
pub struct Node {
    run: Arc<Run>,
    net: Option<Arc<Net>>,
    number: u64,
    host: String,
    port: u16,
    folder: PathBuf,
    /// The settings. Changes take effect at the next start.
    pub settings: Settings,
    /// The options that give the node its node id, its addresses and its cluster.
    identity: Vec<String>,
    process: Option<Process>,
    started: Instant,
    volume: Option<Volume>,
    clocks: Clocks,
}

impl Node {
    /// Creates the node at place `number` of a run, without starting it.
    ///
    /// # Errors
    /// [`RigError::System`] if its directory cannot be created; see also [`Volume::at`].
    pub fn new(
        run: &Arc<Run>,
        net: Option<&Arc<Net>>,
        number: u64,
        settings: Settings,
        identity: Vec<String>,
    ) -> Result<Self> {
        let folder = place::folder(run, number);
        fs::create_dir_all(&folder).map_err(RigError::system(folder.display().to_string()))?;
        place::write_key(&key_file(run))?;
        let (host, port) = place(run, net.map(Arc::as_ref), number);
        let volume = match settings.volume_len {
            Some(len) => Some(Volume::at(run, &folder, len)?),
            None => None,
        };
        Ok(Self {
            run: Arc::clone(run),
            net: net.cloned(),
            number,
            host,
            port,
            folder,
            settings,
            identity,
            process: None,
            started: Instant::now(),
            volume,
            clocks: Clocks::default(),
        })
    }

    /// Returns its place in the run. The place is the last byte of its address, and the node id of a founder.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns its client address.
    pub fn address(&self) -> Address {
        Address::tcp(self.host.clone(), self.port)
    }

    /// Returns its peer address.
    pub fn peer_addr(&self) -> String {
        format!("{}:{}", self.host, self.port + 2)
    }

    /// Returns its data directory.
    pub fn data(&self) -> PathBuf {
        let of_volume = self.volume.as_ref().map(Volume::path);
        of_volume.unwrap_or(&self.folder).join("data")
    }

    /// Returns its own file system, if it has one.
    pub fn volume(&self) -> Option<&Volume> {
        self.volume.as_ref()
    }

    /// Returns the path of its log, which all starts share.
    pub fn log(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// Returns its process, if it was started.
    pub fn process(&mut self) -> Option<&mut Process> {
        self.process.as_mut()
    }

    /// Replaces the options that give the node its node id, its addresses and its cluster, for the next start.
    pub fn set_identity(&mut self, identity: Vec<String>) {
        self.identity = identity;
    }

    /// Starts the node without waiting until it serves.
    ///
    /// # Errors
    /// See [`Process::spawn`].
    pub fn start(&mut self) -> Result<()> {
        // The old process must have ended before a new one opens the data directory.
        self.process = None;
        if matches!(self.settings.shims, Some(Ok(_))) {
            shim::fail_no_more(&self.folder);
            self.clocks.write(&self.folder)?;
        }
        let command = self.command();
        self.started = Instant::now();
        self.process = Some(Process::spawn(
            &self.run,
            &place::process_name(self.number),
            command,
            &self.folder.join("printed"),
            &self.log(),
        )?);
        Ok(())
    }

    /// Waits until the node serves. Returns the time since its start.
    ///
    /// # Errors
    /// See [`Process::wait_for_line`].
    pub async fn wait_until_it_serves(&mut self, timeout: Duration) -> Result<Duration> {
        let started = self.started;
        let process = self.running()?;
        process.wait_for_line("URI = ", timeout).await?;
        Ok(started.elapsed())
    }

    /// Kills the node with SIGKILL, and waits until it has ended.
    pub fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }

    /// Sends SIGKILL without waiting for the end. A call of [`Self::kill`] must follow.
    pub fn signal_kill(&mut self) {
        if let Some(process) = &mut self.process {
            process.signal(Signal::KILL);
        }
    }

    /// Stops the node with SIGTERM, and waits until it has ended.
    ///
    /// # Errors
    /// See [`Process::wait`].
    pub async fn terminate(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let process = self.running()?;
        process.signal(Signal::TERM);
        let status = process.wait(timeout).await?;
        self.process = None;
        Ok(status)
    }

    /// Restarts the node with SIGTERM, and waits until it serves. Returns the time since its new start.
    ///
    /// # Errors
    /// See [`Self::terminate`], [`Self::start`] and [`Self::wait_until_it_serves`].
    pub async fn restart(&mut self, timeout: Duration) -> Result<Duration> {
        self.terminate(timeout).await?;
        self.start()?;
        self.wait_until_it_serves(timeout).await
    }

    /// Waits until the node has ended by itself.
    ///
    /// # Errors
    /// See [`Process::wait`].
    pub async fn wait_for_end(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let status = self.running()?.wait(timeout).await?;
        self.process = None;
        Ok(status)
    }

    /// Stops the process with SIGSTOP. Its sockets stay open.
    pub fn pause(&mut self) {
        if let Some(process) = &mut self.process {
            process.pause();
        }
    }

    /// Continues a stopped process with SIGCONT.
    pub fn resume(&mut self) {
        if let Some(process) = &mut self.process {
            process.signal(Signal::CONT);
        }
    }

    /// Returns the reason if the libraries for fault injection are not loaded into the process.
    pub fn why_no_shims(&mut self) -> Option<String> {
        let shims = match &self.settings.shims {
            Some(Ok(shims)) => shims.clone(),
            Some(Err(reason)) => return Some(reason.clone()),
            None => return Some("this run has no shims under its nodes".into()),
        };
        let Some(process) = &self.process else {
            return Some(format!("node {} does not run", self.number));
        };
        (!shims.are_in(process.id()))
            .then(|| format!("the shims are not in the process of node {}", self.number))
    }

    /// Makes the next call of a kind on the node's files fail with an I/O error.
    ///
    /// # Errors
    /// See `shim::fail_once`.
    pub fn fail_once(&self, calls: Calls) -> Result<()> {
        shim::fail_once(&self.folder, calls)
    }

    /// Lets all calls pass again.
    pub fn fail_no_more(&self) {
        shim::fail_no_more(&self.folder);
    }

    /// Returns the calls that have failed so far, one line per call.
    pub fn failed_calls(&self) -> Vec<String> {
        shim::failed_calls(&self.folder)
    }

    /// Makes all clocks of the node run at `rate` millionths of their real rate, and shifts its wall clock by
    /// `shift` nanoseconds. This survives restarts.
    ///
    /// # Errors
    /// See [`Clocks::set`].
    pub fn set_clocks(&mut self, rate: i64, shift: i64) -> Result<()> {
        self.clocks.set(&self.folder, rate, shift)
    }

    /// Returns true if its process exists.
    pub fn is_running(&mut self) -> bool {
        self.process
            .as_mut()
            .is_some_and(|process| process.ended().is_none())
    }

    /// Returns the memory of its process.
    ///
    /// # Errors
    /// [`RigError::Ended`] if the node was not started; see also [`Memory::of`].
    pub fn memory(&mut self) -> Result<Memory> {
        Memory::of(self.running()?.id())
    }

    /// Removes all unsynced data of a killed node.
    ///
    /// # Errors
    /// See [`disk::cut_to_last_sync`].
    pub fn lose_unsynced(&mut self) -> Result<Lost> {
        disk::cut_to_last_sync(&self.data(), &self.sync_record())
    }

    /// Removes random pages of the unsynced data of a killed node.
    ///
    /// # Errors
    /// See [`disk::lose_pages`].
    pub fn lose_pages(&mut self, random: &mut SmallRng) -> Result<Lost> {
        disk::lose_pages(&self.data(), &self.sync_record(), random)
    }

    /// Returns the newest write-ahead log of a node that does not run.
    ///
    /// # Errors
    /// See [`SyncedLog::newest`].
    pub fn synced_log(&self) -> Result<Option<SyncedLog>> {
        SyncedLog::newest(&self.data(), &self.sync_record())
    }

    /// Deletes the data of a node that does not run.
    ///
    /// # Errors
    /// [`RigError::System`] if it cannot be deleted.
    pub fn wipe(&mut self) -> Result<()> {
        // The record describes the deleted data. It does not exist if the node records no syncs.
        let _ = fs::remove_file(self.sync_record());
        let data = self.data();
        fs::remove_dir_all(&data).map_err(RigError::system(data.display().to_string()))
    }

    /// Returns a command that runs `program` on the node's host.
    pub fn command_beside(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        match &self.net {
            Some(net) => net.command(self.number, program),
            None => Command::new(program),
        }
    }

    /// Returns the last lines of its log.
    pub fn log_tail(&self, lines: usize) -> String {
        crate::process::tail(&self.log(), lines)
    }

    /// Returns the current length of its log in bytes, for [`Self::log_since`].
    pub fn log_len(&self) -> u64 {
        fs::metadata(self.log()).map_or(0, |metadata| metadata.len())
    }

    /// Returns its log from byte `len` on.
    pub fn log_since(&self, len: u64) -> String {
        let log = fs::read(self.log()).unwrap_or_default();
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        String::from_utf8_lossy(log.get(len..).unwrap_or_default()).into_owned()
    }

    fn running(&mut self) -> Result<&mut Process> {
        let number = self.number;
        let log = self.log();
        self.process.as_mut().ok_or_else(|| RigError::Ended {
            name: format!("node {number}"),
            status: "not started".into(),
            tail: String::new(),
            log,
        })
    }

    fn sync_record(&self) -> PathBuf {
        self.folder.join("syncs")
    }

    fn command(&self) -> Command {
        let mut command = self.command_beside(self.settings.program());
        clear_environment(&mut command);
        command
            .args(["-n", &self.host, "-p", &self.port.to_string()])
            .args(self.settings.all_options());
        let is_one_of_several = |word: &String| word == "--initial-cluster" || word == "--join";
        if self.identity.iter().any(is_one_of_several) {
            command.arg("--cluster-key-file").arg(key_file(&self.run));
        }
        command.args(&self.identity);
        if !self.identity.iter().any(|word| word == "-s") {
            let storage = format!("rocksdb:{}", self.data().display());
            command.args(["-s", &storage]);
        }
        if !self.settings.broadcast {
            command.arg("-x");
        }
        command.envs(self.settings.environment.iter().cloned());
        if self.settings.notes_syncs {
            command.env(SYNC_RECORD, self.sync_record());
        }
        if let Some(Ok(shims)) = &self.settings.shims {
            shims.put_under(&mut command, &self.data(), &self.folder);
        }
        for library in &self.settings.libraries {
            shim::preload(&mut command, library);
        }
        command
    }
}

/// Returns the first line of a node's log that reports a panic: in the words of `hearthd`, or in Rust's own.
pub(crate) fn panic_in(log: &str) -> Option<&str> {
    let is_panic = |line: &&str| line.contains(": panic thread=") || line.contains("panicked at");
    log.lines().find(is_panic)
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "---- last lines of the log of node {} ({})\n{}",
                self.number,
                self.run.name(),
                self.log_tail(25)
            );
        }
    }
}
