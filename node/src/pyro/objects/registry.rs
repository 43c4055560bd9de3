//! The object `Hearth.Registry`: pages of names, and recent changes, for programs that show a registry.
//!
//! Like `Hearth.Cluster` it exists beside the two objects of Pyro, appears in none of their lists, and returns plain
//! dicts, lists, texts and numbers. `find` keeps the promise of `--reads`, as `list` does. `events` tells what this node
//! has applied so far; a node that lags behind tells the rest later. The name server's own entry is in neither.

use std::sync::Arc;

use hearth_wire::{Exception, Value};

use super::arguments::Arguments;
use super::object::Method;
use super::python::{int_or_none, text_or_none, wrong_type};
use super::results::plain;
use crate::service::{Caller, PageRequest, Service};

/// Runs a method with arguments that were bound to its signature.
///
/// # Errors
/// `NamingError` for a bad pattern, and as reads and lists raise it; `TypeError` and `ValueError` for bad arguments.
pub(super) async fn call(
    service: &Arc<Service>,
    caller: &Caller,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Value, Exception> {
    let reader = service.reader(caller)?;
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
            _ => {
                return Err(Exception::value_error(
                    "unknown key in the query: expected search, prefix, contains, regex, metadata_all or metadata_any",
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
