//! The names and the cluster as JSON: `/api/v1/names`, `/api/v1/names/{name}` and `/api/v1/cluster`.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, Response, StatusCode, Uri, header};
use hearth_storage::{
    Bounds, Entry, IfTaken, ListRefusal, Name, Pattern, Selection, Steps, StoreError,
};
use hearth_wire::Value;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};
use tokio::time::timeout;
use utoipa::ToSchema;

use super::openapi::Cluster;
use super::problem::Problem;
use super::query::{self, Parameters};
use super::server::{Call, Server, reply, text};
use crate::config::ReadMode;
use crate::pyro::{NewEntry, SEARCH_STEP_COUNT_MAX};
use crate::service::timeline::rfc3339;

/// Maximum number of names on a page, and their number without `limit`.
const PAGE_COUNT_MAX: usize = 1000;
const PAGE_COUNT: usize = 100;

/// Number of bytes of names, URIs and tags with which a page is full.
const PAGE_LEN_MAX: usize = 4 << 20;

/// Maximum length of `next` in bytes. Percent-encoded, it takes up to three times as much of the 64 KiB of an address.
const CURSOR_LEN_MAX: usize = 16 << 10;

/// The longest time that the body of a request may take.
const BODY_DURATION_MAX: Duration = Duration::from_secs(10);

/// A body up to this length needs no turn.
const SMALL_BODY_LEN_MAX: u64 = 64 << 10;

/// Time for which a report about the cluster is used again. It asks all nodes.
const REPORT_DURATION_MAX: Duration = Duration::from_millis(500);

/// A page of names.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct NamePage {
    /// The last change that this page includes. Events after it are news.
    revision: String,
    /// The same text on all nodes of a registry, and another one after a restore or with a new store.
    run: String,
    /// The number of names that the conditions select, on all pages together.
    total: u64,
    /// False if there may be more than `total`.
    total_is_exact: bool,
    /// The number of all names.
    registered: u64,
    /// `after` of the next page. `null` on the last one.
    next: Option<String>,
    /// The names, in the order of their code points. There may be none although there is a next page.
    names: Vec<NameRecord>,
}

/// A name.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct NameRecord {
    /// The name: any text.
    name: String,
    /// The URI of the object.
    uri: String,
    /// The metadata tags, sorted.
    metadata: Vec<String>,
    /// The last change.
    revision: String,
    /// The change that created the name.
    created: String,
    /// The time of the last change. `null` if this node has started since.
    changed_at: Option<String>,
}

/// A registration.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Registration {
    /// The URI of the object.
    #[schema(pattern = "^PYRO:[A-Za-z0-9_.]{1,64}@[A-Za-z0-9.]{1,64}:[1-9][0-9]{0,3}$")]
    uri: String,
    /// The metadata tags.
    #[serde(default)]
    metadata: Vec<String>,
}

/// The conditions of a page, as a client gives them.
#[derive(Debug)]
struct PageRequest {
    selection: Selection,
    /// A pattern that is not yet compiled, which may take a while.
    regex: Option<String>,
    count_max: usize,
    after: Option<Name>,
}

impl PageRequest {
    fn parse(query: Option<&str>) -> Result<Self, Problem> {
        let known = [
            "prefix",
            "contains",
            "regex",
            "metadata_all",
            "metadata_any",
            "limit",
            "after",
        ];
        let mut parameters = Parameters::parse(query, &known)?;
        let count_max = match parameters.one("limit")? {
            None => PAGE_COUNT,
            Some(text) => text
                .parse::<usize>()
                .ok()
                .filter(|count| (1..=PAGE_COUNT_MAX).contains(count))
                .ok_or_else(|| {
                    Problem::invalid(format!(
                        "invalid limit: expected a number from 1 to {PAGE_COUNT_MAX}"
                    ))
                })?,
        };
        Ok(Self {
            selection: Selection {
                prefix: parameters.one("prefix")?.unwrap_or_default(),
                contains: parameters.one("contains")?.unwrap_or_default(),
                pattern: None,
                tags_all: parameters.all("metadata_all"),
                tags_any: parameters.all("metadata_any"),
            },
            regex: parameters.one("regex")?,
            count_max,
            after: parameters.one("after")?,
        })
    }
}

/// Lists the names that satisfy all conditions, a page at a time
#[utoipa::path(get, path = "/api/v1/names",
    params(
        ("prefix" = Option<String>, Query, description = "The start of the name"),
        ("contains" = Option<String>, Query, description = "A part of the name"),
        ("regex" = Option<String>, Query, description = "A regular expression in Python's syntax, which must match at the start of the name"),
        ("metadata_all" = Option<Vec<String>>, Query, description = "Tags that the name must all have; repeat the parameter for several"),
        ("metadata_any" = Option<Vec<String>>, Query, description = "Tags of which the name must have one"),
        ("limit" = Option<u16>, Query, minimum = 1, maximum = 1000, description = "Maximum number of names on the page; by default 100"),
        ("after" = Option<String>, Query, description = "`next` of the page before")),
    responses((status = 200, description = "A page", body = NamePage)))]
pub(super) async fn list_names(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let request = PageRequest::parse(uri.query())?;
    server.front.read_point(&caller).await?;
    let interest = Interest::default();
    let (own, is_lost) = (Arc::clone(&server), Arc::clone(&interest.is_lost));
    let expression = match request.regex {
        Some(_) => Some(server.expressions.take().await?),
        None => None,
    };
    let work = move || {
        let made = page(&own, request, &is_lost);
        drop(expression);
        made
    };
    let made = server.lists.run(work).await??;
    let memory = server.reserve(caller.address(), made.len())?;
    Ok(reply(StatusCode::OK, made, memory))
}

/// Tells work in progress that nobody waits for it any more, once it is dropped.
#[derive(Debug, Default)]
struct Interest {
    is_lost: Arc<AtomicBool>,
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.is_lost.store(true, Ordering::Relaxed);
    }
}

/// Makes a page. Blocks.
fn page(server: &Server, request: PageRequest, is_lost: &AtomicBool) -> Result<Vec<u8>, Problem> {
    let PageRequest {
        mut selection,
        regex,
        count_max,
        after,
    } = request;
    if let Some(regex) = regex {
        let pattern = Pattern::parse(&regex);
        let pattern = pattern.map_err(|error| Problem::invalid(format!("regex: {error}")))?;
        selection.pattern = Some(pattern);
    }
    let replica = &server.replica;
    // Read first, so that a change during the search is news.
    let revision = replica.latest_event().map_err(store_problem)?;
    let bounds = Bounds {
        len_max: PAGE_LEN_MAX,
        steps: Steps::new(SEARCH_STEP_COUNT_MAX),
        is_given_up: &|| is_lost.load(Ordering::Relaxed),
        owner: None,
    };
    let found = replica.find(&selection, after.as_deref(), count_max, bounds);
    let found = found
        .map_err(store_problem)?
        .map_err(|refusal| match refusal {
            ListRefusal::Pattern(error) => Problem::invalid(format!("regex: {error}")),
            _ => Problem::busy(),
        })?;
    let names = found.entries.into_iter();
    let page = NamePage {
        revision: server.revisions.id(revision),
        run: server.revisions.run(),
        total: found.total,
        total_is_exact: found.total_is_exact,
        registered: found.registered,
        next: found.next.map(cursor),
        names: names
            .map(|(name, entry)| server.record(name, entry))
            .collect(),
    };
    serde_json::to_vec(&page).map_err(Problem::defect)
}

/// Returns the text after which the names behind `name` begin. That of a very long name is shorter, so that a client can
/// send it. It leaves out names with the same long beginning.
fn cursor(mut name: Name) -> Name {
    if name.len() > CURSOR_LEN_MAX {
        let mut end = CURSOR_LEN_MAX;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
        name.push(char::MAX);
    }
    name
}

fn store_problem(error: StoreError) -> Problem {
    tracing::error!(%error, "the store cannot answer");
    let detail = format!("the store cannot answer: {error}");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
}

/// Looks a name up
#[utoipa::path(get, path = "/api/v1/names/{name}",
    params(("name" = String, Path, description = "The name, percent-encoded: any text")),
    responses((status = 200, description = "The name", body = NameRecord), (status = 404)))]
pub(super) async fn get_name(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    Parameters::parse(uri.query(), &[])?;
    server.front.read_point(&caller).await?;
    let entry = server.front.entry(&name)?;
    let record = server.record(name, entry);
    let json = serde_json::to_vec(&record).map_err(Problem::defect)?;
    let memory = server.reserve(caller.address(), json.len())?;
    Ok(reply(StatusCode::OK, json, memory))
}

/// Registers a name
#[utoipa::path(put, path = "/api/v1/names/{name}", request_body = Registration,
    params(("name" = String, Path, description = "The name, percent-encoded: any text"),
        ("if_absent" = Option<bool>, Query, description = "True if a name that is registered already must stay as it is")),
    responses((status = 200, description = "The name was registered before, and has been replaced", body = NameRecord),
        (status = 201, description = "The name is new", body = NameRecord),
        (status = 408), (status = 409), (status = 413), (status = 415), (status = 504)))]
pub(super) async fn put_name(
    Call(server, caller): Call,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    let if_taken = match Parameters::parse(uri.query(), &["if_absent"])?
        .one("if_absent")?
        .as_deref()
    {
        None | Some("false") => IfTaken::Replace,
        Some("true") => IfTaken::Refuse,
        Some(_) => {
            return Err(Problem::invalid(
                "invalid if_absent: expected true or false",
            ));
        }
    };
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| {
        let value = value.as_bytes();
        let end = value.iter().position(|&byte| byte == b';');
        value[..end.unwrap_or(value.len())].trim_ascii()
    });
    if !content_type.is_some_and(|found| found.eq_ignore_ascii_case(b"application/json")) {
        // A page of another server can send every other type without asking first.
        return Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body must have Content-Type: application/json",
        ));
    }
    let body = read_body(&server, caller.address(), body).await?;
    let new: Registration = serde_json::from_slice(&body)
        .map_err(|error| Problem::invalid(format!("invalid registration: {error}")))?;
    let new = NewEntry {
        name: name.clone(),
        uri: new.uri,
        tags: new.metadata.into_iter().collect(),
        if_taken,
    };
    // The answer repeats the body.
    let memory = server.reserve(caller.address(), body.len())?;
    let front = Arc::clone(&server.front);
    let entry = server
        .carry_out(async move { front.register_by_http(&caller, new).await })
        .await?;
    let status = if entry.created == entry.revision {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let record = server.record(name, entry);
    let json = serde_json::to_vec(&record).map_err(Problem::defect)?;
    Ok(reply(status, json, memory))
}

/// Removes a name
#[utoipa::path(delete, path = "/api/v1/names/{name}",
    params(("name" = String, Path, description = "The name, percent-encoded: any text")),
    responses((status = 204, description = "The name was removed"), (status = 404), (status = 504)))]
pub(super) async fn delete_name(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    Parameters::parse(uri.query(), &[])?;
    let front = Arc::clone(&server.front);
    server
        .carry_out(async move { front.remove_by_http(&caller, &name).await })
        .await?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Reads the body of a registration.
async fn read_body(server: &Server, address: IpAddr, body: Body) -> Result<Bytes, Problem> {
    // In JSON, a byte of a text takes six at most; such texts are short.
    let len_max = 2 * server.front.registration_len_max() + SMALL_BODY_LEN_MAX as usize;
    let too_large = || {
        let detail = format!("the body has more than {len_max} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    let announced_len = body.size_hint().upper();
    if announced_len.is_some_and(|len| len > len_max as u64) {
        return Err(too_large());
    }
    let _place = match announced_len {
        Some(len) if len <= SMALL_BODY_LEN_MAX => None,
        _ => {
            let place = server.large_bodies.take(address);
            Some(place.ok_or_else(Problem::busy)?)
        }
    };
    let reading = Limited::new(body, len_max).collect();
    match timeout(BODY_DURATION_MAX, reading).await {
        Ok(Ok(read)) => Ok(read.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => Err(Problem::invalid(format!("the body is incomplete: {error}"))),
        Err(_) => Err(Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("the body took longer than {BODY_DURATION_MAX:?}"),
        )),
    }
}

/// A report about the cluster, and the time when it was made.
pub(super) type Report = (Instant, Map<String, serde_json::Value>);

/// Describes the nodes
#[utoipa::path(get, path = "/api/v1/cluster", responses((status = 200, description = "The nodes", body = Cluster)))]
pub(super) async fn get_cluster(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    server.front.admit_reader(&caller)?;
    // Requests that come meanwhile wait here, and get the same report.
    let mut last = server.report.lock().await;
    let mut report = match &*last {
        Some((made, report)) if made.elapsed() < REPORT_DURATION_MAX => report.clone(),
        _ => {
            let told = server.front.cluster_report().await;
            // It fails once the node stops.
            let told =
                told.map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, error.text()))?;
            let report = match plain(told) {
                serde_json::Value::Object(report) => report,
                other => return Err(Problem::defect(format!("the status is {other}"))),
            };
            *last = Some((Instant::now(), report.clone()));
            report
        }
    };
    drop(last);
    let revision = server.replica.latest_event().map_err(store_problem)?;
    let reads = match server.front.read_mode() {
        ReadMode::Linearizable => "linearizable",
        ReadMode::Available => "available",
        ReadMode::Stale => "stale",
    };
    report.insert("revision".to_owned(), json!(server.revisions.id(revision)));
    report.insert("reads".to_owned(), json!(reads));
    report.insert("now".to_owned(), json!(rfc3339(SystemTime::now())));
    let json = serde_json::to_vec(&report).map_err(Problem::defect)?;
    Ok(text(StatusCode::OK, "application/json", json))
}

/// Converts a result of `Hearth.Cluster`, which consists of plain values, to JSON.
fn plain(value: Value) -> serde_json::Value {
    match value {
        Value::Bool(value) => value.into(),
        Value::Int(number) => number.into(),
        Value::Str(text) => text.into(),
        Value::List(items) => items.into_iter().map(plain).collect(),
        Value::Dict(items) => {
            let items = items.into_iter();
            items
                .filter_map(|(key, value)| Some((key.as_str()?.to_owned(), plain(value))))
                .collect()
        }
        _ => serde_json::Value::Null,
    }
}

impl Server {
    fn record(&self, name: Name, entry: Entry) -> NameRecord {
        NameRecord {
            name,
            uri: entry.uri,
            metadata: entry.tags.into_iter().collect(),
            changed_at: self.front.timeline().time_of(entry.revision).map(rfc3339),
            revision: self.revisions.revision(entry.revision),
            created: self.revisions.revision(entry.created),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_request_is_read_strictly() {
        let request = PageRequest::parse(Some(
            "prefix=a%20b&contains=x&regex=a.*&metadata_all=one&metadata_all=two&limit=7&after=",
        ))
        .expect("valid");
        assert_eq!(request.selection.prefix, "a b");
        assert_eq!(request.selection.tags_all, ["one", "two"]);
        assert_eq!(request.regex.as_deref(), Some("a.*"));
        assert_eq!((request.count_max, request.after), (7, Some(String::new())));

        let plain = PageRequest::parse(None).expect("valid");
        assert_eq!((plain.count_max, plain.after), (PAGE_COUNT, None));
        for query in [
            "limit=0",
            "limit=1001",
            "limit=-1",
            "limit=",
            "limit=1&limit=1",
            "x=1",
        ] {
            assert!(PageRequest::parse(Some(query)).is_err(), "{query}");
        }
    }

    #[test]
    fn the_next_page_begins_behind_a_name_of_any_length() {
        assert_eq!(cursor("sensor.1".to_owned()), "sensor.1");
        let long = format!("a{}", "ü".repeat(100_000));
        let next = cursor(long.clone());
        assert!(next > long && next.as_str() < "b");
        assert!(next.len() <= CURSOR_LEN_MAX + 4);
    }

    #[test]
    fn plain_values_become_json() {
        let value = Value::Dict(vec![
            ("a".into(), Value::List(vec![Value::Int(1), Value::None])),
            ("b".into(), Value::Bool(true)),
        ]);
        assert_eq!(plain(value), json!({"a": [1, null], "b": true}));
    }
}
