//! What the handlers share: the node, who asks, and the limits on what answers cost.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, StatusCode, header};
use futures::stream;
use hearth_raft::Replica;
use hearth_wire::Exception;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

use super::api;
use super::guard::{Guard, Token};
use super::problem::Problem;
use super::query::Parameters;
use super::shares::{Place, Shares};
use crate::config::ReadMode;
use crate::metrics::Metrics;
use crate::pyro::{Front, HttpCaller, Unwelcome};
use crate::service::revisions::Revisions;

/// Maximum number of event streams to other hosts, and to one of them.
const STREAM_COUNT_MAX: usize = 64;
const STREAM_SHARE_MAX: usize = 16;

/// Number of lists that are made at once, and of reads of events. Both compete with the Pyro front end for processors.
const LIST_COUNT_MAX: usize = 2;
const EVENT_READ_COUNT_MAX: usize = 2;

/// Maximum number of lists with a regular expression among those that are made at once. A hard one takes much longer than
/// other lists, which must not wait for it.
const EXPRESSION_COUNT_MAX: usize = LIST_COUNT_MAX - 1;

/// Maximum number of registrations and removals in progress.
const CHANGE_COUNT_MAX: usize = 256;

/// Maximum number of large bodies that are read at once from other hosts, and from one of them.
const LARGE_BODY_COUNT_MAX: usize = 8;
const LARGE_BODY_SHARE_MAX: usize = 4;

/// The longest time that a request waits for its turn.
const TURN_DURATION_MAX: Duration = Duration::from_secs(5);

/// Memory for large answers that clients on other hosts have not yet read, and those on one of them, in units of
/// [`PIECE_LEN`].
const ANSWER_PIECE_COUNT_MAX: usize = 512;
const ANSWER_PIECE_SHARE_MAX: usize = 128;

/// An answer up to this length is sent as a whole, a longer one in pieces.
const PIECE_LEN: usize = 64 << 10;

/// The state that all connections share.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) front: Arc<Front>,
    pub(super) replica: Replica,
    pub(super) metrics: Metrics,
    pub(super) guard: Guard,
    pub(super) revisions: Revisions,
    pub(super) lists: Turns,
    /// What a list with a regular expression needs besides its turn among `lists`.
    pub(super) expressions: Turns,
    pub(super) event_reads: Turns,
    pub(super) streams: Shares,
    pub(super) large_bodies: Shares,
    changes: Arc<Semaphore>,
    answers: Shares,
    /// The last report about the cluster.
    pub(super) report: Mutex<Option<api::Report>>,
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
pub(super) struct Call(pub(super) Arc<Server>, pub(super) HttpCaller);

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

impl Server {
    /// Creates the state of a server whose node answers by `front` and `replica`.
    pub(super) fn new(
        front: Arc<Front>,
        replica: Replica,
        metrics: Metrics,
        guard: Guard,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self {
            front,
            revisions: Revisions::of(&replica),
            replica,
            metrics,
            guard,
            lists: Turns::new(LIST_COUNT_MAX, TURN_DURATION_MAX),
            expressions: Turns::new(EXPRESSION_COUNT_MAX, TURN_DURATION_MAX),
            event_reads: Turns::new(EVENT_READ_COUNT_MAX, TURN_DURATION_MAX),
            streams: Shares::new(STREAM_COUNT_MAX, STREAM_SHARE_MAX),
            large_bodies: Shares::new(LARGE_BODY_COUNT_MAX, LARGE_BODY_SHARE_MAX),
            changes: Arc::new(Semaphore::new(CHANGE_COUNT_MAX)),
            answers: Shares::new(ANSWER_PIECE_COUNT_MAX, ANSWER_PIECE_SHARE_MAX),
            report: Mutex::default(),
            stopping,
        }
    }

    /// Recognises the client by its address, its certificate and its token.
    fn recognise(&self, client: &Client, request: &Parts) -> Result<HttpCaller, Problem> {
        let token = self.guard.token(&request.headers);
        if token == Token::Wrong {
            self.front.note_wrong_token(client.address);
            let detail = "the bearer token is not one of this server (--http-token-file)";
            return Err(Problem::new(StatusCode::UNAUTHORIZED, detail));
        }
        let has_token = token == Token::Right;
        let caller = self
            .front
            .http_caller(client.address, &client.names, has_token);
        caller.map_err(|unwelcome| match unwelcome {
            Unwelcome::Unproved => Problem::new(
                StatusCode::UNAUTHORIZED,
                "this server has an HMAC key, so it needs a bearer token (--http-token-file) or a client certificate",
            ),
            Unwelcome::TooOften(reason) => Problem::new(StatusCode::TOO_MANY_REQUESTS, reason),
        })
    }

    /// Answers `GET /readyz`.
    pub(super) fn readiness(&self, query: Option<&str>) -> Result<Response<Body>, Problem> {
        let is_verbose = Parameters::parse(query, &["verbose"])?
            .one("verbose")?
            .is_some();
        let has_majority = self.replica.is_ready();
        let (can_read, promise) = match self.front.read_mode() {
            ReadMode::Linearizable => (has_majority, "linearizable"),
            ReadMode::Available => (true, "available"),
            ReadMode::Stale => (true, "stale"),
        };
        let is_stopping = *self.stopping.borrow();
        let is_ready = can_read && !is_stopping;
        let mut report = if is_ready { "ready\n" } else { "not ready\n" }.to_owned();
        report.push_str(if has_majority {
            "writes: a majority is reachable\n"
        } else if self.replica.is_stalled_by_disk() {
            "writes: the disk of this node is full; free some space there\n"
        } else {
            "writes: no majority is reachable\n"
        });
        if is_verbose {
            let status = self.replica.status();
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

    /// Answers `GET /metrics`.
    pub(super) async fn scrape(
        &self,
        caller: &HttpCaller,
        query: Option<&str>,
    ) -> Result<Response<Body>, Problem> {
        Parameters::parse(query, &[])?;
        self.front.admit_reader(caller)?;
        let (metrics, replica) = (self.metrics.clone(), self.replica.clone());
        let scraped = self.event_reads.run(move || metrics.scrape(&replica));
        Ok(text(StatusCode::OK, Metrics::CONTENT_TYPE, scraped.await?))
    }

    /// Carries out a change. It goes on if the client leaves meanwhile, so that the audit log has its result.
    ///
    /// # Errors
    /// [`Problem`] if there are too many changes, and that of the change.
    pub(super) async fn carry_out<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Exception>> + Send + 'static,
    ) -> Result<T, Problem> {
        let turn = Arc::clone(&self.changes).try_acquire_owned();
        let turn = turn.map_err(|_| Problem::busy())?;
        let task = tokio::spawn(async move {
            let done = change.await;
            drop(turn);
            done
        });
        Ok(task.await.map_err(Problem::defect)??)
    }

    /// Reserves memory for an answer of `len` bytes to a client at `address`. A short answer needs none, so that clients
    /// that read nothing keep nobody from it.
    ///
    /// # Errors
    /// [`Problem`] if this client, or many others, have read too little of their last answers.
    pub(super) fn reserve(&self, address: IpAddr, len: usize) -> Result<Place, Problem> {
        let piece_count = match len {
            0..=PIECE_LEN => 0,
            // A client that has read everything gets an answer of any length.
            _ => len.div_ceil(PIECE_LEN).min(ANSWER_PIECE_SHARE_MAX),
        };
        let memory = self.answers.take_many(address, piece_count);
        memory.ok_or_else(Problem::busy)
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

/// Runs blocking work, a few pieces at a time.
#[derive(Debug)]
pub(super) struct Turns {
    free: Arc<Semaphore>,
    /// The longest time that a request waits for its turn.
    patience: Duration,
}

impl Turns {
    fn new(count: usize, patience: Duration) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            patience,
        }
    }

    /// Waits for a turn, which lasts until the result is dropped.
    ///
    /// # Errors
    /// [`Problem`] if other work takes all turns for too long.
    pub(super) async fn take(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let turn = Arc::clone(&self.free).acquire_owned();
        match timeout(self.patience, turn).await {
            Ok(Ok(turn)) => Ok(turn),
            _ => Err(Problem::busy()),
        }
    }

    /// Runs `work` on a thread that may block.
    ///
    /// # Errors
    /// [`Problem`] if other work takes all turns for too long.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let turn = self.take().await?;
        let done = tokio::task::spawn_blocking(move || {
            let result = work();
            drop(turn);
            result
        });
        done.await.map_err(Problem::defect)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_waits_for_a_turn_and_is_refused_after_a_while() {
        let turns = Turns::new(1, Duration::from_millis(10));
        let held = Arc::clone(&turns.free).acquire_owned().await.expect("free");
        assert!(turns.run(|| 1).await.is_err());
        drop(held);
        assert_eq!(turns.run(|| 2).await.expect("free again"), 2);
    }
}
