//! Receives the signals that are forwarded to the job, and detects whether one was sent to the whole process group.

use std::future::poll_fn;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};

use super::processes::Process;

/// The signals that are forwarded to the job.
pub(super) const FORWARDED: [Signal; 6] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// The longest wait for the canary to echo a byte or to die. A stopped one does neither.
const CANARY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the exit code that shells give a process which a signal has killed.
pub(super) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// Receives the signals of [`FORWARDED`].
pub(super) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// True after a SIGINT. The signal handler sets this, because the command's exit may be noticed before the stream is read.
    was_interrupted: Arc<AtomicBool>,
}

impl Signals {
    /// Installs the handlers. A signal that is ignored, as under `nohup`, gets none, so that the command ignores it too.
    pub(super) fn new() -> io::Result<Self> {
        let own = Process::own()?;
        let mut streams = Vec::new();
        for signal in FORWARDED {
            if !own.ignores(signal) {
                let stream = unix::signal(SignalKind::from_raw(signal.as_raw()))?;
                streams.push((signal, stream));
            }
        }
        let was_interrupted = Arc::default();
        if !own.ignores(Signal::INT) {
            signal_hook::flag::register(Signal::INT.as_raw(), Arc::clone(&was_interrupted))?;
        }
        Ok(Self {
            streams,
            was_interrupted,
        })
    }

    pub(super) async fn next(&mut self) -> Signal {
        let signal = poll_fn(|cx| {
            let found = self
                .streams
                .iter_mut()
                .find_map(|(signal, stream)| stream.poll_recv(cx).is_ready().then_some(*signal));
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        // Set the flag here too, because the signal may have come before the flag's handler was installed.
        if signal == Signal::INT {
            self.was_interrupted.store(true, Ordering::SeqCst);
        }
        signal
    }

    /// Kills this process with SIGINT if Ctrl-C has ended the command. After a mere exit code, a shell would go on with its loop.
    pub(super) fn reraise_interrupt(&self, code: u8) {
        let interrupt = Signal::INT.as_raw();
        let is_in_foreground = || Process::own().is_ok_and(|own| own.foreground == own.group);
        let was_interrupted = self.was_interrupted.load(Ordering::SeqCst);
        if was_interrupted && code == code_of_signal(interrupt) && is_in_foreground() {
            let _ = signal_hook::low_level::emulate_default_handler(interrupt);
        }
    }
}

/// Detects signals to the whole process group: an idle `cat` in that group, which such a signal kills.
///
/// A process cannot tell `kill PID` from `kill %1` or Ctrl-C, which the command has got too. The canary is not a second
/// `nsctl`, because `pidof nsctl` and `killall nsctl` would find that as well.
pub(super) struct Canary {
    /// `None` if `cat` cannot be started. Each signal then counts as sent to this process alone.
    cat: Option<Child>,
}

impl Canary {
    pub(super) fn start() -> Self {
        let mut command = Command::new("cat");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // Run it in /proc, where SIGQUIT cannot leave a core file.
        command.stderr(Stdio::null()).current_dir("/proc");
        let cat = command.kill_on_drop(true).spawn().ok();
        Self { cat }
    }

    /// Returns true if one of these signals has killed it. A dead one is replaced.
    pub(super) async fn was_killed_by(&mut self, signals: &[Signal]) -> bool {
        let Some(cat) = &mut self.cat else {
            return false;
        };
        let death = async {
            // Let it echo a byte. With a fatal signal pending it cannot, so an echo proves that it got none.
            let _ = cat.stdin.as_mut()?.write_u8(b'\n').await;
            cat.stdout.as_mut()?.read_u8().await.err()?;
            cat.wait().await.ok()
        };
        let Ok(Some(status)) = tokio::time::timeout(CANARY_TIMEOUT, death).await else {
            return false;
        };
        *self = Self::start();
        signals
            .iter()
            .any(|it| status.signal() == Some(it.as_raw()))
    }
}
