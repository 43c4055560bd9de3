//! The methods of `Pyro.NameServer` that change names: their arguments as a [`Change`].
//!
//! Pyro checks types in the middle of its work. So where an argument has the wrong type, [`Understood`] keeps what was
//! read until then, and the errors that would have come earlier are looked for first.

use hearth_storage::{IfTaken, Name, Tags};
use hearth_wire::{Exception, Family, Value};

use super::arguments::Arguments;
use super::nameserver::{NameServer, pattern_text, text_for_tags};
use super::object::Method;
use super::python;
use super::results;
use crate::service::{
    AuditRecord, Change, Changed, NAME_SERVER, NewUri, Registration, ServiceError,
};

/// A call of a method that changes the registry.
#[derive(Debug)]
pub(super) enum Request {
    Change(Change),
    /// The removal of a name, and what follows if there is no such name.
    Removal(Option<Name>, Result<Option<Change>, Exception>),
    Mistake(Box<(Understood, Exception)>),
}

/// The part of a call that comes before an argument of the wrong type.
#[derive(Debug, Default)]
pub(super) struct Understood {
    action: &'static str,
    uri: Option<NewUri>,
    name: Option<Name>,
    /// Pyro notices some mistakes only when it stores the tags. It fails before that if the name is registered (true), or
    /// is not (false).
    fails_if_registered: Option<bool>,
}

impl NameServer<'_> {
    /// Reads the arguments of `register`, `set_metadata` or `remove`.
    pub(super) fn request(&self, method: Method, arguments: &mut Arguments) -> Request {
        let mut seen = Understood::default();
        let change = match method {
            Method::Register => self.registration(arguments, &mut seen),
            Method::SetMetadata => {
                seen.action = "set_metadata";
                let (name, tags) = (arguments.required(0), arguments.required(1));
                let entry = self.name_and_tags(name, tags, Some(false), &mut seen);
                entry.map(|(name, tags)| Change::SetMetadata { name, tags })
            }
            _ => return self.removal(arguments),
        };
        change.map_or_else(
            |exception| Request::Mistake(Box::new((seen, exception))),
            Request::Change,
        )
    }

    /// Carries out a request, and returns the method's result.
    ///
    /// # Errors
    /// The exception that the original raises.
    pub(super) async fn carry_out(&self, request: Request) -> Result<Value, Exception> {
        let (service, caller) = (&self.front.service, self.caller);
        let change = match request {
            Request::Change(change) => change,
            Request::Removal(name, otherwise) => {
                if let Some(name) = name {
                    let removed = Box::pin(service.remove_first(caller, name)).await;
                    if removed != Ok(Changed::Removed(0)) {
                        return results::changed(removed, self.family);
                    }
                }
                let note = |exception: &Exception| {
                    service.note_failure(caller, AuditRecord::new("remove"), &exception.text());
                };
                let Some(change) = otherwise.inspect_err(note)? else {
                    return Ok(Value::Int(0));
                };
                change
            }
            Request::Mistake(mistake) => {
                let (seen, exception) = *mistake;
                let earlier = self.check(&seen).await.err();
                let exception = earlier.map_or(exception, Exception::from);
                service.note_failure(caller, seen.deed(), &exception.text());
                return Err(exception);
            }
        };
        results::changed(service.change(caller, change).await, self.family)
    }

    /// Makes the checks that come before a mistake. The right comes before anything that tells whether the name is
    /// registered.
    async fn check(&self, seen: &Understood) -> Result<(), ServiceError> {
        let (service, caller) = (&self.front.service, self.caller);
        seen.uri
            .clone()
            .map(|uri| service.check_uri(uri))
            .transpose()?;
        let Some(name) = &seen.name else {
            return Ok(());
        };
        let Some(fatal) = seen.fails_if_registered else {
            return service.check_change(caller, name).map(drop);
        };
        match (fatal, service.is_registered(caller, name).await?) {
            (true, Some(true)) => Err(ServiceError::NameTaken(name.clone())),
            (false, Some(false)) => Err(ServiceError::UnknownName(name.clone())),
            _ => Ok(()),
        }
    }

    fn registration(
        &self,
        arguments: &mut Arguments,
        seen: &mut Understood,
    ) -> Result<Change, Exception> {
        seen.action = "register";
        let uri = new_uri(arguments.required(1))?;
        let is_safe = arguments.flag(2, false);
        let (name, tags) = (arguments.required(0), arguments.or_none(3));
        let has_tags = tags != Value::None;
        let entry = self.name_and_tags(name, tags, is_safe.then_some(true), seen);
        let (name, tags) = entry.inspect_err(|_| seen.uri = Some(uri.clone()))?;
        let if_taken = if is_safe {
            IfTaken::Refuse
        } else {
            IfTaken::Replace
        };
        Ok(Change::Register(Registration {
            if_taken,
            ..Registration::new(name, uri, has_tags.then_some(tags))
        }))
    }

    fn name_and_tags(
        &self,
        name: Value,
        metadata: Value,
        fails_if_registered: Option<bool>,
        seen: &mut Understood,
    ) -> Result<(Name, Tags), Exception> {
        let name = match name {
            Value::Str(name) => name,
            Value::SurrogateStr(points) => {
                let early = self.tags(metadata).err();
                return Err(early.unwrap_or_else(|| python::surrogates_not_allowed(points)));
            }
            _ => return Err(Exception::type_error("name must be a str")),
        };
        let exception = match self.tags(metadata) {
            Ok(Ok(tags)) => return Ok((name, tags)),
            Ok(Err(late)) => {
                seen.fails_if_registered = fails_if_registered;
                late
            }
            Err(early) => early,
        };
        seen.name = Some(name);
        Err(exception)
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
        let mut items = match (python::iterate(metadata), self.family) {
            (Ok(items), _) => items,
            (Err(value), _) if is_truthy => return Err(python::not_iterable(&value)),
            // Pyro4 treats 0 and False as no tags. Pyro5 fails when it stores them.
            (Err(_), Family::Pyro4) => return Ok(Ok(Tags::new())),
            (Err(value), Family::Pyro5) => return Ok(Err(python::not_iterable(&value))),
        };
        let service = &self.front.service;
        service.check_item_count("metadata tags", items.len())?;
        if !self.front.config.has_metadata {
            // Tags that are not stored may have any type that a set can hold.
            items.retain(|item| item.as_str().is_some() || python::check_hashable(item).is_err());
        }
        Ok(items.into_iter().map(tag_text).collect())
    }

    /// Reads a removal of a name, or else of all names with a prefix, or else of those that a pattern matches.
    fn removal(&self, arguments: &mut Arguments) -> Request {
        let [name, prefix, regex] = [0, 1, 2].map(|index| arguments.or_none(index));
        if let Some(exception) = python::check_hashable(&name)
            .err()
            .filter(|_| name.is_truthy())
        {
            return Request::Removal(None, Err(exception));
        }
        // Pyro4 goes on to the other arguments if the name did not exist. Pyro5 does so only for the name server's own.
        let is_last =
            self.family == Family::Pyro5 && name.is_truthy() && name.as_str() != Some(NAME_SERVER);
        let otherwise = if is_last {
            Ok(None)
        } else if prefix.is_truthy() {
            self.prefixes(prefix).map(Change::RemovePrefixes).map(Some)
        } else if regex.is_truthy() {
            pattern_text(regex).map(Change::RemoveMatching).map(Some)
        } else {
            Ok(None)
        };
        match (name, otherwise) {
            (Value::Str(name), Ok(None)) if !name.is_empty() => {
                Request::Change(Change::Remove(name, Vec::new()))
            }
            (Value::Str(name), otherwise) if !name.is_empty() => {
                Request::Removal(Some(name), otherwise)
            }
            (_, Ok(Some(change))) => Request::Change(change),
            (_, otherwise) => Request::Removal(None, otherwise),
        }
    }
}

impl Request {
    /// Returns the request as the audit log shows it.
    pub(super) fn deed(&self) -> AuditRecord {
        match self {
            Self::Change(change) => change.deed(),
            Self::Removal(Some(name), _) => AuditRecord::new("remove").name(name),
            Self::Removal(None, _) => AuditRecord::new("remove"),
            Self::Mistake(mistake) => mistake.0.deed(),
        }
    }
}

impl Understood {
    fn deed(&self) -> AuditRecord {
        let mut deed = AuditRecord::new(self.action);
        if let Some(name) = &self.name {
            deed = deed.name(name);
        }
        if let Some(uri) = &self.uri {
            deed = deed.uri(&uri.text());
        }
        deed
    }
}

/// Returns the `uri` argument of a registration.
pub(super) fn new_uri(uri: Value) -> Result<NewUri, Exception> {
    match uri {
        Value::Uri(uri) => Ok(NewUri::Parsed(uri)),
        Value::Str(text) => Ok(NewUri::Unchecked(text)),
        Value::SurrogateStr(points) => Err(python::surrogates_not_allowed(points)),
        _ => Err(Exception::type_error(
            "only URIs or strings can be registered",
        )),
    }
}

/// Returns the text of one element of a `metadata` argument.
pub(super) fn tag_text(tag: Value) -> Result<String, Exception> {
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
