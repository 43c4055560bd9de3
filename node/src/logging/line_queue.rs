//! A queue of lines for a stream whose reader may be slow, gone or broken. Nothing waits for the stream.
//!
//! [`LineQueue::push`] puts a line into a bounded queue, and one thread writes the lines. A line that does not
//! fit, or cannot be written, is dropped and counted. The count is reported when writing works again.
//! `tracing-appender` does not serve here: it bounds lines and not bytes, does not report dropped lines, and,
//! if its thread does not end in time, prints to standard output, which panics if standard output is gone.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tracing_subscriber::fmt::MakeWriter;

/// Maximum number of bytes that wait to be written.
const QUEUE_LEN_MAX: usize = 1 << 20;
/// The dropped lines are reported when at most this many bytes wait, so that the report itself is not dropped.
const QUEUE_LEN_CALM: usize = QUEUE_LEN_MAX / 2;
/// Pause between two attempts to write to a non-blocking stream that is not writable.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// A queue of lines and the thread that writes them. Clones share both.
#[derive(Debug, Clone)]
pub(crate) struct LineQueue {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Signalled when a line is added.
    added: Condvar,
    /// Signalled when no line waits to be written.
    drained: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Box<[u8]>>,
    /// Bytes of `lines` and of the line that is being written.
    len: usize,
    /// Number of dropped lines that are not yet reported.
    dropped_count: u64,
}

impl LineQueue {
    /// Starts the thread that writes to `out`. When writing works again, the thread calls `tell` with the
    /// number of dropped lines; `tell` may push.
    ///
    /// # Errors
    /// The error of the operating system if the thread cannot be started.
    pub(crate) fn start(
        thread_name: &str,
        out: impl Write + Send + 'static,
        tell: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        Self::start_with_rest(thread_name, Duration::ZERO, out, tell)
    }

    /// Like [`Self::start`], for a busy stream. The thread sleeps for `rest` whenever it has emptied the queue, so that it
    /// is not woken for each line. A line may be written that much later.
    pub(crate) fn start_with_rest(
        thread_name: &str,
        rest: Duration,
        out: impl Write + Send + 'static,
        tell: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let writer = Writer {
            shared: Arc::clone(&shared),
            out,
            is_mid_line: false,
            tell,
        };
        // The thread is never joined: a write may block it for as long as the process lives.
        thread::Builder::new()
            .name(thread_name.to_owned())
            .spawn(move || writer.run(rest))?;
        Ok(Self { shared })
    }

    /// Adds `line`, which ends in a line feed, or drops it if the queue is full. Never waits for the stream.
    pub(crate) fn push(&self, line: &[u8]) {
        let mut state = self.shared.state.lock();
        if state.len + line.len() > QUEUE_LEN_MAX {
            state.dropped_count += 1;
            return;
        }
        state.len += line.len();
        state.lines.push_back(line.into());
        drop(state);
        self.shared.added.notify_one();
    }

    /// Waits until all lines are written or dropped, but no longer than `patience`.
    pub(crate) fn flush(&self, patience: Duration) {
        let mut state = self.shared.state.lock();
        let waiting = |state: &mut State| state.len > 0;
        self.shared
            .drained
            .wait_while_for(&mut state, waiting, patience);
    }
}

impl<'a> MakeWriter<'a> for LineQueue {
    type Writer = LineSink<'a>;

    fn make_writer(&'a self) -> Self::Writer {
        LineSink(self)
    }
}

/// A writer that pushes each write as one line: `tracing_subscriber` writes whole lines.
#[derive(Debug)]
pub(crate) struct LineSink<'a>(&'a LineQueue);

impl Write for LineSink<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Writer<W, T> {
    shared: Arc<Shared>,
    out: W,
    /// True if the last write failed in the middle of its line.
    is_mid_line: bool,
    tell: T,
}

impl<W: Write, T: Fn(u64)> Writer<W, T> {
    fn run(mut self, rest: Duration) {
        loop {
            let line = self.next_line();
            let is_written = self.write(&line).is_ok();
            let mut state = self.shared.state.lock();
            state.len -= line.len();
            if !is_written {
                state.dropped_count += 1;
            }
            let is_calm = is_written && state.len <= QUEUE_LEN_CALM;
            let dropped_count = match is_calm {
                true => std::mem::take(&mut state.dropped_count),
                false => 0,
            };
            let is_drained = state.len == 0;
            drop(state);
            if dropped_count > 0 {
                (self.tell)(dropped_count);
            }
            if is_drained {
                self.shared.drained.notify_all();
                thread::sleep(rest);
            }
        }
    }

    fn next_line(&self) -> Box<[u8]> {
        let mut state = self.shared.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                return line;
            }
            self.shared.added.wait(&mut state);
        }
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_mid_line {
            self.write_all(b"\n")?;
            self.is_mid_line = false;
        }
        self.write_all(line)?;
        self.out.flush()
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.out.write(bytes) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) => {
                    bytes = bytes.get(len..).unwrap_or_default();
                    self.is_mid_line = !bytes.is_empty();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    thread::sleep(RETRY_AFTER);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "line_queue_test.rs"]
mod tests;
