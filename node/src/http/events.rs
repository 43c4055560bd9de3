//! Changes as they happen: `/api/v1/events`, a stream of server-sent events.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Extension;
use axum::http::{HeaderMap, HeaderValue, Method, Response, Uri, header};
use futures::{StreamExt, future, stream};
use serde_json::json;

use super::guard::Token;
use super::port::{Call, Client};
use super::problem::Problem;
use super::query::Parameters;
use super::server::stopped;
use crate::service::EventRecord;
use crate::service::watch::News;

/// Streams changes as they happen, as server-sent events
///
/// `register`, `remove` and `metadata` have the data `{"revision", "name", "uri", "metadata"}`, and with `recent` also
/// `"changed_at"`. `hello` comes first, with `{"revision", "node", "run"}`. After `reset`, with `{"revision"}`, list the names
/// again: this node no longer has the events since the given one, or that one is of another registry. With linearizable
/// reads, the stream ends when the node loses its majority.
#[utoipa::path(get, path = "/api/v1/events",
    params(
        ("since" = Option<String>, Query, pattern = r"^[0-9]{1,19}\.[0-9]{1,10}(:[0-9]{1,9})?$",
            description = "The id of the last event that the client has seen; by default the latest one"),
        ("recent" = Option<u8>, Query, minimum = 0, maximum = 100,
            description = "Number of changes up to `since` that come first, as far as the node has them; none with Last-Event-ID. Adds changed_at to all events"),
        ("prefix" = Option<String>, Query, description = "The start of the names whose events the client wants"),
        ("Last-Event-ID" = Option<String>, Header, nullable = false, pattern = r"^[0-9]{1,19}\.[0-9]{1,10}(:[0-9]{1,9})?$",
            description = "Like `since`, and stronger; browsers send it when they connect again")),
    responses((status = 200, description = "The stream", body = String, content_type = "text/event-stream")))]
pub(super) async fn get_events(
    Call(server, caller): Call,
    Extension(client): Extension<Arc<Client>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let mut parameters = Parameters::parse(uri.query(), &["since", "recent", "prefix"])?;
    let recent = parameters.one("recent")?;
    // Without times, an event is the same on every node.
    let has_times = recent.is_some();
    let (since, recent_count) = start(parameters.one("since")?, recent, &headers)?;
    let prefix = parameters.one("prefix")?.unwrap_or_default();
    let reader = server.service.reader(&caller)?;
    if method == Method::HEAD {
        reader.check_follow(since.as_deref(), recent_count).await?;
        let nothing = stream::empty::<Result<String, !>>();
        return Ok(response(Body::from_stream(nothing)));
    }
    let feed = reader
        .follow(since.as_deref(), recent_count, &prefix)
        .await?;
    let service = &server.service;
    let (node, run) = (service.replica().node_id(), service.revisions().run());
    let greeting = json!({"revision": feed.start, "node": node, "run": run});
    let hello = stream::iter([message(&feed.start, "hello", &greeting)]);
    let pages = stream::unfold(feed, move |feed| async move {
        Some((text(feed.next().await?, has_times), feed))
    });
    let mut stopping = server.stopping.clone();
    let pages = pages.take_until(async move { stopped(&mut stopping).await });
    // The token may be withdrawn while the stream is open.
    let pages =
        pages.take_while(move |_| future::ready(client.port.guard.token(&headers) != Token::Wrong));
    let body = Body::from_stream(hello.chain(pages).map(Ok::<_, !>));
    Ok(response(body))
}

fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    // nginx would collect events until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Returns the id of the last event that the client has seen, and the number of earlier ones that it wants. A browser that
/// connects again sends that id as a header, and the address that it began with.
fn start(
    since: Option<String>,
    recent: Option<String>,
    headers: &HeaderMap,
) -> Result<(Option<String>, usize), Problem> {
    let recent_count = recent.map_or(Ok(0), |text| text.parse());
    let recent_count = recent_count
        .map_err(|_| Problem::invalid("invalid recent: expected a number from 0 to 100"))?;
    let last = headers
        .get("last-event-id")
        .map(HeaderValue::to_str)
        .transpose();
    let last = last.map_err(|_| Problem::invalid("invalid header Last-Event-ID"))?;
    Ok(match last {
        None | Some("") => (since, recent_count),
        Some(last) => (Some(last.to_owned()), 0),
    })
}

fn text(news: News, has_times: bool) -> String {
    match news {
        News::Events(events) => events.iter().map(|it| event(it, has_times)).collect(),
        // A comment. The client also learns which events it need not ask for again, although it got none.
        News::Silence(id) => format!(": no news\nid: {id}\n\n"),
    }
}

fn event(event: &EventRecord, has_time: bool) -> String {
    if event.is_reset() {
        return message(&event.id, event.event, &json!({"revision": event.id}));
    }
    let mut data = json!({
        "revision": event.revision,
        "name": event.name,
        "uri": event.uri,
        "metadata": event.metadata,
    });
    if has_time {
        data["changed_at"] = json!(event.changed_at);
    }
    message(&event.id, event.event, &data)
}

fn message(id: &str, kind: &str, data: &serde_json::Value) -> String {
    // JSON has no line feeds outside of its texts, and escapes those in them.
    format!("id: {id}\nevent: {kind}\ndata: {data}\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_data_whatever_its_name_holds() {
        let record = EventRecord {
            id: "7.1".to_owned(),
            revision: "7.1".to_owned(),
            event: "register",
            name: "a\nevent: remove\r\n\n".to_owned(),
            uri: "PYRO:o@h:1".to_owned(),
            metadata: ["x".to_owned()].into(),
            changed_at: None,
        };
        let text = event(&record, false);
        let lines: Vec<&str> = text.split(['\r', '\n']).collect();
        let [id, kind, data, "", ""] = lines[..] else {
            panic!("{lines:?}");
        };
        assert_eq!((id, kind), ("id: 7.1", "event: register"));
        let data = data.strip_prefix("data: ").expect("data");
        let data: serde_json::Value = serde_json::from_str(data).expect("JSON");
        assert_eq!(data["name"], record.name);
        assert_eq!(data["revision"], "7.1");
        assert_eq!(data.get("changed_at"), None);
    }

    #[test]
    fn a_browser_that_returns_continues_where_it_was() {
        let mut headers = HeaderMap::new();
        let started = |headers: &HeaderMap| {
            start(Some("5.0".into()), Some("7".into()), headers).expect("valid")
        };
        assert_eq!(started(&headers), (Some("5.0".into()), 7));
        headers.insert("last-event-id", HeaderValue::from_static("9.2"));
        assert_eq!(started(&headers), (Some("9.2".into()), 0));
    }
}
