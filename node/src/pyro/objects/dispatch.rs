//! Dispatch of a call to its object and method.
//!
//! The checks come in Pyro's order: object, member, arguments, method.

use hearth_wire::{Call, Exception, Family, Value};

use super::arguments::Arguments;
use super::batch::batch;
use super::nameserver::NameServer;
use super::object::{Method, Object};
use super::outcome::{Outcome, by_len};
use super::{cluster, daemon, python, registry, waiting};
use crate::pyro::Front;
use crate::service::{AuditRecord, Caller, Via};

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
    front.service.await_door().await;
    let count = match &call.args {
        Value::List(calls) | Value::Tuple(calls) if is_batch => calls.len(),
        _ => 1,
    };
    // A stream counts as one call, however many items it has.
    if (is_batch || !front.streams.is_continued_by(&call, caller))
        && let Err(error) = front.service.gate().admit(caller, count)
    {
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
fn first_change(name_server: NameServer<'_>, call: Call, is_batch: bool) -> Option<AuditRecord> {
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
            _ if object == Object::Registry => registry::deed(method, arguments),
            _ => Some(AuditRecord::of_cluster(
                &cluster::change(method, arguments).ok()??,
            )),
        }
    };
    if !is_batch {
        return deed([call.method, call.args, call.kwargs]);
    }
    let mut calls = python::iterate(call.args).ok()?.into_iter();
    calls.find_map(|call| deed(python::unpack_three(call).ok()?))
}

pub(super) async fn run(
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
        _ if is_about_changes(method) => {
            let name_server = name_server(front, caller, family);
            Box::pin(waiting::call(name_server, method, &mut arguments)).await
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

/// Returns true for the methods in `waiting`.
const fn is_about_changes(method: Method) -> bool {
    use Method as M;
    matches!(
        method,
        M::RegistryWait
            | M::RegistryWatch
            | M::RegistryHistory
            | M::GetNextStreamItem
            | M::CloseStream
    )
}

pub(super) fn name_server<'a>(
    front: &'a Front,
    caller: &'a Caller,
    family: Family,
) -> NameServer<'a> {
    NameServer {
        family,
        front,
        caller,
    }
}
