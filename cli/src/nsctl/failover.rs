//! The way to the name server for commands that outlast a node: `wait`, `watch` and `lease keep-alive`.
//!
//! All of their calls may be repeated. Unlike other commands they go round the endpoints again and again, and they leave
//! a node that is silent for a short time only.

use std::time::{Duration, Instant};

use hearth_cli::{Address, Attempt, ClientError, NameServer, Registry, TlsFault};
use hearth_wire::Exception;

use crate::nsctl::session::{ENDPOINT_TIMEOUT, Place, Session};

/// The first and the longest pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(400));

/// The factor by which a server gets more time if there is no other one to ask.
const SINGLE_FACTOR: u32 = 5;

/// A position among the endpoints, and the failures since a node last served.
#[derive(Debug)]
pub(crate) struct Failover<'s> {
    session: &'s Session,
    /// Empty if the name server is located as Pyro does it.
    endpoints: &'s [Address],
    /// The index of the endpoint in use, modulo their number.
    turn: usize,
    /// The longest time for connecting and for a reply.
    pub(crate) patience: Duration,
    /// The time of the first of the failures, and their number.
    outage: Option<(Instant, u32)>,
}

impl<'s> Failover<'s> {
    pub(crate) fn new(session: &'s Session) -> Self {
        let endpoints = match &session.place {
            Place::Endpoints(endpoints) => endpoints.as_slice(),
            Place::Pyro { .. } => &[],
        };
        Self {
            session,
            endpoints,
            turn: 0,
            patience: ENDPOINT_TIMEOUT,
            outage: None,
        }
    }

    /// Makes `address` the endpoint in use.
    pub(crate) fn stay_at(&mut self, address: &Address) {
        let found = self.endpoints.iter().position(|other| other == address);
        self.turn = found.unwrap_or(0);
    }

    /// Connects to the endpoint in use, or to the first one after it that answers.
    pub(crate) async fn connect(&mut self) -> Result<NameServer, ClientError> {
        if let Place::Pyro { host, port } = &self.session.place {
            let mut server = self.session.locate_as_pyro(host.as_deref(), *port).await?;
            server.connection().await?;
            return Ok(server);
        }
        let mut attempts = Vec::new();
        for _ in self.endpoints {
            let address = &self.endpoints[self.turn % self.endpoints.len()];
            let connecting = NameServer::connect(address, &self.session.config.connect);
            match self.within(address, Duration::ZERO, connecting).await {
                Ok(server) => return Ok(server),
                Err(error) => attempts.push(Attempt::Connect {
                    address: address.clone(),
                    error: Box::new(error),
                }),
            }
            self.turn += 1;
        }
        Err(ClientError::NotLocated { attempts })
    }

    /// Awaits a call that the node at `address` may hold for the time `wait`, and gives up if the node is silent.
    pub(crate) async fn within<T>(
        &self,
        address: &Address,
        wait: Duration,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let waited = match self.endpoints.len() {
            0 | 1 => wait + self.patience * SINGLE_FACTOR,
            _ => wait + self.patience,
        };
        let in_time = tokio::time::timeout(waited, call).await;
        in_time.unwrap_or_else(|_| {
            let address = address.clone();
            Err(ClientError::TimedOut { address, waited })
        })
    }

    /// Records that the node in use serves.
    pub(crate) fn served(&mut self) {
        self.outage = None;
    }

    /// Returns the time for which no node has served, once each endpoint has had its turn since the first failure.
    pub(crate) fn outage(&self) -> Option<Duration> {
        let (since, count) = self.outage?;
        (count as usize >= self.endpoints.len()).then(|| since.elapsed())
    }

    /// Goes to the next endpoint after a failure, and pauses.
    pub(crate) async fn leave(&mut self, error: &ClientError) {
        let (_, count) = self.outage.get_or_insert((Instant::now(), 0));
        if *count == 0 {
            self.session.note(&format!("Trying again: {error}"));
        }
        let pause = PAUSE.0.saturating_mul(2_u32.saturating_pow(*count));
        *count = count.saturating_add(1);
        self.turn += 1;
        // Clients that lost a node together do not come back together.
        let share = 0.5 + rand::random::<f64>() / 2.0;
        tokio::time::sleep(pause.min(PAUSE.1).mul_f64(share)).await;
    }
}

/// Returns true if an error is about the state of a node or of the network. Wrong keys and arguments do not pass.
pub(crate) fn may_pass(error: &ClientError) -> bool {
    // A node that stops ends handshakes, too.
    let is_lasting = |fault: &TlsFault| !matches!(fault, TlsFault::Ended(_));
    if error.is_denied()
        || error.is_serializer_refused()
        || error.tls_fault().is_some_and(is_lasting)
    {
        return false;
    }
    // This includes all errors of the connection.
    error.is_outcome_unknown()
        || error.is_unserved()
        || error.exception().is_some_and(Exception::is_busy)
}

/// Returns the registry of a server, on a new connection if the node has closed the last one for being idle.
pub(crate) async fn registry_of(server: &mut NameServer) -> Result<Registry<'_>, ClientError> {
    if server.connection().await?.has_ended() {
        server.reconnect().await?;
    }
    Ok(Registry::on(server.connection().await?))
}
