//! Keeps a second run away from the hosts. `apply.yml` takes and renews the lock.

use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::platform::{has_exited, process_name};
use crate::nsctl::setup::observe::comparison::running;
use crate::nsctl::setup::observe::facts::Facts;
use crate::nsctl::setup::observe::record::CATCH_UP;
use crate::nsctl::setup::observe::views::Views;

/// Returns what this run writes into the hosts' locks.
pub(crate) fn this_run() -> String {
    process_name(&std::env::var("NSCTL_APPLY_PID").unwrap_or_default())
}

/// Fails while another run has the lock of a host. The nodes tell of the hosts that `--limit` leaves out.
pub(crate) fn check(hosts: impl Iterator<Item = Facts>, views: &Views) -> Result<(), Failure> {
    let told = views.members().filter_map(running);
    let told = told.map(|mut it| (it.contents.remove("locked"), it.contents.remove("applied")));
    let held = |(lock, run): (Option<String>, Option<String>)| {
        let (seconds, holder) = lock.as_ref()?.split_once(' ')?;
        let seconds: u64 = seconds.parse().ok()?;
        (holder != this_run() && !has_exited(holder)).then(|| (seconds, run.unwrap_or_default()))
    };
    let locks = hosts.map(|it| (it.lock, it.last_run)).chain(told);
    let Some((seconds @ 1.., run)) = locks.filter_map(held).max() else {
        return Ok(());
    };
    Err(refused(
        format!("no host was changed, because another run of apply has locked them: {run:?}"),
        &format!(
            "wait until it has ended, and then {CATCH_UP}. If it has failed or was killed, its lock ends in {seconds} s, or when you delete /run/hearth-apply on each host"
        ),
    ))
}
