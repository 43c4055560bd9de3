//! The names and the cluster as JSON: `/api/v1/names`, `/api/v1/names/{name}` and `/api/v1/cluster`.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, Response, StatusCode, Uri, header};
use hearth_storage::{IfTaken, Name, Selection};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::Deserialize;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::conditions::{ConditionHeaders, Conditions, entity_tag};
use super::port::Call;
use super::problem::Problem;
use super::query::{self, Parameters};
use super::server::{Server, reply, text};
use crate::service::{
    self, Changed, ClusterReport, NamePage, NameRecord, NewUri, PageRequest, Peer, ServiceError,
};

/// Maximum length of `next` in bytes. Percent-encoded, it takes up to three times as much of the 64 KiB of an address.
const CURSOR_LEN_MAX: usize = 16 << 10;

/// The longest time that the body of a request may take.
const BODY_DURATION_MAX: Duration = Duration::from_secs(10);

/// A body up to this length needs no turn.
const SMALL_BODY_LEN_MAX: u64 = 64 << 10;

/// A registration. It may also be the answer of GET for the same name.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Registration {
    /// The URI of the object.
    #[schema(pattern = "^PYRO:[A-Za-z0-9_.]{1,64}@[A-Za-z0-9.]{1,64}:[1-9][0-9]{0,3}$")]
    uri: String,
    /// The metadata tags. `null` means none.
    #[serde(default)]
    metadata: Option<Vec<String>>,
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
}

impl Registration {
    /// Reads the body of a PUT of `name`, which may be UTF-8 or UTF-16.
    fn parse(body: &[u8], name: &str) -> Result<Self, Problem> {
        let invalid =
            |reason: &dyn Display| Problem::invalid(format!("invalid registration: {reason}"));
        let text = hearth_text::decode(body).map_err(|error| invalid(&error))?;
        let new: Self = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
        if new.name.as_ref().is_some_and(|other| other != name) {
            return Err(invalid(
                &"its `name` is not the name in the path; leave it out",
            ));
        }
        Ok(new)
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
        "limit",
        "after",
    ];
    let mut parameters = Parameters::parse(query, &known)?;
    let limit = parameters
        .one("limit")?
        .map(|text| text.parse())
        .transpose();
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
        limit: limit
            .map_err(|_| Problem::invalid("invalid limit: expected a number from 1 to 1000"))?,
        after: parameters.one("after")?,
    })
}

/// Lists the names that satisfy all conditions, a page at a time
#[utoipa::path(get, path = "/api/v1/names",
    params(
        ("search" = Option<String>, Query, description = "A search as on the web page. Each word is a part of the name, the address \
            or a tag, in any case, and `*` in it stands for any text; `#tag`, `#a|b`, `/regex/` and double quotes are also known"),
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

/// Looks a name up
#[utoipa::path(get, path = "/api/v1/names/{name}",
    params(("name" = String, Path, description = "The name, percent-encoded: any text"), ConditionHeaders),
    responses((status = 200, description = "The name", body = NameRecord,
            headers(("ETag" = String, description = "The entity tag of the name"))),
        (status = 304, description = "The name is as If-None-Match says"), (status = 404), (status = 412)))]
pub(super) async fn get_name(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let name = query::name(uri.path())?;
    Parameters::parse(uri.query(), &[])?;
    let record = server.service.reader(&caller)?.get(name).await?;
    let json = serde_json::to_vec(&record).map_err(Problem::defect)?;
    let memory = server.reserve(caller.peer(), json.len())?;
    tagged(&server, &record, reply(StatusCode::OK, json, memory))
}

/// Adds the entity tag of a name to an answer.
fn tagged(
    server: &Server,
    record: &NameRecord,
    mut response: Response<Body>,
) -> Result<Response<Body>, Problem> {
    let tag = entity_tag(&record.revision, server.service.revisions());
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
        (status = 408), (status = 409), (status = 412), (status = 413), (status = 415), (status = 504)))]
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
    let condition = Conditions::of(&headers)?.terms(server.service.revisions());
    let body = read_body(&server, caller.peer(), body).await?;
    let new = Registration::parse(&body, name.as_str())?;
    let new = service::Registration {
        name,
        uri: NewUri::Unchecked(new.uri),
        tags: Some(new.metadata.into_iter().flatten().collect()),
        if_taken,
    };
    // The answer repeats the body.
    let memory = server.reserve(caller.peer(), body.len())?;
    let service = Arc::clone(&server.service);
    let registering = async move { service.register(&caller, new, condition).await };
    let record = server.carry_out(registering).await?;
    let status = if record.created == record.revision {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let json = serde_json::to_vec(&record).map_err(Problem::defect)?;
    tagged(&server, &record, reply(status, json, memory))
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
    let (service, own) = (Arc::clone(&server.service), name.clone());
    let removing = async move { service.remove_name(&caller, own, condition).await };
    if server.carry_out(removing).await? == Changed::Removed(0) {
        return Err(ServiceError::UnknownName(name).into());
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Reads the body of a registration.
async fn read_body(server: &Server, peer: Peer, body: Body) -> Result<Bytes, Problem> {
    // In JSON, a byte of a text takes six at most; such texts are short.
    let len_max = 2 * server.service.clients().registration_len_max + SMALL_BODY_LEN_MAX as usize;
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
            let place = server.large_bodies.take(peer);
            Some(place.ok_or(ServiceError::Busy)?)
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
