//! Decodes a call and runs it.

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
    let _turn = if frame.payload.len() > INLINE_PAYLOAD_LEN_MAX {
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
    let call = decode(front, caller.presence(), reply, frame).await?;
    let (measure, is_batch) = (&mut reply.measure, reply.is_batch);
    let call = measure.identify(front, caller.peer(), call, is_batch);
    dispatch::invoke(front, caller, family, call, is_batch).await
}

/// Decodes the call in a message.
async fn decode(
    front: &Front,
    presence: &Presence,
    reply: &mut Reply,
    frame: Frame,
) -> Result<Call, Exception> {
    if frame.flags.keep_serialized {
        return Box::pin(blob_call(front, &frame)).await;
    }
    let dialect = reply.dialect;
    let limits = &front.config.clients.limits;
    let (call, dialect) = if frame.payload.len() <= INLINE_PAYLOAD_LEN_MAX {
        let decode = |limits: &Limits| Call::decode(dialect, &frame.payload, limits);
        front.expansions.decode(limits, decode).await?
    } else {
        let limits = *limits;
        let work = move |_: &Presence| Call::decode(dialect, &frame.payload, &limits);
        Box::pin(front.service.long_work().run(presence, work)).await?
    };
    reply.dialect = dialect;
    Ok(call)
}

/// Returns a keep-serialized call. An annotation names the object and the method. The payload stays serialized,
/// for the method to decode, and is the only argument.
async fn blob_call(front: &Front, frame: &Frame) -> Result<Call, Exception> {
    let Some(info) = frame.annotations.get(BLOB_INFO) else {
        return Err(python::key_error("BLBI".into()));
    };
    let marshal = Dialect::new(frame.family, Serializer::Marshal);
    let decode = |limits: &Limits| marshal.decode(info, limits);
    let limits = &front.config.clients.limits;
    let info = front.expansions.decode(limits, decode).await?;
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
