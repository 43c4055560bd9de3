//! The events that end a command which would otherwise run forever.

use std::future::pending;
use std::io;
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::signal::unix::{SignalKind, signal};

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

/// Runs `work`, which prints its results itself, until it ends or the process gets SIGINT or SIGTERM.
pub(crate) async fn until_interrupted(
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<Outcome, Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        done = work => done?,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(Outcome::Printed)
}

/// Returns when standard output is a pipe that has lost its reader. A write would tell, but none may be due for hours.
pub(crate) async fn output_closed() {
    // The checked form would make the output non-blocking, also for other processes. A file fails: it cannot be polled.
    let output = io::stdout().as_fd().try_clone_to_owned();
    if let Ok(output) = output.and_then(Sender::from_owned_fd_unchecked)
        && output.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    pending().await
}
