//! What the handlers share: the node, who asks, and the limits on what answers cost.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Response, StatusCode, header};
use futures::stream;
use tokio::sync::{Semaphore, watch};

use super::guard::{Guard, Token};
use super::problem::Problem;
use super::query::{self, Parameters};
use crate::config::ReadMode;
use crate::service::{Caller, Deed, Peer, Place, Service, ServiceError, Shares, Via};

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
    pub(super) guard: Guard,
    pub(super) large_bodies: Shares,
    changes: Arc<Semaphore>,
    answers: Shares,
    /// Turns true when the node stops.
    pub(super) stopping: watch::Receiver<bool>,
}

/// The other end of a connection.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) address: SocketAddr,
    /// The names in its certificate.
    pub(super) names: Vec<String>,
}

/// The server, and the client of a request that it has recognised.
pub(super) struct Call(pub(super) Arc<Server>, pub(super) Caller);

impl FromRequestParts<()> for Call {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, (): &()) -> Result<Self, Problem> {
        let server = request.extensions.get::<Arc<Server>>();
        let Some((server, client)) = server.zip(request.extensions.get::<Arc<Client>>()) else {
            return Err(Problem::defect("a request without its connection"));
        };
        Ok(Self(Arc::clone(server), server.recognise(client, request)?))
    }
}

/// Returns the change that a request asks for, as far as its head tells.
fn deed(request: &Parts) -> Option<Deed> {
    let action = match request.method {
        Method::PUT => "register",
        Method::DELETE => "remove",
        _ => return None,
    };
    let path = request.uri.path();
    Some(Deed::new(action).name(query::name(path).as_deref().unwrap_or(path)))
}

impl Server {
    pub(super) fn new(
        service: Arc<Service>,
        guard: Guard,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self {
            service,
            guard,
            large_bodies: Shares::new(LARGE_BODY_COUNT_MAX, LARGE_BODY_SHARE_MAX),
            changes: Arc::new(Semaphore::new(CHANGE_COUNT_MAX)),
            answers: Shares::new(ANSWER_PIECE_COUNT_MAX, ANSWER_PIECE_SHARE_MAX),
            stopping,
        }
    }

    /// Recognises the client by its address, its certificate and its token.
    fn recognise(&self, client: &Client, request: &Parts) -> Result<Caller, Problem> {
        let peer = Peer::Tcp(client.address);
        let token = self.guard.token(&request.headers);
        let mut caller = Caller::new(peer, Via::Http, token == Token::Right);
        caller.show_certificate(client.names.clone());
        if let Err(error) = self.admit(&caller, token, &request.method) {
            self.service.note_refusal(&caller, || deed(request), &error);
            return Err(error.into());
        }
        Ok(caller)
    }

    fn admit(&self, caller: &Caller, token: Token, method: &Method) -> Result<(), ServiceError> {
        if token == Token::Wrong {
            return Err(self.service.refuse_token(caller));
        }
        self.service.admit(caller, 1)?;
        if self.guard.has_token() && !method.is_safe() {
            self.service.admit_by_token(caller)?;
        }
        Ok(())
    }

    /// Answers `GET /readyz`.
    pub(super) fn readiness(&self, query: Option<&str>) -> Result<Response<Body>, Problem> {
        let is_verbose = Parameters::parse(query, &["verbose"])?
            .one("verbose")?
            .is_some();
        let (replica, reads) = (self.service.replica(), self.service.read_mode());
        let has_majority = replica.is_ready();
        let (can_read, promise) = (
            has_majority || reads != ReadMode::Linearizable,
            reads.as_str(),
        );
        let is_stopping = *self.stopping.borrow();
        let is_ready = can_read && !is_stopping;
        let mut report = if is_ready { "ready\n" } else { "not ready\n" }.to_owned();
        report.push_str(if has_majority {
            "writes: a majority is reachable\n"
        } else if replica.is_stalled_by_disk() {
            "writes: the disk of this node is full; free some space there\n"
        } else {
            "writes: no majority is reachable\n"
        });
        if is_verbose {
            let status = replica.status();
            let leader = status
                .leader
                .map_or_else(|| "none".to_owned(), |id| id.to_string());
            report.push_str(&format!(
                "reads: {promise}\nnode: {}\nleader: {leader}\napplied: {}\nstopping: {is_stopping}\n",
                status.node_id, status.last_applied
            ));
        }
        let status = if is_ready {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        Ok(text(status, "text/plain; charset=utf-8", report))
    }

    /// Carries out a change. It goes on if the client leaves meanwhile, so that the audit log has its result.
    ///
    /// # Errors
    /// [`Problem`] if there are too many changes, and that of the change.
    pub(super) async fn carry_out<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, ServiceError>> + Send + 'static,
    ) -> Result<T, Problem> {
        let turn = Arc::clone(&self.changes).try_acquire_owned();
        let turn = turn.map_err(|_| ServiceError::Busy)?;
        let task = tokio::spawn(async move {
            let done = change.await;
            drop(turn);
            done
        });
        Ok(task.await.map_err(Problem::defect)??)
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
        Some((Ok::<_, Infallible>(piece), (rest, memory)))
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
