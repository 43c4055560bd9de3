//! Encodes results into the output, within the memory for responses.

use super::measure::{Measure, result_of};
use super::reply::{Next, Reply};
use super::socket::attended;
use super::{Connection, End, close, reply};
use crate::metrics::CallResult;
use crate::pyro::Front;
use crate::pyro::budget::{Share, unread_answers};
use crate::pyro::objects::listing::{Items, Later, Made};
use crate::service::{Presence, ServiceError};
use hearth_wire::{Dialect, Exception, Frame, Value};
use std::sync::Arc;

/// Maximum number of bytes of names, URIs and tags of a list that is made without the permit for large lists.
const MIDDLE_LIST_LEN_MAX: usize = 4 << 20;

impl Connection {
    pub(super) fn write_result(
        &mut self,
        reply: &Reply,
        result: Result<Value, Exception>,
    ) -> Result<(), End> {
        let before = self.out.len();
        let next = answer(&self.front, reply, result, &mut self.out);
        // An exception may repeat a long argument. It is in memory now, so it is counted even if it overdraws
        // the budget.
        self.answer.grow(self.out.len() - before);
        close(next)
    }

    /// Makes and encodes a list, or another large result, off the reactor threads. A list that exceeds
    /// [`MIDDLE_LIST_LEN_MAX`] needs the permit for large lists, and is made again if that was not free. There is one
    /// for all connections, because a list takes a multiple of its bytes while it is made.
    pub(super) async fn write_list(&mut self, reply: Reply, later: Later) -> Result<(), End> {
        let front = Arc::clone(&self.front);
        let (turns, list_len_max) = (later.listing.turns(), later.listing.len_max());
        let (reply, later) = (Arc::new(reply), Arc::new(later));
        let make = |len_max| {
            let (front, reply, later) =
                (Arc::clone(&front), Arc::clone(&reply), Arc::clone(&later));
            move |presence: &Presence| match later.make_within(len_max, presence) {
                Err(ServiceError::ListTooLong { .. }) if len_max < list_len_max => None,
                Ok(Made::Dict(items)) => Some(encode_dict(&front, &reply, *items)),
                Ok(Made::Value(value)) => Some(encode(&front, &reply, Ok(value))),
                Err(error) => Some(encode(&front, &reply, Err(error.into()))),
            }
        };
        {
            let _place = turns.answer_place().await;
            if !self.answers_have_room().await {
                return self.refuse_large_answer(&reply);
            }
            // A pattern may take long to find little.
            let permit = (!later.listing.has_pattern()).then(|| front.large_lists.try_acquire());
            let len_max = match permit {
                Some(Ok(_)) => list_len_max,
                _ => MIDDLE_LIST_LEN_MAX,
            };
            let work = Box::pin(turns.run(&self.presence, make(len_max)));
            if let Some((bytes, next)) = attended(&self.socket, &self.presence, work).await {
                return self.take_answer(bytes, next);
            }
        }
        let _place = front.large_lists.acquire().await;
        if !self.answers_have_room().await {
            return self.refuse_large_answer(&reply);
        }
        let work = Box::pin(turns.run(&self.presence, make(list_len_max)));
        match attended(&self.socket, &self.presence, work).await {
            Some((bytes, next)) => self.take_answer(bytes, next),
            None => Err(End::PeerClosed),
        }
    }

    /// Encodes a large result off the reactor threads. The result counts among the answers until it is encoded.
    /// Therefore it does not wait for room: the answers that wait for room would wait for it.
    pub(super) async fn write_large(
        &mut self,
        reply: Reply,
        value: Value,
        memory: Share,
    ) -> Result<(), End> {
        let front = Arc::clone(&self.front);
        let known = Arc::clone(&front);
        let work = move |_: &Presence| {
            let encoded = encode(&known, &reply, Ok(value));
            drop(memory);
            encoded
        };
        let work = Box::pin(front.service.long_work().run(&self.presence, work));
        let (bytes, next) = attended(&self.socket, &self.presence, work).await;
        self.take_answer(bytes, next)
    }

    async fn answers_have_room(&self) -> bool {
        let front = &self.front;
        Box::pin(front.answers.has_room(front.config.clients.call_timeout)).await
    }

    fn refuse_large_answer(&mut self, reply: &Reply) -> Result<(), End> {
        let busy = Err(unread_answers());
        close(answer(&self.front, reply, busy, &mut self.out))
    }

    /// Takes over an encoded answer that is to be written.
    fn take_answer(&mut self, bytes: Vec<u8>, next: Next) -> Result<(), End> {
        if self.presence.is_gone() {
            return Err(End::PeerClosed);
        }
        // The answer is in memory now, so it is counted even if it overdraws the budget. The next one has to
        // wait.
        self.answer.grow(bytes.len());
        if self.out.is_empty() {
            self.out = bytes;
        } else {
            self.out.extend_from_slice(&bytes);
        }
        close(next)
    }
}

pub(super) fn reply_to(frame: &Frame, dialect: Dialect, is_signed: bool) -> Reply {
    Reply {
        is_signed,
        dialect,
        seq: frame.seq,
        correlation_id: reply::correlation_id(frame.correlation_id),
        is_batch: frame.flags.batch,
        is_oneway: frame.flags.oneway,
        measure: Measure::begin(),
    }
}

/// Appends a reply to `out`, and counts its call.
pub(super) fn answer(
    front: &Front,
    reply: &Reply,
    result: Result<Value, Exception>,
    out: &mut Vec<u8>,
) -> Next {
    let call_result = result_of(&result);
    let next = reply.write(&front.config, result, out);
    front.note_call(reply, call_result);
    next
}

/// Returns the bytes of a reply and what follows for the connection.
pub(super) fn encode(
    front: &Front,
    reply: &Reply,
    result: Result<Value, Exception>,
) -> (Vec<u8>, Next) {
    let mut bytes = Vec::new();
    let next = answer(front, reply, result, &mut bytes);
    (bytes, next)
}

/// Like [`encode`], for a dict whose items are made one by one.
fn encode_dict(front: &Front, reply: &Reply, items: Items) -> (Vec<u8>, Next) {
    // A buffer that grows exists twice while it is copied.
    let mut bytes = Vec::with_capacity(items.len_hint());
    let next = reply.write_dict(&front.config, items, &mut bytes);
    front.note_call(reply, CallResult::Ok);
    (bytes, next)
}
