//! The methods that wait for changes: `wait`, `watch` and `history` of `Hearth.Registry`, the stream methods of
//! `Pyro.Daemon`, and `lookup` under `--lookup-wait`.
//!
//! A call that has to wait returns a [`Waiting`]. The connection awaits it after the call has given back its memory and
//! its turn.

use std::sync::Arc;
use std::time::Duration;

use hearth_wire::{Exception, Value};

use super::arguments::Arguments;
use super::batch::Batch;
use super::listing::Form;
use super::nameserver::NameServer;
use super::object::Method;
use super::outcome::{Outcome, by_len};
use super::python;
use super::results::plain;
use super::streams::{self, Stream};
use crate::pyro::Front;
use crate::pyro::budget::FREE_LEN;
use crate::service::watch::{Wait, wait_duration};
use crate::service::{Caller, EventRecord, NAME_SERVER, ServiceError};

/// The timeout of `wait` if the client does not say.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Interval at which a large result that waits for memory checks that its stream or wait has not ended.
const ROOM_LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// A call that waits.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(super) awaited: Awaited,
    /// The batch that the call is part of.
    pub(super) batch: Option<Batch>,
}

/// The result that a call waits for.
#[derive(Debug)]
pub(super) enum Awaited {
    Record(Wait),
    Lookup(Wait, Form),
    Item(Arc<Stream>),
}

/// Runs a method with arguments that were bound to its signature.
///
/// # Errors
/// `NamingError` as reads raise it; `TypeError` and `ValueError` for bad arguments.
pub(super) async fn call(
    name_server: NameServer<'_>,
    method: Method,
    arguments: &mut Arguments,
) -> Result<Outcome, Exception> {
    let NameServer { front, caller, .. } = name_server;
    let reader = || front.service.reader(caller);
    match method {
        Method::RegistryWait => wait(name_server, arguments).await,
        Method::RegistryWatch => {
            let reader = reader()?;
            let prefix = python::text_or_none("watch() argument prefix", arguments.or_none(0))?;
            let since = python::text_or_none("watch() argument since", arguments.or_none(1))?;
            let prefix = prefix.unwrap_or_default();
            let mut subscription = reader.watch(&prefix, since.as_deref()).await?;
            let progress = arguments.or_none(2);
            if progress != Value::None {
                subscription
                    .report_progress(python::seconds("watch() argument progress", progress)?)?;
            }
            Ok(Outcome::Stream(Box::new(subscription)))
        }
        Method::RegistryHistory => {
            let reader = reader()?;
            let name = python::text("history() argument name", arguments.required(0))?;
            let count = python::int_or_none("history() argument count", arguments.or_none(1))?;
            let events = reader.history(name, count).await?;
            let turns = front.service.long_work();
            let has_times = arguments.or_none(2).is_truthy();
            let events = turns.run(caller.presence(), move |_| match has_times {
                true => plain(&Vec::from_iter(events.iter().map(EventRecord::with_time))),
                false => plain(&events),
            });
            Ok(by_len(front, events.await?))
        }
        _ => {
            let id = arguments.required(0);
            python::check_hashable(&id)?;
            if method == Method::CloseStream {
                front.streams.close(&id, caller);
                return Ok(Outcome::Now(Value::None));
            }
            Ok(Awaited::Item(front.streams.read(&id, caller)?).into())
        }
    }
}

async fn wait(
    name_server: NameServer<'_>,
    arguments: &mut Arguments,
) -> Result<Outcome, Exception> {
    let front = name_server.front;
    let reader = front.service.reader(name_server.caller)?;
    let name = python::text("wait() argument name", arguments.required(0))?;
    let timeout = timeout(arguments.optional(1))?;
    let found = match name == NAME_SERVER {
        true => Ok(reader.record_of(name_server.own_entry())),
        false => reader.get(name).await,
    };
    match found {
        Err(ServiceError::UnknownName(name)) => {
            Ok(Awaited::Record(reader.begin_wait(name, timeout)?).into())
        }
        found => Ok(by_len(front, plain(&found?)?)),
    }
}

fn timeout(argument: Option<Value>) -> Result<Duration, Exception> {
    let seconds = match argument {
        None => return Ok(TIMEOUT_DEFAULT),
        Some(Value::None) => f64::INFINITY,
        Some(Value::BigInt(number)) if *number < 0.into() => f64::NEG_INFINITY,
        Some(Value::BigInt(_)) => f64::INFINITY,
        Some(other) => python::seconds("wait() argument timeout", other)?,
    };
    Ok(wait_duration(seconds)?)
}

impl From<Awaited> for Outcome {
    fn from(awaited: Awaited) -> Self {
        let batch = None;
        Self::Waiting(Box::new(Waiting { awaited, batch }))
    }
}

impl Waiting {
    /// Waits for the result, which is [`Outcome::Now`] or [`Outcome::Large`].
    pub(crate) async fn result(&self, front: &Front) -> Result<Outcome, Exception> {
        loop {
            let len = self.awaited.ready(front).await?;
            // One large change may be the result of thousands of calls. Nothing is awaited between this check and the
            // moment at which the result counts among the answers.
            if len > FREE_LEN && !Box::pin(front.answers.has_room(ROOM_LOOK_INTERVAL)).await {
                continue;
            }
            if let Some(value) = self.awaited.take()? {
                return Ok(by_len(front, value));
            }
        }
    }

    /// Returns the outcome of the message: `result` itself, or what the rest of its batch leads to.
    pub(crate) async fn finish(
        self: Box<Self>,
        front: &Front,
        caller: &mut Caller,
        result: Result<Outcome, Exception>,
    ) -> Result<Outcome, Exception> {
        drop(self.awaited);
        match self.batch {
            Some(batch) => Box::pin(batch.resume(front, caller, result)).await,
            None => result,
        }
    }
}

impl Awaited {
    /// Waits until there is a result, and returns the approximate number of its bytes.
    async fn ready(&self, front: &Front) -> Result<usize, Exception> {
        match self {
            Self::Record(wait) => Ok(wait.ready().await?),
            Self::Lookup(wait, _) => wait.ready().await.map_err(|error| match error {
                ServiceError::TimedOut(_) => unknown_name(wait),
                other => other.into(),
            }),
            Self::Item(stream) => {
                // As in Pyro, an exception is the end of a stream.
                let end = |error: ServiceError| match front.streams.remove(&stream.id) {
                    true => error.into(),
                    false => streams::terminated(),
                };
                stream.subscription.ready_or_quiet().await.map_err(end)
            }
        }
    }

    fn take(&self) -> Result<Option<Value>, Exception> {
        let value = match self {
            Self::Record(wait) => wait.take_record()?.map(|record| plain(&record)),
            Self::Lookup(wait, form) => wait.take()?.map(|entry| Ok(form.looked_up(entry)?)),
            Self::Item(stream) => stream
                .subscription
                .take_or_progress()
                .map(|event| plain(&event)),
        };
        value.transpose()
    }

    /// Returns the exception of a call that cannot wait, because its batch has more than `len_max` bytes.
    pub(super) fn refusal(&self, len_max: usize) -> Exception {
        match self {
            Self::Lookup(wait, _) => unknown_name(wait),
            Self::Record(_) | Self::Item(_) => Exception::value_error(format!(
                "a call cannot wait in a batch whose calls and results take more than {len_max} bytes; make the call \
                 outside of the batch"
            )),
        }
    }
}

fn unknown_name(wait: &Wait) -> Exception {
    ServiceError::UnknownName(wait.name().to_owned()).into()
}
