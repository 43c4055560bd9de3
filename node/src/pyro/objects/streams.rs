//! Pyro's item streams: the open ones by their ids.
//!
//! A stream lasts as long as the connection that opened it. Its client may name it on another connection, as Pyro does to
//! close it. But only one connection reads it: the last item that was sent on a connection which the client has given up
//! may never have arrived, and a stream that went on elsewhere would hide the loss.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use hearth_wire::{Call, Exception, PyroClass, Value};
use parking_lot::Mutex;

use super::object::DAEMON;
use crate::service::watch::Subscription;
use crate::service::{Caller, Presence};

/// Maximum number of open streams of one connection.
const CONNECTION_STREAM_COUNT_MAX: usize = 256;

/// The open streams of a front end. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<HashMap<Arc<str>, Arc<Stream>>>>);

/// An open stream.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: Arc<str>,
    pub(super) subscription: Subscription,
    /// The connection that has first asked for an item.
    reader: OnceLock<Presence>,
}

/// The streams that one connection has opened. Dropping it closes them.
#[derive(Debug)]
pub(crate) struct Opened {
    streams: Streams,
    /// Some of these may be closed already.
    ids: Vec<Arc<str>>,
}

impl Streams {
    /// Returns true if `call` reads or closes an open stream of `caller`.
    pub(super) fn is_continued_by(&self, call: &Call, caller: &Caller) -> bool {
        matches!(
            call.method.as_str(),
            Some("get_next_stream_item" | "close_stream")
        ) && call.object.as_str() == Some(DAEMON)
            && matches!(&call.args, Value::List(args) | Value::Tuple(args)
                if args.first().is_some_and(|id| self.find(id, caller).is_some()))
    }

    /// Returns a stream whose next item `caller` asks for.
    ///
    /// # Errors
    /// Pyro's error for a stream that does not exist, also if it belongs to another client or another connection reads it.
    pub(super) fn read(&self, id: &Value, caller: &Caller) -> Result<Arc<Stream>, Exception> {
        let stream = self.find(id, caller).ok_or_else(terminated)?;
        let reader = stream.reader.get_or_init(|| caller.presence().clone());
        if !reader.is_same(caller.presence()) {
            self.remove(&stream.id);
            return Err(terminated());
        }
        Ok(stream)
    }

    /// Closes a stream of `caller`, if there is one with this id.
    pub(super) fn close(&self, id: &Value, caller: &Caller) {
        if let Some(stream) = self.find(id, caller) {
            self.remove(&stream.id);
        }
    }

    /// Closes a stream. Returns false if it was closed before.
    pub(super) fn remove(&self, id: &str) -> bool {
        let stream = self.0.lock().remove(id);
        stream.map(|it| it.subscription.close()).is_some()
    }

    fn find(&self, id: &Value, caller: &Caller) -> Option<Arc<Stream>> {
        let stream = self.0.lock().get(id.as_str()?).cloned();
        stream.filter(|it| it.subscription.belongs_to(caller))
    }
}

impl Opened {
    pub(crate) fn new(streams: &Streams) -> Self {
        Self {
            streams: streams.clone(),
            ids: Vec::new(),
        }
    }

    /// Opens a stream, and returns its id.
    ///
    /// # Errors
    /// `NamingError` if the connection has too many.
    pub(crate) fn open(&mut self, subscription: Subscription) -> Result<Arc<str>, Exception> {
        let id: Arc<str> = format!("{:032x}", rand::random::<u128>()).into();
        let mut open = self.streams.0.lock();
        self.ids.retain(|id| open.contains_key(id));
        if self.ids.len() >= CONNECTION_STREAM_COUNT_MAX {
            return Err(Exception::naming(format!(
                "too many watches on one connection (max={CONNECTION_STREAM_COUNT_MAX}); close one, or use another proxy"
            )));
        }
        let stream = Stream {
            id: Arc::clone(&id),
            subscription,
            reader: OnceLock::new(),
        };
        open.insert(Arc::clone(&id), Arc::new(stream));
        self.ids.push(Arc::clone(&id));
        Ok(id)
    }

    /// Returns true if all streams are closed.
    pub(crate) fn is_empty(&self) -> bool {
        let open = self.streams.0.lock();
        !self.ids.iter().any(|id| open.contains_key(id))
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        for id in &self.ids {
            self.streams.remove(id);
        }
    }
}

/// Returns Pyro's exception for a stream that does not exist.
pub(super) fn terminated() -> Exception {
    Exception::pyro(PyroClass::PyroError, "item stream terminated")
}
