//! Calls that wait, and the opening of item streams.
//!
//! A connection that waits holds no share of the memory for messages and has no deadline. It does not read either: later
//! calls stay in the socket until their turn.

use hearth_wire::Value;
use tokio::time::Instant;

use super::reply::Reply;
use super::{Connection, End, attended, close};
use crate::metrics::CallResult;
use crate::pyro::objects::outcome::Outcome;
use crate::pyro::objects::streams::Opened;
use crate::pyro::objects::waiting::Waiting;
use crate::service::watch::Subscription;

impl Connection {
    /// Answers a call when its result is there. Ends the connection as soon as the client hangs up.
    pub(super) async fn wait(
        &mut self,
        mut reply: Reply,
        mut waiting: Box<Waiting>,
    ) -> Result<(), End> {
        // Nobody would get the result, and the client's next calls would wait behind it.
        if reply.is_oneway {
            return self.write_result(&reply, Ok(Value::None));
        }
        self.request.clear();
        self.decoder.buffer_mut().shrink_to_fit();
        self.flush().await?;
        loop {
            let began = Instant::now();
            let result = tokio::select! {
                biased;
                result = waiting.result(&self.front) => result,
                () = self.socket.closed() => return Err(End::PeerClosed),
            };
            reply.measure.leave_out(began.elapsed());
            self.heard = self.heard.map(|_| Instant::now());
            let rest = Box::pin(waiting.finish(&self.front, &mut self.caller, result));
            match attended(&self.socket, &self.presence, rest).await {
                Ok(Outcome::Waiting(next)) => waiting = next,
                Ok(Outcome::Large(value, memory)) => {
                    return Box::pin(self.write_large(reply, value, memory)).await;
                }
                Ok(Outcome::Later(later)) => return Box::pin(self.write_list(reply, later)).await,
                Ok(Outcome::Stream(stream)) => return self.open_stream(&reply, *stream),
                Ok(Outcome::Now(value)) => return self.write_result(&reply, Ok(value)),
                Err(exception) => return self.write_result(&reply, Err(exception)),
            }
        }
    }

    /// Answers a call whose result is a stream.
    pub(super) fn open_stream(
        &mut self,
        reply: &Reply,
        subscription: Subscription,
    ) -> Result<(), End> {
        if reply.is_oneway {
            return self.write_result(reply, Ok(Value::None));
        }
        let front = &self.front;
        let new = || Box::new(Opened::new(&front.streams));
        match self.streams.get_or_insert_with(new).open(subscription) {
            Ok(id) => {
                front.note_call(reply, CallResult::Ok);
                close(reply.write_stream(&front.config, &id, &mut self.out))
            }
            Err(exception) => self.write_result(reply, Err(exception)),
        }
    }

    /// Returns true if this connection has an open stream. Its client may take long over an item without being idle.
    pub(super) fn has_streams(&self) -> bool {
        self.streams.as_ref().is_some_and(|it| !it.is_empty())
    }
}
