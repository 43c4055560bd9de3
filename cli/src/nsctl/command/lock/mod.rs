//! The `lock` command: a standby for programs that know nothing of Hearth.

mod claim;
mod group;

use std::ffi::OsString;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use clap::Args;
use hearth_wire::repr::str_repr;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use self::claim::Claim;
use self::group::Group;
pub(crate) use self::group::run_helper;
use crate::nsctl::args::seconds;
use crate::nsctl::exit_code::{EXIT_TIMED_OUT, EXIT_UNREACHABLE};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;

const EXAMPLES: &str = "\
Examples:
  nsctl lock lab.dome.lock -- python dome.py      on two machines: one runs, and the other stands by
  nsctl lock backup.lock --timeout 60 -- ./backup.sh

The name competes with hearth.elect. Choose one that the command does not register itself. The command gets the \
variable FENCING_TOKEN, which grows from holder to holder.

If the lease cannot be renewed, or nsctl is killed, the command's process group gets SIGTERM and then SIGKILL, both \
before the lease can expire. The same happens to what is left of the group when the command exits. Signals to nsctl are \
passed on.

The exit code is the command's, 5 if the name was lost, or 124 if --timeout has passed before the name was free.";

/// Wait until a name is free, and hold it while a command runs
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lock {
    /// The name
    name: String,
    /// Time after which the name of a dead or cut-off holder is free; 2 or more
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = ttl)]
    ttl: Duration,
    /// The program and its arguments
    #[arg(last = true, required = true)]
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
        let mut claim = Claim::new(&self.name, self.ttl, session)?;
        let code = self.hold(&mut claim, session).await;
        claim.release().await;
        code.map(Outcome::Exited)
    }

    /// Returns once no process of the command is left.
    async fn hold(&self, claim: &mut Claim<'_>, session: &Session) -> Result<u8, Failure> {
        let (mut signals, name) = (Signals::new()?, str_repr(&self.name));
        let limit = session
            .wait_limit
            .filter(|_| session.is_timeout_typed)
            .unwrap_or(Duration::MAX);
        let (record, renewed) = tokio::select! {
            won = claim.win() => won.map_err(Failure::located)?,
            signal = signals.next() => return Ok(group::code_of_signal(signal.as_raw())),
            () = tokio::time::sleep(limit) => return Err(Failure::Explained {
                reason: format!("timed out: did not get {name} within {} s", limit.as_secs_f64()),
                hint: "`nsctl get` shows its holder; without --timeout the wait has no limit".into(),
                exit_code: EXIT_TIMED_OUT,
            }),
        };
        let token = record.fencing_token().unwrap_or_default();
        let (mut group, mut guard) = Group::start(&self.command, token, self.ttl, renewed).await?;
        let loss = {
            let mut keeping = std::pin::pin!(claim.keep(&record, &mut guard));
            loop {
                tokio::select! {
                    biased;
                    () = group.exited() => break None,
                    signal = signals.next() => group.signal(signal),
                    reason = &mut keeping => break Some(reason),
                }
            }
        };
        let ended = group.stop(guard).await?;
        loss.map_or(ended, Err)
            .map_err(|reason| Failure::Explained {
                reason: format!("lost {name}, and stopped the command: {reason}"),
                hint: "run this again to stand by".into(),
                exit_code: EXIT_UNREACHABLE,
            })
    }
}

/// The signals that are passed on.
struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn new() -> std::io::Result<Self> {
        // Under nohup, the command must inherit that SIGHUP is ignored.
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status
            .lines()
            .find_map(|it| u64::from_str_radix(it.strip_prefix("SigIgn:")?.trim(), 16).ok());
        let hangup = ignored
            .is_none_or(|mask| mask & 1 == 0)
            .then_some(Signal::HUP);
        let all = [
            Signal::INT,
            Signal::TERM,
            Signal::QUIT,
            Signal::USR1,
            Signal::USR2,
        ]
        .into_iter()
        .chain(hangup);
        let listen = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        all.map(listen).collect::<Result<_, _>>().map(Self)
    }

    async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let found = self
                .0
                .iter_mut()
                .find_map(|(signal, stream)| stream.poll_recv(cx).is_ready().then_some(*signal));
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
