//! The names and the cluster as JSON: `/api/v1/names`, `/api/v1/names/{name}`, `/api/v1/unique-names` and `/api/v1/cluster`.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Response, StatusCode, Uri, header};
use hearth_storage::{IfTaken, Name, Selection};
use serde::Deserialize;
use utoipa::ToSchema;

use super::body;
use super::conditions::{ConditionHeaders, Conditions, entity_tag};
use super::port::Call;
use super::problem::Problem;
use super::query::{self, Parameters};
use super::server::{Server, reply, text};
use crate::logging::excerpt;
use crate::service::health::Health;
use crate::service::{
    self, Caller, Change, Changed, ClusterReport, NamePage, NameRecord, NewUri, PageRequest,
    ServiceError,
};

/// Maximum length of `next` in bytes. Percent-encoded, it takes up to three times as much of the 64 KiB of an address.
const CURSOR_LEN_MAX: usize = 16 << 10;

/// The longest wait for a name, in seconds. A client that vanishes without a word keeps its place for so long.
const WAIT_SECONDS_MAX: f64 = 3600.0;

/// A registration. It may also be the answer of GET for the same name.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Registration {
    /// The URI of the object.
    #[schema(example = "PYRO:obj@lab-pc:44771")]
    uri: String,
    /// The metadata tags. `null` means none.
    #[serde(default)]
    metadata: Option<Vec<String>>,
    /// The id of a lease, with which the name ends. Without one, the name leaves the lease that it has.
    #[serde(default)]
    lease: Option<String>,
    /// If it is given, it is the name in the path.
    #[serde(default)]
    #[schema(read_only)]
    name: Option<String>,
    /// Ignored.
    #[serde(default, rename = "revision")]
    #[schema(read_only)]
    _revision: Option<String>,
    /// Ignored.
    #[serde(default, rename = "created")]
    #[schema(read_only)]
    _created: Option<String>,
    /// Ignored.
    #[serde(default, rename = "changed_at")]
    #[schema(read_only)]
    _changed_at: Option<String>,
    /// Ignored.
    #[serde(default, rename = "health")]
    #[schema(read_only)]
    _health: Option<String>,
    /// Ignored.
    #[serde(default, rename = "health_since")]
    #[schema(read_only)]
    _health_since: Option<String>,
    /// Ignored.
    #[serde(default, rename = "health_reason")]
    #[schema(read_only)]
    _health_reason: Option<String>,
    /// Ignored.
    #[serde(default, rename = "token")]
    #[schema(read_only)]
    _token: Option<String>,
    /// Ignored.
    #[serde(default, rename = "registered_from")]
    #[schema(read_only)]
    _registered_from: Option<String>,
}

/// A registration under a new name.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UniqueRegistration {
    /// The start of the name.
    prefix: String,
    /// The URI of the object.
    #[schema(example = "PYRO:obj@lab-pc:44771")]
    uri: String,
    /// The metadata tags. `null` means none.
    #[serde(default)]
    metadata: Option<Vec<String>>,
    /// The id of a lease, with which the name ends.
    #[serde(default)]
    lease: Option<String>,
}

fn registration(
    name: Name,
    uri: String,
    metadata: Option<Vec<String>>,
    lease: Option<String>,
) -> service::Registration {
    let tags = metadata.into_iter().flatten().collect();
    service::Registration {
        lease,
        ..service::Registration::new(name, NewUri::Unchecked(uri), Some(tags))
    }
}

/// Reads the conditions of a page.
fn page_request(query: Option<&str>) -> Result<PageRequest, Problem> {
    let known = [
        "search",
        "prefix",
        "contains",
        "regex",
        "metadata_all",
        "metadata_any",
        "health",
        "loopback",
        "stale",
        "total",
        "limit",
        "after",
    ];
    let mut parameters = Parameters::parse(query, &known)?;
    let health = parameters.one("health")?.map(|state| state.parse());
    Ok(PageRequest {
        selection: Selection {
            prefix: parameters.one("prefix")?.unwrap_or_default(),
            contains: parameters.one("contains")?.unwrap_or_default(),
            pattern: None,
            tags_all: parameters.all("metadata_all"),
            tags_any: parameters.all("metadata_any"),
        },
        search: parameters.one("search")?.unwrap_or_default(),
        regex: parameters.one("regex")?,
        health: health.transpose().map_err(ServiceError::Invalid)?,
        loopback: parameters.flag("loopback")?,
        stale: parameters.flag("stale")?,
        skips_total: !parameters.flag_or("total", true)?,
        limit: parameters.count("limit")?,
        after: parameters.one("after")?,
    })
}

/// Lists the names that satisfy all conditions, a page at a time
#[utoipa::path(get, path = "/api/v1/names",
    params(
        ("search" = Option<String>, Query, description = "A search as on the web page. Each word is a part of the name, the address \
            or a tag, in any case, and `*` in it stands for any text; `#tag`, `#a|b`, `/regex/`, `health:unhealthy` and double quotes are also known"),
        ("prefix" = Option<String>, Query, description = "The start of the name"),
        ("contains" = Option<String>, Query, description = "A part of the name"),
        ("regex" = Option<String>, Query, description = "A regular expression in Python's syntax, which must match at the start of the name"),
        ("metadata_all" = Option<Vec<String>>, Query, description = "Tags that the name must all have; repeat the parameter for several"),
        ("metadata_any" = Option<Vec<String>>, Query, description = "Tags of which the name must have one"),
        ("health" = Option<Health>, Query, description = "The state that the name must have"),
        ("loopback" = Option<bool>, Query, description = "True for only the names whose URI has a loopback address although they were \
            registered from another machine"),
        ("stale" = Option<bool>, Query, description = "True for this node's own copy, which needs no majority and may be old"),
        ("total" = Option<bool>, Query, description = "False to leave the other pages' names uncounted, which makes a large selection \
            cheaper to read. `total` is then a lower bound"),
        ("limit" = Option<u16>, Query, minimum = 1, maximum = 1000, description = "Maximum number of names on the page; by default 100"),
        ("after" = Option<String>, Query, description = "`next` of the page before")),
    responses((status = 200, description = "A page", body = NamePage)))]
pub(super) async fn list_names(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let request = page_request(uri.query())?;
    let encode = |mut page: NamePage| {
        page.next = page.next.map(cursor);
        serde_json::to_vec(&page)
    };
    let json = server
        .service
        .reader(&caller)?
        .page(request, encode)
        .await?;
    let json = json.map_err(Problem::defect)?;
    let memory = server.reserve(caller.peer(), json.len())?;
    Ok(reply(StatusCode::OK, json, memory))
}

/// Returns the cursor for the page that follows `name`. A very long name is cut, so that a client can send the cursor. The
/// next page then skips other names with the same long beginning.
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

/// Looks a name up
#[utoipa::path(get, path = "/api/v1/names/{name}",
    params(("name" = String, Path, description = "The name, percent-encoded: any text"),
        ("wait" = Option<f64>, Query, minimum = 0, maximum = 3600, description = "The seconds for which to wait until the name is registered"),
        ConditionHeaders),
    responses((status = 200, description = "The name", body = NameRecord,
            headers(("ETag" = String, description = "The entity tag of the name"))),
        (status = 304, description = "The name is as If-None-Match says"), (status = 404), (status = 412)))]
pub(super) async fn get_name(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    let wait = Parameters::parse(uri.query(), &["wait"])?.one("wait")?;
    let wait = wait.as_deref().map(wait_duration).transpose()?;
    let reader = server.service.reader(&caller)?;
    let record = match (reader.get(name).await, wait) {
        (Err(ServiceError::UnknownName(name)), Some(duration)) => {
            // hyper drops this future when the client closes its connection.
            let _place = server.waiting_place(caller.peer())?;
            Box::pin(reader.wait(name, duration)).await?
        }
        (found, _) => found?,
    };
    let response = server.json(caller.peer(), StatusCode::OK, &record)?;
    tagged(&server, &record, response)
}

fn wait_duration(text: &str) -> Result<Duration, Problem> {
    let wait = hearth_text::parse_duration(text);
    wait.filter(|it| it.as_secs_f64() <= WAIT_SECONDS_MAX)
        .ok_or_else(|| {
            let text = excerpt(text);
            Problem::invalid(format!(
                "invalid wait '{text}': expected 0 to {WAIT_SECONDS_MAX} seconds"
            ))
        })
}

/// Adds the entity tag of a name to an answer.
fn tagged(
    server: &Server,
    record: &NameRecord,
    mut response: Response<Body>,
) -> Result<Response<Body>, Problem> {
    let tag = entity_tag(record, server.service.revisions());
    let tag = tag.try_into().map_err(Problem::defect)?;
    response.headers_mut().insert(header::ETAG, tag);
    Ok(response)
}

/// Registers a name
#[utoipa::path(put, path = "/api/v1/names/{name}", request_body = Registration,
    params(("name" = String, Path, description = "The name, percent-encoded: any text"),
        ("if_absent" = Option<bool>, Query, description = "True if a name that is registered already must stay as it is"),
        ConditionHeaders),
    responses((status = 200, description = "The name was registered before, and has been replaced", body = NameRecord,
            headers(("ETag" = String, description = "The entity tag of the name"))),
        (status = 201, description = "The name is new", body = NameRecord,
            headers(("ETag" = String, description = "The entity tag of the name"))),
        (status = 404), (status = 408), (status = 409), (status = 412), (status = 413), (status = 415), (status = 504)))]
pub(super) async fn put_name(
    Call(server, caller): Call,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    let if_taken = match Parameters::parse(uri.query(), &["if_absent"])?.flag("if_absent")? {
        true => IfTaken::Refuse,
        false => IfTaken::Replace,
    };
    body::check_type(&headers)?;
    let condition = Conditions::of(&headers)?.terms(server.service.revisions());
    let body = body::read(&server, caller.peer(), body).await?;
    let new: Registration = body::parse("registration", &body)?;
    if new.name.is_some_and(|other| other != name) {
        return Err(Problem::invalid(
            "invalid registration: its `name` is not the name in the path; leave it out",
        ));
    }
    let new = service::Registration {
        if_taken,
        condition,
        ..registration(name, new.uri, new.metadata, new.lease)
    };
    register(&server, caller, new, body.len()).await
}

/// Registers a new name that starts with a prefix
#[utoipa::path(post, path = "/api/v1/unique-names", request_body = UniqueRegistration,
    responses((status = 201, description = "The new name", body = NameRecord,
            headers(("ETag" = String, description = "The entity tag of the name"))),
        (status = 404), (status = 408), (status = 409), (status = 413), (status = 415), (status = 504)))]
pub(super) async fn post_unique_name(
    Call(server, caller): Call,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    body::check_type(&headers)?;
    let body = body::read(&server, caller.peer(), body).await?;
    let new: UniqueRegistration = body::parse("registration", &body)?;
    let new = registration(new.prefix, new.uri, new.metadata, new.lease);
    register(&server, caller, new.unique(), body.len()).await
}

/// Makes a registration that came in a body of `body_len` bytes, and answers with its record.
async fn register(
    server: &Server,
    caller: Caller,
    new: service::Registration,
    body_len: usize,
) -> Result<Response<Body>, Problem> {
    // The answer repeats the body.
    let memory = server.reserve(caller.peer(), body_len)?;
    let registering = server.service.register(&caller, new);
    let record = server.carry_out(registering).await?;
    let status = if record.created == record.revision {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let json = serde_json::to_vec(&record).map_err(Problem::defect)?;
    tagged(server, &record, reply(status, json, memory))
}

/// Removes a name
#[utoipa::path(delete, path = "/api/v1/names/{name}",
    params(("name" = String, Path, description = "The name, percent-encoded: any text"), ConditionHeaders),
    responses((status = 204, description = "The name was removed"), (status = 404), (status = 412), (status = 504)))]
pub(super) async fn delete_name(
    Call(server, caller): Call,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    Parameters::parse(uri.query(), &[])?;
    let condition = Conditions::of(&headers)?.terms(server.service.revisions());
    let removal = Change::Remove(name.clone(), condition);
    let removing = server.service.change(&caller, removal);
    if server.carry_out(removing).await? == Changed::Removed(0) {
        return Err(ServiceError::UnknownName(name).into());
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Describes the nodes
#[utoipa::path(get, path = "/api/v1/cluster", responses((status = 200, description = "The nodes", body = ClusterReport)))]
pub(super) async fn get_cluster(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    let report = server.service.reader(&caller)?.report().await?;
    let json = serde_json::to_vec(&report).map_err(Problem::defect)?;
    Ok(text(StatusCode::OK, "application/json", json))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_request_is_read_strictly() {
        let request = page_request(Some(
            "prefix=a%20b&contains=x&regex=a.*&metadata_all=one&metadata_all=two&limit=7&after=",
        ))
        .expect("valid");
        assert_eq!(request.selection.prefix, "a b");
        assert_eq!(request.selection.tags_all, ["one", "two"]);
        assert_eq!(request.regex.as_deref(), Some("a.*"));
        assert_eq!(
            (request.limit, request.after),
            (Some(7), Some(String::new()))
        );

        let plain = page_request(None).expect("valid");
        assert_eq!((plain.limit, plain.after), (None, None));
        for query in ["limit=x", "limit=", "limit=1&limit=1", "x=1"] {
            assert!(page_request(Some(query)).is_err(), "{query}");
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
}
