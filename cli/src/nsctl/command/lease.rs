//! The `lease` commands.

use std::convert::Infallible;
use std::time::Duration;

use clap::{Args, Subcommand};
use hearth_cli::{ClientError, Registry};
use serde_json::json;

use crate::nsctl::args::seconds;
use crate::nsctl::failover::{Failover, may_pass, registry_of};
use crate::nsctl::failure::Failure;
use crate::nsctl::interrupt::until_interrupted;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{counted, error_line};
use crate::nsctl::session::{ENDPOINT_TIMEOUT, Effect, Session};

/// The time that a node gets for the renewal of the shortest lease, and of one whose duration is not known yet.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Examples:
  lease=$(nsctl lease grant 10)
  nsctl register lab.lamp PYRO:lamp@neptune:4002 --lease $lease
  nsctl lease keep-alive $lease &      the name stays while this runs
  nsctl lease revoke $lease            removes the name at once

The exit code is 3 if the lease has expired or was revoked.

JSON: {\"lease\": \"ID\", \"seconds\": 10.0}; for revoke {\"lease\": \"ID\", \"removed\": 1}";

const KEEP_ALIVE_HELP: &str = "\
It prints nothing, and continues at another endpoint if a node fails. While no node serves, it warns once and keeps \
trying. After SIGINT or SIGTERM the exit code is 0, and the lease runs out unless somebody renews it. The exit code is 3 \
once the lease has expired or was revoked.";

/// Grant, renew and revoke leases, whose names are removed when they end
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LeaseCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a lease and print its id
    Grant {
        /// Time after the last renewal at which the lease expires; 2 or more
        #[arg(value_name = "SECONDS", value_parser = seconds)]
        duration: Duration,
    },
    /// Give a lease its full time again
    Renew(Lease),
    /// Renew a lease again and again, until interrupted
    #[command(after_help = KEEP_ALIVE_HELP)]
    KeepAlive(Lease),
    /// End a lease and remove its names
    Revoke(Lease),
}

#[derive(Debug, Args)]
struct Lease {
    /// The id that `nsctl lease grant` has printed
    id: String,
}

impl LeaseCommand {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        match &self.action {
            Action::Grant { duration } => {
                let grant =
                    async |registry: &mut Registry<'_>| registry.grant_lease(*duration).await;
                let id = session.on_registry(Effect::Writes, grant).await?;
                let json = json!({"lease": id, "seconds": duration.as_secs_f64()});
                Ok(Outcome::done(id, json))
            }
            Action::Renew(Lease { id }) => {
                // Like a read, a renewal may be repeated at another node.
                let renew = async |registry: &mut Registry<'_>| registry.renew_lease(id).await;
                let left = session
                    .on_registry(Effect::Reads, renew)
                    .await?
                    .as_secs_f64();
                let json = json!({"lease": id, "seconds": left});
                Ok(Outcome::done(format!("Renewed for {left} s"), json))
            }
            Action::KeepAlive(Lease { id }) => until_interrupted(keep_alive(id, session)).await,
            Action::Revoke(Lease { id }) => {
                let revoke = async |registry: &mut Registry<'_>| registry.revoke_lease(id).await;
                let count = session.on_registry(Effect::Writes, revoke).await?;
                let text = format!("Revoked; {} removed", counted(count, "name"));
                Ok(Outcome::done(text, json!({"lease": id, "removed": count})))
            }
        }
    }
}

/// The renewals of one lease.
struct Keeper<'a> {
    id: &'a str,
    session: &'a Session,
    failover: Failover<'a>,
    has_renewed: bool,
    has_warned: bool,
}

/// Renews a lease until it has ended. A failure of all nodes is no reason to stop: a new leader gives each lease its
/// full time again.
async fn keep_alive(id: &str, session: &Session) -> Result<(), Failure> {
    let mut keeper = Keeper {
        id,
        session,
        failover: Failover::new(session),
        has_renewed: false,
        has_warned: false,
    };
    keeper.failover.patience = PATIENCE_MIN;
    loop {
        let Err(error) = keeper.renew_at_one_node().await;
        let failover = &mut keeper.failover;
        let has_tried_all = failover.outage().is_some();
        // The address may be wrong. A timeout may be due to the short patience.
        let is_in_vain = has_tried_all
            && !keeper.has_renewed
            && (!error.is_timeout() || failover.patience == ENDPOINT_TIMEOUT);
        if !may_pass(&error) || is_in_vain {
            return Err(Failure::located(error));
        }
        if has_tried_all {
            failover.patience = (failover.patience * 2).min(ENDPOINT_TIMEOUT);
            if !std::mem::replace(&mut keeper.has_warned, true) {
                error_line(&format!(
                    "warning: cannot renew the lease; still trying: {error}"
                ));
            }
        }
        failover.leave(&error).await;
    }
}

impl Keeper<'_> {
    async fn renew_at_one_node(&mut self) -> Result<Infallible, ClientError> {
        let mut server = self.failover.connect().await?;
        let address = server.address().clone();
        loop {
            let renewal = async { registry_of(&mut server).await?.renew_lease(self.id).await };
            let left = self
                .failover
                .within(&address, Duration::ZERO, renewal)
                .await?;
            let seconds = left.as_secs_f64();
            self.session
                .note(&format!("Renewed at {address} for {seconds} s"));
            (self.has_renewed, self.has_warned) = (true, false);
            self.failover.served();
            // A silent node must leave time for another one.
            self.failover.patience = (left / 4).clamp(PATIENCE_MIN, ENDPOINT_TIMEOUT);
            tokio::time::sleep(left / 3).await;
        }
    }
}
