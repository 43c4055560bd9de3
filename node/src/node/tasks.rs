//! The tasks of a node.

use crate::backups;
use crate::config::NodeConfig;
use crate::discovery::Responder;
use crate::error::NodeError;
use crate::health;
use crate::probe::Prober;
use crate::service::Service;
use crate::service::audit::Audit;
use crate::service::cluster::floating::Tracker;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{Id, JoinSet};

/// The tasks of a node, each with its name.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    pub(super) set: JoinSet<()>,
    names: HashMap<Id, &'static str>,
}

impl Tasks {
    pub(super) fn spawn(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let id = self.set.spawn(task).id();
        self.names.insert(id, name);
    }

    /// Waits for the next task to end, and returns that as a failure. Pending while there are no tasks.
    pub(super) async fn next_end(&mut self) -> NodeError {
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

    pub(super) async fn stop(&mut self, timeout: Duration) {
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
pub(super) fn spawn_helpers(
    tasks: &mut Tasks,
    config: &NodeConfig,
    responder: Option<Responder>,
    service: &Arc<Service>,
    audit: Audit,
    withdrawn: watch::Receiver<bool>,
) {
    let replica = service.replica();
    if responder.is_some() || service.floating_address().is_some() {
        let task = announce(responder, Arc::clone(service), withdrawn.clone());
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

/// Follows the floating address and answers broadcasts, until `withdrawn` turns true.
async fn announce(
    responder: Option<Responder>,
    service: Arc<Service>,
    mut withdrawn: watch::Receiver<bool>,
) {
    let (announced, floating) = watch::channel(None);
    let responder = responder.map(|it| it.count_in(service.metrics().clone()).prefer(floating));
    let can_serve = || service.serves_clients(&service.conditions_as_last_resort());
    let until = withdrawn.clone();
    let work = async {
        // Broadcasts wait in the socket meanwhile. A program would keep the node's own address for good.
        let tracker = Tracker::start(&service, announced).await;
        match responder {
            Some(responder) => tokio::select! {
                () = responder.serve(can_serve, until) => {}
                never = tracker.run() => never,
            },
            None => tracker.run().await,
        }
    };
    tokio::select! {
        _ = withdrawn.wait_for(|stop| *stop) => {}
        () = work => {}
    }
}
