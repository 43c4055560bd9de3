//! The object `Pyro.NameServer`: arguments → [`Query`] or [`Command`], [`Answer`] or [`Reply`] → result or
//! exception.
//!
//! The registry defines the rules of the name space. This module adds the behaviour of Pyro's methods: the
//! arguments that they take, the order of their checks, and the results for each family. It also adds the entry
//! `Pyro.NameServer`, which every node answers for itself and which no command changes.

use std::sync::Once;
use std::time::Instant;

use hearth_raft::WriteError;
use hearth_storage::{
    Answer, Command, Entry, Filter, IfTaken, Name, Query, Refusal, Reply, Revision, Tags,
};
use hearth_wire::access::Ask;
use hearth_wire::{DecodeError, Exception, Family, NamingErrorKind, PyroClass, Uri, Value};

use super::Front;
use super::arguments::Arguments;
use super::audited::Audited;
use super::caller::Caller;
use super::listing::{
    INLINE_LEN_MAX, Listing, Selection, entry_len, looked_up, removal_refusal, store_failure,
    unexpected, unknown_name,
};
use super::object::{Method, NAME_SERVER};
use super::permission::Reach;
use super::python;
use super::reply::Outcome;

/// Maximum number of entries in the registry with which a list is made on a reactor thread. A larger list, or
/// one with a pattern, would delay the other clients of that thread.
const INLINE_ENTRY_COUNT_MAX: u64 = 100;

/// Limit on the bytes that a registration takes in the index by tag, as a multiple of `registration_len_max`.
const INDEX_GROWTH_MAX: usize = 16;

/// The name server as clients of one family see it.
pub(super) struct NameServer<'a> {
    pub family: Family,
    pub front: &'a Front,
    pub caller: &'a Caller,
}

/// A call of a method that changes the registry, after its arguments were checked.
#[derive(Debug)]
pub(super) enum Plan {
    /// Nothing is to be changed; the result is known.
    Value(Value),
    /// A command, and the meaning of its reply.
    Change(Command, Then),
    /// The call fails either way; the exception depends on whether the name is registered.
    Fail {
        name: Name,
        if_registered: Exception,
        otherwise: Exception,
    },
    /// A removal that takes more than one command.
    Remove {
        name: Value,
        prefix: Value,
        regex: Value,
    },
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

impl Then {
    /// Returns false if the registry never refuses the command. (A removal with this meaning is one of a single name.)
    pub(super) fn may_be_refused(&self) -> bool {
        match self {
            Self::Registered | Self::Removed => false,
            Self::RegisteredUnlessTaken(_) | Self::MetadataSet(_) | Self::RemovedOwn(_) => true,
        }
    }
}

impl NameServer<'_> {
    /// Runs a method with arguments that were bound to its signature.
    ///
    /// # Errors
    /// The exception that Pyro's name server raises.
    pub(super) async fn call(
        &self,
        method: Method,
        arguments: &mut Arguments,
    ) -> Result<Outcome, Exception> {
        match method {
            Method::Lookup => self.lookup(arguments).await,
            Method::Count => self.count().await.map(Outcome::Now),
            Method::List if self.family == Family::Pyro4 => self.list_pyro4(arguments).await,
            Method::List => self.list_pyro5(arguments).await,
            Method::Yplookup => self.yplookup(arguments).await,
            // The future of a write is large, and a connection that only does lookups never needs it.
            Method::Register | Method::SetMetadata | Method::Remove => {
                let audited = self.audited(method, arguments);
                let result = Box::pin(self.change(method, arguments)).await;
                audited.end(&result);
                result.map(Outcome::Now)
            }
            _ => Ok(Outcome::Now(Value::None)),
        }
    }

    async fn change(&self, method: Method, arguments: &mut Arguments) -> Result<Value, Exception> {
        let plan = self.plan(method, arguments)?;
        self.carry_out(plan).await
    }

    /// Records a call of a method that changes the registry for the audit log. Call it before [`Self::plan`], which takes
    /// the arguments.
    pub(super) fn audited(&self, method: Method, arguments: &Arguments) -> Audited {
        Audited::names(self.front, self.caller, self.family, method, arguments)
    }

    /// Checks the arguments of a method that changes the registry.
    ///
    /// # Errors
    /// The exception that the original raises.
    pub(super) fn plan(
        &self,
        method: Method,
        arguments: &mut Arguments,
    ) -> Result<Plan, Exception> {
        match method {
            Method::Register => self.plan_register(arguments),
            Method::SetMetadata => self.plan_set_metadata(arguments),
            Method::Remove => self.plan_remove(arguments),
            _ => Ok(Plan::Value(Value::None)),
        }
    }

    /// Carries out a plan and returns the method's result.
    ///
    /// # Errors
    /// The exception that the original raises.
    pub(super) async fn carry_out(&self, plan: Plan) -> Result<Value, Exception> {
        match plan {
            Plan::Value(value) => Ok(value),
            Plan::Change(command, then) => self.finish(then, self.write(command).await?),
            Plan::Fail {
                name,
                if_registered,
                otherwise,
            } => Err(if self.exists(&name).await? {
                if_registered
            } else {
                otherwise
            }),
            Plan::Remove {
                name,
                prefix,
                regex,
            } => self.remove(name, prefix, regex).await,
        }
    }

    /// Turns the reply to a command into the method's result.
    ///
    /// # Errors
    /// The exception that the original raises.
    pub(super) fn finish(&self, then: Then, reply: Reply) -> Result<Value, Exception> {
        let may_read = || self.front.reach(self.caller, Ask::Read) == Reach::All;
        match (then, reply) {
            (Then::RegisteredUnlessTaken(name), Reply::Refused(Refusal::NotOwner)) => {
                Err(self.front.refuse_foreign(self.caller, &name))
            }
            (
                Then::MetadataSet(name) | Then::RemovedOwn(name),
                Reply::Refused(Refusal::NotOwner),
            ) if may_read() => Err(self.front.refuse_foreign(self.caller, &name)),
            (Then::Removed | Then::RemovedOwn(_), Reply::Removed(count)) => Ok(int(count)),
            // A client that may not read is not told that the name exists.
            (Then::RemovedOwn(_), _) => Ok(int(0)),
            (Then::Removed, Reply::Refused(refusal)) => Err(removal_refusal(&refusal)),
            (Then::Removed, Reply::Done) => Ok(int(0)),
            (Then::RegisteredUnlessTaken(name), Reply::Refused(_)) => {
                Err(already_registered(&name))
            }
            (Then::MetadataSet(name), Reply::Refused(_)) => Err(unknown_name(&name)),
            _ => Ok(Value::None),
        }
    }

    /// Carries out commands, one after the other. Returns the replies of those that were applied, and the exception
    /// of the next one.
    pub(super) async fn write_all(
        &self,
        commands: Vec<Command>,
    ) -> (Vec<Reply>, Option<Exception>) {
        let deadline = Instant::now() + self.front.config.clients.call_timeout;
        let (replies, error) = self.front.replica.write_all(commands, deadline).await;
        (replies, error.map(|error| write_failure(&error)))
    }

    async fn lookup(&self, arguments: &mut Arguments) -> Result<Outcome, Exception> {
        let name = arguments.required(0);
        let with_tags = arguments.flag(1, false);
        let name = match name {
            Value::Str(name) => name,
            // No registry holds such a name.
            Value::SurrogateStr(points) => return Err(unknown_surrogate_name(&points)),
            other => {
                python::check_hashable(&other)?;
                return Err(Exception::type_error(format!(
                    "can only concatenate str (not \"{}\") to str",
                    other.type_name()
                )));
            }
        };
        let entry = if name == NAME_SERVER {
            if !with_tags {
                let uri = self.front.config.ns_uri.clone();
                return Ok(Outcome::Now(Value::Uri(Box::new(uri))));
            }
            self.own_entry().1
        } else {
            let query = Query::Lookup(name);
            let answer = self.ask(&query).await?;
            let Query::Lookup(name) = query else {
                return Err(unexpected(&answer));
            };
            match answer {
                // The entry is dropped and read again when it is written, so that clients that wait for large
                // answers hold no memory meanwhile.
                Answer::Entry(Some(entry)) if entry_len(&entry) > INLINE_LEN_MAX => {
                    let ns_port = self.front.config.clients.ns_port;
                    let one = Selection::One { name, ns_port };
                    return Ok(Outcome::Later(self.later(one, with_tags)));
                }
                Answer::Entry(Some(entry)) => entry,
                _ => return Err(unknown_name(&name)),
            }
        };
        looked_up(
            entry,
            with_tags,
            self.family,
            self.front.config.clients.ns_port,
        )
        .map(Outcome::Now)
    }

    async fn exists(&self, name: &str) -> Result<bool, Exception> {
        if name == NAME_SERVER {
            return Ok(true);
        }
        let answer = self.ask(&Query::Lookup(name.to_owned())).await?;
        Ok(matches!(answer, Answer::Entry(Some(_))))
    }

    async fn count(&self) -> Result<Value, Exception> {
        match self.ask(&Query::Count).await? {
            // The name server counts itself.
            Answer::Count(count) => Ok(int(count.saturating_add(1))),
            other => Err(unexpected(&other)),
        }
    }

    fn plan_register(&self, arguments: &mut Arguments) -> Result<Plan, Exception> {
        let name = arguments.required(0);
        let uri = self.uri_text(arguments.required(1))?;
        let if_taken = if arguments.flag(2, false) {
            IfTaken::Refuse
        } else {
            IfTaken::Replace
        };
        let name = self.changed_name(name)?;
        let tags = self.tags(arguments.or_none(3))?;
        // Pyro notices a tag that it cannot store only when it stores it, which is after the check that the
        // name is free. A client that may change only its own names would so learn about those of others.
        let (name, owner, tags) = match (name, tags) {
            (Ok((name, owner)), Ok(tags)) => (name, owner, tags),
            (Ok((name, None)), Err(bad_tag)) if if_taken == IfTaken::Refuse => {
                return Ok(Plan::Fail {
                    if_registered: already_registered(&name),
                    otherwise: bad_tag,
                    name,
                });
            }
            (Ok(_), Err(bad_tag)) => return Err(bad_tag),
            (Err(bad_name), _) => return Err(bad_name),
        };
        if name == NAME_SERVER {
            return match if_taken {
                IfTaken::Refuse => Err(already_registered(&name)),
                IfTaken::Replace => Ok(Plan::Value(Value::None)),
            };
        }
        self.check_registration_len(&name, uri.len(), &tags)?;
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
        Ok(Plan::Change(command, then))
    }

    /// Refuses a registration that is too large with the error for a message that is too large. Each record in
    /// the index by tag repeats the name, so a long name with many tags costs far more than its message. That
    /// product is limited as well.
    ///
    /// # Errors
    /// `MessageTooLargeError` with the length and the limit in bytes.
    fn check_registration_len(
        &self,
        name: &str,
        uri_len: usize,
        tags: &Tags,
    ) -> Result<(), Exception> {
        let max = self.front.config.clients.registration_len_max;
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
        let family = self.family;
        let len = len as u64;
        Err(Exception::pyro(
            PyroClass::MessageTooLargeError,
            format!(
                "{}: {what}; {} of the server sets the limit",
                DecodeError::TooLarge { family, len, max },
                self.front.config.registration_limit_option
            ),
        ))
    }

    /// Returns the text that is stored for a `uri` argument.
    fn uri_text(&self, uri: Value) -> Result<String, Exception> {
        match uri {
            Value::Uri(uri) => Ok(uri.to_string()),
            Value::Str(text) => match Uri::parse(&text, self.front.config.clients.ns_port) {
                Ok(_) => Ok(text),
                Err(error) => Err(Exception::pyro(PyroClass::PyroError, error.to_string())),
            },
            Value::SurrogateStr(points) => Err(python::surrogates_not_allowed(points)),
            _ => Err(Exception::type_error(
                "only URIs or strings can be registered",
            )),
        }
    }

    /// Returns the tags of a `metadata` argument. The inner error is one that Pyro notices later, when it
    /// stores the tags.
    fn tags(&self, metadata: Value) -> Result<Result<Tags, Exception>, Exception> {
        match metadata {
            Value::None => return Ok(Ok(Tags::new())),
            Value::Str(_) | Value::SurrogateStr(_) => return Err(text_for_tags("metadata")),
            _ => {}
        }
        let is_truthy = metadata.is_truthy();
        let items = match (python::iterate(metadata), self.family) {
            (Ok(items), _) => items,
            (Err(value), _) if is_truthy => return Err(python::not_iterable(&value)),
            // Pyro4 treats 0 and False as no tags. Pyro5 fails when it stores them.
            (Err(_), Family::Pyro4) => return Ok(Ok(Tags::new())),
            (Err(value), Family::Pyro5) => return Ok(Err(python::not_iterable(&value))),
        };
        self.check_item_count("metadata tags", items.len())?;
        if self.front.config.has_metadata {
            return Ok(items.into_iter().map(tag_text).collect());
        }
        if !items.is_empty() {
            static SAID: Once = Once::new();
            SAID.call_once(|| {
                tracing::warn!(
                    "the storage (-s dbm:FILE) has no metadata; that of registrations is discarded"
                );
            });
        }
        let checked = items.iter().try_for_each(python::check_hashable);
        Ok(checked.map(|()| Tags::new()))
    }

    fn plan_set_metadata(&self, arguments: &mut Arguments) -> Result<Plan, Exception> {
        let name = self.changed_name(arguments.required(0))?;
        let tags = self.tags(arguments.required(1))?;
        let (name, owner, tags) = match (name, tags) {
            (Ok((name, owner)), Ok(tags)) => (name, owner, tags),
            (Ok((name, None)), Err(bad_tag)) => {
                return Ok(Plan::Fail {
                    if_registered: bad_tag,
                    otherwise: unknown_name(&name),
                    name,
                });
            }
            (Ok(_), Err(bad_tag)) => return Err(bad_tag),
            (Err(bad_name), _) => return Err(bad_name),
        };
        if name == NAME_SERVER {
            return Ok(Plan::Value(Value::None));
        }
        self.check_registration_len(&name, 0, &tags)?;
        let then = Then::MetadataSet(name.clone());
        let command = match owner {
            None => Command::SetMetadata { name, tags },
            Some(owner) => Command::SetOwnMetadata { name, tags, owner },
        };
        Ok(Plan::Change(command, then))
    }

    fn plan_remove(&self, arguments: &mut Arguments) -> Result<Plan, Exception> {
        let name = arguments.or_none(0);
        let prefix = arguments.or_none(1);
        let regex = arguments.or_none(2);
        Ok(match name {
            Value::Str(name)
                if !name.is_empty()
                    && name != NAME_SERVER
                    && !prefix.is_truthy()
                    && !regex.is_truthy() =>
            {
                let (command, then) = self.removal_of(name)?;
                Plan::Change(command, then)
            }
            name => Plan::Remove {
                name,
                prefix,
                regex,
            },
        })
    }

    async fn list_pyro4(&self, arguments: &mut Arguments) -> Result<Outcome, Exception> {
        let filters = [0, 1, 2, 3].map(|index| arguments.or_none(index));
        let with_tags = arguments.flag(4, false);
        // Pyro4 counts every filter that is not None, empty filters included.
        if filters.iter().filter(|f| **f != Value::None).count() > 1 {
            return Err(Exception::value_error(
                "you can only filter on one thing at a time",
            ));
        }
        let [prefix, regex, metadata_all, metadata_any] = filters;
        let selection = if metadata_all.is_truthy() {
            Selection::Filter(self.all_tags(metadata_all)?)
        } else if metadata_any.is_truthy() {
            Selection::Filter(self.any_tags(metadata_any)?)
        } else {
            self.by_name(prefix, regex)?
        };
        self.listing(selection, with_tags).await
    }

    async fn list_pyro5(&self, arguments: &mut Arguments) -> Result<Outcome, Exception> {
        let prefix = arguments.or_none(0);
        let regex = arguments.or_none(1);
        let with_tags = arguments.flag(2, false);
        if prefix.is_truthy() && regex.is_truthy() {
            return Err(Exception::value_error(
                "you can only filter on one thing at a time",
            ));
        }
        self.listing(self.by_name(prefix, regex)?, with_tags).await
    }

    async fn yplookup(&self, arguments: &mut Arguments) -> Result<Outcome, Exception> {
        let meta_all = arguments.or_none(0);
        let meta_any = arguments.or_none(1);
        let with_tags = arguments.flag(2, true);
        let filter = match (meta_all.is_truthy(), meta_any.is_truthy()) {
            (true, true) => {
                return Err(Exception::value_error(
                    "you can't use meta_all or meta_any at the same time",
                ));
            }
            (true, false) => self.all_tags(meta_all)?,
            (false, true) => self.any_tags(meta_any)?,
            (false, false) => return Ok(Outcome::Now(Value::Dict(Vec::new()))),
        };
        self.listing(Selection::Filter(filter), with_tags).await
    }

    /// Returns a selection by prefix or pattern. Without a filter, or with an empty one, it selects all
    /// entries.
    fn by_name(&self, prefix: Value, regex: Value) -> Result<Selection, Exception> {
        Ok(if prefix.is_truthy() {
            Selection::Filter(Filter::Prefix(self.prefixes(prefix)?))
        } else if regex.is_truthy() {
            Selection::Regex(pattern_text(regex)?)
        } else {
            Selection::Filter(Filter::All)
        })
    }

    /// Returns the prefixes of an argument that `str.startswith` accepts. Prefixes that no name can have are
    /// omitted.
    pub(super) fn prefixes(&self, prefix: Value) -> Result<Vec<String>, Exception> {
        match prefix {
            Value::Str(prefix) => Ok(vec![prefix]),
            Value::SurrogateStr(_) => Ok(Vec::new()),
            Value::Tuple(items) => {
                self.check_item_count("prefixes", items.len())?;
                let mut prefixes = Vec::with_capacity(items.len());
                for item in items {
                    match item {
                        Value::Str(prefix) => prefixes.push(prefix),
                        Value::SurrogateStr(_) => {}
                        other => {
                            return Err(Exception::type_error(format!(
                                "tuple for startswith must only contain str, not {}",
                                other.type_name()
                            )));
                        }
                    }
                }
                Ok(prefixes)
            }
            // A msgpack extension that Pyro4 does not decode arrives as a named tuple.
            Value::Object(object) if object.type_name == "ExtType" => self.prefixes(object.state),
            other => Err(Exception::type_error(format!(
                "startswith first arg must be str or a tuple of str, not {}",
                other.type_name()
            ))),
        }
    }

    fn all_tags(&self, tags: Value) -> Result<Filter, Exception> {
        let (tags, has_foreign) = self.filter_tags("metadata_all", tags)?;
        Ok(if has_foreign {
            Filter::TagsAny(Vec::new())
        } else {
            Filter::TagsAll(tags)
        })
    }

    fn any_tags(&self, tags: Value) -> Result<Filter, Exception> {
        let (tags, _) = self.filter_tags("metadata_any", tags)?;
        Ok(Filter::TagsAny(tags))
    }

    /// Returns the text tags of a filter, and true if it also has other tags, which no entry has.
    fn filter_tags(&self, parameter: &str, tags: Value) -> Result<(Vec<String>, bool), Exception> {
        if matches!(tags, Value::Str(_) | Value::SurrogateStr(_)) {
            return Err(text_for_tags(parameter));
        }
        let items = python::iterate(tags).map_err(|value| python::not_iterable(&value))?;
        self.check_item_count("metadata tags", items.len())?;
        let mut texts = Vec::with_capacity(items.len());
        let mut has_foreign = false;
        for item in items {
            python::check_hashable(&item)?;
            match item {
                Value::Str(tag) => texts.push(tag),
                _ => has_foreign = true,
            }
        }
        if !self.front.config.has_metadata {
            return Err(Exception::naming("DbmStorage doesn't support metadata"));
        }
        Ok((texts, has_foreign))
    }

    fn check_item_count(&self, what: &str, count: usize) -> Result<(), Exception> {
        let max = self.front.config.call_item_count_max;
        if count > max {
            return Err(Exception::value_error(format!(
                "too many {what} in one call ({count}, max={max})"
            )));
        }
        Ok(())
    }

    async fn listing(&self, selection: Selection, with_tags: bool) -> Result<Outcome, Exception> {
        self.front.reads.admit(&self.front.replica).await?;
        let listing = self.later(selection, with_tags);
        let is_cheap = match listing.selection {
            Selection::Regex(_) | Selection::One { .. } => false,
            Selection::Filter(_) => match self.front.replica.answer(&Query::Count) {
                Ok(Answer::Count(count)) => count <= INLINE_ENTRY_COUNT_MAX,
                _ => false,
            },
        };
        if is_cheap && let Some(list) = listing.make_if_cheap()? {
            return Ok(Outcome::Now(list));
        }
        Ok(Outcome::Later(listing))
    }

    fn later(&self, selection: Selection, with_tags: bool) -> Listing {
        Listing {
            replica: self.front.replica.clone(),
            selection,
            with_tags,
            own: self.own_entry(),
            family: self.family,
            len_max: self.front.config.list_len_max,
        }
    }

    /// Returns this node's entry for itself, as clients of this family expect it.
    fn own_entry(&self) -> (Name, Entry) {
        let class = match self.family {
            Family::Pyro4 => "class:Pyro4.naming.NameServer",
            Family::Pyro5 => "class:Pyro5.nameserver.NameServer",
        };
        let entry = Entry {
            uri: self.front.config.ns_uri.to_string(),
            tags: Tags::from_iter(self.front.config.has_metadata.then(|| class.to_owned())),
            revision: Revision::default(),
            created: Revision::default(),
            owner: None,
        };
        (NAME_SERVER.to_owned(), entry)
    }

    async fn ask(&self, query: &Query) -> Result<Answer, Exception> {
        self.front.reads.admit(&self.front.replica).await?;
        self.front.replica.answer(query).map_err(store_failure)
    }

    pub(super) async fn write(&self, command: Command) -> Result<Reply, Exception> {
        let deadline = Instant::now() + self.front.config.clients.call_timeout;
        self.write_until(command, deadline).await
    }

    pub(super) fn admit(&self, ask: Ask<'_>) -> Result<Option<String>, Exception> {
        self.front.admit(self.caller, ask)
    }

    /// Returns the `name` argument of a method that changes this name, as [`name_text`] does. The right to change it is
    /// checked first, so that no later error tells a caller without it whether the name is registered. Also returns the
    /// owner that [`Front::admit`] returns.
    fn changed_name(
        &self,
        name: Value,
    ) -> Result<Result<(Name, Option<String>), Exception>, Exception> {
        Ok(match name_text(name)? {
            Ok(name) => {
                let owner = self.admit(Ask::Write(&name))?;
                Ok((name, owner))
            }
            Err(bad_name) => Err(bad_name),
        })
    }

    pub(super) async fn write_until(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, Exception> {
        self.front
            .replica
            .write(command, deadline)
            .await
            .map_err(|error| write_failure(&error))
    }
}

/// The exception for a write that has no reply. Programs rely on the start of its text: after `no quorum: ` and
/// `nothing was changed: ` they may retry on any node, after `outcome unknown: ` they must check first.
fn write_failure(error: &WriteError) -> Exception {
    match error {
        WriteError::NotProposed(reason) | WriteError::DiskFull(reason) => {
            Exception::naming_of(NamingErrorKind::NothingChanged, reason)
        }
        WriteError::NoQuorum(reason) => Exception::naming_of(NamingErrorKind::NoQuorum, reason),
        WriteError::Unknown(reason) => {
            Exception::naming_of(NamingErrorKind::OutcomeUnknown, reason)
        }
        // An unknown outcome promises least.
        other => Exception::naming_of(NamingErrorKind::OutcomeUnknown, other),
    }
}

/// Returns the text of one element of a `metadata` argument.
fn tag_text(tag: Value) -> Result<String, Exception> {
    match tag {
        Value::Str(tag) => Ok(tag),
        Value::SurrogateStr(points) => Err(python::surrogates_not_allowed(points)),
        other => {
            python::check_hashable(&other)?;
            Err(Exception::type_error(format!(
                "metadata tags must be str, not {}",
                other.type_name()
            )))
        }
    }
}

/// Returns the text of a `name` argument of a method that changes something. The inner error is one that Pyro
/// notices later, when it stores the name.
fn name_text(name: Value) -> Result<Result<Name, Exception>, Exception> {
    match name {
        Value::Str(name) => Ok(Ok(name)),
        Value::SurrogateStr(points) => Ok(Err(python::surrogates_not_allowed(points))),
        _ => Err(Exception::type_error("name must be a str")),
    }
}

/// Returns the text of an argument that `re.compile` accepts.
pub(super) fn pattern_text(regex: Value) -> Result<String, Exception> {
    match regex {
        Value::Str(pattern) => Ok(pattern),
        Value::SurrogateStr(points) => Err(python::surrogates_not_allowed(points)),
        Value::Bytes(_) => Err(Exception::type_error(
            "cannot use a bytes pattern on a string-like object",
        )),
        other => {
            python::check_hashable(&other)?;
            Err(Exception::type_error(
                "first argument must be string or compiled pattern",
            ))
        }
    }
}

pub(super) fn int(count: u64) -> Value {
    Value::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

fn text_for_tags(parameter: &str) -> Exception {
    Exception::type_error(format!(
        "{parameter} should not be a str, but another iterable (set, list, etc)"
    ))
}

fn unknown_surrogate_name(points: &[u32]) -> Exception {
    let text = NamingErrorKind::UnknownName.prefix().chars().map(u32::from);
    let mut exception = Exception::naming("");
    exception.args = vec![Value::SurrogateStr(
        text.chain(points.iter().copied()).collect(),
    )];
    exception
}

fn already_registered(name: &str) -> Exception {
    Exception::naming_of(NamingErrorKind::NameTaken, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_says_whether_it_may_be_tried_again() {
        for (error, expected) in [
            (
                WriteError::NotProposed("x".into()),
                "nothing was changed: x",
            ),
            (WriteError::DiskFull("x".into()), "nothing was changed: x"),
            (WriteError::NoQuorum("x".into()), "no quorum: x"),
            (WriteError::Unknown("x".into()), "outcome unknown: x"),
        ] {
            let exception = write_failure(&error);
            assert_eq!(exception.class.name(), "NamingError");
            assert_eq!(exception.text(), expected);
        }
    }
}
