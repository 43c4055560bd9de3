//! Writes that need more than a reply from the writer: newer rules before it, or the revisions of their entry after it.

use std::sync::Arc;
use std::time::Instant;

use hearth_storage::{
    Answer, Command, Entry, ORDER_RULES, Query, RULES, Refusal, Reply, Revision, START_RULES,
    StoreError, Term,
};

use super::{Replica, not_proposed};
use crate::cluster_id::{clock, revision_base};
use crate::disk_space::Claim;
use crate::error::WriteError;
use crate::store::receipts::Receipt;
use crate::write::{Placed, Wishes};

/// Returns the rules that must be in force before a command is proposed. A nearly full disk admits only removals, and so
/// no newer rules. Removals therefore need only what their meaning depends on.
fn rules_for(command: &Command) -> u32 {
    match command {
        Command::Chain { .. } | Command::RemovePacked { .. } => RULES,
        Command::RemoveListed { .. } => ORDER_RULES,
        _ if command.is_removal() => 0,
        _ => START_RULES,
    }
}

/// What a command has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Its reply.
    pub reply: Reply,
    /// Its revision. That is unknown if the command was proposed twice, and reached this node inside a snapshot.
    pub place: Option<Revision>,
    /// If it was asked for, the entry that a registration wrote, whatever has happened to the name since.
    pub entry: Option<Entry>,
}

/// Returns the name and the entry of a registration, without its revisions.
fn draft_of(command: &Command) -> Option<(String, Entry)> {
    let (name, uri, tags) = command.registration()?;
    let entry = Entry {
        uri: uri.to_owned(),
        tags: tags.clone(),
        revision: Revision::default(),
        created: Revision::default(),
        owner: command.owner().map(str::to_owned),
    };
    Some((name.to_owned(), entry))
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
        if command.registration().is_none() {
            return Err(not_proposed("the command registers no name"));
        }
        let (mut applied, error) = self
            .write_until_refusal(vec![command], true, deadline)
            .await;
        match applied.pop() {
            Some(Applied {
                entry: Some(entry), ..
            }) => Ok(Ok(entry)),
            Some(Applied {
                reply: Reply::Refused(refusal),
                ..
            }) => Ok(Err(refusal)),
            _ => Err(error.unwrap_or_else(|| WriteError::Unknown("the reply was lost".to_owned()))),
        }
    }

    /// Applies commands as [`Self::write_all`] does, but none behind the first that is refused. Under the latest
    /// [rules](Self::rules) that takes no further log entries. Registrations tell their entries if `wants_entries`, with
    /// the errors of [`Self::register`]. Each log entry gets as much time as the first has until `deadline`.
    pub async fn write_until_refusal(
        &self,
        mut commands: Vec<Command>,
        wants_entries: bool,
        deadline: Instant,
    ) -> (Vec<Applied>, Option<WriteError>) {
        let (services, mut applied) = (&self.shared.services, Vec::with_capacity(commands.len()));
        let writing = async {
            let mut claim = services.disk.claim();
            let beyond = self.admit_all(&mut commands, &mut claim, deadline).await?;
            let wishes = Wishes {
                chains: self.rules().map_err(not_proposed)? >= RULES,
                entries: wants_entries,
            };
            let drafts = commands.iter().filter(|_| wants_entries).map(draft_of);
            let mut drafts = Vec::from_iter(drafts).into_iter();
            let take = |reply: Reply, receipt: &Receipt, offset| {
                let draft = drafts.next().flatten().filter(|_| reply == Reply::Done);
                let entry = draft
                    .map(|draft| self.complete(draft, receipt, offset))
                    .transpose()?;
                let place = receipt.place(offset);
                applied.push(Applied {
                    reply,
                    place,
                    entry,
                });
                Ok(())
            };
            services
                .writer
                .write_until_refusal(commands, wishes, deadline.into(), take)
                .await?;
            let is_refused = applied
                .last()
                .is_some_and(|it| matches!(it.reply, Reply::Refused(_)));
            beyond.filter(|_| !is_refused).map_or(Ok(()), Err)
        };
        let error = writing.await.err();
        error
            .iter()
            .for_each(|error| self.shared.failed_writes.add(error));
        (applied, error)
    }

    /// Makes commands ready to be proposed. Drops those for which the disk has no room, and returns their error.
    pub(super) async fn admit_all(
        &self,
        commands: &mut Vec<Command>,
        claim: &mut Claim<'_>,
        deadline: Instant,
    ) -> Result<Option<WriteError>, WriteError> {
        let services = &self.shared.services;
        services.check_writes().map_err(not_proposed)?;
        let refused = commands.iter().enumerate().find_map(|(index, command)| {
            let refused = services.disk.admits_within(command, claim).err();
            refused.map(|reason| (index, WriteError::DiskFull(reason)))
        });
        if let Some((admitted_count, _)) = refused {
            commands.truncate(admitted_count);
        }
        for command in commands {
            self.prepare(command, deadline).await?;
        }
        Ok(refused.map(|(_, error)| error))
    }

    /// Gives the entry of an applied registration its revisions.
    fn complete(
        &self,
        (name, entry): (String, Entry),
        receipt: &Receipt,
        offset: u32,
    ) -> Result<Entry, WriteError> {
        let unknown = |reason: &dyn std::fmt::Display| {
            WriteError::Unknown(format!(
                "the name was registered, but this node cannot tell at which revision: {reason}"
            ))
        };
        let (revision, created) = receipt
            .revisions(offset, || self.entry(name))
            .map_err(|error| unknown(&error))?
            .ok_or_else(|| unknown(&"it has caught up by a snapshot meanwhile"))?;
        Ok(Entry {
            revision,
            created,
            ..entry
        })
    }

    /// Waits until the rules that `command` needs are in force, and gives a registration with a lease the bounds of its token.
    pub(super) async fn prepare(
        &self,
        command: &mut Command,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let needed = rules_for(command);
        if self.rules().map_err(not_proposed)? < needed {
            if needed > START_RULES {
                return Err(not_proposed(format!(
                    "the command needs rules {needed}, which are not in force"
                )));
            }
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
