//! The object `Hearth.Registry`: pages of names, and recent changes, for programs that show a registry.
//!
//! Like `Hearth.Cluster` it exists beside the two objects of Pyro, appears in none of their lists, and returns plain
//! dicts, lists, texts and numbers. `find` keeps the promise of `--reads`, as `list` does. `events` tells what this node
//! has applied so far; a node that lags behind tells the rest later. The name server's own entry is in neither.

use std::sync::Arc;

use hearth_raft::Replica;
use hearth_storage::pattern::STEP_COUNT_MAX;
use hearth_storage::{Bounds, Entry, Events, Name, Pattern, Selection, Steps, Tags};
use hearth_wire::{Exception, Value};

use super::Front;
use super::arguments::Arguments;
use super::caller::Caller;
use super::cluster::{dict, number};
use super::listing::{list_refusal, pattern_refusal, store_failure};
use super::object::Method;
use crate::service::revisions::{Revisions, is_of_other_registry};
use crate::service::timeline::{Timeline, rfc3339};

/// Number of names or changes in a result if the client does not say.
const COUNT_DEFAULT: usize = 100;
/// Maximum number of names or changes in a result.
const COUNT_MAX: usize = 1000;
/// Approximate maximum number of bytes of the names, URIs and tags in a result.
const RESULT_LEN_MAX: usize = 8 << 20;
/// Maximum number of steps of a pattern for one page, which may examine 30,000 names.
pub(crate) const SEARCH_STEP_COUNT_MAX: u64 = STEP_COUNT_MAX / 16;
/// Maximum number of tags in one condition.
const TAG_COUNT_MAX: usize = 100;

/// Runs a method with arguments that were bound to its signature.
///
/// # Errors
/// `NamingError` for a bad pattern, and as reads and lists raise it; `TypeError` and `ValueError` for bad arguments.
pub(super) async fn call(
    front: &Front,
    caller: &Caller,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    match method {
        Method::RegistryFind => find(front, caller, arguments).await,
        Method::RegistryEvents => events(front, caller, arguments).await,
        _ => Ok(Value::None),
    }
}

async fn find(
    front: &Front,
    caller: &Caller,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    let (mut selection, regex) = selection(arguments.or_none(0))?;
    let after = text_or_none("find() argument after", arguments.or_none(1))?;
    let count_max = count("find", arguments.or_none(2))?;
    front.reads.admit(&front.replica).await?;
    let turns = match regex {
        Some(_) => &front.patterns,
        None => &front.heavy,
    };
    let (replica, timeline) = (front.replica.clone(), Arc::clone(&front.timeline));
    let work = turns.run_for(caller.presence(), move |presence| {
        // A pattern takes a while to compile, too.
        let pattern = regex.as_deref().map(Pattern::parse).transpose();
        selection.pattern = pattern.map_err(pattern_refusal)?;
        let bounds = Bounds {
            len_max: RESULT_LEN_MAX,
            steps: Steps::new(SEARCH_STEP_COUNT_MAX),
            is_given_up: &|| presence.is_gone(),
            owner: None,
        };
        let query = (&selection, after.as_deref(), count_max);
        page(&replica, &timeline, query, bounds)
    });
    work.await
}

/// Returns a page of names with the keys that the HTTP API gives.
fn page(
    replica: &Replica,
    timeline: &Timeline,
    (selection, after, count_max): (&Selection, Option<&str>, usize),
    bounds: Bounds<'_>,
) -> Result<Value, Exception> {
    // First, so that no change is missing from both the page and the events after this revision.
    let revision = replica.latest_event().map_err(store_failure)?;
    let found = replica.find(selection, after, count_max, bounds);
    let found = found.map_err(store_failure)?.map_err(list_refusal)?;
    let names = found.entries.into_iter();
    let revisions = Revisions::of(replica);
    let names = names
        .map(|found| found_name(found, timeline, revisions))
        .collect();
    Ok(dict([
        ("revision", revisions.id(revision).into()),
        ("run", revisions.run().into()),
        ("total", number(found.total)),
        ("total_is_exact", Value::Bool(found.total_is_exact)),
        ("registered", number(found.registered)),
        ("next", found.next.map_or(Value::None, Value::Str)),
        ("names", Value::List(names)),
    ]))
}

fn found_name((name, entry): (Name, Entry), timeline: &Timeline, revisions: Revisions) -> Value {
    let changed_at = timeline.time_of(entry.revision).map(rfc3339);
    dict([
        ("name", name.into()),
        ("uri", entry.uri.into()),
        ("metadata", sorted(entry.tags)),
        ("revision", revisions.revision(entry.revision).into()),
        ("created", revisions.revision(entry.created).into()),
        ("changed_at", changed_at.map_or(Value::None, Value::Str)),
    ])
}

async fn events(
    front: &Front,
    caller: &Caller,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    let since = text_or_none("events() argument since", arguments.or_none(0))?;
    let revisions = Revisions::of(&front.replica);
    let since = since.map(|text| revisions.parse(&text)).transpose();
    let since = since.map_err(|error| Exception::value_error(error.to_string()))?;
    let count_max = count("events", arguments.or_none(1))?;
    let replica = front.replica.clone();
    let work = front.heavy.run_for(caller.presence(), move |_| {
        let latest = || replica.latest_event();
        let after = since.map_or_else(latest, Ok).map_err(store_failure)?;
        let events = replica.events(after, count_max, RESULT_LEN_MAX);
        let events = events.map_err(store_failure)?;
        let is_news = !matches!(&events, Events::Next { upto, .. } if *upto == after);
        Ok((changes(events, revisions), is_news))
    });
    let (found, is_news) = work.await?;
    if let Some(since) = since
        && !is_news
        && is_of_other_registry(&front.replica, since).await
    {
        let from = front.replica.latest_event().map_err(store_failure)?;
        return Ok(changes(Events::Reset { from }, revisions));
    }
    Ok(found)
}

fn changes(events: Events, revisions: Revisions) -> Value {
    let (events, upto, is_reset) = match events {
        Events::Next { events, upto } => (events, upto, false),
        Events::Reset { from } => (Vec::new(), from, true),
    };
    let events = events.into_iter().map(|event| {
        dict([
            ("revision", revisions.id(event.id).into()),
            ("event", event.kind.as_str().into()),
            ("name", event.name.into()),
            ("uri", event.uri.into()),
            ("metadata", sorted(event.tags)),
        ])
    });
    dict([
        ("revision", revisions.id(upto).into()),
        ("run", revisions.run().into()),
        ("reset", Value::Bool(is_reset)),
        ("events", Value::List(events.collect())),
    ])
}

/// Returns tags as a list in every family, in the order of their code points.
fn sorted(tags: Tags) -> Value {
    Value::List(tags.into_iter().map(Value::Str).collect())
}

/// Returns the conditions of a `query` argument, and its pattern, which is still to be compiled.
fn selection(query: Value) -> Result<(Selection, Option<String>), Exception> {
    let items = match query {
        Value::None => Vec::new(),
        Value::Dict(items) => items,
        other => return Err(wrong_type("find() argument query", "dict", &other)),
    };
    let mut selection = Selection::default();
    let mut regex = None;
    for (key, value) in items {
        let text = |what, value| text_or_none(what, value).map(Option::unwrap_or_default);
        match key.as_str() {
            Some("prefix") => selection.prefix = text("prefix", value)?,
            Some("contains") => selection.contains = text("contains", value)?,
            Some("regex") => regex = Some(text("regex", value)?).filter(|text| !text.is_empty()),
            Some("metadata_all") => selection.tags_all = tags("metadata_all", value)?,
            Some("metadata_any") => selection.tags_any = tags("metadata_any", value)?,
            _ => {
                return Err(Exception::value_error(
                    "unknown key in the query: expected prefix, contains, regex, metadata_all or metadata_any",
                ));
            }
        }
    }
    Ok((selection, regex))
}

fn tags(what: &str, value: Value) -> Result<Vec<String>, Exception> {
    let items = match value {
        Value::None => Vec::new(),
        Value::List(items) | Value::Tuple(items) | Value::Set(items) | Value::FrozenSet(items) => {
            items
        }
        other => return Err(wrong_type(what, "list of str", &other)),
    };
    if items.len() > TAG_COUNT_MAX {
        return Err(Exception::value_error(format!(
            "too many tags in {what} ({}, max={TAG_COUNT_MAX})",
            items.len()
        )));
    }
    let tag = |item| match item {
        Value::Str(tag) => Ok(tag),
        other => Err(wrong_type(what, "list of str", &other)),
    };
    items.into_iter().map(tag).collect()
}

fn text_or_none(what: &str, value: Value) -> Result<Option<String>, Exception> {
    match value {
        Value::None => Ok(None),
        Value::Str(text) => Ok(Some(text)),
        other => Err(wrong_type(what, "str", &other)),
    }
}

fn count(method: &str, value: Value) -> Result<usize, Exception> {
    match value {
        Value::None => Ok(COUNT_DEFAULT),
        Value::Int(count) => usize::try_from(count)
            .ok()
            .filter(|count| (1..=COUNT_MAX).contains(count))
            .ok_or_else(|| {
                Exception::value_error(format!("invalid limit {count}: expected 1 to {COUNT_MAX}"))
            }),
        other => Err(wrong_type(
            &format!("{method}() argument limit"),
            "int",
            &other,
        )),
    }
}

fn wrong_type(what: &str, expected: &str, found: &Value) -> Exception {
    Exception::type_error(format!(
        "{what} must be {expected}, not {}",
        found.type_name()
    ))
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
        let (selected, regex) = selection(query(&[
            ("prefix", "a".into()),
            ("contains", Value::None),
            ("regex", "x$".into()),
            ("metadata_all", Value::List(vec!["t".into()])),
            ("metadata_any", Value::Tuple(vec!["u".into(), "v".into()])),
        ]))
        .expect("a valid query");
        assert_eq!((&*selected.prefix, &*selected.contains), ("a", ""));
        assert_eq!(regex.as_deref(), Some("x$"));
        assert_eq!(selected.tags_all, ["t"]);
        assert_eq!(selected.tags_any, ["u", "v"]);
        let (all, regex) = selection(Value::None).expect("all names");
        assert!(all.tags_all.is_empty() && regex.is_none());
    }

    #[test]
    fn a_wrong_query_is_explained() {
        let many = Value::List(vec!["t".into(); TAG_COUNT_MAX + 1]);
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
            (query(&[("metadata_any", many)]), "(101, max=100)"),
            (query(&[("suffix", "a".into())]), "unknown key in the query"),
        ] {
            let error = selection(wrong).expect_err(text).text();
            assert!(error.contains(text), "{error}");
        }
        for (limit, is_valid) in [
            (0, false),
            (1, true),
            (1000, true),
            (1001, false),
            (-1, false),
        ] {
            assert_eq!(
                count("find", Value::Int(limit)).is_ok(),
                is_valid,
                "{limit}"
            );
        }
    }
}
