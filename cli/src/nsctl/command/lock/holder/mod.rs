//! Wins the name, and holds it while the job runs.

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

use self::claim::Claim;
pub(crate) use self::guard::run_helper;
use self::job::Job;
use self::link::End;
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
    code.inspect(|code| signals.repeat_interrupt(*code))
}

impl Lock {
    /// Returns once no process of the job is left that could be stopped.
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
        let (record, renewed) = tokio::select! {
            won = claim.win(!self.no_wait) => won?,
            signal = signals.next() => return Ok(code_of_signal(signal.as_raw())),
            () = tokio::time::sleep(limit) => return Err(Failure::Explained {
                reason: format!("timed out: did not get {name} within {} s", limit.as_secs_f64()),
                hint: "`nsctl get` shows its holder; without --timeout the wait has no limit".into(),
                exit_code: EXIT_TIMED_OUT,
            }),
        };
        let token = record.fencing_token().unwrap_or_default();
        let (mut job, orders) = Job::start(&self.command, token, self.ttl, renewed)?;
        let loss = tokio::select! {
            biased;
            () = job.run(signals, &orders) => None,
            reason = claim.keep(&record, &orders) => Some(reason),
        };
        let End { code, survivors } = job.stop(orders).await?;
        loss.map_or(code, Err).map_err(|reason| {
            let (reason, hint) = match survivors {
                None => (
                    format!("lost {name}, and stopped the command: {reason}"),
                    "run this again to stand by",
                ),
                Some(survivors) => {
                    claim.leave_to_expire();
                    (
                        format!("lost {name}: {reason}; still running: {survivors}"),
                        "stop it now, because the next holder may start; nsctl may signal only the processes of its \
                         own user, so put sudo before nsctl",
                    )
                }
            };
            Failure::Explained {
                reason,
                hint: hint.into(),
                exit_code: EXIT_UNREACHABLE,
            }
        })
    }
}
