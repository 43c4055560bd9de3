//! The JSON bodies of requests, and the limits on them.

use std::fmt::Display;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::problem::Problem;
use super::server::Server;
use crate::service::{Peer, ServiceError};

/// The longest time that the body of a request may take.
const BODY_DURATION_MAX: Duration = Duration::from_secs(10);

/// A body up to this length needs no turn.
const SMALL_BODY_LEN_MAX: u64 = 64 << 10;

/// Checks that a request says that its body is JSON. A page of another server can send every other type without asking first.
pub(super) fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| {
        let value = value.as_bytes();
        let end = value.iter().position(|&byte| byte == b';');
        value[..end.unwrap_or(value.len())].trim_ascii()
    });
    if content_type.is_some_and(|found| found.eq_ignore_ascii_case(b"application/json")) {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "the body must have Content-Type: application/json",
    ))
}

/// Parses a body, which may be UTF-8 or UTF-16. `what` names it in the error.
pub(super) fn parse<T: DeserializeOwned>(what: &str, body: &[u8]) -> Result<T, Problem> {
    let invalid = |reason: &dyn Display| Problem::invalid(format!("invalid {what}: {reason}"));
    let text = hearth_text::decode(body).map_err(|error| invalid(&error))?;
    serde_json::from_str(&text).map_err(|error| invalid(&error))
}

/// Reads a body, which may be as long as a registration needs.
pub(super) async fn read(server: &Server, peer: Peer, body: Body) -> Result<Bytes, Problem> {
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
