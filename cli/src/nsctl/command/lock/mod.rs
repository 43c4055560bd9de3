//! The `lock` command: a standby for programs that know nothing of Hearth.

mod claim;
mod guard;
mod job;
mod last_holder;
mod link;
mod notes;
mod processes;
mod signals;

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use hearth_wire::repr::str_repr;

use self::claim::Claim;
pub(crate) use self::guard::run_helper;
use self::job::Job;
use self::link::End;
use self::signals::{Signals, code_of_signal};
use crate::nsctl::args::seconds;
use crate::nsctl::exit_code::{EXIT_TIMED_OUT, EXIT_UNREACHABLE, EXIT_USAGE};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::platform::check_lock;
use crate::nsctl::session::Session;

const EXAMPLES: &str = "\
Examples:
  nsctl lock lab.dome.lock -- python dome.py       on two machines: one runs, and one stands by
  nsctl lock backup.lock --no-wait -- ./backup.sh  skips the backup while another one runs

The name competes with hearth.elect. Choose one that the command does not register itself. The command gets the \
variable FENCING_TOKEN, which grows from holder to holder.

The job is the command and all its descendants. A signal to nsctl reaches each of them once, and the name is held until \
the last has exited. If the lease cannot be renewed, or nsctl is killed, they get SIGTERM and then SIGKILL, both before \
the lease can expire. The same happens to what a command leaves behind when it exits by itself. Only a name server with \
RocksDB remembers the holder when it restarts.

The exit code is the command's, 4 if --no-wait finds the name held, 5 if the name was lost, or 124 if --timeout has passed \
before the name was free.";

/// Wait until a name is free, and hold it while a command runs
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lock {
    /// The name
    name: String,
    /// Time after which the name of a dead or cut-off holder is free; 2 or more
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = ttl)]
    ttl: Duration,
    /// Try once, and exit with code 4 if the name is held
    #[arg(long)]
    no_wait: bool,
    /// The program and its arguments; options of nsctl come before it
    #[arg(trailing_var_arg = true, required = true)]
    command: Vec<OsString>,
}

fn ttl(text: &str) -> Result<Duration, &'static str> {
    let ttl = seconds(text)
        .ok()
        .filter(|it| (2.0..=604_800.0).contains(&it.as_secs_f64()));
    ttl.ok_or("expected 2 to 604800 seconds")
}

impl Lock {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        check_lock(std::env::consts::OS)?;
        self.check_name()?;
        let mut signals = Signals::new()?;
        let mut claim = Claim::new(&self.name, self.ttl, session)?;
        let code = self.hold(&mut claim, &mut signals, session).await;
        claim.release().await;
        code.inspect(|code| signals.repeat_interrupt(*code))
            .map(Outcome::Exited)
    }

    /// Refuses `lock -- python dome.py`, as with an empty variable for the name. It would lock `python` and run `dome.py`.
    fn check_name(&self) -> Result<(), Failure> {
        let after_dashes = std::env::args_os().skip_while(|it| it != "--").skip(1);
        match after_dashes.count() > self.command.len() {
            true => Err(Failure::Explained {
                reason: "the name is missing before --".into(),
                hint: "write nsctl lock NAME -- COMMAND".into(),
                exit_code: EXIT_USAGE,
            }),
            false => Ok(()),
        }
    }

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
