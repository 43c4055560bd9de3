//! Dispatch of a call to its object and method.
//!
//! The checks come in Pyro's order: object, member, arguments, method. A batch is a sequence of calls to one
//! object that stops at the first exception.

use hearth_wire::uri::{Location, Target};
use hearth_wire::{Call, Exception, Family, Uri, Value};

use super::arguments::Arguments;
use super::changes::Request;
use super::cluster;
use super::daemon;
use super::listing::Made;
use super::nameserver::NameServer;
use super::object::{Method, Object};
use super::python;
use super::registry;
use super::results;
use super::results::Outcome;
use crate::pyro::Front;
use crate::pyro::budget::Share;
use crate::service::{Caller, Change, Deed, Presence, Via};

/// Number of calls of a batch after which other connections get a turn.
const BATCH_TURN_CALL_COUNT: usize = 64;
/// Maximum number of consecutive changes of a batch that are proposed together.
const PIPELINED_COUNT_MAX: usize = 512;
/// Maximum number of bytes in the results of a batch. A batch that exceeds it ends there: each of its calls may
/// request the whole registry.
const BATCH_RESULT_LEN_MAX: usize = 16 << 20;
/// Approximate maximum number of bytes of a result that is encoded on a reactor thread.
const INLINE_RESULT_LEN_MAX: usize = 64 << 10;

/// Runs one call, or a batch of calls.
///
/// # Errors
/// The exception that Pyro raises.
pub(crate) async fn invoke(
    front: &Front,
    caller: &mut Caller,
    family: Family,
    call: Call,
    is_batch: bool,
) -> Result<Outcome, Exception> {
    caller.speak(match family {
        Family::Pyro4 => Via::Pyro4,
        Family::Pyro5 => Via::Pyro5,
    });
    let count = match &call.args {
        Value::List(calls) | Value::Tuple(calls) if is_batch => calls.len(),
        _ => 1,
    };
    if let Err(error) = front.service.gate().admit(caller, count) {
        let deed = || first_change(name_server(front, caller, family), call, is_batch);
        front.service.note_refusal(caller, deed, &error);
        return Err(error.into());
    }
    let object = Object::by_id(&call.object)?;
    if is_batch {
        return Box::pin(batch(front, caller, family, object, call.args)).await;
    }
    if let Some(access @ ("__getattr__" | "__setattr__")) = call.method.as_str() {
        let name = python::item(&call.args, 0)?;
        if access == "__setattr__" {
            python::item(&call.args, 1)?;
        }
        return Err(object.attribute_refusal(family, &name));
    }
    let method = object.method(family, &call.method)?;
    run(
        front,
        caller,
        family,
        object,
        method,
        call.args,
        call.kwargs,
    )
    .await
}

/// Returns the change that a call asks for, for the audit log; for a batch, which ends at its first failure, the first one.
fn first_change(name_server: NameServer<'_>, call: Call, is_batch: bool) -> Option<Deed> {
    let (object, family) = (Object::by_id(&call.object).ok()?, name_server.family);
    let deed = |[method, args, kwargs]: [Value; 3]| {
        let method = object.method(family, &method).ok()?;
        let bound = method
            .signature(family)
            .bind(object.class(family), args, kwargs);
        let arguments = &mut bound.ok()?;
        match method {
            Method::Register | Method::SetMetadata | Method::Remove => {
                Some(name_server.request(method, arguments).deed())
            }
            _ => Some(Deed::of_cluster(&cluster::change(method, arguments).ok()??)),
        }
    };
    if !is_batch {
        return deed([call.method, call.args, call.kwargs]);
    }
    let mut calls = python::iterate(call.args).ok()?.into_iter();
    calls.find_map(|call| deed(python::unpack_three(call).ok()?))
}

async fn run(
    front: &Front,
    caller: &mut Caller,
    family: Family,
    object: Object,
    method: Method,
    args: Value,
    kwargs: Value,
) -> Result<Outcome, Exception> {
    let signature = method.signature(family);
    let mut arguments: Arguments = signature.bind(object.class(family), args, kwargs)?;
    let service = &front.service;
    match object {
        Object::NameServer => {
            let name_server = name_server(front, caller, family);
            name_server.call(method, &mut arguments).await
        }
        Object::Daemon => daemon::call(
            method,
            family,
            &front.config,
            front.connection_count(),
            &mut arguments,
        )
        .map(Outcome::Now),
        Object::Cluster => Box::pin(cluster::call(service, caller, method, &mut arguments))
            .await
            .map(Outcome::Now),
        Object::Registry => Box::pin(registry::call(service, caller, method, &mut arguments))
            .await
            .map(|value| by_len(front, value)),
    }
}

/// Returns a complete result, together with its memory if it is large.
fn by_len(front: &Front, value: Value) -> Outcome {
    let value_len = memory_len(&value);
    if value_len <= INLINE_RESULT_LEN_MAX {
        return Outcome::Now(value);
    }
    let mut memory = front.answers.share();
    memory.grow(value_len);
    Outcome::Large(value, memory)
}

fn name_server<'a>(front: &'a Front, caller: &'a Caller, family: Family) -> NameServer<'a> {
    NameServer {
        family,
        front,
        caller,
    }
}

/// Runs the calls of a batch in order. A call that raises an exception ends the batch, with the exception as
/// its result. A member that may not be called fails the whole batch. Changes by earlier calls remain.
async fn batch(
    front: &Front,
    caller: &mut Caller,
    family: Family,
    object: Object,
    calls: Value,
) -> Result<Outcome, Exception> {
    let calls = python::iterate(calls).map_err(|value| python::not_iterable(&value))?;
    let call_count_max = front.config.call_item_count_max;
    if calls.len() > call_count_max {
        return Err(Exception::value_error(format!(
            "too many calls in one batch ({}, max={call_count_max})",
            calls.len()
        )));
    }
    let mut batch = Batch {
        results: Vec::with_capacity(calls.len()),
        results_len: 0,
        memory: front.answers.share(),
        is_too_large: false,
        changes: Vec::new(),
    };
    for (index, call) in calls.into_iter().enumerate() {
        if index % BATCH_TURN_CALL_COUNT == BATCH_TURN_CALL_COUNT - 1 {
            tokio::task::yield_now().await;
        }
        let call = python::unpack_three(call)
            .and_then(|[method, args, kwargs]| Ok((object.method(family, &method)?, args, kwargs)));
        let goes_on = match call {
            Ok((method, args, kwargs)) if method.changes_names() && !batch.is_too_large => {
                let signature = method.signature(family);
                let bound = signature.bind(object.class(family), args, kwargs);
                let name_server = name_server(front, caller, family);
                let request =
                    bound.map(|mut arguments| name_server.request(method, &mut arguments));
                batch.take(&name_server, request).await
            }
            call => {
                let goes_on = batch.catch_up(&name_server(front, caller, family)).await;
                goes_on && {
                    let (method, args, kwargs) = call?;
                    let result = batch
                        .run(front, caller, family, object, method, args, kwargs)
                        .await;
                    batch.push(result)
                }
            }
        };
        if !goes_on {
            return Ok(batch.answer());
        }
    }
    batch.catch_up(&name_server(front, caller, family)).await;
    Ok(batch.answer())
}

/// A batch under way.
///
/// Consecutive changes go to the service together, which pipelines them.
struct Batch {
    results: Vec<Value>,
    results_len: usize,
    memory: Share,
    is_too_large: bool,
    /// The changes that are not made yet; their results come after `results`.
    changes: Vec<Change>,
}

impl Batch {
    /// Takes over a call that changes the registry. Returns false if the batch has ended.
    async fn take(
        &mut self,
        name_server: &NameServer<'_>,
        request: Result<Request, Exception>,
    ) -> bool {
        if let Ok(Request::Change(change)) = request {
            self.changes.push(change);
            return self.changes.len() < PIPELINED_COUNT_MAX || self.catch_up(name_server).await;
        }
        self.catch_up(name_server).await
            && self.push(match request {
                Ok(request) => name_server.carry_out(request).await,
                Err(exception) => Err(exception),
            })
    }

    /// Makes the changes that wait and takes their results. Returns false if the batch has ended.
    async fn catch_up(&mut self, name_server: &NameServer<'_>) -> bool {
        let (service, changes) = (
            &name_server.front.service,
            std::mem::take(&mut self.changes),
        );
        let done = Box::pin(service.change_all(name_server.caller, changes)).await;
        let mut done = done.into_iter();
        done.all(|result| self.push(results::changed(result, name_server.family)))
    }

    /// Runs one call to its end.
    #[expect(
        clippy::too_many_arguments,
        reason = "a call, and who calls what where"
    )]
    async fn run(
        &self,
        front: &Front,
        caller: &mut Caller,
        family: Family,
        object: Object,
        method: Method,
        args: Value,
        kwargs: Value,
    ) -> Result<Value, Exception> {
        if self.is_too_large {
            return Err(Exception::value_error(
                "the results of this batch are too large",
            ));
        }
        match run(front, caller, family, object, method, args, kwargs).await? {
            Outcome::Now(value) | Outcome::Large(value, _) => Ok(value),
            Outcome::Later(later) => {
                // A longer list ends the batch anyway.
                let len_max = later.listing.len_max().min(BATCH_RESULT_LEN_MAX);
                let turns = later.listing.turns();
                let make = move |presence: &Presence| {
                    later.make_within(len_max, presence).map(Made::into_value)
                };
                Ok(turns.run(caller.presence(), make).await?)
            }
        }
    }

    /// Appends the result of the next call. Returns false if it ends the batch.
    fn push(&mut self, result: Result<Value, Exception>) -> bool {
        match result {
            Ok(value) => {
                let value_len = memory_len(&value);
                self.results_len += value_len;
                self.is_too_large =
                    !self.memory.grow(value_len) || self.results_len > BATCH_RESULT_LEN_MAX;
                self.results.push(value);
                true
            }
            Err(exception) => {
                self.results
                    .push(Value::ExceptionWrapper(Box::new(exception)));
                false
            }
        }
    }

    fn answer(self) -> Outcome {
        let results = Value::List(self.results);
        if self.results_len > INLINE_RESULT_LEN_MAX {
            Outcome::Large(results, self.memory)
        } else {
            Outcome::Now(results)
        }
    }
}

/// Returns the approximate number of bytes of a result in memory.
fn memory_len(value: &Value) -> usize {
    let all = |items: &[Value]| items.iter().map(memory_len).sum();
    let content_len: usize = match value {
        Value::Str(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::SurrogateStr(points) => size_of_val(&**points),
        Value::BigInt(number) => usize::try_from(number.bits() / 8).unwrap_or(usize::MAX),
        Value::List(items) | Value::Tuple(items) | Value::Set(items) | Value::FrozenSet(items) => {
            all(items)
        }
        Value::Dict(items) => items
            .iter()
            .map(|(key, value)| memory_len(key) + memory_len(value))
            .sum(),
        Value::Uri(uri) => uri_len(uri),
        Value::Exception(exception) | Value::ExceptionWrapper(exception) => {
            let traceback: usize = exception.traceback.iter().map(String::len).sum();
            all(&exception.args) + traceback
        }
        Value::Object(object) => object.type_name.len() + memory_len(&object.state),
        Value::None
        | Value::Bool(_)
        | Value::Int(_)
        | Value::Float(_)
        | Value::Complex(..)
        | Value::Ellipsis => 0,
    };
    size_of::<Value>() + content_len
}

fn uri_len(uri: &Uri) -> usize {
    let target = match &uri.target {
        Target::Object(text) | Target::Name(text) => text.len(),
        Target::Meta(tags) => tags.iter().map(|tag| size_of::<String>() + tag.len()).sum(),
    };
    let location = match &uri.location {
        Some(Location::Tcp { host, .. }) => host.len(),
        Some(Location::Unix(path)) => path.len(),
        None => 0,
    };
    size_of::<Uri>() + target + location
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_a_result_grows_with_its_content() {
        let entry = |len: usize| (Value::from("n"), Value::from("u".repeat(len)));
        let small = Value::Dict(vec![entry(10)]);
        let large = Value::List(vec![Value::Dict(vec![entry(10), entry(1000)])]);
        assert!(memory_len(&small) > 10);
        assert!(memory_len(&large) > memory_len(&small) + 1000);
        let long = "h".repeat(1000);
        let uri = |text: String| Value::Uri(Box::new(Uri::parse(&text, 9090).unwrap()));
        for value in [
            uri(format!("PYRO:o@{long}:1")),
            uri(format!("PYRO:{long}@h:1")),
            uri(format!("PYROMETA:{long},b")),
            uri(format!("PYRO:o@./u:{long}")),
            Value::Exception(Box::new(Exception::naming(long.clone()))),
            Value::ExceptionWrapper(Box::new(Exception::naming(long.clone()))),
            Value::FrozenSet(vec![long.clone().into()]),
            Value::Bytes(vec![0; 1000]),
        ] {
            assert!(memory_len(&value) > 1000, "{value:?}");
        }
    }
}
