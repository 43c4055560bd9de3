//! Health checks: the leader checks the daemons behind the names, and replicates the transitions.
//!
//! `targets` finds the daemons, `monitor` runs their checks when they are due, `daemon` judges the results together
//! with those of other nodes (`members`), and `marker` writes what differs from the replicated marks. The marks are the
//! only state that outlasts a leader, so a new one writes nothing unless it finds something else.
//!
//! The same checks serve [`crate::autoclean`]. With autoclean alone, they only connect, and no mark is written.
//!
//! The settings of the leader decide. Every node answers its questions, and a leader without checks drops all marks.

mod alarms;
mod daemon;
mod marker;
mod members;
mod monitor;
mod targets;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use hearth_raft::Replica;
use hearth_storage::HealthMarks;
use tokio::sync::watch;
use tokio::time::sleep;

use self::alarms::Alarms;
use self::marker::Marker;
use crate::autoclean::Autoclean;
use crate::config::{AutocleanConfig, HealthCheck, HealthConfig};
use crate::metrics::{Census, Check};
use crate::probe::{Outcome, Prober};
use crate::service::Service;

/// Time between two looks at who leads.
const ROLE_INTERVAL: Duration = Duration::from_millis(200);

/// The state that the parts of this module share.
#[derive(Debug)]
struct Context {
    config: HealthConfig,
    autoclean: Option<AutocleanConfig>,
    prober: Prober,
    service: Arc<Service>,
    alarms: Alarms,
}

/// Answers the leader's questions from now on, and returns the task that runs the checks while this node leads, until
/// `shutdown` turns true.
pub(crate) fn run(
    config: HealthConfig,
    autoclean: Option<AutocleanConfig>,
    prober: Prober,
    service: Arc<Service>,
    mut shutdown: watch::Receiver<bool>,
) -> impl Future<Output = ()> {
    let context = Arc::new(Context {
        alarms: Alarms::new(service.replica().clone()),
        config,
        autoclean,
        prober,
        service,
    });
    members::answer(&context);
    async move {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => {}
            never = context.take_turns() => never,
            never = context.count_unhealthy() => never,
            never = context.service.compare_members() => never,
            never = context.service.run_probes() => never,
            never = context.service.watch_disk() => never,
            never = context.service.watch_majority() => never,
            never = members::compare_settings(&context) => never,
        }
    }
}

impl Context {
    fn replica(&self) -> &Replica {
        self.service.replica()
    }

    fn marks(&self) -> Arc<HealthMarks> {
        Arc::clone(&self.replica().health_marks().borrow())
    }

    /// Returns true if this node checks daemons while it leads.
    fn has_checks(&self) -> bool {
        self.config.check.is_some() || self.autoclean.is_some()
    }

    fn shakes_hands(&self) -> bool {
        self.config.check == Some(HealthCheck::Pyro)
    }

    /// Returns the time between two checks of a daemon.
    fn interval(&self) -> Duration {
        match (self.config.check, self.autoclean) {
            (None, Some(autoclean)) => autoclean.period,
            (Some(_), Some(autoclean)) => autoclean.period.min(self.config.interval),
            (_, None) => self.config.interval,
        }
    }

    /// Returns the timeout of a check.
    fn patience(&self) -> Duration {
        match (self.config.check, self.autoclean) {
            (None, Some(autoclean)) => autoclean.probe_timeout,
            _ => self.config.patience(),
        }
    }

    /// Returns the term if this node leads.
    fn led_term(&self) -> Option<u64> {
        let status = self.replica().status();
        (status.leader == Some(status.node_id)).then_some(status.term)
    }

    fn count_check(&self, outcome: &Outcome) {
        self.service.metrics().health_checks.add(match outcome {
            Outcome::Alive(_) => Check::Alive,
            Outcome::Failed(_) => Check::Unreachable,
            Outcome::Unknown => Check::Unclear,
        });
    }

    /// Does the leader's work in each term in which this node leads.
    async fn take_turns(&self) -> ! {
        let mut marks = self.replica().health_marks();
        loop {
            if !self.has_checks() && marks.wait_for(|it| !it.is_empty()).await.is_err() {
                pending().await
            }
            if let Some(term) = self.led_term() {
                let deposed = async {
                    while self.led_term() == Some(term) {
                        sleep(ROLE_INTERVAL).await;
                    }
                };
                tokio::select! {
                    () = deposed => {}
                    () = self.lead(term) => {}
                }
                self.alarms.clear_leaders();
                *self.service.metrics().census.lock() = Census::default();
            }
            sleep(ROLE_INTERVAL).await;
        }
    }

    /// Runs the checks. Without checks, drops the marks of earlier ones and returns.
    async fn lead(&self, term: u64) {
        let marker = Marker::new(self, term);
        if !self.has_checks() {
            return marker.drop_all().await;
        }
        let autoclean = self.autoclean.map(|config| {
            Autoclean::new(
                config,
                &self.service,
                &self.prober,
                self.shakes_hands(),
                term,
            )
        });
        let cleaning = async {
            match &autoclean {
                Some(autoclean) => autoclean.run().await,
                None => pending().await,
            }
        };
        tokio::select! {
            never = marker.run() => never,
            never = cleaning => never,
            never = monitor::run(self, &marker, autoclean.as_ref()) => never,
        }
    }

    /// Keeps the metric of unhealthy daemons up to date.
    async fn count_unhealthy(&self) -> ! {
        let mut marks = self.replica().health_marks();
        loop {
            let is_empty = marks.borrow_and_update().is_empty();
            let count = self.service.health_summary().unhealthy_daemons;
            let gauge = &self.service.metrics().unhealthy_daemons;
            gauge.set(count.try_into().unwrap_or(i64::MAX));
            // While there are marks, the count also depends on whether this node uses them.
            if is_empty && marks.changed().await.is_err() {
                pending().await
            }
            sleep(ROLE_INTERVAL).await;
        }
    }
}
