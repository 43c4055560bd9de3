//! The `lease` commands.

use std::time::Duration;

use clap::{Args, Subcommand};
use hearth_cli::Registry;
use serde_json::json;

use crate::nsctl::args::seconds;
use crate::nsctl::failover;
use crate::nsctl::failure::Failure;
use crate::nsctl::interrupt::until_interrupted;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::{counted, error_line};
use crate::nsctl::patience::in_turn;
use crate::nsctl::session::{ENDPOINT_TIMEOUT, Effect, Session};

const EXAMPLES: &str = "\
Examples:
  lease=$(nsctl lease grant 10)
  nsctl register lab.lamp PYRO:lamp@neptune:4002 --lease $lease
  nsctl lease keep-alive $lease &      the name stays while this runs
  nsctl lease revoke $lease            removes the name at once

The exit code is 3 if the lease has expired or was revoked.

JSON: {\"lease\": \"ID\", \"seconds\": 10.0}; for revoke {\"lease\": \"ID\", \"removed\": 1}; for list \
[{\"id\": \"ID\", \"seconds\": 10.0, \"client\": \"10.1.0.7\", \"name_count\": 1}]";

const KEEP_ALIVE_HELP: &str = "\
It prints nothing, and continues at another endpoint if a node fails. While no node serves, it warns once and keeps \
trying. After SIGINT or SIGTERM the exit code is 0, and the lease runs out unless somebody renews it. The exit code is 3 \
once the lease has expired or was revoked.";

/// Grant, list, renew and revoke leases, whose names are removed when they end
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
    /// List the leases with their holders
    List,
    /// Give a lease its full time again
    Renew(Lease),
    /// Renew a lease again and again, until interrupted
    #[command(after_help = KEEP_ALIVE_HELP)]
    KeepAlive(Lease),
    /// End a lease and remove its names
    Revoke {
        #[command(flatten)]
        lease: Lease,
        /// Also end the lease of a lock, which otherwise keeps the next holder back until this one must have stopped
        #[arg(long)]
        force: bool,
    },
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
            Action::List => list(session).await,
            Action::KeepAlive(Lease { id }) => until_interrupted(keep_alive(id, session)).await,
            Action::Revoke {
                lease: Lease { id },
                force,
            } => {
                let revoke = async |registry: &mut Registry<'_>| match force {
                    true => registry.release_lease(id).await,
                    false => registry.revoke_lease(id).await,
                };
                let count = session.on_registry(Effect::Writes, revoke).await?;
                let text = format!("Revoked; {} removed", counted(count, "name"));
                Ok(Outcome::done(text, json!({"lease": id, "removed": count})))
            }
        }
    }
}

async fn list(session: &Session) -> Result<Outcome, Failure> {
    let fetch = async |registry: &mut Registry<'_>| {
        let mut all: Vec<hearth_cli::Lease> = Vec::new();
        loop {
            let after = all.last().map(|lease| lease.id.as_str());
            let page = in_turn(async || registry.leases(after).await).await?;
            if page.is_empty() {
                return Ok(all);
            }
            all.extend(page);
        }
    };
    let leases = session.on_registry(Effect::Reads, fetch).await?;
    let row = |it: hearth_cli::Lease| {
        vec![
            it.id,
            it.seconds.to_string(),
            it.name_count.to_string(),
            it.client,
        ]
    };
    Ok(Outcome::Table {
        heading: None,
        columns: vec!["ID", "SECONDS", "NAMES", "CLIENT"],
        notes: Vec::new(),
        json: json!(leases),
        rows: leases.into_iter().map(row).collect(),
    })
}

/// Renews a lease until it has ended. A failure of all nodes is no reason to stop: a new leader gives each lease its
/// full time again.
async fn keep_alive(id: &str, session: &Session) -> Result<(), Failure> {
    let mut nodes = failover::nodes(session)?;
    let (mut has_renewed, mut has_warned) = (false, false);
    loop {
        let error = match nodes.renew_lease(id).await {
            Ok(left) => {
                let address = nodes.address();
                session.note(&format!(
                    "Renewed at {address} for {} s",
                    left.as_secs_f64()
                ));
                (has_renewed, has_warned) = (true, false);
                tokio::time::sleep(left / 3).await;
                continue;
            }
            Err(error) => error,
        };
        // The address may be wrong. The first timeouts are short, because the lease may be.
        let is_in_vain =
            |outage| !has_renewed && (!error.is_timeout() || outage > 2 * ENDPOINT_TIMEOUT);
        if !error.may_pass() || nodes.outage().is_some_and(is_in_vain) {
            return Err(Failure::located(error));
        }
        if nodes.outage().is_some() && !std::mem::replace(&mut has_warned, true) {
            error_line(&format!(
                "warning: cannot renew the lease; still trying: {error}"
            ));
        }
        failover::leave(&mut nodes, session, &error).await;
    }
}
