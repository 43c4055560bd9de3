//! Detects that another run of `apply` holds the lock on the hosts. `apply.yml` takes, renews and releases that lock.

use super::facts::HostFacts;
use super::record::PULL_HINT;
use super::views::Views;
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::platform::{has_exited, process_name};

/// A lock that another run holds on one host.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ForeignLock {
    seconds_left: u64,
    /// The line of the last run on that host, which says who has started it.
    run: String,
}

impl ForeignLock {
    /// Parses a lock that is reported as `SECONDS HOLDER`. Returns `None` if it has expired, or its holder is this run or has exited.
    fn parse(lock: Option<&String>, last_run: Option<&String>) -> Option<Self> {
        let (seconds, holder) = lock?.split_once(' ')?;
        let seconds_left: u64 = seconds.parse().ok()?;
        if seconds_left == 0 || holder == lock_holder() || has_exited(holder) {
            return None;
        }
        Some(Self {
            seconds_left,
            run: last_run.cloned().unwrap_or_default(),
        })
    }
}

/// Returns the name that this run writes into the hosts' locks: that of the process `nsctl cluster apply`.
pub(crate) fn lock_holder() -> String {
    process_name(&std::env::var("NSCTL_APPLY_PID").unwrap_or_default())
}

/// Fails while another run holds the lock of any host. For the hosts that `--limit` leaves out, it relies on their nodes' reports.
pub(crate) fn check_not_locked(hosts: &[HostFacts], views: &Views) -> Result<(), Failure> {
    let mut locks = Vec::new();
    for facts in hosts {
        let lock = ForeignLock::parse(facts.lock.as_ref(), facts.last_run.as_ref());
        locks.extend(lock);
    }
    for running in views
        .members()
        .filter_map(|member| member.settings.as_ref())
    {
        let files = &running.contents;
        let lock = ForeignLock::parse(files.get("locked"), files.get("applied"));
        locks.extend(lock);
    }
    let Some(ForeignLock { seconds_left, run }) = locks.into_iter().max() else {
        return Ok(());
    };
    Err(refused(
        format!("no host was changed, because another run of apply has locked them: {run:?}"),
        &format!(
            "wait until it has ended, and then {PULL_HINT}. If it has failed or was killed, its lock ends in {seconds_left} s, or \
             when you delete /run/hearth-apply on each host"
        ),
    ))
}
