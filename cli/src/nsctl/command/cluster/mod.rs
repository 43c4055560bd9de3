//! The `cluster` commands, about the nodes behind the name server. Each command has its own file.

mod add;
mod apply;
mod cells;
mod health;
mod init;
mod members;
mod playbook_step;
mod promote;
mod remove;
mod rotate_key;
mod status;
mod transfer_leader;
mod update;
mod verify;
mod wait;
mod which;

use clap::{Args, Subcommand};

pub(super) use self::status::Status;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;

const EXAMPLES: &str = "\
Examples:
  nsctl cluster init a b c --out lab           the files for a new cluster
  nsctl cluster apply lab                      starts it, and applies each change in lab/admin
  nsctl cluster update lab                     writes the files of a change, and prints its steps
  nsctl cluster verify lab                     succeeds if the nodes run what is in lab
  nsctl cluster status                         role and state of every node
  nsctl --endpoints a,b,c cluster health       succeeds if one of the nodes is healthy
  nsctl help cluster add                       details of one command

Every node answers for the whole cluster. Exit codes: 1 the change may or may not have been applied, \
3 unknown member, 4 refused (the reason is printed), 5 no node reached or no quorum, 6 denied.

Reading is open to every client. Changes require the cluster key (--config FILE or --cluster-key-file FILE). \
Access rules can give these rights to others.";

/// Set up, inspect and change a cluster
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ClusterCommand {
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Subcommand)]
enum Subject {
    Init(init::Init),
    Apply(apply::Apply),
    Update(update::Update),
    RotateKey(rotate_key::RotateKey),
    Verify(verify::Verify),
    Wait(wait::Wait),
    #[command(hide = true)]
    PlaybookStep(playbook_step::PlaybookStep),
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
            Subject::Init(command) => command.run(session),
            Subject::Apply(command) => command.run(session).await,
            Subject::Update(command) => command.run(session).await,
            Subject::RotateKey(command) => command.run(session).await,
            Subject::Verify(command) => command.run(session).await,
            Subject::Wait(command) => command.run(session).await,
            Subject::PlaybookStep(command) => command.run().await,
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
