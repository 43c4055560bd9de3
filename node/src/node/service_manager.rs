//! Messages to the service manager that started this process, such as systemd: readiness, reloads, a status for people,
//! and the watchdog.
//!
//! Without `NOTIFY_SOCKET` in the environment there is none, and nothing here has an effect. Messages go through a
//! `LineQueue`, so that a manager that is busy delays nothing.

use std::ffi::OsString;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use hearth_raft::Replica;
use hearth_storage::{Answer, Query};

use crate::error::NodeError;
use crate::logging::line_queue::LineQueue;
use crate::platform;
use crate::service::counted;

/// Interval at which the status is told again if it has changed.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

/// The longest time that the end of the process waits for unsent messages.
const LAST_MESSAGES_TIMEOUT: Duration = Duration::from_millis(500);

/// The service manager. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct ServiceManager {
    /// `None` if there is no service manager.
    messages: Option<LineQueue>,
    /// True from the readiness of the node to its stop.
    serves: Arc<AtomicBool>,
}

/// Sends each write as one message.
struct Socket {
    /// The value of `NOTIFY_SOCKET`: a path, or `@` and an abstract name.
    name: OsString,
    has_failed: bool,
}

impl Write for Socket {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        platform::notify(&self.name, message).inspect_err(|error| {
            if !std::mem::replace(&mut self.has_failed, true) {
                let socket = self.name.display();
                tracing::warn!(%socket, %error, "cannot reach the service manager that NOTIFY_SOCKET names");
            }
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ServiceManager {
    /// Finds the service manager that the environment names.
    ///
    /// # Errors
    /// The error of the operating system if the thread that sends cannot be started.
    pub(crate) fn find() -> io::Result<Self> {
        let name = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let tell_lost =
            |count: u64| tracing::warn!(count, "messages to the service manager were lost");
        let start = |name| {
            let has_failed = false;
            LineQueue::start("hearth-notify", Socket { name, has_failed }, tell_lost)
        };
        Ok(Self {
            messages: name.map(start).transpose()?,
            serves: Arc::default(),
        })
    }

    /// Returns true if there is a service manager.
    pub(crate) fn is_there(&self) -> bool {
        self.messages.is_some()
    }

    /// Says that the node serves.
    pub(crate) fn ready(&self) {
        self.serves.store(true, Ordering::Relaxed);
        self.tell(&["READY=1"]);
    }

    /// Says that files are read again. [`Self::reloaded`] ends that. A node that still starts says neither, because the
    /// latter would be taken for its readiness.
    pub(crate) fn reloading(&self) {
        // With `Type=notify-reload`, systemd recognises its own request by the time.
        if self.serves()
            && let Some(now) = platform::time_for_manager()
        {
            self.tell(&["RELOADING=1", &now]);
        }
    }

    /// Says that the files were read.
    pub(crate) fn reloaded(&self) {
        if self.serves() {
            self.tell(&["READY=1"]);
        }
    }

    /// Says that the node stops.
    pub(crate) fn stopping(&self) {
        self.serves.store(false, Ordering::Relaxed);
        self.tell(&["STOPPING=1", "STATUS=stopping"]);
    }

    /// Says what the node does, for people.
    pub(crate) fn status(&self, text: &str) {
        self.tell(&[&format!("STATUS={text}")]);
    }

    /// Leaves the status of a node that has stopped, which the manager shows until the next start. Waits until all
    /// messages are sent, but not for long.
    pub(crate) fn stopped(&self, failure: Option<&NodeError>) {
        let reason = failure.map(|it| format!(": {it}")).unwrap_or_default();
        // A line break would end the status.
        self.status(&format!("stopped{}", reason.replace('\n', " ")));
        if let Some(messages) = &self.messages {
            messages.flush(LAST_MESSAGES_TIMEOUT);
        }
    }

    /// Feeds the watchdog, twice in its time, as long as the threads that serve clients do their work and the replica has
    /// not failed. Also tells the role of the node and the number of names when they change.
    pub(crate) async fn attend(&self, replica: Replica) -> ! {
        if !self.is_there() {
            std::future::pending().await
        }
        let watchdog = platform::watchdog_enabled().filter(|limit| !limit.is_zero());
        let interval = watchdog.map_or(STATUS_INTERVAL, |limit| (limit / 2).min(STATUS_INTERVAL));
        let mut told = String::new();
        loop {
            // This future may run on a thread of its own; a task takes a turn on those that serve clients.
            let has_turn = tokio::spawn(std::future::ready(())).await.is_ok();
            let has_failed = replica.failed().now_or_never().is_some();
            if watchdog.is_some() && has_turn && !has_failed {
                self.tell(&["WATCHDOG=1"]);
            }
            if self.serves() {
                let status = status(&replica);
                if told != status {
                    self.status(&status);
                    told = status;
                }
            }
            tokio::time::sleep(interval).await;
        }
    }

    fn serves(&self) -> bool {
        self.serves.load(Ordering::Relaxed)
    }

    fn tell(&self, states: &[&str]) {
        if let Some(messages) = &self.messages {
            let lines = states.iter().map(|state| format!("{state}\n"));
            messages.push(lines.collect::<String>().as_bytes());
        }
    }
}

/// Describes the node in one line.
fn status(replica: &Replica) -> String {
    let status = replica.status();
    let role = match status.leader {
        Some(leader) if leader == status.node_id => "leader".to_owned(),
        Some(leader) => format!("follows node {leader}"),
        None => "no leader is known".to_owned(),
    };
    match replica.answer(&Query::Count) {
        Ok(Answer::Count(count)) => format!(
            "node {}: {role}, {}",
            status.node_id,
            counted(count, "name")
        ),
        _ => format!("node {}: {role}", status.node_id),
    }
}
