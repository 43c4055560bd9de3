//! The signals that are passed on, and whether one came to the whole process group.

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

pub(super) const PASSED_ON: [Signal; 6] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// The longest time for a question to the witness, which may be stopped.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the exit code that shells give a process which a signal has killed.
pub(super) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// Receives the signals of [`PASSED_ON`].
pub(super) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// The handler itself sets this, because the end of the command can be seen before the signal is read.
    was_interrupted: Arc<AtomicBool>,
}

impl Signals {
    /// Leaves out the signals that are ignored, as under `nohup`, so that the command inherits that.
    pub(super) fn new() -> io::Result<Self> {
        let own = Process::own()?;
        let listen = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        let heard = PASSED_ON.into_iter().filter(|it| !own.ignores(*it));
        let streams = heard.map(listen).collect::<io::Result<_>>()?;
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
        // The signal may have come before the flag was registered.
        self.was_interrupted
            .fetch_or(signal == Signal::INT, Ordering::SeqCst);
        signal
    }

    /// Dies of SIGINT if Ctrl-C has ended the command. After a mere exit code, a shell would go on with its loop.
    pub(super) fn repeat_interrupt(&self, code: u8) {
        let interrupt = Signal::INT.as_raw();
        let is_at_terminal = || Process::own().is_ok_and(|it| it.foreground == it.group);
        let was_interrupted = self.was_interrupted.load(Ordering::SeqCst);
        if was_interrupted && code == code_of_signal(interrupt) && is_at_terminal() {
            let _ = signal_hook::low_level::emulate_default_handler(interrupt);
        }
    }
}

/// An idle `cat` in this process group, which dies of a signal to the group.
///
/// A process cannot tell `kill PID` from `kill %1` or Ctrl-C, which the command has got too. A second `nsctl` would not
/// do, because `pidof` and `killall` find it. Without `cat`, each signal counts as sent to this process alone.
pub(super) struct Witness(Option<Child>);

impl Witness {
    pub(super) fn start() -> Self {
        let mut command = Command::new("cat");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // SIGQUIT cannot leave a core file there.
        command.stderr(Stdio::null()).current_dir("/proc");
        Self(command.kill_on_drop(true).spawn().ok())
    }

    /// Returns true if one of these signals has killed it. A dead one is replaced.
    pub(super) async fn has_got(&mut self, signals: &[Signal]) -> bool {
        let Some(cat) = &mut self.0 else { return false };
        let death = async {
            // With a deadly signal pending, it cannot answer.
            let _ = cat.stdin.as_mut()?.write_u8(b'\n').await;
            cat.stdout.as_mut()?.read_u8().await.err()?;
            cat.wait().await.ok()
        };
        let Ok(Some(status)) = tokio::time::timeout(WITNESS_TIMEOUT, death).await else {
            return false;
        };
        *self = Self::start();
        signals
            .iter()
            .any(|it| status.signal() == Some(it.as_raw()))
    }
}
