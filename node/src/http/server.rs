//! What the handlers share: the node that serves, and the limits on what answers cost.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Response, StatusCode, header};
use futures::stream;
use serde::Serialize;
use tokio::sync::{Semaphore, watch};

use super::problem::Problem;
use crate::service::{Peer, Place, Service, ServiceError, Shares};

/// Maximum number of registrations and removals in progress.
const CHANGE_COUNT_MAX: usize = 256;

/// Maximum number of large bodies that are read at once from other hosts, and from one of them.
const LARGE_BODY_COUNT_MAX: usize = 8;
const LARGE_BODY_SHARE_MAX: usize = 4;

/// Memory for large answers that clients on other hosts have not yet read, and those on one of them, in units of
/// [`PIECE_LEN`].
const ANSWER_PIECE_COUNT_MAX: usize = 512;
const ANSWER_PIECE_SHARE_MAX: usize = 128;

/// An answer up to this length is sent as a whole, a longer one in pieces.
const PIECE_LEN: usize = 64 << 10;

/// The state that all connections share.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) service: Arc<Service>,
    pub(super) large_bodies: Shares,
    changes: Semaphore,
    answers: Shares,
    waits: Shares,
    /// Turns true when the node stops.
    pub(super) stopping: watch::Receiver<bool>,
}

impl Server {
    pub(super) fn new(service: Arc<Service>, stopping: watch::Receiver<bool>) -> Self {
        // Requests that wait leave half of the connections to others, also within one address.
        let (count_max, share_max) = super::connection_limits();
        Self {
            waits: Shares::new(count_max.div_ceil(2), share_max.div_ceil(2)),
            service,
            large_bodies: Shares::new(LARGE_BODY_COUNT_MAX, LARGE_BODY_SHARE_MAX),
            changes: Semaphore::new(CHANGE_COUNT_MAX),
            answers: Shares::new(ANSWER_PIECE_COUNT_MAX, ANSWER_PIECE_SHARE_MAX),
            stopping,
        }
    }

    /// Carries out a change. It ends if the client leaves meanwhile, because that client may go on at another node.
    ///
    /// # Errors
    /// [`Problem`] if there are too many changes, and that of the change.
    pub(super) async fn carry_out<T>(
        &self,
        change: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<T, Problem> {
        let _turn = self.changes.try_acquire().map_err(|_| ServiceError::Busy)?;
        Ok(change.await?)
    }

    /// Takes the place of a request that waits for a name.
    pub(super) fn waiting_place(&self, peer: Peer) -> Result<Place, ServiceError> {
        self.waits.take(peer).ok_or_else(|| {
            let text = "too many HTTP requests wait for names; follow /api/v1/events, which serves many names at once";
            ServiceError::TooMany(text.to_owned())
        })
    }

    /// Returns an answer to `peer` with `value` as JSON.
    pub(super) fn json(
        &self,
        peer: Peer,
        status: StatusCode,
        value: &impl Serialize,
    ) -> Result<Response<Body>, Problem> {
        let json = serde_json::to_vec(value).map_err(Problem::defect)?;
        let memory = self.reserve(peer, json.len())?;
        Ok(reply(status, json, memory))
    }

    /// Reserves memory for an answer of `len` bytes to `peer`. A short answer needs none, so that clients
    /// that read nothing keep nobody from it.
    ///
    /// # Errors
    /// [`Problem`] if this client, or many others, have read too little of their last answers.
    pub(super) fn reserve(&self, peer: Peer, len: usize) -> Result<Place, Problem> {
        let piece_count = match len {
            0..=PIECE_LEN => 0,
            // A client that has read everything gets an answer of any length.
            _ => len.div_ceil(PIECE_LEN).min(ANSWER_PIECE_SHARE_MAX),
        };
        let memory = self.answers.take_many(peer, piece_count);
        Ok(memory.ok_or(ServiceError::Busy)?)
    }
}

/// Returns an answer with this JSON, which holds `memory` until it is sent.
pub(super) fn reply(status: StatusCode, json: Vec<u8>, memory: Place) -> Response<Body> {
    let len = json.len();
    if len <= PIECE_LEN {
        return text(status, "application/json", json);
    }
    let rest = (Bytes::from(json), memory);
    let body = Body::from_stream(stream::unfold(rest, |(mut rest, memory)| async move {
        if rest.is_empty() {
            return None;
        }
        let piece = rest.split_to(rest.len().min(PIECE_LEN));
        Some((Ok::<_, !>(piece), (rest, memory)))
    }));
    let mut response = text(status, "application/json", body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, len.into());
    response
}

/// Resolves when the node stops.
pub(super) async fn stopped(stopping: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which is a shutdown as well.
    let _ = stopping.wait_for(|&stops| stops).await;
}

/// Returns an answer with this content, whose media type is `kind`.
pub(super) fn text(
    status: StatusCode,
    kind: &'static str,
    content: impl Into<Body>,
) -> Response<Body> {
    let mut response = Response::new(content.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
