//! Acquires the lock, and holds it while the job runs. The job is the command with all its descendants.
//!
//! `claim` talks to the name server. `job` starts the `guard`, a second process that runs the command and stops it in time,
//! and talks to it over `link`.

mod claim;
mod guard;
mod job;
mod last_holder;
mod link;
mod notes;
mod processes;
mod signals;

use std::time::Duration;

use hearth_wire::repr::str_repr;

use self::claim::{Acquired, Claim};
pub(crate) use self::guard::run_helper;
use self::job::Job;
use self::link::JobOutcome;
use self::signals::{Signals, code_of_signal};
use crate::nsctl::command::lock::options::Lock;
use crate::nsctl::exit_code::{EXIT_TIMED_OUT, EXIT_UNREACHABLE};
use crate::nsctl::failure::Failure;
use crate::nsctl::session::Session;

/// Returns the exit code of the job.
pub(crate) async fn run(lock: &Lock, session: &Session) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let mut claim = Claim::new(&lock.name, lock.ttl, session)?;
    let code = lock.hold(&mut claim, &mut signals, session).await;
    claim.release().await;
    code.inspect(|code| signals.reraise_interrupt(*code))
}

impl Lock {
    /// Acquires the lock and runs the job. Returns once no process of the job is left that could be stopped.
    async fn hold(
        &self,
        claim: &mut Claim<'_>,
        signals: &mut Signals,
        session: &Session,
    ) -> Result<u8, Failure> {
        let name = str_repr(&self.name);
        let limit = session
            .wait_limit
            .filter(|_| session.is_timeout_typed)
            .unwrap_or(Duration::MAX);
        let Acquired { record, renewed_at } = tokio::select! {
            acquired = claim.acquire(!self.no_wait) => acquired?,
            signal = signals.next() => return Ok(code_of_signal(signal.as_raw())),
            () = tokio::time::sleep(limit) => return Err(Failure::Explained {
                reason: format!("timed out: did not get {name} within {} s", limit.as_secs_f64()),
                hint: "`nsctl get` shows its holder; without --timeout the wait has no limit".into(),
                exit_code: EXIT_TIMED_OUT,
            }),
        };
        let token = record.fencing_token().unwrap_or_default();
        let (mut job, to_guard) = Job::start(&self.command, token, self.ttl, renewed_at)?;
        let loss = tokio::select! {
            biased;
            () = job.run(signals, &to_guard) => None,
            reason = claim.keep_alive(&record, &to_guard) => Some(reason),
        };
        let JobOutcome { code, survivors } = job.stop(to_guard).await?;
        let loss_reason = match (loss, code) {
            (None, Ok(code)) => return Ok(code),
            (Some(reason), _) | (None, Err(reason)) => reason,
        };
        let Some(survivors) = survivors else {
            return Err(Failure::Explained {
                reason: format!("lost {name}, and stopped the command: {loss_reason}"),
                hint: "run this again to stand by".into(),
                exit_code: EXIT_UNREACHABLE,
            });
        };
        claim.leave_to_expire();
        Err(Failure::Explained {
            reason: format!("lost {name}: {loss_reason}; still running: {survivors}"),
            hint: "stop it now, because the next holder may start; nsctl may signal only the processes of its \
                   own user, so put sudo before nsctl"
                .into(),
            exit_code: EXIT_UNREACHABLE,
        })
    }
}
