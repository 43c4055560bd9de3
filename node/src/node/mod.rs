//! One node: starts its parts, owns their tasks, and stops them in order.
//!
//! A task that ends early stops the node: a name server that serves only a part of its functions is worse than
//! one that is visibly down.

mod announce;
mod parts;
mod predecessor;
mod reload;
mod service_manager;
mod supervisor;
mod tasks;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hearth_raft::Condition;
use hearth_raft::Replica;
use hearth_storage::{Answer, Query, StoreError};
use tokio::sync::watch;

use self::announce::{Announcement, uri_at};
use self::parts::{discovery, front_config, nat_text, start_replica};
pub use self::supervisor::start_ns_loop;
use self::tasks::{Tasks, spawn_helpers};
use crate::config::{Bind, Bootstrap, NodeConfig, StorageLocation};
use crate::credentials::tls;
use crate::error::NodeError;
use crate::http::HttpServer;
use crate::metrics::Metrics;
use crate::network::listen::{self, SocketFile, floating};
use crate::network::whereabouts::Whereabouts;
use crate::pyro::{Front, serve_as};
use crate::service::audit::Audit;
use crate::service::cluster::protections::DoorKeeper;
use crate::service::leases::LeaseLoss;
use crate::service::{Directions, Service};
use crate::settings::paths::create_parents;

/// The time that tasks have to end, beyond the front end's own time to drain, before they are aborted.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The time that clients have to get their errors from a stopping node that has no majority.
const FAREWELL_DURATION: Duration = Duration::from_millis(500);

/// The longest time that a stopping leader waits for another node to take over: four syncs of a slow disk.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(9);

/// The longest time that the storage may take to sync and close. Acknowledged writes are on disk already.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A name server that runs inside this process. Dropping it without [`RunningNs::shutdown`] disconnects its
/// clients, and closes the store in the background. If the process exits meanwhile, RocksDB may abort it.
#[derive(Debug)]
pub struct RunningNs {
    uri: String,
    internal_uri: String,
    http_address: Option<SocketAddr>,
    /// `None` also if the HTTP server is to outlast this node.
    http: Option<HttpServer>,
    announcement: Vec<String>,
    replica: Replica,
    /// The tasks own it, so that it ends before the storage closes.
    service: Weak<Service>,
    whereabouts: Whereabouts,
    tasks: Tasks,
    /// Stops the broadcast responder, health checks and autoclean.
    withdraw: watch::Sender<bool>,
    /// Stops the front end.
    stop: watch::Sender<bool>,
    drain_timeout: Duration,
    /// True if the node can no longer serve, so that there is no leadership to hand over.
    has_failed: bool,
    /// True if the replica has failed or cannot be reached, so that a call that waits for it never gets an answer.
    is_lost: bool,
    /// The file of a unix socket. Declared last, so that it is removed after everything that serves it has
    /// stopped.
    _file: Option<SocketFile>,
}

/// Starts a name server on the current tokio runtime and returns when it serves. It prints nothing and leaves
/// signals, logging and the limit of open files to its caller.
///
/// A node of a cluster serves when it has joined the cluster and recovered, which needs a majority. Until then
/// its port refuses clients, its HTTP server answers little more than the probes,
/// and dropping the future cancels the start. A node whose reads are available or
/// stale waits some seconds for a majority, and then serves from its own copy.
///
/// ```
/// use hearth_node::config::{Bind, NodeConfig};
///
/// # async fn example() -> Result<(), hearth_node::NodeError> {
/// let mut config = NodeConfig::default();
/// config.listen.bind = Bind::tcp("localhost", 0);
/// let ns = hearth_node::start_ns(config).await?;
/// println!("Pyro programs find names at {}", ns.uri());
/// ns.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`NodeError`] if the address cannot be bound, the storage cannot be opened or read, or the node cannot
/// bootstrap or join its cluster.
pub async fn start_ns(config: NodeConfig) -> Result<RunningNs, NodeError> {
    let mut http = None;
    let mut started = start(config, &mut http).await;
    match &mut started {
        Ok(ns) => ns.http = http,
        Err(_) => HttpServer::close(&mut http).await,
    }
    started
}

/// Starts a name server with the HTTP server in `http`, which may outlast it.
async fn start(config: NodeConfig, http: &mut Option<HttpServer>) -> Result<RunningNs, NodeError> {
    let bound = listen::bind(&config).await?;
    let floating_sockets = floating::bind(&config.listen, &bound)?;
    let floating_address = floating::address(&config.listen, &bound);
    let (discovery, responder) = discovery(&config, &bound).await?;
    // No client of an earlier server can come to a port that the system has just chosen, unless something leads it there.
    let is_new_address = matches!(config.listen.bind, Bind::Tcp { port: 0, .. })
        && config.listen.nat.is_none()
        && responder.is_none();
    HttpServer::open(http, &config, &bound).await?;
    let http_address = http.as_ref().map(HttpServer::address);
    let nat_location = config
        .listen
        .nat
        .as_ref()
        .map(|nat| nat_text(nat, bound.address));
    // Behind a NAT, others may reach localhost: a tunnel forwards them.
    let is_local_only = nat_location.is_none()
        && bound
            .address
            .is_some_and(|address| address.ip().is_loopback());
    if config.storage.creates_parents {
        if let StorageLocation::Rocks(dir) = &config.storage.location {
            create_parents(dir).map_err(NodeError::Storage)?;
        }
        if let Some(backups) = &config.backups {
            create_parents(&backups.dir)?;
        }
        if let Some(audit) = &config.audit {
            create_parents(&audit.file)?;
        }
    }
    let audit = Audit::open(config.audit.as_ref()).map_err(NodeError::Process)?;
    let (replica, whereabouts, peer_addr) =
        start_replica(&config, &bound, nat_location.as_deref()).await?;
    let name_count = match count_names(&replica) {
        // A learner without a disk has its names from the cluster.
        Ok(_) if config.storage.location == StorageLocation::Memory => 0,
        Ok(count) => count,
        Err(error) => {
            replica.shutdown().await;
            return Err(error.into());
        }
    };

    let announcement = Announcement {
        discovery,
        name_count,
        location: &bound.location,
        address: bound.address_for(config.banner).map(|address| address.ip()),
        page: http
            .as_ref()
            .filter(|_| config.has_own_banner)
            .map(HttpServer::url),
        warning: announce::warning(&config, bound.address, http_address),
        has_metadata: config.storage.location.has_tags(),
        nat_location: nat_location.as_deref(),
    }
    .lines();
    let at_localhost = listen::listen_at_localhost(&config, &bound);
    let listening = bound
        .socket
        .listen()
        .and_then(|own| Ok((own, listen::listen(floating_sockets, floating::OPTION)?)));
    let (listeners, at_floating) = match listening {
        Ok(listening) => listening,
        Err(error) => {
            replica.shutdown().await;
            return Err(error);
        }
    };
    let internal_uri = uri_at(&bound.location);
    let uri = nat_location
        .as_deref()
        .map_or_else(|| internal_uri.clone(), uri_at);
    if config.clients.hmac_key.is_some() {
        tracing::info!(
            "an HMAC key is set: Pyro5 clients, which cannot sign, need a client certificate or a rule with without_key"
        );
    }

    let directions = Directions::new(&config, nat_location.as_ref().unwrap_or(&bound.location));
    let front_config = front_config(
        &config,
        bound.parts,
        &bound.location,
        bound.address,
        nat_location,
    );
    let drain_timeout = front_config.drain_timeout;
    let front = Front::observed(front_config, replica.clone(), Metrics::new(), audit.clone());
    if let Some(addr) = peer_addr {
        front.service().set_peer_addr(addr);
    }
    if let Some(address) = floating_address {
        let interface = config.listen.floating_interface.clone();
        front.service().set_floating(address, interface);
    }
    let data_dir = match &config.storage.location {
        StorageLocation::Rocks(data_dir) => Some(data_dir.clone()),
        _ => None,
    };
    let loss = match data_dir {
        None => LeaseLoss::Storage,
        Some(_) => LeaseLoss::NewDirectory {
            age: config.storage.location.data_dir_age(),
        },
    };
    if !is_new_address {
        front.service().note_forgotten_leases(loss);
    }
    let is_direct = |it: &SocketAddr| config.listen.nat.is_none() && !it.ip().is_loopback();
    let client_port = bound.address.filter(is_direct);
    front
        .service()
        .set_probe_targets(data_dir.clone(), client_port);
    front.service().set_directions(directions);
    front.service().set_sources(&config);
    front.service().set_health_check(config.health.check);
    if let hearth_raft::StorageLocation::Rocks(data_dir) = &config.storage.location {
        front.service().keep_timeline_in(data_dir);
    }
    let front = Arc::new(front);
    let (withdraw, withdrawn) = watch::channel(false);
    let (stop, stopped) = watch::channel(false);
    let mut tasks = Tasks::default();
    // It closes the door before anything is served, and asks the voters once this node answers their questions too.
    let keeper = config.cluster.peers.as_ref().map(|peers| {
        let joins = matches!(peers.bootstrap, Bootstrap::Join { .. });
        DoorKeeper::new(front.service(), data_dir.as_deref(), joins)
    });
    spawn_helpers(
        &mut tasks,
        &config,
        responder,
        &front.service(),
        audit,
        withdrawn,
    );
    if let Some(mut keeper) = keeper {
        keeper.first_look().await;
        tasks.spawn("door keeper", keeper.run(stopped.clone()));
    }
    let certificates = config.certificates();
    if !certificates.is_empty() {
        let task = tls::keep(certificates, replica.clone(), stopped.clone());
        tasks.spawn("certificates", task);
    }
    if let Some(http) = http {
        let task = http.serve(front.service(), drain_timeout, stopped.clone());
        tasks.spawn("http server", task);
    }
    for listener in listeners {
        let task = Arc::clone(&front).serve(listener, stopped.clone());
        tasks.spawn("front end", task);
    }
    for listener in at_floating.into_iter().map(listen::Listener::Tcp) {
        let task = serve_as(Arc::clone(&front), listener, None, stopped.clone());
        tasks.spawn("front end", task);
    }
    for (listener, own) in at_localhost {
        // These callers get no more rights than they have at the host's name.
        let task = serve_as(Arc::clone(&front), listener, Some(own), stopped.clone());
        tasks.spawn("front end", task);
    }
    tracing::info!(%uri, storage = ?config.storage.location, "name server runs");
    if is_local_only {
        tracing::info!(
            fix = "start it with -n HOST, the name or address of this machine in the network",
            "programs on other machines cannot find this name server, because it listens on localhost only"
        );
    }
    Ok(RunningNs {
        uri,
        internal_uri,
        http_address,
        http: None,
        announcement,
        replica,
        service: Arc::downgrade(&front.service()),
        whereabouts,
        tasks,
        withdraw,
        stop,
        drain_timeout,
        has_failed: false,
        is_lost: false,
        _file: bound.file,
    })
}

impl RunningNs {
    /// Returns the URI for clients: the external URI behind a NAT, otherwise the internal one.
    pub fn uri(&self) -> &str {
        &self.uri
    }

    /// Returns the URI at the address that this process listens on.
    pub fn internal_uri(&self) -> &str {
        &self.internal_uri
    }

    /// Returns the address of the HTTP server; of two, the first one. `None` if the configuration has no such server.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// Returns the lines of a start: by default those that `pyro4-ns` would print.
    pub fn announcement(&self) -> &[String] {
        &self.announcement
    }

    /// Resolves with the error when the node can no longer serve. Pending while it serves. The caller then
    /// calls [`Self::shutdown`].
    pub async fn failed(&mut self) -> NodeError {
        let failure = tokio::select! {
            reason = self.replica.failed() => NodeError::Replica(reason),
            reason = self.replica.removed() => NodeError::Removed(reason),
            ended = self.tasks.next_end() => ended,
            moved = self.whereabouts.moved() => moved,
        };
        // A node that has moved still reaches the others.
        self.has_failed = !matches!(failure, NodeError::Moved { .. });
        self.is_lost = matches!(failure, NodeError::Replica(_) | NodeError::Moved { .. });
        failure
    }

    /// Stops the node. The floating address moves away, discovery goes silent, another node takes over if this one
    /// leads, new clients are refused, calls in progress are answered, and then the storage is synced and closed.
    /// Clients are served until another node leads. If the majority is gone, calls that wait for it fail at once.
    pub async fn shutdown(mut self) {
        self.replica.set_condition(Condition::Stopping, true);
        if let Some(service) = self
            .service
            .upgrade()
            .filter(|_| !self.has_failed && !self.is_lost)
        {
            service.give_up_floating().await;
        }
        // A send fails only if there are no tasks left to receive it.
        let _ = self.withdraw.send(true);
        let patience = self.drain_timeout + STOP_GRACE;
        let in_order = async {
            if !self.has_failed {
                self.replica.hand_over(HAND_OVER_TIMEOUT).await;
            }
            self.replica.stop_expiry();
            let _ = self.stop.send(true);
            if !self.is_lost {
                self.tasks.stop(patience).await;
            }
        };
        let has_majority = tokio::select! {
            () = in_order => true,
            () = self.replica.majority_lost() => false,
        };
        if has_majority {
            // Clients reconnect to another node as soon as their connections end.
            self.tasks.set.shutdown().await;
        } else {
            tracing::info!("no majority answers; stopping without it");
            let _ = self.stop.send(true);
            self.replica.abandon_writes();
        }
        let status = self.replica.status();
        tracing::info!(
            command_count = status.command_count,
            fsync_count = status.sync_count,
            "commands applied and syncs of the log since the start"
        );
        let closed = tokio::time::timeout(CLOSE_TIMEOUT, self.replica.shutdown());
        if closed.await.is_err() {
            tracing::error!(timeout = ?CLOSE_TIMEOUT, "the storage was not closed in time");
        }
        // The calls that waited for a majority have failed with the end of the replica.
        let _ = tokio::time::timeout(FAREWELL_DURATION, self.tasks.stop(patience)).await;
        self.tasks.set.shutdown().await;
        HttpServer::close(&mut self.http).await;
    }
}

/// Returns the number of names. Includes the name server's own name, which the storage does not hold.
fn count_names(replica: &Replica) -> Result<u64, StoreError> {
    match replica.answer(&Query::Count)? {
        Answer::Count(count) => Ok(count + 1),
        other => Err(StoreError::corrupt(
            "count of names",
            format!("answered {other:?}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_ends_is_a_failure_with_its_name() {
        let mut tasks = Tasks::default();
        tasks.spawn("steady task", std::future::pending());
        tasks.spawn("ending task", async {});
        let text = tasks.next_end().await.to_string();
        assert_eq!(text, "the ending task stopped: it ended unexpectedly");

        tasks.spawn("broken task", async { panic!("on purpose") });
        let text = tasks.next_end().await.to_string();
        assert!(text.starts_with("the broken task stopped: "), "{text}");
        assert!(text.contains("on purpose"), "{text}");
    }

    #[tokio::test]
    async fn a_task_that_does_not_stop_is_aborted() {
        let mut tasks = Tasks::default();
        tasks.spawn("deaf task", std::future::pending());
        tasks.stop(Duration::from_millis(10)).await;
        assert!(tasks.set.is_empty());
    }
}
