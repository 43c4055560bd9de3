//! Writes that need more than a reply from the writer: newer rules before it, or the revisions of their entry after it.

use std::sync::Arc;
use std::time::Instant;

use hearth_storage::{
    Answer, Command, Entry, ORDER_RULES, Query, RULES, Refusal, Reply, StoreError, Term,
};

use super::{Replica, not_proposed};
use crate::cluster_id::{clock, revision_base};
use crate::error::WriteError;
use crate::store::receipts::Receipt;
use crate::write::Placed;

/// Returns the rules that must be in force before a command is proposed. A nearly full disk admits only removals, and so
/// no newer rules. Removals therefore need only what their meaning depends on.
fn rules_for(command: &Command) -> u32 {
    match command {
        Command::RemoveListed { .. } => ORDER_RULES,
        _ if command.is_removal() => 0,
        _ => RULES,
    }
}

impl Replica {
    /// As [`Self::write`], with the revision of the command.
    ///
    /// # Errors
    /// [`WriteError`].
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

    /// Waits until the rules that `command` needs are in force, and gives a registration with a lease the bounds of its token.
    pub(super) async fn prepare(
        &self,
        command: &mut Command,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        if self.rules().map_err(not_proposed)? < rules_for(command) {
            let written = Box::pin(self.shared.services.use_rules(deadline.into())).await;
            written.map_err(|error| match error {
                // The command itself was not sent.
                WriteError::Unknown(reason) => WriteError::NoQuorum(reason),
                error => error,
            })?;
        }
        if let Command::Edit(edit) = command
            && edit.lease().is_some()
        {
            let cluster_id = self
                .shared
                .storage()
                .map_err(not_proposed)?
                .reporter
                .node
                .me
                .cluster_id;
            edit.terms.push(Term::Token {
                clock: clock() * 1000,
                revision_base: revision_base(cluster_id),
            });
        }
        Ok(())
    }

    fn entry(&self, name: String) -> Result<Option<Entry>, StoreError> {
        Ok(match self.answer(&Query::Lookup(name))? {
            Answer::Entry(entry) => entry,
            _ => None,
        })
    }
}
