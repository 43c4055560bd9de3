//! A batch: a sequence of calls to one object that stops at the first exception.

use std::time::Duration;
use std::vec;

use hearth_wire::{Exception, Family, Value};

use super::changes::Request;
use super::dispatch::{name_server, run};
use super::listing::Made;
use super::nameserver::NameServer;
use super::object::{Method, Object};
use super::outcome::{INLINE_RESULT_LEN_MAX, Outcome, memory_len};
use super::waiting::Waiting;
use super::{python, registry, results};
use crate::pyro::Front;
use crate::pyro::budget::{FREE_LEN, Share, unread_answers};
use crate::service::{Caller, Change, Presence, with_one_barrier};

/// Number of calls of a batch after which other connections get a turn.
const BATCH_TURN_CALL_COUNT: usize = 64;
/// Maximum number of consecutive changes of a batch that are proposed together. With the command that chains them, they
/// fill a log entry.
const PIPELINED_COUNT_MAX: usize = 511;
/// Maximum number of bytes in the results of a batch. A batch that exceeds it ends there: each of its calls may
/// request the whole registry.
const BATCH_RESULT_LEN_MAX: usize = 16 << 20;
/// Maximum number of bytes in the results and the remaining calls of a batch that waits. No budget counts them meanwhile.
const WAITING_LEN_MAX: usize = 64 << 10;

/// Runs the calls of a batch in order. A call that raises an exception ends the batch, with the exception as
/// its result. A member that may not be called fails the whole batch. Changes by earlier calls remain.
pub(super) async fn batch(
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
    let batch = Batch {
        family,
        object,
        results: Vec::with_capacity(calls.len()),
        calls: calls.into_iter(),
        results_len: 0,
        memory: front.answers.share(),
        is_too_large: false,
        changes: Vec::new(),
    };
    with_one_barrier(batch.go_on(front, caller)).await
}

/// A batch under way.
///
/// Consecutive changes go to the service together, which proposes them as one. Reads share one barrier, and a new one after a
/// call that has waited.
#[derive(Debug)]
pub(super) struct Batch {
    family: Family,
    object: Object,
    /// The calls that have not begun.
    calls: vec::IntoIter<Value>,
    results: Vec<Value>,
    results_len: usize,
    memory: Share,
    is_too_large: bool,
    /// The changes that are not made yet; their results come after `results`.
    changes: Vec<Change>,
}

impl Batch {
    /// Runs the remaining calls, until the batch ends or one of them waits.
    async fn go_on(mut self, front: &Front, caller: &mut Caller) -> Result<Outcome, Exception> {
        let (family, object) = (self.family, self.object);
        while let Some(call) = self.calls.next() {
            if self.calls.len() % BATCH_TURN_CALL_COUNT == BATCH_TURN_CALL_COUNT - 1 {
                tokio::task::yield_now().await;
            }
            let call = python::unpack_three(call).and_then(|[method, args, kwargs]| {
                Ok((object.method(family, &method)?, args, kwargs))
            });
            let goes_on = match call {
                Ok((method, args, kwargs)) if method.changes_names() && !self.is_too_large => {
                    let signature = method.signature(family);
                    let bound = signature.bind(object.class(family), args, kwargs);
                    let name_server = name_server(front, caller, family);
                    let request =
                        bound.map(|mut arguments| name_server.request(method, &mut arguments));
                    self.take(&name_server, request).await
                }
                Ok((method, ref args, ref kwargs))
                    if object == Object::Registry
                        && !self.is_too_large
                        && let Ok(mut bound) = method.signature(family).bind(
                            object.class(family),
                            args.clone(),
                            kwargs.clone(),
                        )
                        && let Some(change) =
                            registry::groupable(&front.service, method, &mut bound) =>
                {
                    self.take(
                        &name_server(front, caller, family),
                        Ok(Request::Change(change)),
                    )
                    .await
                }
                call => {
                    let goes_on = self.catch_up(&name_server(front, caller, family)).await;
                    goes_on && {
                        let (method, args, kwargs) = call?;
                        match self.run(front, caller, method, args, kwargs).await {
                            Ok(Outcome::Waiting(waiting)) => return Ok(self.pause(waiting)),
                            outcome => self.complete(front, caller, outcome).await,
                        }
                    }
                }
            };
            if !goes_on {
                return Ok(self.answer());
            }
        }
        self.catch_up(&name_server(front, caller, family)).await;
        Ok(self.answer())
    }

    /// Hands the batch to its call that waits. A large batch ends instead.
    fn pause(mut self, mut waiting: Box<Waiting>) -> Outcome {
        let calls_len: usize = self.calls.as_slice().iter().map(memory_len).sum();
        if self.results_len + calls_len > WAITING_LEN_MAX {
            self.push(Err(waiting.awaited.refusal(WAITING_LEN_MAX)));
            return self.answer();
        }
        self.memory.clear();
        self.results.shrink_to_fit();
        waiting.batch = Some(self);
        Outcome::Waiting(waiting)
    }

    /// Continues with the outcome of the call that has waited.
    pub(super) async fn resume(
        mut self,
        front: &Front,
        caller: &mut Caller,
        outcome: Result<Outcome, Exception>,
    ) -> Result<Outcome, Exception> {
        match self.complete(front, caller, outcome).await {
            true => with_one_barrier(self.go_on(front, caller)).await,
            false => Ok(self.answer()),
        }
    }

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
        let is_registry = self.object == Object::Registry;
        let done = Box::pin(service.change_all(name_server.caller, changes, is_registry)).await;
        done.into_iter().all(|result| {
            self.push(match result {
                Ok((_, Some(record))) => results::plain(&record),
                Err(error) if is_registry => Err(error.into()),
                result => results::changed(result.map(|it| it.0), name_server.family),
            })
        })
    }

    async fn run(
        &self,
        front: &Front,
        caller: &mut Caller,
        method: Method,
        args: Value,
        kwargs: Value,
    ) -> Result<Outcome, Exception> {
        if self.is_too_large {
            return Err(Exception::value_error(
                "the results of this batch are too large",
            ));
        }
        run(
            front,
            caller,
            self.family,
            self.object,
            method,
            args,
            kwargs,
        )
        .await
    }

    /// Completes the result of a call, and appends it. Returns false if it ends the batch.
    async fn complete(
        &mut self,
        front: &Front,
        caller: &Caller,
        outcome: Result<Outcome, Exception>,
    ) -> bool {
        let later = match outcome {
            Ok(Outcome::Now(value) | Outcome::Large(value, _)) => return self.push(Ok(value)),
            Ok(Outcome::Later(later)) => later,
            Ok(Outcome::Waiting(_) | Outcome::Stream(_)) => {
                return self.push(Err(Exception::value_error(
                    "the result of watch() is a stream, which Pyro cannot return from a batch; call it outside of the batch",
                )));
            }
            Err(exception) => return self.push(Err(exception)),
        };
        // As outside of a batch, the place is held from the check for room until the list is counted.
        let turns = later.listing.turns();
        let _place = turns.answer_place().await;
        // A batch that holds memory would wait for others that hold some too.
        let patience = match self.results_len > FREE_LEN {
            true => Duration::ZERO,
            false => front.config.clients.call_timeout,
        };
        if !Box::pin(front.answers.has_room(patience)).await {
            return self.push(Err(unread_answers()));
        }
        // A longer list ends the batch anyway.
        let len_max = later.listing.len_max().min(BATCH_RESULT_LEN_MAX);
        let make =
            move |presence: &Presence| later.make_within(len_max, presence).map(Made::into_value);
        let made = turns.run(caller.presence(), make).await;
        self.push(made.map_err(Exception::from))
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
