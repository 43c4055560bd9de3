//! Changes of names: their checks, their commands, and the meaning of the replies.

use std::borrow::Cow;
use std::sync::Once;
use std::time::Instant;

use hearth_admin::access::Ask;
use hearth_storage::{Action, Command, Edit, IfTaken, LeaseId, Name, Refusal, Reply, Tags, Term};
use hearth_wire::Uri;

use crate::service::audit::audited::Audited;
use crate::service::leases::{self, Use};
use crate::service::{Caller, NAME_SERVER, NameRecord, Service, ServiceError, names::conditions};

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
    /// Removes a name if it meets these terms. One that is not registered needs to meet none.
    Remove(Name, Vec<Term>),
    /// Removes all names that start with one of these prefixes, atomically.
    RemovePrefixes(Vec<String>),
    /// Removes all names that this pattern matches at their start, atomically.
    RemoveMatching(String),
    /// Grants the lease with this id, for so many seconds.
    GrantLease(LeaseId, f64),
    /// Does what [`Service::revoke_lease`] does.
    RevokeLease {
        id: String,
        force: bool,
    },
}

/// A new entry.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) name: Name,
    pub(crate) uri: NewUri,
    /// `None` if the client has given none.
    pub(crate) tags: Option<Tags>,
    pub(crate) if_taken: IfTaken,
    /// The id of the lease that the name ends with. Without one, the name leaves the lease that it has.
    pub(crate) lease: Option<String>,
    /// The terms that the name must meet. They are checked where the change is applied, after everything else.
    pub(crate) condition: Vec<Term>,
}

/// The URI of a registration. It is stored as the client wrote it, unless its address is repaired.
#[derive(Debug, Clone)]
pub(crate) enum NewUri {
    Unchecked(String),
    Parsed(Box<Uri>),
}

/// The result of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changed {
    Done,
    /// This many names were removed.
    Removed(u64),
    Granted(LeaseId),
}

/// A change after its checks.
pub(super) enum Plan {
    /// Nothing is to be changed.
    Known(Changed),
    Write(Command, Then),
    /// These take more than one step.
    RemovePrefixes(Vec<String>),
    RemoveMatching(String),
    RevokeLease {
        id: String,
        force: bool,
    },
}

/// The meaning of the reply to a command.
#[derive(Debug)]
pub(in crate::service) enum Then {
    /// That of a registration that replaces.
    Registered,
    /// That of a registration that the registry may refuse.
    RegisteredOnTerms {
        name: Name,
        if_taken: IfTaken,
        lease: Option<LeaseId>,
    },
    /// That of new metadata for this name.
    MetadataSet(Name),
    /// That of a removal, whose result is a count.
    Removed,
    /// That of a removal that is refused if this name is not the client's own, or does not meet a condition.
    RemovedOnTerms(Name),
    /// That of the grant of this lease, and of its revocation.
    Granted(LeaseId),
    Revoked(LeaseId),
}

impl Registration {
    /// Creates a registration that replaces, without a lease and without a condition.
    pub(crate) const fn new(name: Name, uri: NewUri, tags: Option<Tags>) -> Self {
        Self {
            name,
            uri,
            tags,
            if_taken: IfTaken::Replace,
            lease: None,
            condition: Vec::new(),
        }
    }

    /// Returns true if the name is registered only if it is absent.
    pub(super) fn must_be_free(&self) -> bool {
        self.if_taken == IfTaken::Refuse || self.condition == [Term::Absent]
    }

    /// Turns the name into a new one that starts with it. The 64 random bits make a conflict all but impossible, and the
    /// condition makes it harmless.
    pub(crate) fn unique(mut self) -> Self {
        self.name = format!("{}{:016x}", self.name, rand::random::<u64>());
        self.condition = vec![Term::Absent];
        self
    }
}

impl Then {
    /// Returns the lease of a registration.
    pub(super) const fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::RegisteredOnTerms { lease, .. } => *lease,
            _ => None,
        }
    }
}

impl NewUri {
    pub(crate) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Unchecked(text) => text.into(),
            Self::Parsed(uri) => uri.to_string().into(),
        }
    }
}

impl Service {
    /// Makes a change, and writes it to the audit log. The checks come in Pyro's order: URI, right, tags, size.
    pub(crate) async fn change(
        &self,
        caller: &Caller,
        change: Change,
    ) -> Result<Changed, ServiceError> {
        let mut audited = self.audited(caller, || change.deed());
        let result = match self.plan(caller, change).await {
            Ok(plan) => self.carry_out(caller, plan, &mut audited).await,
            Err(error) => Err(error),
        };
        audited.end_change(&result);
        result
    }

    /// Removes a name for a call that goes on if there is no such name. Then the audit log gets no line from here.
    pub(crate) async fn remove_first(
        &self,
        caller: &Caller,
        name: Name,
    ) -> Result<Changed, ServiceError> {
        let change = Change::Remove(name, Vec::new());
        let mut audited = self.audited(caller, || change.deed());
        let result = async {
            self.carry_out(caller, self.plan(caller, change).await?, &mut audited)
                .await
        }
        .await;
        match result {
            Ok(Changed::Removed(0)) => audited.forget(),
            _ => audited.end_change(&result),
        }
        result
    }

    /// Makes a registration as [`Self::change`] does, and returns the record that it wrote. The name server's own name has
    /// none, and so counts as taken.
    pub(crate) async fn register(
        &self,
        caller: &Caller,
        new: Registration,
    ) -> Result<NameRecord, ServiceError> {
        let mut audited = self.audited(caller, || new.deed());
        let name = new.name.clone();
        let registering = async {
            let Plan::Write(command, then) = self.plan_registration(caller, new).await? else {
                return Err(ServiceError::NameTaken(name));
            };
            let lease = then.lease();
            let written = self.replica.register(command, self.deadline()).await?;
            let entry = written.map_err(|refusal| self.refused(caller, then, refusal))?;
            audited.applied(&Reply::Done, Some(entry.revision));
            self.written_record(caller, (name, entry), lease)
        };
        let result = registering.await;
        audited.end(&result);
        result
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

    /// Checks the URI of a registration, and returns it with its text.
    pub(crate) fn check_uri(&self, uri: NewUri) -> Result<(Uri, String), ServiceError> {
        match uri {
            NewUri::Parsed(uri) => {
                let text = uri.to_string();
                Ok((*uri, text))
            }
            NewUri::Unchecked(text) => match Uri::parse(&text, self.config.clients.ns_port) {
                Ok(uri) => Ok((uri, text)),
                Err(error) => Err(ServiceError::InvalidUri(error.to_string())),
            },
        }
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

    pub(super) async fn plan(&self, caller: &Caller, change: Change) -> Result<Plan, ServiceError> {
        Ok(match change {
            Change::Register(new) => return self.plan_registration(caller, new).await,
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
            Change::Remove(name, condition) => {
                let owner = self.check_change(caller, &name)?.map(Term::Owner);
                if name == NAME_SERVER {
                    return Ok(Plan::Known(Changed::Removed(0)));
                }
                let terms: Vec<_> = owner.into_iter().chain(condition).collect();
                let then = match terms.is_empty() {
                    true => Then::Removed,
                    false => Then::RemovedOnTerms(name.clone()),
                };
                let action = Action::Remove;
                Plan::Write(
                    conditions::command(Edit {
                        name,
                        action,
                        terms,
                    }),
                    then,
                )
            }
            Change::RemovePrefixes(prefixes) => Plan::RemovePrefixes(prefixes),
            Change::RemoveMatching(pattern) => Plan::RemoveMatching(pattern),
            Change::GrantLease(id, seconds) => {
                Plan::Write(self.plan_grant(caller, id, seconds)?.0, Then::Granted(id))
            }
            Change::RevokeLease { id, force } => Plan::RevokeLease { id, force },
        })
    }

    async fn plan_registration(
        &self,
        caller: &Caller,
        new: Registration,
    ) -> Result<Plan, ServiceError> {
        let must_be_free = new.must_be_free();
        let (uri, text) = self.check_uri(new.uri)?;
        let (name, mut tags, if_taken) = (new.name, new.tags.unwrap_or_default(), new.if_taken);
        let owner = self.check_change(caller, &name)?;
        if name == NAME_SERVER {
            return match if_taken {
                IfTaken::Refuse => Err(ServiceError::NameTaken(name)),
                IfTaken::Replace => Ok(Plan::Known(Changed::Done)),
            };
        }
        let uri = self.examine_address(caller, &name, &uri, text);
        self.check_entry(&name, uri.len(), &mut tags)?;
        let lease = match &new.lease {
            Some(id) => Some(Box::pin(self.permit_lease(caller, id, Use::Attach)).await?),
            None => None,
        };
        // The first term that is not met is the refusal. A client that asks for a free name is told that it is taken, whoever
        // owns it.
        if let Some(id) = lease.filter(|_| must_be_free) {
            match Box::pin(self.check_lock(&name, &uri, id)).await {
                Err(ServiceError::Unmet(name)) if if_taken == IfTaken::Refuse => {
                    return Err(ServiceError::NameTaken(name));
                }
                checked => checked?,
            }
        }
        let mut terms = Vec::from_iter(lease.map(Term::Lease));
        terms.extend(must_be_free.then_some(Term::Absent));
        terms.extend(owner.map(Term::Owner).into_iter().chain(new.condition));
        let then = match terms.is_empty() {
            true => Then::Registered,
            false => Then::RegisteredOnTerms {
                name: name.clone(),
                if_taken,
                lease,
            },
        };
        let action = Action::Register { uri, tags };
        Ok(Plan::Write(
            conditions::command(Edit {
                name,
                action,
                terms,
            }),
            then,
        ))
    }

    /// Checks the size of an entry, and drops tags that the storage cannot keep, as Pyro does. Each record in the index by
    /// tag repeats the name, so a long name with many tags costs far more than its message. That product is limited too.
    fn check_entry(&self, name: &str, uri_len: usize, tags: &mut Tags) -> Result<(), ServiceError> {
        self.check_item_count("metadata tags", tags.len())?;
        if !self.config.has_metadata && !tags.is_empty() {
            static SAID: Once = Once::new();
            SAID.call_once(|| {
                tracing::warn!("the storage (-s dbm:FILE) cannot store tags; discarding them");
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

    pub(super) async fn carry_out(
        &self,
        caller: &Caller,
        plan: Plan,
        audited: &mut Audited,
    ) -> Result<Changed, ServiceError> {
        match plan {
            Plan::Known(changed) => Ok(changed),
            Plan::Write(command, then) => {
                let reply = self.write(command, self.deadline(), audited).await?;
                self.finish(caller, then, reply)
            }
            // These futures are large, and most changes do not need them.
            Plan::RemovePrefixes(prefixes) => {
                Box::pin(self.remove_prefixes(caller, prefixes, audited)).await
            }
            Plan::RemoveMatching(pattern) => {
                Box::pin(self.remove_matching(caller, pattern, audited)).await
            }
            Plan::RevokeLease { id, force } => Box::pin(self.revoke(caller, &id, force, audited))
                .await
                .map(Changed::Removed),
        }
    }

    /// Turns the reply to a command into the result of its change.
    pub(in crate::service) fn finish(
        &self,
        caller: &Caller,
        then: Then,
        reply: Reply,
    ) -> Result<Changed, ServiceError> {
        match (reply, then) {
            (Reply::Removed(count), _) => Ok(Changed::Removed(count)),
            (Reply::Done, Then::Removed | Then::RemovedOnTerms(_) | Then::Revoked(_))
            | (Reply::Refused(Refusal::NotOwner), Then::Removed) => Ok(Changed::Removed(0)),
            (Reply::Done, Then::Granted(id)) => Ok(Changed::Granted(id)),
            (Reply::Done, _) => Ok(Changed::Done),
            // A client that may not read is not told that the name exists.
            (Reply::Refused(Refusal::NotOwner), Then::RemovedOnTerms(_))
                if !self.may_read(caller) =>
            {
                Ok(Changed::Removed(0))
            }
            (Reply::Refused(refusal), then) => Err(self.refused(caller, then, refusal)),
        }
    }

    /// Returns the error for a command that the registry has refused.
    fn refused(&self, caller: &Caller, then: Then, refusal: Refusal) -> ServiceError {
        use Then::{MetadataSet, RegisteredOnTerms, RemovedOnTerms};
        match (then, refusal) {
            (RegisteredOnTerms { name, .. } | RemovedOnTerms(name), Refusal::NotOwner) => {
                self.refuse_foreign(caller, &name)
            }
            (MetadataSet(name), Refusal::NotOwner) if self.may_read(caller) => {
                self.refuse_foreign(caller, &name)
            }
            (MetadataSet(name), _) => ServiceError::UnknownName(name),
            (
                RegisteredOnTerms {
                    name,
                    if_taken: IfTaken::Refuse,
                    ..
                },
                Refusal::NameTaken { .. },
            ) => ServiceError::NameTaken(name),
            (
                RegisteredOnTerms { name, .. } | RemovedOnTerms(name),
                Refusal::NameTaken { .. } | Refusal::Unmet,
            ) => ServiceError::Unmet(name),
            (
                RegisteredOnTerms {
                    lease: Some(id), ..
                }
                | Then::Granted(id)
                | Then::Revoked(id),
                refusal,
            ) => leases::refused(refusal, id),
            (_, Refusal::Pattern(text)) => ServiceError::PatternRefused(text),
            (_, other) => ServiceError::Refused(format!("{other:?}")),
        }
    }

    /// Returns the time until which a change that begins now may wait for the cluster.
    pub(in crate::service) fn deadline(&self) -> Instant {
        Instant::now() + self.config.clients.call_timeout
    }
}
