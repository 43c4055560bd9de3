//! Keeps a second run away from the hosts. `apply.yml` takes and renews the lock.

use super::super::record::CATCH_UP;
use super::facts::Facts;
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::platform::{has_exited, process_name};

/// Returns what this run writes into the hosts' locks.
pub(super) fn this_run() -> String {
    process_name(&std::env::var("NSCTL_APPLY_PID").unwrap_or_default())
}

/// Fails while another run has the lock of a host.
pub(super) fn check(hosts: impl Iterator<Item = Facts>) -> Result<(), Failure> {
    let is_held = |it: &Facts| it.lock_holder != this_run() && !has_exited(&it.lock_holder);
    let locks = hosts
        .filter(is_held)
        .map(|it| (it.lock_seconds, it.last_run));
    let Some((seconds @ 1.., run)) = locks.max() else {
        return Ok(());
    };
    let run = run.unwrap_or_default();
    Err(refused(
        format!("no host was changed, because another run of apply has locked them: {run:?}"),
        &format!(
            "wait until it has ended, and then {CATCH_UP}. If it has failed or was killed, its lock ends in {seconds} s, or when you delete /run/hearth-apply on each host"
        ),
    ))
}
