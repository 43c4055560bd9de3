//! Real and simulated clusters under injected faults, and the rig that injects them.

mod mixture;
mod mutants;
mod nemesis;
mod operator;
mod rig;
mod simulation;

use tokio::sync::{Mutex, MutexGuard};

/// Runs one cluster at a time, because clusters would slow each other down.
async fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::const_new(());
    ALONE.lock().await
}
