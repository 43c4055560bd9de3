//! The `cluster` commands, about the nodes behind the name server. Each command has its own file.

mod add;
mod cells;
mod health;
mod members;
mod promote;
mod remove;
mod status;
mod transfer_leader;
mod which;

use clap::{Args, Subcommand};

pub(super) use self::status::Status;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;

const EXAMPLES: &str = "\
Examples:
  nsctl cluster status                         role and state of every node
  nsctl --endpoints a,b,c cluster health       succeeds if one of the nodes is healthy
  nsctl help cluster add                       details of one command

Every node answers for the whole cluster. Exit codes: 1 the change may or may not have been applied, \
3 unknown member, 4 refused (the reason is printed), 5 no node reached or no quorum, 6 denied.

Reading is open to every client. Changes require one of these: a connection to localhost on the node's \
own machine (unless it was started with -n NAME), the node's HMAC key, or the cluster key (--cluster-key-file FILE or NSCTL_CLUSTER_KEY_FILE).";

/// Inspect and change the cluster behind the name server
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ClusterCommand {
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Subcommand)]
enum Subject {
    Status(status::Status),
    Health(health::Health),
    Members(members::Members),
    Add(add::Add),
    Promote(promote::Promote),
    Remove(remove::Remove),
    TransferLeader(transfer_leader::TransferLeader),
}

impl ClusterCommand {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        match self.subject {
            Subject::Status(command) => command.run(session).await,
            Subject::Health(command) => command.run(session).await,
            Subject::Members(command) => command.run(session).await,
            Subject::Add(command) => command.run(session).await,
            Subject::Promote(command) => command.run(session).await,
            Subject::Remove(command) => command.run(session).await,
            Subject::TransferLeader(command) => command.run(session).await,
        }
    }
}
