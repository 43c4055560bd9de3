//! Messages while a job runs. A full pipe or a paused terminal must hold up neither a renewal nor the end of the job.

use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use crate::nsctl::output::error_line;

/// Number of lines that may wait. Further ones are dropped.
const LINE_COUNT_MAX: usize = 16;

/// Lets another thread print a line on standard error.
pub(super) fn note(text: String) {
    static QUEUE: LazyLock<SyncSender<String>> = LazyLock::new(|| {
        let (queue, lines) = sync_channel::<String>(LINE_COUNT_MAX);
        let _ = thread::Builder::new().spawn(move || lines.iter().for_each(|it| error_line(&it)));
        queue
    });
    let _ = QUEUE.try_send(text);
}
