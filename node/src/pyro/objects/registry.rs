//! The object `Hearth.Registry`: what the registry can do beyond Pyro's name server, such as pages of names, leases and
//! conditional changes. The methods that wait are not in this file.
//!
//! Like `Hearth.Cluster` it exists beside the two objects of Pyro, appears in none of their lists, and returns plain
//! dicts, lists, texts and numbers. `get` and `find` keep the promise of `--reads`, as `list` does. `events` tells what this
//! node has applied so far; a node that lags behind tells the rest later. The name server's own entry is in none of them.

use std::sync::Arc;

use hearth_storage::{Tags, Term};
use hearth_wire::{Exception, Value};

use super::arguments::Arguments;
use super::changes::{new_uri, tag_text};
use super::nameserver::text_for_tags;
use super::object::Method;
use super::python::{self, int_or_none, text, text_or_none, wrong_type};
use super::results::{int, plain};
use crate::service::{
    AuditRecord, Caller, Change, Changed, PageRequest, Registration, Removals, Service,
};

/// Runs a method with arguments that were bound to its signature.
///
/// # Errors
/// `NamingError` as the service refuses; `TypeError` and `ValueError` for bad arguments.
pub(super) async fn call(
    service: &Arc<Service>,
    caller: &mut Caller,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    if method == Method::RegistryKeepAddresses {
        caller.keep_addresses();
        return Ok(Value::None);
    }
    let caller = &*caller;
    if method == Method::RegistryRenewLease {
        let id = text("renew_lease() argument id", arguments.required(0))?;
        let left = service.renew_lease(caller, &id).await?;
        return Ok(Value::Float(left.as_secs_f64()));
    }
    let Some(deed) = deed(method, arguments) else {
        return Box::pin(read(service, caller, method, arguments)).await;
    };
    // The service writes all other results to the audit log.
    let note = |exception: &Exception| service.note_failure(caller, deed, &exception.text());
    Ok(match method {
        Method::RegistryGrantLease => {
            let (seconds, wanted) = grant(arguments).inspect_err(note)?;
            let lease = match wanted {
                Wanted::Any => Some(Box::pin(service.grant_lease(caller, seconds)).await?),
                Wanted::IfFree(name) => {
                    Box::pin(service.grant_lease_for(caller, seconds, name)).await?
                }
                Wanted::Lock { name, id } => {
                    let id = Box::pin(service.grant_lock(caller, seconds, name, &id)).await?;
                    return Ok(id.map_or(Value::None, |id| id.to_string().into()));
                }
            };
            lease.map_or(Value::None, |lease| lease.id.into())
        }
        Method::RegistryRevokeLease => {
            let (id, force) = revocation(arguments).inspect_err(note)?;
            int(Box::pin(service.revoke_lease(caller, &id, force)).await?)
        }
        Method::RegistryUndo | Method::RegistryUndoSince => {
            let removals = removals(method, arguments).inspect_err(note)?;
            let is_dry_run = arguments.or_none(1).is_truthy();
            let undone = Box::pin(service.undo(caller, &removals, is_dry_run)).await?;
            let encode = move |_: &_| plain(&undone);
            service.long_work().run(caller.presence(), encode).await?
        }
        Method::RegistryRemove => {
            let removal = removal(service, arguments).inspect_err(note)?;
            match Box::pin(service.change(caller, removal)).await? {
                Changed::Removed(count) => int(count),
                _ => int(0),
            }
        }
        _ => {
            let new = registration(service, method, arguments).inspect_err(note)?;
            plain(&Box::pin(service.register(caller, new)).await?)?
        }
    })
}

/// Returns the change of a call that a batch can make together with others. Returns `None` for any other call, also for
/// one with wrong arguments.
pub(super) fn groupable(
    service: &Service,
    method: Method,
    arguments: &mut Arguments,
) -> Option<Change> {
    Some(match method {
        Method::RegistryRegister | Method::RegistryRegisterUnique => {
            Change::Register(registration(service, method, arguments).ok()?)
        }
        Method::RegistryRemove => removal(service, arguments).ok()?,
        Method::RegistryGrantLease => match grant(arguments).ok()? {
            (seconds, Wanted::Any) => Change::grant_lease(seconds),
            _ => return None,
        },
        Method::RegistryRevokeLease => {
            let (id, force) = revocation(arguments).ok()?;
            Change::RevokeLease { id, force }
        }
        _ => return None,
    })
}

/// Returns the change that a call asks for, as the audit log shows one that has failed early. `None` if it is no change.
pub(super) fn deed(method: Method, arguments: &Arguments) -> Option<AuditRecord> {
    let (deed, with_subject): (_, fn(AuditRecord, &str) -> AuditRecord) = match method {
        Method::RegistryRegister | Method::RegistryRegisterUnique => {
            (AuditRecord::new("register"), AuditRecord::name)
        }
        Method::RegistryRemove => (AuditRecord::new("remove"), AuditRecord::name),
        Method::RegistryRevokeLease => (AuditRecord::new("revoke_lease"), AuditRecord::lease),
        Method::RegistryUndo => (AuditRecord::new("undo"), AuditRecord::removal),
        Method::RegistryUndoSince => (AuditRecord::new("undo"), AuditRecord::since),
        Method::RegistryGrantLease => return Some(AuditRecord::new("grant_lease")),
        _ => return None,
    };
    let subject = arguments.peek(0).and_then(Value::as_str);
    Some(subject.into_iter().fold(deed, with_subject))
}

async fn read(
    service: &Arc<Service>,
    caller: &Caller,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    let reader = service.reader(caller)?;
    if method == Method::RegistryGet {
        let name = text("get() argument name", arguments.required(0))?;
        return plain(&reader.get(name).await?);
    }
    if method == Method::RegistryLeases {
        let after = text_or_none("leases() argument after", arguments.or_none(0))?;
        let limit = int_or_none("leases() argument limit", arguments.or_none(1))?;
        return plain(&reader.leases(after.as_deref(), limit).await?);
    }
    if method == Method::RegistryFind {
        let conditions = conditions(arguments.or_none(0))?;
        let request = PageRequest {
            after: text_or_none("find() argument after", arguments.or_none(1))?,
            limit: int_or_none("find() argument limit", arguments.or_none(2))?,
            ..conditions
        };
        return reader.page(request, |page| plain(&page)).await?;
    }
    let since = text_or_none("events() argument since", arguments.or_none(0))?;
    let limit = int_or_none("events() argument limit", arguments.or_none(1))?;
    let page = reader.events(since.as_deref(), limit).await?;
    let encode = move |_: &_| plain(&page);
    service.long_work().run(caller.presence(), encode).await
}

/// The lease that `grant_lease` is asked for.
enum Wanted {
    Any,
    IfFree(String),
    Lock { name: String, id: String },
}

/// Reads the arguments of `grant_lease`.
fn grant(arguments: &mut Arguments) -> Result<(f64, Wanted), Exception> {
    let seconds = python::seconds("grant_lease() argument seconds", arguments.required(0))?;
    let name = text_or_none("grant_lease() argument if_free", arguments.or_none(1))?;
    let id = text_or_none("grant_lease() argument id", arguments.or_none(2))?;
    let wanted = match (name, id) {
        (None, None) => Wanted::Any,
        (Some(name), None) => Wanted::IfFree(name),
        (Some(name), Some(id)) => Wanted::Lock { name, id },
        (None, Some(_)) => {
            return Err(Exception::value_error(
                "grant_lease() argument id needs the name of its lock as if_free",
            ));
        }
    };
    Ok((seconds, wanted))
}

/// Reads the arguments of `revoke_lease`.
fn revocation(arguments: &mut Arguments) -> Result<(String, bool), Exception> {
    let id = text("revoke_lease() argument id", arguments.required(0))?;
    Ok((id, arguments.or_none(1).is_truthy()))
}

/// Reads the arguments of `register` or `register_unique`.
fn registration(
    service: &Service,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Registration, Exception> {
    let is_unique = method == Method::RegistryRegisterUnique;
    let name = text(
        if is_unique { "prefix" } else { "name" },
        arguments.required(0),
    )?;
    let uri = new_uri(arguments.required(1))?;
    let mut new = Registration::new(name, uri, metadata(service, arguments.or_none(2))?);
    new.lease = text_or_none("lease", arguments.or_none(3))?;
    if is_unique {
        return Ok(new.unique());
    }
    new.condition = condition(service, arguments.or_none(4))?;
    Ok(new)
}

fn removals(method: Method, arguments: &mut Arguments) -> Result<Removals, Exception> {
    if method == Method::RegistryUndo {
        return text("undo() argument revision", arguments.required(0)).map(Removals::At);
    }
    Ok(Removals::Since {
        since: text("undo_since() argument since", arguments.required(0))?,
        prefix: text_or_none("undo_since() argument prefix", arguments.or_none(2))?
            .unwrap_or_default(),
        until: text_or_none("undo_since() argument until", arguments.or_none(3))?,
    })
}

fn removal(service: &Service, arguments: &mut Arguments) -> Result<Change, Exception> {
    let name = text("name", arguments.required(0))?;
    let condition = condition(service, arguments.or_none(1))?;
    Ok(Change::Remove(name, condition))
}

fn metadata(service: &Service, metadata: Value) -> Result<Option<Tags>, Exception> {
    let items = match metadata {
        Value::None => return Ok(None),
        Value::Str(_) | Value::SurrogateStr(_) => return Err(text_for_tags("metadata")),
        other => python::iterate(other)
            .map_err(|it| wrong_type("metadata", "an iterable of str", &it))?,
    };
    service.check_item_count("metadata tags", items.len())?;
    let tags: Result<Tags, _> = items.into_iter().map(tag_text).collect();
    tags.map(Some)
}

fn condition(service: &Service, if_revision: Value) -> Result<Vec<Term>, Exception> {
    let revision = text_or_none("if_revision", if_revision)?;
    let term = revision.map(|text| service.if_revision(&text));
    Ok(term.transpose()?.into_iter().collect())
}

/// Returns a request with the conditions of a `query` argument.
fn conditions(query: Value) -> Result<PageRequest, Exception> {
    let items = match query {
        Value::None => Vec::new(),
        Value::Dict(items) => items,
        other => return Err(wrong_type("find() argument query", "dict", &other)),
    };
    let mut request = PageRequest::default();
    let selection = &mut request.selection;
    for (key, value) in items {
        let text = |what, value| text_or_none(what, value).map(Option::unwrap_or_default);
        match key.as_str() {
            Some("search") => request.search = text("search", value)?,
            Some("prefix") => selection.prefix = text("prefix", value)?,
            Some("contains") => selection.contains = text("contains", value)?,
            Some("regex") => {
                request.regex = Some(text("regex", value)?).filter(|text| !text.is_empty())
            }
            Some("metadata_all") => selection.tags_all = tags("metadata_all", value)?,
            Some("metadata_any") => selection.tags_any = tags("metadata_any", value)?,
            Some("health") => {
                let state = text_or_none("health", value)?.map(|state| state.parse());
                request.health = state
                    .transpose()
                    .map_err(|text: String| Exception::value_error(text))?;
            }
            Some("total") => match value {
                Value::None | Value::Bool(_) => request.skips_total = value == Value::Bool(false),
                other => return Err(wrong_type("total", "bool", &other)),
            },
            Some("loopback") => match value {
                Value::None | Value::Bool(_) => request.loopback = value.is_truthy(),
                other => return Err(wrong_type("loopback", "bool", &other)),
            },
            _ => {
                return Err(Exception::value_error(
                    "unknown key in the query: expected search, prefix, contains, regex, metadata_all, metadata_any, health, loopback or total",
                ));
            }
        }
    }
    Ok(request)
}

fn tags(what: &str, value: Value) -> Result<Vec<String>, Exception> {
    let items = match value {
        Value::None => Vec::new(),
        Value::List(items) | Value::Tuple(items) | Value::Set(items) | Value::FrozenSet(items) => {
            items
        }
        other => return Err(wrong_type(what, "list of str", &other)),
    };
    let tag = |item| match item {
        Value::Str(tag) => Ok(tag),
        other => Err(wrong_type(what, "list of str", &other)),
    };
    items.into_iter().map(tag).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(items: &[(&str, Value)]) -> Value {
        let items = items.iter().cloned();
        Value::Dict(items.map(|(key, value)| (key.into(), value)).collect())
    }

    #[test]
    fn a_query_becomes_a_selection() {
        let request = conditions(query(&[
            ("search", "Lamp".into()),
            ("prefix", "a".into()),
            ("contains", Value::None),
            ("regex", "x$".into()),
            ("metadata_all", Value::List(vec!["t".into()])),
            ("metadata_any", Value::Tuple(vec!["u".into(), "v".into()])),
        ]))
        .expect("a valid query");
        let (selected, regex) = (request.selection, request.regex);
        assert_eq!(request.search, "Lamp");
        assert_eq!((&*selected.prefix, &*selected.contains), ("a", ""));
        assert_eq!(regex.as_deref(), Some("x$"));
        assert_eq!(selected.tags_all, ["t"]);
        assert_eq!(selected.tags_any, ["u", "v"]);
        let all = conditions(Value::None).expect("all names");
        assert!(all.selection.tags_all.is_empty() && all.regex.is_none());
    }

    #[test]
    fn a_wrong_query_is_explained() {
        for (wrong, text) in [
            (
                "prefix".into(),
                "find() argument query must be dict, not str",
            ),
            (
                query(&[("prefix", Value::Int(1))]),
                "prefix must be str, not int",
            ),
            (
                query(&[("metadata_all", "t".into())]),
                "must be list of str, not str",
            ),
            (query(&[("suffix", "a".into())]), "unknown key in the query"),
        ] {
            let error = conditions(wrong).expect_err(text).text();
            assert!(error.contains(text), "{error}");
        }
    }
}
