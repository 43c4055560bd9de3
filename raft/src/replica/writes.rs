//! Writes that need more than a reply from the writer: newer rules before it, or the revisions of their entry after it.

use std::sync::Arc;
use std::time::Instant;

use hearth_storage::{
    Answer, Command, Entry, LeaseCommand, LeaseLimit, Query, Refusal, Reply, StoreError,
};

use super::{Replica, not_proposed};
use crate::error::WriteError;
use crate::membership::rules::{self, Feature};
use crate::store::receipts::Receipt;
use crate::write::Placed;

impl Replica {
    /// As [`Self::write`], with the revision of the command.
    ///
    /// # Errors
    /// [`WriteError`].
    #[doc(hidden)]
    pub async fn write_placed(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Placed, WriteError> {
        let receipt = Arc::<Receipt>::default();
        let write = self.write_one(command, Some(Arc::clone(&receipt)), deadline);
        let written = write.await.map(|reply| (reply, receipt.place(0)));
        written.inspect_err(|error| self.shared.failed_writes.add(error))
    }

    /// As [`Self::write_all`], with the revisions of the commands.
    #[doc(hidden)]
    pub async fn write_all_placed(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> (Vec<Placed>, Option<WriteError>) {
        let (replies, error) = self.write_each(commands, deadline).await;
        if let Some(error) = &error {
            self.shared.failed_writes.add(error);
        }
        (replies, error)
    }

    /// Applies a command that registers a name, as [`Self::write`] does. Returns the entry that this command wrote,
    /// whatever other clients have done to the name since, or the refusal.
    ///
    /// # Errors
    /// [`WriteError`]: also if the command is no registration. [`WriteError::Unknown`] also if this node was so far
    /// behind that the command reached it inside a snapshot, and that does not show its revisions.
    pub async fn register(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Result<Entry, Refusal>, WriteError> {
        let written = self.register_one(command, deadline).await;
        written.inspect_err(|error| self.shared.failed_writes.add(error))
    }

    async fn register_one(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Result<Entry, Refusal>, WriteError> {
        let Some((name, uri, tags)) = command.registration() else {
            return Err(not_proposed("the command registers no name"));
        };
        let (name, uri, tags) = (name.to_owned(), uri.to_owned(), tags.clone());
        let owner = command.owner().map(str::to_owned);
        let receipt = Arc::<Receipt>::default();
        let write = self.write_one(command, Some(Arc::clone(&receipt)), deadline);
        if let Reply::Refused(refusal) = write.await? {
            return Ok(Err(refusal));
        }
        let unknown = |reason: &dyn std::fmt::Display| {
            WriteError::Unknown(format!(
                "the name was registered, but this node cannot tell at which revision: {reason}"
            ))
        };
        let (revision, created) = receipt
            .revisions(|| self.entry(name))
            .map_err(|error| unknown(&error))?
            .ok_or_else(|| unknown(&"it has caught up by a snapshot meanwhile"))?;
        Ok(Ok(Entry {
            uri,
            tags,
            revision,
            created,
            owner,
        }))
    }

    /// Ensures that commands which need `feature` can be proposed.
    ///
    /// New rules cannot be taken back, so a command that would change nothing does not bring them in. If `alone`, the
    /// only command to be written, is such a one, its reply is returned, as that of a linearizable read.
    pub(super) async fn allow(
        &self,
        feature: Feature,
        alone: Option<&Command>,
        deadline: Instant,
    ) -> Result<Option<Reply>, WriteError> {
        if self.rules().map_err(not_proposed)? >= feature.rules {
            return Ok(None);
        }
        // A member that has just joined counts, too.
        let timeout = tokio::time::Instant::from(deadline) - tokio::time::Instant::now();
        self.read_barrier(timeout).await.map_err(not_proposed)?;
        // The barrier may have brought them.
        if self.rules().map_err(not_proposed)? < feature.rules {
            if let Some(command) = alone
                && let Some(reply) = self.reply_without_effect(command).map_err(not_proposed)?
            {
                return Ok(Some(reply));
            }
            let open = self.shared.storage().map_err(not_proposed)?;
            let node = open.reporter.node.clone();
            drop(open);
            let writer = &self.shared.services.writer;
            rules::allow(feature, &node, writer, deadline.into()).await?;
        }
        Ok(None)
    }

    /// Returns the reply if a command changes nothing in a state without its rules, which has no lease and no mark.
    fn reply_without_effect(&self, command: &Command) -> Result<Option<Reply>, StoreError> {
        let refused = |refusal| Some(Reply::Refused(refusal));
        Ok(match command {
            Command::Edit(edit) if edit.lease().is_some() => refused(Refusal::UnknownLease),
            Command::Edit(edit) => {
                edit.reply_without_effect(self.entry(edit.name.clone())?.as_ref())
            }
            Command::Lease(
                LeaseCommand::Revoke { .. } | LeaseCommand::RevokeIfUnchanged { .. },
            ) => refused(Refusal::UnknownLease),
            Command::Lease(LeaseCommand::Grant { count_max: 0, .. }) => {
                refused(Refusal::LeaseLimit(LeaseLimit::Count(0)))
            }
            Command::Lease(LeaseCommand::Grant {
                client_count_max: 0,
                ..
            }) => refused(Refusal::LeaseLimit(LeaseLimit::ClientCount(0))),
            Command::MarkHealth(marks) if marks.iter().all(|(_, mark)| mark.is_none()) => {
                Some(Reply::Done)
            }
            _ => None,
        })
    }

    fn entry(&self, name: String) -> Result<Option<Entry>, StoreError> {
        Ok(match self.answer(&Query::Lookup(name))? {
            Answer::Entry(entry) => entry,
            _ => None,
        })
    }
}
