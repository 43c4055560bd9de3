//! Decodes a call and runs it.

use super::expansion::decode_if_small;
use super::reply::Reply;
use crate::pyro::Front;
use crate::pyro::budget::unread_answers;
use crate::pyro::objects::dispatch;
use crate::pyro::objects::outcome::Outcome;
use crate::pyro::objects::python;
use crate::service::{Caller, Presence};
use hearth_wire::{Call, Dialect, Exception, Frame, Limits, Serializer, Value};
use tokio::time::timeout;

/// The annotation that names the object and method of a keep-serialized call.
const BLOB_INFO: [u8; 4] = *b"BLBI";

/// Maximum length of a payload, in bytes, that is decoded on a reactor thread. Calls with a larger payload run
/// few at a time.
const INLINE_PAYLOAD_LEN_MAX: usize = 64 << 10;

/// Decodes and runs the call in a message.
pub(super) async fn run(
    front: &Front,
    caller: &mut Caller,
    reply: &mut Reply,
    frame: Frame,
) -> Result<Outcome, Exception> {
    let family = frame.family;
    let small = decode_small(front, reply.dialect, &frame);
    let _turn = if small.is_none() {
        let turns = if reply.is_batch {
            &front.large_batches
        } else {
            &front.large_calls
        };
        let turn = Box::pin(timeout(front.config.clients.call_timeout, turns.acquire())).await;
        // The semaphore is never closed, so a result in time is always a permit.
        let busy = |_| Exception::naming("too many large calls are under way; try again later");
        let turn = turn.map_err(busy)?.ok();
        // The answer may be an exception that is as long as the call.
        if !Box::pin(front.answers.has_room(front.config.clients.call_timeout)).await {
            return Err(unread_answers());
        }
        turn
    } else {
        None
    };
    let (call, dialect) = match small {
        Some(decoded) => {
            drop(frame);
            decoded?
        }
        None => {
            let (dialect, limits) = (reply.dialect, front.config.clients.limits);
            let work = move |_: &Presence| decode(dialect, &frame, &limits);
            Box::pin(front.service.long_work().run(caller.presence(), work)).await?
        }
    };
    reply.dialect = dialect;
    let (measure, is_batch) = (&mut reply.measure, reply.is_batch);
    let call = measure.identify(front, caller.peer(), call, is_batch);
    dispatch::invoke(front, caller, family, call, is_batch).await
}

/// Decodes a call on this reactor thread. Returns `None` for a large call: one with a long payload, or one that expands much.
fn decode_small(
    front: &Front,
    dialect: Dialect,
    frame: &Frame,
) -> Option<Result<(Call, Dialect), Exception>> {
    if frame.payload.len() > INLINE_PAYLOAD_LEN_MAX {
        return None;
    }
    decode_if_small(&front.config.clients.limits, |limits| {
        decode(dialect, frame, limits)
    })
}

/// Decodes the call in a message. Also returns the dialect for the reply.
fn decode(dialect: Dialect, frame: &Frame, limits: &Limits) -> Result<(Call, Dialect), Exception> {
    if frame.flags.keep_serialized {
        return Ok((blob_call(frame, limits)?, dialect));
    }
    Call::decode(dialect, &frame.payload, limits)
}

/// Returns a keep-serialized call. An annotation names the object and the method. The payload stays serialized,
/// for the method to decode, and is the only argument.
fn blob_call(frame: &Frame, limits: &Limits) -> Result<Call, Exception> {
    let Some(info) = frame.annotations.get(BLOB_INFO) else {
        return Err(python::key_error("BLBI".into()));
    };
    let marshal = Dialect::new(frame.family, Serializer::Marshal);
    let info = marshal.decode(info, limits)?;
    let [_info, object, method] = python::unpack_three(info)?;
    let blob = Value::Object(Box::new(hearth_wire::value::Object {
        type_name: "SerializedBlob".to_owned(),
        state: Value::None,
    }));
    Ok(Call {
        object,
        method,
        args: Value::Tuple(vec![blob]),
        kwargs: Value::Dict(Vec::new()),
    })
}
