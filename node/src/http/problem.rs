//! Errors of the HTTP server as problem details (RFC 9457).

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse;
use serde::Serialize;
use utoipa::ToSchema;

use crate::service::ServiceError;

/// Seconds after which a client may try again what has failed for lack of a majority or of a turn.
const RETRY_AFTER: &str = "2";

/// An error for the client of a request.
#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    kind: &'static str,
    detail: String,
    /// The header that the status requires besides its body.
    header: Option<(header::HeaderName, &'static str)>,
}

/// The body of an answer that reports an error.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ProblemDetails {
    /// `about:blank` if the status says what kind of error it is. A 404 may also be `urn:hearth:unknown-lease` or
    /// `urn:hearth:timed-out`.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The meaning of the status.
    title: &'static str,
    /// The status of the answer.
    #[schema(minimum = 400, maximum = 599)]
    status: u16,
    /// The reason, for people.
    detail: String,
}

impl Problem {
    /// Creates the problem with this status.
    pub(super) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        let header = match status {
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                Some((header::RETRY_AFTER, RETRY_AFTER))
            }
            StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, "Bearer")),
            _ => None,
        };
        Self {
            status,
            kind: "about:blank",
            detail: detail.into(),
            header,
        }
    }

    /// Creates the problem of a request that is not valid.
    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    /// Creates the problem of a method that a resource does not have.
    pub(super) fn method(allowed: &'static str) -> Self {
        let detail = format!("this resource has the methods {allowed}");
        Self {
            header: Some((header::ALLOW, allowed)),
            ..Self::new(StatusCode::METHOD_NOT_ALLOWED, detail)
        }
    }

    /// Creates the problem of a request that has failed by a bug in this server, and logs it.
    pub(super) fn defect(error: impl std::fmt::Display) -> Self {
        tracing::error!(%error, "an HTTP request has failed");
        let detail = "a bug in this server; its log has the details";
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response<Body> {
        let details = ProblemDetails {
            kind: self.kind,
            title: self.status.canonical_reason().unwrap_or("Error"),
            status: self.status.as_u16(),
            detail: self.detail,
        };
        // Texts and numbers can always be written as JSON.
        let json = serde_json::to_vec(&details).unwrap_or_default();
        let mut response = Response::new(Body::from(json));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );
        if let Some((name, value)) = self.header {
            headers.insert(name, HeaderValue::from_static(value));
        }
        response
    }
}

impl From<ServiceError> for Problem {
    fn from(error: ServiceError) -> Self {
        use ServiceError as E;
        let status = match error {
            E::Invalid(_) | E::InvalidUri(_) | E::Pattern(_) | E::PatternRefused(_) => {
                StatusCode::BAD_REQUEST
            }
            E::Unproved(_) => StatusCode::UNAUTHORIZED,
            E::Denied(_) => StatusCode::FORBIDDEN,
            E::UnknownName(_) | E::UnknownMember(_) | E::UnknownLease(_) | E::TimedOut(_) => {
                StatusCode::NOT_FOUND
            }
            E::NameTaken(_) | E::Refused(_) => StatusCode::CONFLICT,
            E::Unmet(_) | E::Held(_) => StatusCode::PRECONDITION_FAILED,
            E::TooLarge { .. } | E::ListTooLong { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            E::TooMany(_) => StatusCode::TOO_MANY_REQUESTS,
            E::Busy | E::NoQuorum(_) | E::CannotAnswer(_) | E::NothingChanged(_) | E::Store(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            E::OutcomeUnknown(_) => StatusCode::GATEWAY_TIMEOUT,
        };
        let problem = Self::new(status, error.to_string());
        let kind = match error {
            E::UnknownLease(_) => "urn:hearth:unknown-lease",
            E::TimedOut(_) => "urn:hearth:timed-out",
            _ => problem.kind,
        };
        Self { kind, ..problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_has_the_status_that_programs_expect() {
        for (error, status, header) in [
            (ServiceError::UnknownName("x".into()), 404, None),
            (ServiceError::NameTaken("x".into()), 409, None),
            (ServiceError::Denied("x".into()), 403, None),
            (
                ServiceError::NoQuorum("x".into()),
                503,
                Some(header::RETRY_AFTER),
            ),
            (ServiceError::OutcomeUnknown("x".into()), 504, None),
            (ServiceError::InvalidUri("x".into()), 400, None),
            (
                ServiceError::TooLarge {
                    len: 2,
                    max: 1,
                    detail: "x".into(),
                },
                413,
                None,
            ),
        ] {
            let response = Problem::from(error).into_response();
            assert_eq!(response.status().as_u16(), status);
            if let Some(name) = header {
                assert!(response.headers().contains_key(name));
            }
        }
        let response = Problem::method("GET, HEAD").into_response();
        assert_eq!(response.headers()[header::ALLOW], "GET, HEAD");
    }
}
