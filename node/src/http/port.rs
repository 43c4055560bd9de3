//! What lasts as long as the port is open, which is longer than a node serves: before it has a majority, and while it starts
//! anew.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use parking_lot::RwLock;
use tokio::sync::watch;

use super::forwarded::{self, Origin};
use super::guard::{Guard, Token};
use super::problem::Problem;
use super::query;
use super::server::Server;
use crate::config::Tls;
use crate::service::{AuditRecord, Caller, Gate, Peer, ServiceError, Via};

/// The state of the port.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) guard: Guard,
    pub(super) tls: Option<Tls>,
    /// Decides about clients while there is no service.
    pub(super) gate: Gate,
    /// The node, or the reason why it does not serve.
    pub(super) node: RwLock<Result<Arc<Server>, &'static str>>,
    /// Tells the connections that the node stops.
    pub(super) stops: watch::Sender<()>,
}

/// The other end of a connection.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) port: Arc<Port>,
    pub(super) address: SocketAddr,
    /// The names in its certificate.
    pub(super) names: Vec<String>,
}

/// A node that serves, and the client of a request that it has admitted.
pub(super) struct Call(pub(super) Arc<Server>, pub(super) Caller);

impl FromRequestParts<()> for Call {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, (): &()) -> Result<Self, Problem> {
        let Some(client) = request.extensions.get::<Arc<Client>>() else {
            return Err(Problem::defect("a request without its connection"));
        };
        let server = client.port.node();
        let server =
            server.map_err(|reason| Problem::new(StatusCode::SERVICE_UNAVAILABLE, reason))?;
        let (service, (caller, token)) = (&server.service, client.recognise(request)?);
        service.await_door().await;
        if let Err(error) = client.admit(service.gate(), &caller, token, &request.method) {
            service.note_refusal(&caller, || deed(request), &error);
            return Err(error.into());
        }
        Ok(Self(server, caller))
    }
}

/// Returns the change that a request asks for, as far as its head tells.
fn deed(request: &Parts) -> Option<AuditRecord> {
    let path = request.uri.path();
    let named =
        |action| AuditRecord::new(action).name(query::name(path).as_deref().unwrap_or(path));
    Some(match (&request.method, path) {
        (&Method::POST, "/api/v1/leases") => AuditRecord::new("grant_lease"),
        (&Method::POST, "/api/v1/unique-names") => AuditRecord::new("register"),
        (&Method::DELETE, _) if path.starts_with("/api/v1/leases/") => {
            AuditRecord::new("revoke_lease").lease(query::lease(path))
        }
        (&Method::PUT, _) => named("register"),
        (&Method::DELETE, _) => named("remove"),
        _ => return None,
    })
}

impl Port {
    /// Returns the node, or the reason why it does not serve.
    pub(super) fn node(&self) -> Result<Arc<Server>, &'static str> {
        self.node.read().clone()
    }
}

impl Client {
    /// Recognises the client of a request by its address, its certificate and its token.
    pub(super) fn recognise(&self, request: &Parts) -> Result<(Caller, Token), Problem> {
        let origin = forwarded::origin(
            self.address.ip(),
            &request.headers,
            self.port.gate.trusted_proxies(),
        )?;
        let peer = Peer::Tcp(match origin {
            // The port of the connection leads to the proxy's own log.
            Origin::Behind(address) => SocketAddr::new(address, self.address.port()),
            _ => self.address,
        });
        let token = self.port.guard.token(&request.headers);
        let mut caller = Caller::new(peer, Via::Http, token == Token::Right);
        caller.show_certificate(self.names.clone());
        if let Origin::Unknown(reason) = origin {
            caller.doubt_address(reason);
        }
        Ok((caller, token))
    }

    /// Has `gate` admit the request of `caller`.
    pub(super) fn admit(
        &self,
        gate: &Gate,
        caller: &Caller,
        token: Token,
        method: &Method,
    ) -> Result<(), ServiceError> {
        if token == Token::Wrong {
            return Err(gate.refuse_token(caller));
        }
        gate.admit(caller, 1)?;
        if self.port.guard.has_token() && !method.is_safe() {
            gate.admit_by_token(caller)?;
        }
        Ok(())
    }
}
