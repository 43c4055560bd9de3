//! The events that end a command which would otherwise run forever.

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::interruption;

/// Runs `work`, which prints its results itself, until it ends or the process gets SIGINT or SIGTERM.
pub(crate) async fn until_interrupted(
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<Outcome, Failure> {
    let interrupted = interruption()?;
    tokio::select! {
        done = work => done?,
        () = interrupted => {}
    }
    Ok(Outcome::Exited(0))
}
