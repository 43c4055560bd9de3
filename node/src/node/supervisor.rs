//! Runs a node as a process: signals, standard output, and restarts after a change of address.

use super::announce::SHUT_DOWN;
use super::reload::Reload;
use super::service_manager::ServiceManager;
use super::{RunningNs, predecessor, start};
use crate::config::NodeConfig;
use crate::error::NodeError;
use crate::http::HttpServer;
use crate::logging::line_queue::LineQueue;
use crate::process::open_files;
use crate::process::{self, IgnoredSignals, StopSignals, Unstopping};
use crate::settings::cluster::has_data;
use crate::settings::founders::is_same_machine;
use crate::settings::machine::host_of;
use hearth_raft::Bootstrap;
use std::time::Duration;

/// The longest time that the runtime waits for blocking work after all tasks have stopped.
const RUNTIME_GRACE: Duration = Duration::from_secs(1);

/// The longest time that the end of the process waits for a slow reader of standard output.
const PRINT_TIMEOUT: Duration = Duration::from_millis(500);

/// The time that a cancelled start has to release its storage and its ports.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Runs a name server until SIGINT (Ctrl-C) or SIGTERM, or until standard input ends if
/// [`NodeConfig::exits_with_stdin`] is set. As `hearthd` does, it runs on a runtime of its own, with the lines of
/// `pyro4-ns` on standard output, and with as many open files as the system allows. A second signal
/// ends it without waiting for its clients. A signal that was ignored when the process started stays ignored.
/// A node of a cluster whose address has changed ([`NodeError::Moved`]) starts anew, and so does a learner in memory
/// that was removed while it was away, or whose cluster was restored or recovered.
///
/// # Errors
/// [`NodeError`] if the node cannot start, fails while it runs, or is stopped by a second signal.
pub fn start_ns_loop(mut config: NodeConfig) -> Result<(), NodeError> {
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
    // After an error, the runtime's threads close the store. A process that exits meanwhile aborts in RocksDB.
    runtime.shutdown_timeout(RUNTIME_GRACE);
    result
}

pub(super) async fn run(config: NodeConfig, output: &LineQueue) -> Result<(), NodeError> {
    let manager = ServiceManager::find().map_err(NodeError::Process)?;
    let result = serve(config, output, &manager).await;
    manager.stopped(result.as_ref().err());
    result
}

async fn serve(
    config: NodeConfig,
    output: &LineQueue,
    manager: &ServiceManager,
) -> Result<(), NodeError> {
    let ignored = IgnoredSignals::at_start();
    let mut signals =
        StopSignals::new(ignored, config.exits_with_stdin).map_err(NodeError::Process)?;
    let reload = Reload::new(&config, ignored, manager.clone());
    let mut reload = reload.map_err(NodeError::Process)?;
    let mut reload = std::pin::pin!(reload.run());
    let (mut printed, mut http) = (Vec::new(), None);
    let failure = loop {
        manager.status(&starting_status(&config));
        let mut ns = tokio::select! {
            started = start_where_it_is(&config, &mut http) => started?,
            signal = signals.next() => {
                tracing::info!(signal, "stopped during the start");
                return Ok(());
            }
            never = &mut reload => never,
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
            never = &mut reload => never,
            never = &mut attendance => never,
        };
        let may_rejoin = ns.replica.may_rejoin();
        let mut shutdown = std::pin::pin!(ns.shutdown());
        if let Some(reason) =
            failure.take_if(|it| may_rejoin || matches!(it, NodeError::Moved { .. }))
        {
            tracing::warn!("{reason}; starting again");
            tokio::select! {
                () = &mut shutdown => continue,
                signal = signals.next() => tracing::info!(signal, "stopping"),
                never = &mut attendance => never,
            }
        }
        manager.stopping();
        let _shown = predecessor::show_stop(&config.storage.location);
        tokio::select! {
            () = shutdown => break failure,
            () = signals.second_signal() => return Err(NodeError::Impatient),
            never = &mut attendance => never,
        }
    };
    if let Some(failure) = failure {
        return Err(failure);
    }
    output.push(format!("{SHUT_DOWN}\n").as_bytes());
    Ok(())
}

/// Describes a start for the service manager. Only the log knows which nodes have answered so far.
fn starting_status(config: &NodeConfig) -> String {
    let status = "starting: opens the storage, and waits for a majority of its cluster";
    let cluster = &config.cluster;
    match cluster.peers.as_ref().map(|peers| &peers.bootstrap) {
        Some(Bootstrap::Found { founders }) if founders.len() > 1 => {
            let own = cluster.peers.as_ref().and_then(|peers| peers.addr.as_ref());
            let others = founders
                .iter()
                .filter(|(id, addr)| Some(**id) != cluster.node_id && Some(*addr) != own);
            let others: Vec<&str> = others.map(|(_, addr)| addr.as_str()).collect();
            format!(
                "{status}; a new cluster waits for all other founders: {}",
                others.join(", ")
            )
        }
        _ => status.to_owned(),
    }
}

/// Starts a name server, and begins again if the address of this machine changes during the start, if a member's own
/// name does not resolve yet, or if the previous server may still be stopping.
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
    let began = predecessor::await_data_dir(&config.storage.location).await;
    let mut has_warned = false;
    loop {
        match start(config.clone(), http).await {
            Err(moved @ NodeError::Moved { .. }) => tracing::warn!("{moved}; starting again"),
            Err(NodeError::Resolve { host, reason, .. }) if is_known_as(&host) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(host, reason, "waiting for this node's own name to resolve");
                }
            }
            Err(error) => {
                let pause = predecessor::pause_after(&error, began.elapsed());
                tokio::time::sleep(pause.ok_or(error)?).await;
                continue;
            }
            started => return started,
        }
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}
