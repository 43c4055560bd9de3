//! A child process that does not outlive its test, and waiting for a condition.

use std::ops::{Deref, DerefMut};
use std::process::Child;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The time after which a step of a test counts as hung. It is generous, because it says nothing about speed.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Yields `first`, and then twice as much each time. It is for a time limit of the product that must pass during a test,
/// but only after some work. The test takes the next limit if that work was not done, and never after a wrong result.
///
/// # Panics
/// When the limit exceeds [`PATIENCE`].
pub fn growing(first: Duration) -> impl Iterator<Item = Duration> {
    let limits = std::iter::successors(Some(first), |limit| Some(*limit * 2));
    limits.inspect(|limit| assert!(*limit <= PATIENCE, "no time limit was long enough"))
}

/// Polls `condition` until it is true.
///
/// # Panics
/// After `timeout`, with `what` in the message.
#[track_caller]
pub fn wait_until(timeout: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + timeout;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {timeout:?}: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A process that is killed when it is dropped.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Sends a signal.
    ///
    /// # Panics
    /// If the process no longer exists.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self), signal).expect("the process exists");
    }

    /// Waits until the process exits, and returns its exit code, or `None` if a signal killed it.
    ///
    /// # Panics
    /// If it still runs after [`PATIENCE`].
    #[track_caller]
    pub fn exit_code(&mut self) -> Option<i32> {
        wait_until(PATIENCE, "the process exits", || {
            self.try_wait().expect("a status").is_some()
        });
        self.wait().expect("a status").code()
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
        let _ = self.wait();
    }
}
