//! Changes as they happen: `/api/v1/events`, a stream of server-sent events.
//!
//! A stream reads the events of this node in batches, and the next batch once its client has taken the last one. So a
//! slow client costs one batch of memory, whatever happens meanwhile.

use std::convert::Infallible;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header};
use futures::stream;
use hearth_raft::Replica;
use hearth_storage::{Event, EventId, Events, StoreError};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::problem::Problem;
use super::query::Parameters;
use super::server::{Call, Server, stopped};
use super::shares::Place;
use crate::config::ReadMode;
use crate::pyro::HttpCaller;
use crate::service::revisions::{Revisions, is_of_other_registry};

/// The shortest time between two batches of one stream.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of events in a batch, and the approximate maximum of their bytes.
const BATCH_COUNT_MAX: usize = 1000;
const BATCH_LEN_MAX: usize = 256 << 10;

/// The longest silence of a stream. Proxies close connections that are silent for a minute.
const SILENCE_DURATION_MAX: Duration = Duration::from_secs(15);

/// Interval at which a silent stream checks that its node reaches a majority.
const MAJORITY_LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The longest time that a stream waits for a majority. It outlasts an election.
const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(5);

/// One stream.
#[derive(Debug)]
struct Feed {
    server: Arc<Server>,
    caller: HttpCaller,
    /// The start of the names whose events the client wants.
    prefix: Arc<str>,
    /// All events up to this one were read.
    after: EventId,
    /// The first event, until it is sent.
    hello: Option<String>,
    applied_index: watch::Receiver<u64>,
    stopping: watch::Receiver<bool>,
    next_batch: Instant,
    _place: Place,
}

/// Streams changes as they happen, as server-sent events
///
/// `register`, `remove` and `metadata` have the data `{"revision", "name", "uri", "metadata"}`. `hello` comes first, with
/// `{"revision", "node", "run"}`. After `reset`, with `{"revision"}`, list the names anew: this node no longer has the
/// events since the given one, or that one is of another registry. With linearizable reads, the stream ends when the node
/// loses its majority.
#[utoipa::path(get, path = "/api/v1/events",
    params(
        ("since" = Option<String>, Query, pattern = r"^[0-9]{1,19}\.[0-9]{1,10}(:[0-9]{1,9})?$",
            description = "The id of the last event that the client has seen; by default the latest one"),
        ("prefix" = Option<String>, Query, description = "The start of the names whose events the client wants"),
        ("Last-Event-ID" = Option<String>, Header, nullable = false, pattern = r"^[0-9]{1,19}\.[0-9]{1,10}(:[0-9]{1,9})?$",
            description = "Like `since`, and stronger; browsers send it when they connect again")),
    responses((status = 200, description = "The stream", body = String, content_type = "text/event-stream")))]
pub(super) async fn get_events(
    Call(server, caller): Call,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let mut parameters = Parameters::parse(uri.query(), &["since", "prefix"])?;
    let revisions = server.revisions;
    let since = start(parameters.one("since")?, &headers, revisions)?;
    let prefix = parameters.one("prefix")?.unwrap_or_default();
    match server.front.read_mode() {
        ReadMode::Linearizable => server.front.read_point(&caller).await?,
        ReadMode::Available | ReadMode::Stale => server.front.admit_reader(&caller)?,
    }
    let body = if method == Method::HEAD {
        // Of unknown length, as the stream is.
        Body::from_stream(stream::empty::<Result<String, Infallible>>())
    } else {
        let place = server.streams.take(caller.address()).ok_or_else(|| {
            let detail = "too many event streams; close another one, or ask another node";
            Problem::new(StatusCode::TOO_MANY_REQUESTS, detail)
        })?;
        let after = match since {
            Some(since) => since,
            None => server.replica.latest_event().map_err(|error| {
                let detail = format!("the store cannot answer: {error}");
                Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
            })?,
        };
        let id = revisions.id(after);
        let greeting = json!({
            "revision": id,
            "node": server.replica.node_id(),
            "run": revisions.run(),
        });
        let feed = Feed {
            server: Arc::clone(&server),
            caller,
            prefix: prefix.into(),
            after,
            hello: Some(format!("id: {id}\nevent: hello\ndata: {greeting}\n\n")),
            applied_index: server.replica.applied_index(),
            stopping: server.stopping.clone(),
            next_batch: Instant::now(),
            _place: place,
        };
        Body::from_stream(stream::unfold(feed, |mut feed| async move {
            let text = feed.next().await?;
            Some((Ok::<_, Infallible>(text), feed))
        }))
    };
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    // nginx would collect events until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// Returns the id of the last event that the client has seen. A browser that connects again sends it as a header, and the
/// address that it began with.
fn start(
    since: Option<String>,
    headers: &HeaderMap,
    revisions: Revisions,
) -> Result<Option<EventId>, Problem> {
    let last = match headers.get("last-event-id") {
        None => None,
        Some(value) => Some(
            value
                .to_str()
                .map_err(|_| Problem::invalid("invalid header Last-Event-ID"))?
                .to_owned(),
        ),
    };
    let Some(text) = last.filter(|last| !last.is_empty()).or(since) else {
        return Ok(None);
    };
    revisions
        .parse(&text)
        .map(Some)
        .map_err(|error| Problem::invalid(format!("invalid event id: {error}")))
}

impl Feed {
    /// Returns the next part of the stream. Returns `None` at its end: the node stops or is cut off, or the client
    /// may no longer read.
    async fn next(&mut self) -> Option<String> {
        if let Some(hello) = self.hello.take() {
            return Some(hello);
        }
        let silent_until = Instant::now() + SILENCE_DURATION_MAX;
        loop {
            tokio::select! {
                () = stopped(&mut self.stopping) => return None,
                () = sleep_until(self.next_batch) => {}
            }
            self.next_batch = Instant::now() + BATCH_INTERVAL;
            // Marked before the events are read, so that a change in between leads to another batch.
            self.applied_index.mark_unchanged();
            let before = self.after;
            let text = self.batch().await?;
            if !text.is_empty() {
                return Some(text);
            }
            if Instant::now() >= silent_until {
                return Some(self.sign_of_life());
            }
            if self.after != before {
                // There may be more events after those that the client does not want.
                continue;
            }
            let mut stopping = self.stopping.clone();
            tokio::select! {
                () = stopped(&mut stopping) => return None,
                reset = self.leave_other_registry() => if reset.is_some() { return reset },
            }
            tokio::select! {
                () = stopped(&mut self.stopping) => return None,
                () = cut_off(&self.server) => return None,
                changed = self.applied_index.changed() => changed.ok()?,
                () = sleep_until(silent_until) => return Some(self.sign_of_life()),
            }
        }
    }

    /// Returns a `reset` if the client has seen a change that this registry never had, and would wait for it in vain. It
    /// comes from another registry, which a backup may have replaced since.
    async fn leave_other_registry(&mut self) -> Option<String> {
        let replica = &self.server.replica;
        if !is_of_other_registry(replica, self.after).await {
            return None;
        }
        self.after = replica.latest_event().ok()?;
        Some(reset(self.after, self.server.revisions))
    }

    /// Returns a comment. The client also learns which events it need not ask for again, although it got none.
    fn sign_of_life(&self) -> String {
        format!(
            ": no news\nid: {}\n\n",
            self.server.revisions.id(self.after)
        )
    }

    /// Reads the next events, and returns those that the client wants. Returns `None` if the stream must end.
    async fn batch(&mut self) -> Option<String> {
        // The access rules may have changed since the last batch.
        self.server.front.admit_reader(&self.caller).ok()?;
        let (replica, prefix, after) = (
            self.server.replica.clone(),
            Arc::clone(&self.prefix),
            self.after,
        );
        let revisions = self.server.revisions;
        let reading = move || read_batch(&replica, revisions, &prefix, after);
        // Without a turn, the client connects again later.
        match self.server.event_reads.run(reading).await.ok()? {
            Ok((text, upto)) => {
                self.after = upto;
                Some(text)
            }
            Err(error) => {
                tracing::warn!(%error, "a stream of events ends");
                None
            }
        }
    }
}

/// Resolves when a node with linearizable reads has lost its majority. Its silence would pass for the absence of changes,
/// and the client should go to another node.
async fn cut_off(server: &Server) {
    if server.front.read_mode() != ReadMode::Linearizable {
        return std::future::pending().await;
    }
    let replica = &server.replica;
    while replica.is_ready() || replica.read_barrier(MAJORITY_WAIT_MAX).await.is_ok() {
        sleep(MAJORITY_LOOK_INTERVAL).await;
    }
}

/// Reads the events after `after`. Returns those of names that start with `prefix`, as they are sent, and the id up to
/// which all were read. Blocks.
fn read_batch(
    replica: &Replica,
    revisions: Revisions,
    prefix: &str,
    after: EventId,
) -> Result<(String, EventId), StoreError> {
    let mut text = String::new();
    let upto = match replica.events(after, BATCH_COUNT_MAX, BATCH_LEN_MAX)? {
        Events::Next { events, upto } => {
            let wanted = events.iter();
            for event in wanted.filter(|event| event.name.starts_with(prefix)) {
                write_event(&mut text, event, revisions);
            }
            upto
        }
        // A store without a history, such as that of an embedding program, answers so each time.
        Events::Reset { from } if from == after => from,
        Events::Reset { from } => {
            text = reset(from, revisions);
            from
        }
    };
    Ok((text, upto))
}

/// Returns the event that has a client list the names anew.
fn reset(from: EventId, revisions: Revisions) -> String {
    let from = revisions.id(from);
    let data = json!({"revision": from});
    format!("id: {from}\nevent: reset\ndata: {data}\n\n")
}

fn write_event(text: &mut String, event: &Event, revisions: Revisions) {
    // JSON has no line feeds outside of its texts, and escapes those in them.
    let data = json!({
        "revision": revisions.revision(event.id.revision),
        "name": event.name,
        "uri": event.uri,
        "metadata": event.tags,
    });
    // Writing to a text cannot fail.
    let _ = write!(
        text,
        "id: {}\nevent: {}\ndata: {data}\n\n",
        revisions.id(event.id),
        event.kind.as_str()
    );
}

#[cfg(test)]
mod tests {
    use hearth_storage::{EventKind, Revision};

    use super::*;

    #[test]
    fn an_event_is_one_line_of_data_whatever_its_name_holds() {
        let event = Event {
            id: EventId::after_all_of(Revision::new(7, 1)),
            kind: EventKind::Register,
            name: "a\nevent: remove\r\n\n".to_owned(),
            uri: "PYRO:o@h:1".to_owned(),
            tags: ["x".to_owned()].into(),
        };
        let mut text = String::new();
        write_event(&mut text, &event, Revisions::default());
        let lines: Vec<&str> = text.split(['\r', '\n']).collect();
        let [id, kind, data, "", ""] = lines[..] else {
            panic!("{lines:?}");
        };
        assert_eq!((id, kind), ("id: 7.1", "event: register"));
        let data = data.strip_prefix("data: ").expect("data");
        let data: serde_json::Value = serde_json::from_str(data).expect("JSON");
        assert_eq!(data["name"], event.name);
        assert_eq!(data["revision"], "7.1");
    }

    #[test]
    fn a_browser_that_returns_continues_where_it_was() {
        let mut headers = HeaderMap::new();
        let since = || Some("5.0".to_owned());
        let started =
            |headers: &HeaderMap| start(since(), headers, Revisions::default()).expect("valid");
        assert_eq!(started(&headers), "5.0".parse().ok());
        headers.insert("last-event-id", HeaderValue::from_static("9.2"));
        assert_eq!(started(&headers), "9.2".parse().ok());
        headers.insert("last-event-id", HeaderValue::from_static("9"));
        assert!(start(None, &headers, Revisions::default()).is_err());
    }
}
