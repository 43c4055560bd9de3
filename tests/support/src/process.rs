//! A child process that does not outlive its test, and waiting for a condition.

use std::ops::{Deref, DerefMut};
use std::process::Child;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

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
    /// If it still runs after a minute.
    #[track_caller]
    pub fn exit_code(&mut self) -> Option<i32> {
        wait_until(Duration::from_secs(60), "the process exits", || {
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
