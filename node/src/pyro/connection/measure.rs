//! The measurement of calls: counts and durations for metrics, and the log lines of `--log-slow`.
//!
//! A call begins when its message has arrived, and ends when its reply is ready to be sent. Its measurement reads the
//! clock twice and makes three additions.

use std::time::{Duration, Instant};

use hearth_wire::{Call, Exception, Value};

use super::reply::Reply;
use crate::logging::excerpt;
use crate::metrics::{CallKind, CallResult};
use crate::pyro::Front;
use crate::service::{NAME_SERVER, Peer};

/// A call under way.
#[derive(Debug)]
pub(super) struct Measure {
    began: Instant,
    kind: CallKind,
    /// `None` unless slow calls are logged.
    details: Option<Box<Details>>,
}

/// The details of a call for the log. The texts are excerpts.
#[derive(Debug)]
struct Details {
    peer: Peer,
    object: String,
    method: String,
    name: Option<String>,
}

impl Measure {
    /// Begins the measurement of a call that is not decoded yet.
    pub(super) fn begin() -> Self {
        Self {
            began: Instant::now(),
            kind: CallKind::Other,
            details: None,
        }
    }

    /// Leaves out the time for which the call has waited for a change: that does not make it slow.
    pub(super) fn leave_out(&mut self, waited: Duration) {
        self.began += waited;
    }

    /// Takes note of what `peer` calls. Returns the call: if it were only borrowed here, the future of each connection
    /// would hold it twice.
    pub(super) fn identify(
        &mut self,
        front: &Front,
        peer: Peer,
        call: Call,
        is_batch: bool,
    ) -> Call {
        let object = call.object.as_str().unwrap_or_default();
        let method = call.method.as_str().unwrap_or_default();
        self.kind = if is_batch {
            if let Value::List(calls) | Value::Tuple(calls) = &call.args {
                front.metrics.batched_calls.add_all(calls.len() as u64);
            }
            CallKind::Batch
        } else {
            CallKind::of(object, method)
        };
        if front.config.clients.slow_call.is_some() {
            // The arguments of other objects may be secret.
            let has_name = object == NAME_SERVER && !is_batch;
            let name = if has_name { first_text(&call) } else { None };
            self.details = Some(Box::new(Details {
                peer,
                object: excerpt(object).into_owned(),
                method: excerpt(method).into_owned(),
                name: name.map(|name| excerpt(name).into_owned()),
            }));
        }
        call
    }
}

/// Returns the first argument that is a text: the name, prefix or pattern of most calls.
fn first_text(call: &Call) -> Option<&str> {
    let positional = match &call.args {
        Value::List(values) | Value::Tuple(values) => values.iter().find_map(Value::as_str),
        _ => None,
    };
    let named = || match &call.kwargs {
        Value::Dict(items) => items.iter().find_map(|(_, value)| value.as_str()),
        _ => None,
    };
    positional.or_else(named)
}

/// Returns the result of a call for [`Front::note_call`].
pub(super) fn result_of(result: &Result<Value, Exception>) -> CallResult {
    match result {
        Ok(_) => CallResult::Ok,
        Err(exception) => CallResult::of(exception),
    }
}

impl Front {
    /// Counts a call whose reply is ready, and logs it if it took longer than `--log-slow` allows.
    pub(super) fn note_call(&self, reply: &Reply, result: CallResult) {
        let measure = &reply.measure;
        let duration = measure.began.elapsed();
        let calls = &self.metrics.calls;
        calls.add(measure.kind, reply.dialect, result, duration);
        if let (Some(limit), Some(details)) = (self.config.clients.slow_call, &measure.details)
            && duration > limit
        {
            let Details {
                peer,
                object,
                method,
                name,
            } = &**details;
            let call = format!("{object}.{method}");
            self.drops.note_slow(peer, &call, name.as_deref(), duration);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_in_the_log_is_the_first_text() {
        let call = Call::new(NAME_SERVER, "lookup", vec!["a".into(), Value::Bool(true)]);
        assert_eq!(first_text(&call), Some("a"));
        let mut call = Call::new(NAME_SERVER, "list", vec![Value::None]);
        assert_eq!(first_text(&call), None);
        call.kwargs = Value::Dict(vec![("regex".into(), "a.*".into())]);
        assert_eq!(first_text(&call), Some("a.*"));
    }
}
