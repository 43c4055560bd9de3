//! Conditional requests (RFC 9110, section 13): the entity tag of a name, `If-Match` and `If-None-Match`.
//!
//! A read is judged by its answer, here. The conditions of a change become [`Term`]s, which are checked where the change is
//! applied. No resource has a date of modification or ranges, so the other conditional headers are ignored, as the RFC demands.

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hearth_storage::{Revision, Term};
use serde_json::json;
use sha2::{Digest, Sha256};
use utoipa::IntoParams;

use super::problem::Problem;
use crate::service::health::Health;
use crate::service::{NameRecord, Revisions};

/// The headers as the description of the API shows them.
#[derive(IntoParams)]
#[into_params(parameter_in = Header, rename_all = "kebab-case")]
#[allow(dead_code, reason = "describes what `Conditions` reads")]
pub(super) struct ConditionHeaders {
    /// The name must have one of these entity tags, or with `*` be registered
    #[param(nullable = false, pattern = r#"^(\*|"[!#-~]*")$"#)]
    if_match: Option<String>,
    /// The name must have none of these entity tags, or with `*` not be registered
    #[param(nullable = false, pattern = r#"^(\*|(W/)?"[!#-~]*")$"#)]
    if_none_match: Option<String>,
}

/// The conditions of a request.
#[derive(Debug)]
pub(super) struct Conditions<'a> {
    if_match: Option<Selected<'a>>,
    if_none_match: Option<Selected<'a>>,
}

/// The value of one of the headers.
#[derive(Debug, PartialEq, Eq)]
enum Selected<'a> {
    Any,
    /// Entity tags with their quotes, and without `W/`.
    Tags(Vec<&'a [u8]>),
}

/// The comparison of entity tags. No weak tag is equal to another one in a strong comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Strong,
    Weak,
}

impl<'a> Conditions<'a> {
    /// Reads the conditions of a request.
    ///
    /// # Errors
    /// [`Problem`] if a header is not valid. For `If-Match` that is a condition which is not met.
    pub(super) fn of(headers: &'a HeaderMap) -> Result<Self, Problem> {
        let read = |name: &str, comparison, status| {
            let lines: Vec<_> = headers.get_all(name).iter().collect();
            if lines.is_empty() {
                return Ok(None);
            }
            let selected = Selected::parse(&lines, comparison).ok_or_else(|| {
                let expected = "expected * alone, or entity tags with their double quotes, as the header ETag has them";
                Problem::new(status, format!("invalid {name}: {expected}"))
            })?;
            Ok::<_, Problem>(Some(selected))
        };
        Ok(Self {
            if_match: read(
                "If-Match",
                Comparison::Strong,
                StatusCode::PRECONDITION_FAILED,
            )?,
            if_none_match: read("If-None-Match", Comparison::Weak, StatusCode::BAD_REQUEST)?,
        })
    }

    /// Returns the terms on which a name may be changed, in the order of their evaluation.
    pub(super) fn terms(&self, revisions: Revisions) -> Vec<Term> {
        let known = |tags: &[&[u8]]| -> Vec<Revision> {
            tags.iter()
                .filter_map(|tag| revision_of(tag, revisions))
                .collect()
        };
        let if_match = self.if_match.as_ref().map(|selected| match selected {
            Selected::Any => Term::Present,
            Selected::Tags(tags) => Term::RevisionIn(known(tags)),
        });
        let if_none_match = self.if_none_match.as_ref().map(|selected| match selected {
            Selected::Any => Term::Absent,
            Selected::Tags(tags) => Term::RevisionNotIn(known(tags)),
        });
        // Every name meets this one, and a change without terms works with nodes of all versions.
        let if_none_match = if_none_match.filter(|term| *term != Term::RevisionNotIn(Vec::new()));
        if_match.into_iter().chain(if_none_match).collect()
    }
}

impl<'a> Selected<'a> {
    /// Reads all lines of a header. Leaves out the tags that can be equal to none.
    fn parse(lines: &[&'a HeaderValue], comparison: Comparison) -> Option<Self> {
        if lines
            .iter()
            .all(|line| line.as_bytes().trim_ascii() == b"*")
        {
            return Some(Self::Any);
        }
        let mut tags = Vec::new();
        for line in lines {
            let mut rest = line.as_bytes();
            // A list may have empty elements, and a tag may have commas.
            while let Some(start) = rest.iter().position(|byte| !b", \t".contains(byte)) {
                let weak = rest[start..].strip_prefix(b"W/");
                let quoted = weak.unwrap_or(&rest[start..]);
                let inside = quoted.strip_prefix(b"\"")?;
                let len = inside.iter().position(|byte| b"\" \t".contains(byte))?;
                let (tag, after) = quoted.split_at(len + 2);
                rest = after.trim_ascii_start();
                if !tag.ends_with(b"\"") || rest.first().is_some_and(|&byte| byte != b',') {
                    return None;
                }
                if weak.is_none() || comparison == Comparison::Weak {
                    tags.push(tag);
                }
            }
        }
        Some(Self::Tags(tags))
    }

    /// Returns true if a resource that exists, with this entity tag or none, is among the selected. `part` is what counts of
    /// each tag.
    fn has(&self, tag: Option<&HeaderValue>, part: fn(&[u8]) -> &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Tags(tags) => {
                tag.is_some_and(|tag| tags.iter().any(|it| part(it) == part(tag.as_bytes())))
            }
        }
    }
}

/// Returns the entity tag of a name: `"RUN-REVISION"`, or `"RUN-REVISION+HEALTH"` if its health is known. The run tells
/// registries apart.
pub(super) fn entity_tag(record: &NameRecord, revisions: Revisions) -> String {
    let (run, revision) = (revisions.run(), &record.revision);
    if record.health == Health::Unknown {
        return format!("\"{run}-{revision}\"");
    }
    let health = json!([record.health, record.health_since, record.health_reason]);
    let digest = Sha256::digest(health.to_string());
    let digest = hearth_text::hex(&digest[..6]);
    format!("\"{run}-{revision}+{digest}\"")
}

/// Returns the inside of an entity tag without its health. That is no change of the name, so it matters only to a client that
/// asks whether its copy is current.
fn without_health(tag: &[u8]) -> &[u8] {
    let mut parts = tag.split(|byte| b"\"+".contains(byte));
    parts.nth(1).unwrap_or_default()
}

/// Returns the revision in an entity tag, if this registry can have given it out.
fn revision_of(tag: &[u8], revisions: Revisions) -> Option<Revision> {
    let (run, text) = str::from_utf8(without_health(tag)).ok()?.split_once('-')?;
    let revision = revisions.parse(text).ok()?.revision;
    // Tags are compared byte by byte.
    (run == revisions.run() && text == revisions.revision(revision)).then_some(revision)
}

/// Lets a handler answer, and applies the conditions of a GET or HEAD to the answer. An error takes precedence over them.
pub(super) async fn on_reads(request: Request, handler: Next) -> Response {
    let method = request.method().clone();
    let is_conditional = [header::IF_MATCH, header::IF_NONE_MATCH]
        .iter()
        .any(|name| request.headers().contains_key(name));
    if !is_conditional || ![Method::GET, Method::HEAD].contains(&method) {
        return handler.run(request).await;
    }
    let headers = request.headers().clone();
    let mut response = handler.run(request).await;
    if !response.status().is_success() {
        return response;
    }
    let conditions = match Conditions::of(&headers) {
        Ok(conditions) => conditions,
        Err(problem) => return problem.into_response(),
    };
    let tag = response.headers().get(header::ETAG);
    if conditions
        .if_match
        .is_some_and(|selected| !selected.has(tag, without_health))
    {
        let detail = match tag {
            Some(_) => "the name has none of the entity tags in If-Match",
            None => "this resource has no entity tag, so If-Match can only be *",
        };
        return Problem::new(StatusCode::PRECONDITION_FAILED, detail).into_response();
    }
    if conditions
        .if_none_match
        .is_some_and(|selected| selected.has(tag, |whole| whole))
    {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        // If the answer tells a length, it must be that of the content which it leaves out.
        let len = response.body().size_hint().exact();
        if let Some(len) = len.filter(|&len| len > 0) {
            response
                .headers_mut()
                .insert(header::CONTENT_LENGTH, len.into());
        }
        response.headers_mut().remove(header::CONTENT_TYPE);
        *response.body_mut() = Body::empty();
    }
    response
}
