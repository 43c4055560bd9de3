//! One node: starts its parts, owns their tasks, and stops them in order.
//!
//! A task that ends early stops the node: a name server that serves only a part of its functions is worse than
//! one that is visibly down.

mod announce;
mod reload;
mod service_manager;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hearth_raft::{Bootstrap, Environment, Replica, ReplicaConfig, Tuning};
use hearth_storage::{Answer, Query, StoreError};
use hearth_wire::Uri;
use hearth_wire::uri::{Location, Target};
use tokio::sync::watch;
use tokio::task::{Id, JoinSet};

use self::announce::{Announcement, Discovery, SHUT_DOWN, uri_at};
use self::reload::Reload;
use self::service_manager::ServiceManager;
use crate::backups;
use crate::config::{Bind, Nat, NodeConfig, ReadMode, StorageLocation};
use crate::credentials::tls;
use crate::discovery::{Reply, Responder};
use crate::error::NodeError;
use crate::health;
use crate::http::HttpServer;
use crate::logging::line_queue::LineQueue;
use crate::metrics::Metrics;
use crate::network::listen::{self, Bound, SocketFile, is_local, location_text};
use crate::network::own_address;
use crate::network::peer_sockets::TlsSockets;
use crate::network::whereabouts::Whereabouts;
use crate::probe::Prober;
use crate::process::open_files;
use crate::process::{self, IgnoredSignals, StopSignals, Unstopping};
use crate::pyro::{Front, FrontConfig, serve_as};
use crate::service::audit::Audit;
use crate::service::{Directions, Service};
use crate::settings::cluster::has_data;
use crate::settings::founders::is_same_machine;
use crate::settings::machine::host_of;
use crate::settings::paths::create_parents;

/// The time that tasks have to end, beyond the front end's own time to drain, before they are aborted.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The time that clients have to get their errors from a stopping node that has no majority.
const FAREWELL_DURATION: Duration = Duration::from_millis(500);

/// The longest time that a stopping leader waits for another node to take over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest time that a node with available or stale reads looks for a majority at its start.
const MAJORITY_WAIT_MIN: Duration = Duration::from_secs(2);

/// The longest time that the storage may take to sync and close. Acknowledged writes are on disk already.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that a cancelled start has to release its storage and its ports.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The longest time that the end of the process waits for a slow reader of standard output.
const PRINT_TIMEOUT: Duration = Duration::from_millis(500);

/// The longest time that the runtime waits for blocking work after all tasks have stopped.
const RUNTIME_GRACE: Duration = Duration::from_secs(1);

/// A name server that runs inside this process. Dropping it without [`RunningNs::shutdown`] disconnects its
/// clients.
#[derive(Debug)]
pub struct RunningNs {
    uri: String,
    internal_uri: String,
    http_address: Option<SocketAddr>,
    /// `None` also if the HTTP server is to outlast this node.
    http: Option<HttpServer>,
    announcement: Vec<String>,
    replica: Replica,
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
    let config = config.without_deprecated();
    let bound = listen::bind(&config.listen, config.cluster.peers.as_ref()).await?;
    let (discovery, responder) = discovery(&config, &bound).await?;
    HttpServer::open(http, &config, &bound).await?;
    let http_address = http.as_ref().map(HttpServer::address);
    let nat_location = config
        .listen
        .nat
        .as_ref()
        .map(|nat| nat_text(nat, bound.address));
    // Behind a NAT, others may reach localhost: a tunnel forwards them.
    let is_local_only =
        nat_location.is_none() && bound.address.is_some_and(|address| is_local(address.ip()));
    if config.storage.creates_parents {
        if let StorageLocation::Rocks(dir) = &config.storage.location {
            create_parents(dir).map_err(NodeError::Storage)?;
        }
        if let Some(backups) = &config.backups {
            create_parents(&backups.dir)?;
        }
    }
    let audit = Audit::open(config.audit.as_ref()).map_err(NodeError::Process)?;
    let (replica, whereabouts, peer_addr) =
        start_replica(&config, &bound, nat_location.as_deref()).await?;
    let name_count = match count_names(&replica) {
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
    let listeners = match bound.socket.listen() {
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
    front.service().set_directions(directions);
    front.service().set_health_check(config.health.check);
    if let hearth_raft::StorageLocation::Rocks(data_dir) = &config.storage.location {
        front.service().keep_timeline_in(data_dir);
    }
    let front = Arc::new(front);
    let (withdraw, withdrawn) = watch::channel(false);
    let (stop, stopped) = watch::channel(false);
    let mut tasks = Tasks::default();
    spawn_helpers(
        &mut tasks,
        &config,
        responder,
        &front.service(),
        audit,
        withdrawn,
    );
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
    for (listener, own) in at_localhost {
        // Callers at localhost administer by default. These get no more rights than they have at the host's name.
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

/// Runs a name server until SIGINT (Ctrl-C) or SIGTERM, or until standard input ends if
/// [`NodeConfig::exits_with_stdin`] is set. As `hearthd` does, it runs on a runtime of its own, with the lines of
/// `pyro4-ns` on standard output, and with as many open files as the system allows. A second signal
/// ends it without waiting for its clients. A signal that was ignored when the process started stays ignored.
/// A node of a cluster whose address has changed ([`NodeError::Moved`]) starts anew, and so does a learner in memory
/// that was removed while it was away, or whose cluster was restored or recovered.
///
/// # Errors
/// [`NodeError`] if the node cannot start, fails while it runs, or is stopped by a second signal.
pub fn start_ns_loop(config: NodeConfig) -> Result<(), NodeError> {
    let mut config = config.without_deprecated();
    config.clients.connection_count_max = open_files::make_room_for(&config);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(process::worker_count().map_err(NodeError::Process)?)
        .thread_name("hearth-front")
        .enable_all()
        .build()
        .map_err(NodeError::Process)?;
    // A slow or closed standard output must not stop the service.
    let output = LineQueue::start("hearth-stdout", Unstopping(std::io::stdout()), |_| {})
        .map_err(NodeError::Process)?;
    let result = runtime.block_on(run(config, &output));
    output.flush(PRINT_TIMEOUT);
    match result {
        Ok(()) => runtime.shutdown_timeout(RUNTIME_GRACE),
        Err(_) => runtime.shutdown_background(),
    }
    result
}

async fn run(config: NodeConfig, output: &LineQueue) -> Result<(), NodeError> {
    let ignored = IgnoredSignals::at_start();
    let mut signals =
        StopSignals::new(ignored, config.exits_with_stdin).map_err(NodeError::Process)?;
    let manager = ServiceManager::find().map_err(NodeError::Process)?;
    let reload = Reload::new(&config, ignored, manager.clone());
    let mut reload = reload.map_err(NodeError::Process)?;
    let mut reload = std::pin::pin!(reload.run());
    let (mut printed, mut http) = (Vec::new(), None);
    let failure = loop {
        manager.status("starting: opens the storage, and waits for a majority of its cluster");
        let mut ns = tokio::select! {
            started = start_where_it_is(&config, &mut http) => started?,
            signal = signals.next() => {
                tracing::info!(signal, "stopped during the start");
                return Ok(());
            }
            never = &mut reload => match never {},
        };
        // A new start prints its lines only if they end with another URI.
        if printed.last() != ns.announcement.last() {
            printed.clone_from(&ns.announcement);
            for line in &printed {
                output.push(format!("{line}\n").as_bytes());
            }
        }
        manager.ready();
        let mut attendance = std::pin::pin!(manager.attend(ns.replica.clone()));
        let mut failure = tokio::select! {
            signal = signals.next() => {
                tracing::info!(signal, "stopping");
                None
            }
            failure = ns.failed() => Some(failure),
            never = &mut reload => match never {},
            never = &mut attendance => match never {},
        };
        let may_rejoin = ns.replica.may_rejoin();
        let mut shutdown = std::pin::pin!(ns.shutdown());
        if let Some(reason) =
            failure.take_if(|it| may_rejoin || matches!(it, NodeError::Moved { .. }))
        {
            tracing::warn!("{reason}; starting anew");
            tokio::select! {
                () = &mut shutdown => continue,
                signal = signals.next() => tracing::info!(signal, "stopping"),
                never = &mut attendance => match never {},
            }
        }
        manager.stopping();
        tokio::select! {
            () = shutdown => break failure,
            () = signals.second_signal() => return Err(NodeError::Impatient),
            never = &mut attendance => match never {},
        }
    };
    manager.flush();
    if let Some(failure) = failure {
        return Err(failure);
    }
    output.push(format!("{SHUT_DOWN}\n").as_bytes());
    Ok(())
}

/// Starts a name server, and begins again if the address of this machine changes during the start, or if a member's own
/// name does not resolve yet.
async fn start_where_it_is(
    config: &NodeConfig,
    http: &mut Option<HttpServer>,
) -> Result<RunningNs, NodeError> {
    let peers = config.cluster.peers.as_ref();
    let peer_addr = peers.and_then(|peers| peers.addr.as_deref());
    // The other nodes know it by this name, so the name is no typing error.
    let is_known_as = |host: &str| {
        has_data(&config.storage.location)
            && peer_addr.is_some_and(|addr| is_same_machine(host_of(addr), host))
    };
    let mut has_warned = false;
    loop {
        match start(config.clone(), http).await {
            Err(moved @ NodeError::Moved { .. }) => tracing::warn!("{moved}; starting anew"),
            Err(NodeError::Resolve { host, reason, .. }) if is_known_as(&host) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(host, reason, "waiting for this node's own name to resolve");
                }
            }
            started => return started,
        }
        tokio::time::sleep(RESTART_PAUSE).await;
    }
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

    /// Stops the node. Discovery goes silent, another node takes over if this one leads, new clients are
    /// refused, calls in progress are answered, and then the storage is synced and closed. Clients are served
    /// until another node leads. If the majority is gone, calls that wait for it fail at once.
    pub async fn shutdown(mut self) {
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

/// The tasks of a node, each with its name.
#[derive(Debug, Default)]
struct Tasks {
    set: JoinSet<()>,
    names: HashMap<Id, &'static str>,
}

impl Tasks {
    fn spawn(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let id = self.set.spawn(task).id();
        self.names.insert(id, name);
    }

    /// Waits for the next task to end, and returns that as a failure. Pending while there are no tasks.
    async fn next_end(&mut self) -> NodeError {
        let (id, reason) = match self.set.join_next_with_id().await {
            Some(Ok((id, ()))) => (id, "it ended unexpectedly".to_owned()),
            Some(Err(error)) => (error.id(), error.to_string()),
            None => return std::future::pending().await,
        };
        NodeError::Task {
            task: self.names.get(&id).copied().unwrap_or("unknown task"),
            reason,
        }
    }

    async fn stop(&mut self, timeout: Duration) {
        let all = async {
            while let Some(end) = self.set.join_next_with_id().await {
                if let Err(error) = end {
                    let task = self.names.get(&error.id()).copied().unwrap_or_default();
                    tracing::error!(task, %error, "a task failed during the shutdown");
                }
            }
        };
        if tokio::time::timeout(timeout, all).await.is_err() {
            tracing::error!(?timeout, "not all tasks stopped in time");
            self.set.shutdown().await;
        }
    }
}

/// Starts the tasks that a node stops first: the broadcast responder, backups, the alarm of the audit log, health checks
/// and autoclean.
fn spawn_helpers(
    tasks: &mut Tasks,
    config: &NodeConfig,
    responder: Option<Responder>,
    service: &Arc<Service>,
    audit: Audit,
    withdrawn: watch::Receiver<bool>,
) {
    let (metrics, replica) = (service.metrics(), service.replica());
    if let Some(responder) = responder {
        let (reads, replica) = (config.clients.reads, replica.clone());
        let can_serve = move || reads != ReadMode::Linearizable || replica.is_ready();
        let responder = responder.count_in(metrics.clone());
        let task = responder.serve(can_serve, withdrawn.clone());
        tasks.spawn("broadcast responder", task);
    }
    if let Some(backups) = config.backups.clone() {
        let task = backups::keep(backups, config, replica.clone(), withdrawn.clone());
        tasks.spawn("backups", task);
    }
    if audit.is_on() {
        let task = audit.attend(replica.clone(), withdrawn.clone());
        tasks.spawn("audit log", task);
    }
    let prober = Prober::new(config.clients.tls.clone());
    let service = Arc::clone(service);
    let task = health::run(config.health, config.autoclean, prober, service, withdrawn);
    tasks.spawn("health checks", task);
}

/// Starts the replica. Returns when it has joined its cluster and recovered, with the addresses that it depends on,
/// and its peer address unless that comes from the data directory.
async fn start_replica(
    config: &NodeConfig,
    bound: &Bound,
    nat_location: Option<&str>,
) -> Result<(Replica, Whereabouts, Option<String>), NodeError> {
    let NodeConfig {
        cluster, storage, ..
    } = config;
    let (peers, whereabouts) = match &cluster.peers {
        Some(peers) => {
            let (complete, whereabouts) = own_address::complete(peers, bound, nat_location).await?;
            // A founder in memory would lose its names with a new start.
            let can_start_anew = matches!(storage.location, StorageLocation::Rocks(_))
                || matches!(peers.bootstrap, Bootstrap::Join { .. });
            (Some(complete), can_start_anew.then_some(whereabouts))
        }
        None => (None, None),
    };
    let whereabouts = whereabouts.unwrap_or_default();
    let peer_addr = peers.as_ref().map(|peers| peers.peer_addr.clone());
    let peer_addr = peer_addr.filter(|addr| !addr.is_empty());
    let mut tuning = Tuning::default();
    tuning.election_timeout = cluster.election_timeout;
    tuning.has_fixed_timeout = cluster.has_fixed_timeout;
    tuning.heartbeat_interval = cluster.heartbeat_interval;
    tuning.rocks.sync_record = storage.sync_record.clone();
    tuning.log_len_max = storage.log_len_max;
    tuning.keeps_events = true;
    if config.clients.reads != ReadMode::Linearizable {
        // Time for two failed elections and for the first connections.
        tuning.majority_wait = Some(cluster.election_timeout.1 * 2 + MAJORITY_WAIT_MIN);
    }
    let replica_config = ReplicaConfig {
        node_id: cluster.node_id,
        cluster_name: cluster.name.clone(),
        storage: storage.location.clone(),
        cluster: peers,
    };
    let peer_tls = cluster.peers.as_ref().and_then(|peers| peers.tls.clone());
    let environment = peer_tls.map_or_else(Environment::default, |tls| {
        Environment::with_sockets(Arc::new(TlsSockets::new(tls)))
    });
    let replica = tokio::select! {
        started = Replica::start_on(replica_config, tuning, environment) => started?,
        moved = whereabouts.moved() => return Err(moved),
    };
    Ok((replica, whereabouts, peer_addr))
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

/// Returns the state of discovery for this socket, and the responder if discovery runs.
async fn discovery(
    config: &NodeConfig,
    bound: &Bound,
) -> Result<(Discovery, Option<Responder>), NodeError> {
    let (Some(address), Bind::Tcp { host, .. }) = (bound.address, &config.listen.bind) else {
        return Ok((Discovery::Off, None));
    };
    if address.is_ipv6() {
        return Ok((Discovery::Ipv6, None));
    }
    if is_local(address.ip()) {
        return Ok((Discovery::Localhost, None));
    }
    let Some(broadcast) = &config.discovery else {
        return Ok((Discovery::Off, None));
    };
    let host = if bound.is_everywhere() && bound.name().is_none() {
        None
    } else {
        Some(host.as_str())
    };
    let reply = match Reply::new(host, address.port()) {
        Ok(reply) => reply,
        Err(unfit) => {
            tracing::warn!("not starting the broadcast responder: {unfit}");
            return Ok((Discovery::Off, None));
        }
    };
    let responder = Responder::bind(broadcast, config.listen.sock_reuse, reply).await?;
    Ok((
        Discovery::Running(responder.location().to_owned()),
        Some(responder),
    ))
}

fn nat_text(nat: &Nat, address: Option<SocketAddr>) -> String {
    location_text(&nat.host, nat_port(nat, address))
}

fn nat_port(nat: &Nat, address: Option<SocketAddr>) -> u16 {
    nat.port
        .or_else(|| address.map(|address| address.port()))
        .unwrap_or_default()
}

fn front_config(
    config: &NodeConfig,
    parts: Location,
    location: &str,
    address: Option<SocketAddr>,
    nat_location: Option<String>,
) -> FrontConfig {
    let own = match &config.listen.nat {
        Some(nat) => Location::Tcp {
            host: nat.host.clone(),
            port: nat_port(nat, address).into(),
        },
        None => parts,
    };
    let ns_uri = Uri {
        target: Target::Object("Pyro.NameServer".to_owned()),
        location: Some(own),
    };
    let peers = config.cluster.peers.as_ref();
    FrontConfig {
        nat_location,
        clients: config.clients.clone(),
        has_metadata: config.storage.location.has_tags(),
        cluster_keys: peers.map_or_else(Default::default, |peers| peers.keys.clone()),
        ..FrontConfig::new(ns_uri, location)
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
