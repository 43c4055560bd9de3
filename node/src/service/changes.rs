//! Changes of names: their checks, their commands, and the meaning of the replies.

use std::sync::Once;
use std::time::Instant;

use hearth_storage::{Command, IfTaken, Name, Refusal, Reply, Tags};
use hearth_wire::Uri;
use hearth_wire::access::Ask;

use super::audited::Audited;
use super::permission::Reach;
use super::{Caller, NAME_SERVER, Service, ServiceError};

/// Limit on the bytes that a registration takes in the index by tag, as a multiple of `registration_len_max`.
const INDEX_GROWTH_MAX: usize = 16;

/// A change that a client asks for.
#[derive(Debug)]
pub(crate) enum Change {
    Register(Registration),
    SetMetadata {
        name: Name,
        tags: Tags,
    },
    Remove(Name),
    /// Removes all names that start with one of these prefixes, atomically.
    RemovePrefixes(Vec<String>),
    /// Removes all names that this pattern matches at their start, atomically.
    RemoveMatching(String),
}

/// A new entry.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) name: Name,
    pub(crate) uri: NewUri,
    /// `None` if the client has given none.
    pub(crate) tags: Option<Tags>,
    pub(crate) if_taken: IfTaken,
}

/// The URI of a registration. It is stored as the client wrote it.
#[derive(Debug, Clone)]
pub(crate) enum NewUri {
    Unchecked(String),
    /// The text of a [`Uri`].
    Parsed(String),
}

/// The result of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changed {
    Done,
    /// This many names were removed.
    Removed(u64),
}

/// A change after its checks.
pub(super) enum Plan {
    /// Nothing is to be changed.
    Known(Changed),
    Write(Command, Then),
    /// These take more than one step.
    RemovePrefixes(Vec<String>),
    RemoveMatching(String),
}

/// The meaning of the reply to a command.
#[derive(Debug)]
pub(super) enum Then {
    /// That of a registration that replaces.
    Registered,
    /// That of a registration that is refused if this name is taken, or is not the client's own.
    RegisteredUnlessTaken(Name),
    /// That of new metadata for this name.
    MetadataSet(Name),
    /// That of a removal, whose result is a count.
    Removed,
    /// That of a removal that is refused if this name is not the client's own.
    RemovedOwn(Name),
}

/// Commands that are proposed together, with the meanings of their replies and their lines in the audit log.
#[derive(Default)]
struct Group(Vec<Command>, Vec<(Then, Audited)>);

type Results = Vec<Result<Changed, ServiceError>>;

impl NewUri {
    pub(crate) fn text(&self) -> &str {
        let (Self::Unchecked(text) | Self::Parsed(text)) = self;
        text
    }
}

impl Service {
    /// Makes a change, and writes it to the audit log. The checks come in Pyro's order: URI, right, tags, size.
    pub(crate) async fn change(
        &self,
        caller: &Caller,
        change: Change,
    ) -> Result<Changed, ServiceError> {
        let audited = self.audited(caller, || change.deed());
        let result = match self.plan(caller, change) {
            Ok(plan) => self.carry_out(caller, plan).await,
            Err(error) => Err(error),
        };
        audited.end_change(&result);
        result
    }

    /// Makes changes in their order, up to the first one that fails. Returns a result for each of those.
    ///
    /// Consecutive commands are proposed together. One that the registry may refuse is the last of its group.
    pub(crate) async fn change_all(&self, caller: &Caller, changes: Vec<Change>) -> Results {
        let mut results = Vec::with_capacity(changes.len());
        let mut group = Group::default();
        for change in changes {
            let audited = self.audited(caller, || change.deed());
            let plan = self.plan(caller, change);
            if let Ok(Plan::Write(command, then)) = plan {
                let may_be_refused = !matches!(then, Then::Registered | Then::Removed);
                group.0.push(command);
                group.1.push((then, audited));
                if may_be_refused && !self.propose(caller, &mut group, &mut results).await {
                    return results;
                }
                continue;
            }
            if !self.propose(caller, &mut group, &mut results).await {
                audited.forget();
                return results;
            }
            let result = match plan {
                Ok(plan) => self.carry_out(caller, plan).await,
                Err(error) => Err(error),
            };
            audited.end_change(&result);
            results.push(result);
            if results.last().is_some_and(Result::is_err) {
                return results;
            }
        }
        self.propose(caller, &mut group, &mut results).await;
        results
    }

    /// Tells a client that may change a name whether it is registered, as its change would. Returns `None` if the client
    /// may change only its own names, because it would learn about those of others.
    pub(crate) async fn is_registered(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<Option<bool>, ServiceError> {
        if self.check_change(caller, name)?.is_some() {
            return Ok(None);
        }
        if name == NAME_SERVER {
            return Ok(Some(true));
        }
        self.read_point().await?;
        match self.applied_entry(name.to_owned()) {
            Err(ServiceError::UnknownName(_)) => Ok(Some(false)),
            found => found.map(|_| Some(true)),
        }
    }

    /// Checks that `caller` may change a name. Returns an owner if it may change only its own names.
    pub(crate) fn check_change(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<Option<String>, ServiceError> {
        self.permit(caller, Ask::Write(name))
    }

    /// Checks the URI of a registration.
    pub(crate) fn check_uri(&self, uri: &NewUri) -> Result<(), ServiceError> {
        if let NewUri::Unchecked(text) = uri {
            let parsed = Uri::parse(text, self.config.clients.ns_port);
            parsed.map_err(|error| ServiceError::InvalidUri(error.to_string()))?;
        }
        Ok(())
    }

    /// Checks the number of tags or prefixes in a request.
    pub(crate) fn check_item_count(&self, what: &str, count: usize) -> Result<(), ServiceError> {
        let max = self.config.item_count_max;
        if count > max {
            let text = format!("too many {what} in one call ({count}, max={max})");
            return Err(ServiceError::Invalid(text));
        }
        Ok(())
    }

    pub(super) fn plan(&self, caller: &Caller, change: Change) -> Result<Plan, ServiceError> {
        Ok(match change {
            Change::Register(new) => return self.plan_registration(caller, new),
            Change::SetMetadata { name, mut tags } => {
                let owner = self.check_change(caller, &name)?;
                if name == NAME_SERVER {
                    return Ok(Plan::Known(Changed::Done));
                }
                self.check_entry(&name, 0, &mut tags)?;
                let then = Then::MetadataSet(name.clone());
                let command = match owner {
                    None => Command::SetMetadata { name, tags },
                    Some(owner) => Command::SetOwnMetadata { name, tags, owner },
                };
                Plan::Write(command, then)
            }
            Change::Remove(name) => match self.check_change(caller, &name)? {
                _ if name == NAME_SERVER => Plan::Known(Changed::Removed(0)),
                None => Plan::Write(Command::Remove { name }, Then::Removed),
                Some(owner) => {
                    let names = vec![name.clone()];
                    Plan::Write(Command::RemoveOwn { names, owner }, Then::RemovedOwn(name))
                }
            },
            Change::RemovePrefixes(prefixes) => Plan::RemovePrefixes(prefixes),
            Change::RemoveMatching(pattern) => Plan::RemoveMatching(pattern),
        })
    }

    fn plan_registration(&self, caller: &Caller, new: Registration) -> Result<Plan, ServiceError> {
        self.check_uri(&new.uri)?;
        let (NewUri::Unchecked(uri) | NewUri::Parsed(uri)) = new.uri;
        let (name, mut tags, if_taken) = (new.name, new.tags.unwrap_or_default(), new.if_taken);
        let owner = self.check_change(caller, &name)?;
        if name == NAME_SERVER {
            return match if_taken {
                IfTaken::Refuse => Err(ServiceError::NameTaken(name)),
                IfTaken::Replace => Ok(Plan::Known(Changed::Done)),
            };
        }
        self.check_entry(&name, uri.len(), &mut tags)?;
        let then = match (if_taken, &owner) {
            (IfTaken::Replace, None) => Then::Registered,
            _ => Then::RegisteredUnlessTaken(name.clone()),
        };
        let command = match owner {
            None => Command::Register {
                name,
                uri,
                tags,
                if_taken,
            },
            Some(owner) => Command::RegisterOwn {
                name,
                uri,
                tags,
                if_taken,
                owner,
            },
        };
        Ok(Plan::Write(command, then))
    }

    /// Checks the size of an entry, and drops tags that the storage cannot keep, as Pyro does. Each record in the index by
    /// tag repeats the name, so a long name with many tags costs far more than its message. That product is limited too.
    fn check_entry(&self, name: &str, uri_len: usize, tags: &mut Tags) -> Result<(), ServiceError> {
        self.check_item_count("metadata tags", tags.len())?;
        if !self.config.has_metadata && !tags.is_empty() {
            static SAID: Once = Once::new();
            SAID.call_once(|| {
                tracing::warn!(
                    "the storage (-s dbm:FILE) has no metadata; that of registrations is discarded"
                );
            });
            tags.clear();
        }
        let max = self.config.clients.registration_len_max;
        let tags_len: usize = tags.iter().map(String::len).sum();
        let index_len = tags.len().saturating_mul(name.len()) + tags_len;
        let (len, max, what) = if name.len() + uri_len + tags_len > max {
            let what = "name, URI and metadata of a registration together";
            (name.len() + uri_len + tags_len, max, what)
        } else if index_len > max.saturating_mul(INDEX_GROWTH_MAX) {
            let what = "metadata of a registration, with its name once for each tag";
            (index_len, max.saturating_mul(INDEX_GROWTH_MAX), what)
        } else {
            return Ok(());
        };
        let option = &self.config.registration_limit_option;
        let detail = format!("{what}; {option} of the server sets the limit");
        let len = len as u64;
        Err(ServiceError::TooLarge { len, max, detail })
    }

    async fn carry_out(&self, caller: &Caller, plan: Plan) -> Result<Changed, ServiceError> {
        match plan {
            Plan::Known(changed) => Ok(changed),
            Plan::Write(command, then) => {
                let reply = self.replica.write(command, self.deadline()).await?;
                self.finish(caller, then, reply)
            }
            // These futures are large, and most changes do not need them.
            Plan::RemovePrefixes(prefixes) => {
                Box::pin(self.remove_prefixes(caller, prefixes)).await
            }
            Plan::RemoveMatching(pattern) => Box::pin(self.remove_matching(caller, pattern)).await,
        }
    }

    /// Proposes the commands of `group`, and appends their results. Returns false if one has failed.
    async fn propose(&self, caller: &Caller, group: &mut Group, results: &mut Results) -> bool {
        let Group(commands, meanings) = std::mem::take(group);
        if commands.is_empty() {
            return true;
        }
        let (replies, failure) = self.replica.write_all(commands, self.deadline()).await;
        let mut meanings = meanings.into_iter();
        for (reply, (then, audited)) in replies.into_iter().zip(meanings.by_ref()) {
            let result = self.finish(caller, then, reply);
            audited.end_change(&result);
            results.push(result);
        }
        if let Some(failure) = failure {
            // The failure may stand for the commands after that one as well.
            let result = Err(failure.into());
            meanings.for_each(|(_, audited)| audited.end_change(&result));
            results.push(result);
        }
        results.last().is_none_or(Result::is_ok)
    }

    /// Turns the reply to a command into the result of its change.
    pub(super) fn finish(
        &self,
        caller: &Caller,
        then: Then,
        reply: Reply,
    ) -> Result<Changed, ServiceError> {
        let refusal = match (reply, &then) {
            (Reply::Refused(refusal), _) => refusal,
            (Reply::Removed(count), _) => return Ok(Changed::Removed(count)),
            (Reply::Done, Then::Removed | Then::RemovedOwn(_)) => return Ok(Changed::Removed(0)),
            (Reply::Done, _) => return Ok(Changed::Done),
        };
        let may_read = || self.reach(caller, Ask::Read) == Reach::All;
        Err(match (then, refusal) {
            (Then::RegisteredUnlessTaken(name), Refusal::NotOwner) => {
                self.refuse_foreign(caller, &name)
            }
            (Then::MetadataSet(name) | Then::RemovedOwn(name), Refusal::NotOwner) if may_read() => {
                self.refuse_foreign(caller, &name)
            }
            // A client that may not read is not told that the name exists.
            (Then::RemovedOwn(_), _) | (Then::Removed, Refusal::NotOwner) => {
                return Ok(Changed::Removed(0));
            }
            (Then::MetadataSet(name), _) => ServiceError::UnknownName(name),
            (Then::RegisteredUnlessTaken(name), _) => ServiceError::NameTaken(name),
            (_, Refusal::Pattern(text)) => ServiceError::PatternRefused(text),
            (_, other) => ServiceError::Refused(format!("{other:?}")),
        })
    }

    /// Returns the time until which a change that begins now may wait for the cluster.
    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + self.config.clients.call_timeout
    }
}
