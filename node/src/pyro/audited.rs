//! The changes that clients ask for, on their way to the audit log.
//!
//! An [`Audited`] is made before a call uses up its arguments, and ends with the call's result. It costs nothing without
//! an audit log.

use std::borrow::Cow;

use hearth_storage::Tags;
use hearth_wire::access::Who;
use hearth_wire::{Exception, Family, NamingErrorKind, Value};

use super::Front;
use super::arguments::Arguments;
use super::caller::Caller;
use super::object::Method;
use super::socket::Peer;
use crate::service::audit::{Audit, Deed, Removal, TAG_COUNT_MAX, cut};

const REMOVE: &str = "remove";

/// A change under way, if there is an audit log. Its line is written when it is dropped: a call that is given up, because
/// its connection ends, may still change something.
#[derive(Debug)]
pub(super) struct Audited(Option<Box<Asked>>);

#[derive(Debug)]
struct Asked {
    audit: Audit,
    peer: Peer,
    who: Option<String>,
    via: &'static str,
    action: &'static str,
    name: Option<String>,
    prefix: Option<String>,
    regex: Option<String>,
    uri: Option<String>,
    tags: Option<Tags>,
    count: Option<u64>,
    /// `None` as long as the call has no result.
    result: Option<Cow<'static, str>>,
}

impl Audited {
    /// Records a call of a method that changes names.
    pub(super) fn names(
        front: &Front,
        caller: &Caller,
        family: Family,
        method: Method,
        arguments: &Arguments,
    ) -> Self {
        if !front.audit.is_on() {
            return Self(None);
        }
        let text = |index| arguments.peek(index).and_then(text_of);
        let tags = |index| arguments.peek(index).and_then(tags_of);
        let mut asked = Asked::new(front, caller, family, "register");
        asked.name = text(0);
        match method {
            Method::SetMetadata => {
                asked.action = "set_metadata";
                asked.tags = tags(1);
            }
            Method::Remove => {
                asked.action = REMOVE;
                asked.prefix = text(1);
                asked.regex = text(2);
            }
            _ => {
                asked.uri = text(1);
                asked.tags = tags(3);
            }
        }
        Self(Some(Box::new(asked)))
    }

    /// Records a call that administers the cluster. `node` is the id of the node that it is about.
    pub(super) fn administration(
        front: &Front,
        caller: &Caller,
        family: Family,
        action: &'static str,
        node: Option<u64>,
    ) -> Self {
        Self(front.audit.is_on().then(|| {
            let mut asked = Asked::new(front, caller, family, action);
            asked.name = node.map(|id| id.to_string());
            Box::new(asked)
        }))
    }

    /// Records the group that gives the client the right, unless its certificate says who it is.
    pub(super) fn by(&mut self, right: &Who) {
        if let Self(Some(asked)) = self {
            asked.who.get_or_insert_with(|| right.to_string());
        }
    }

    /// Writes the line, with the result of the call.
    pub(super) fn end(self, result: &Result<Value, Exception>) {
        let Self(Some(mut asked)) = self else {
            return;
        };
        asked.result = Some(match result {
            Ok(value) => {
                if let (REMOVE, Value::Int(count)) = (asked.action, value) {
                    asked.count = u64::try_from(*count).ok();
                }
                "ok".into()
            }
            Err(exception) => exception.text().into(),
        });
    }

    /// Writes no line, because the call was not carried out.
    pub(super) fn forget(mut self) {
        if let Self(Some(asked)) = &mut self {
            asked.audit = Audit::default();
        }
    }
}

impl Asked {
    fn new(front: &Front, caller: &Caller, family: Family, action: &'static str) -> Self {
        Self {
            audit: front.audit.clone(),
            peer: caller.peer(),
            who: who(caller),
            via: match family {
                Family::Pyro4 => "pyro4",
                Family::Pyro5 => "pyro5",
            },
            action,
            name: None,
            prefix: None,
            regex: None,
            uri: None,
            tags: None,
            count: None,
            result: None,
        }
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        let result = self.result.take().unwrap_or_else(|| {
            let kind = NamingErrorKind::OutcomeUnknown.prefix();
            format!("{kind}the call was given up before it had a result").into()
        });
        let deed = Deed {
            peer: &self.peer,
            who: self.who.as_deref(),
            via: self.via,
            action: self.action,
            name: self.name.as_deref(),
            uri: self.uri.as_deref(),
            tags: self.tags.as_ref(),
            result: &result,
        };
        if self.action != REMOVE {
            return self.audit.note(&deed);
        }
        let removal = Removal {
            prefix: self.prefix.as_deref(),
            regex: self.regex.as_deref(),
            count: self.count,
        };
        self.audit.note_removal(&deed, &removal);
    }
}

/// Returns what a client has proved about itself: its certificate, or else a key.
fn who(caller: &Caller) -> Option<String> {
    let identity = caller.identity();
    let mut names = identity.certificate_names.iter();
    let who = match names.find(|name| !name.is_empty()) {
        Some(name) => Who::Certificate(cut(name).into_owned()),
        None if identity.has_cluster_key => Who::ClusterKey,
        None if identity.has_key => Who::Key,
        None => return None,
    };
    Some(who.to_string())
}

/// Returns the text of an argument as far as the log shows it. `startswith` takes several prefixes.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::Str(text) => Some(cut(text).into_owned()),
        Value::Uri(uri) => Some(cut(&uri.to_string()).into_owned()),
        Value::Tuple(items) => {
            let texts = items.iter().filter_map(Value::as_str);
            let texts: Vec<_> = texts.take(TAG_COUNT_MAX).map(cut).collect();
            Some(texts.join(", "))
        }
        _ => None,
    }
}

/// Returns the tags of an argument as far as the log shows them.
fn tags_of(value: &Value) -> Option<Tags> {
    let (Value::List(items) | Value::Tuple(items) | Value::Set(items) | Value::FrozenSet(items)) =
        value
    else {
        return None;
    };
    // One more shows that there are more.
    let tags = items.iter().filter_map(Value::as_str);
    Some(
        tags.take(TAG_COUNT_MAX + 1)
            .map(|tag| cut(tag).into_owned())
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_of_any_kind_become_bounded_texts() {
        let long = "x".repeat(1 << 20);
        assert_eq!(text_of(&"name".into()).as_deref(), Some("name"));
        assert!(text_of(&long.as_str().into()).is_some_and(|text| text.len() < 2000));
        let prefixes = Value::Tuple(vec!["a.".into(), Value::Int(1), "b.".into()]);
        assert_eq!(text_of(&prefixes).as_deref(), Some("a., b."));
        assert_eq!(text_of(&Value::Int(1)), None);

        let tags = |count: usize| {
            let tags = (0..count).map(|index| Value::from(index.to_string()));
            tags.collect::<Vec<_>>()
        };
        let found = tags_of(&Value::Set(tags(1000))).unwrap();
        assert_eq!(found.len(), TAG_COUNT_MAX + 1);
        assert_eq!(tags_of(&Value::List(tags(2))).unwrap().len(), 2);
        assert_eq!(tags_of(&Value::None), None);
    }
}
