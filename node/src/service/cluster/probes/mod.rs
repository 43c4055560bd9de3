//! The probes that each voter runs: of its disk, of new connections to the other voters, and of the name service at their
//! addresses and at the floating one. The manual calls them self-checks. They are about the cluster; the daemons behind the
//! names are checked in `crate::health`.
//!
//! This module only collects the results, and `health_status` evaluates them.

mod disk;
mod scheduler;
mod tcp;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hearth_raft::{Condition, MemberInfo};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

pub(in crate::service) use self::disk::TOO_SLOW;
use self::scheduler::{Attempt, Probe, Scheduler, Task, USUAL_DURATION_MAX};
pub(in crate::service) use self::scheduler::{Fault, Outcome, VALIDITY};
use self::tcp::Arrivals;
pub(crate) use self::tcp::GREETING;
pub(in crate::service) use self::tcp::client_address;
use super::enforced::label;
use super::floating::{Holder, Report};
use super::messages::Request;
use crate::service::Service;

/// The timeout of each step of an attempt.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);

/// Time between two polls for probes that are due, while none fails.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Time between two such polls while a probe fails.
const FAILING_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The results of a voter's probes. Nodes exchange this as JSON, so its keys must stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct ProbeResults {
    pub(in crate::service) disk: Outcome,
    /// New connections to the other voters, by their ids.
    pub(in crate::service) peers: BTreeMap<u64, Outcome>,
    /// Connections to the client ports of the other voters, by their ids.
    pub(in crate::service) client_ports: BTreeMap<u64, Outcome>,
    /// The address of its own name service, if other machines are meant to connect to that.
    pub(in crate::service) client_port: Option<SocketAddr>,
    /// The time since a client of another machine last arrived there.
    pub(in crate::service) client_age: Option<Duration>,
    pub(in crate::service) floating: Option<Report>,
}

/// The results of a voter's probes of the floating address. Nodes exchange this as JSON, so its keys must stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct AddressProbeResults {
    /// The holder that `outcome` is about.
    pub(in crate::service) holder: Option<u64>,
    pub(in crate::service) outcome: Outcome,
    /// True if it has ever reached the address.
    pub(in crate::service) has_reached: bool,
    /// The time for which it has not reached the address, whoever held it.
    pub(in crate::service) unreached_for: Option<Duration>,
    /// True if it has reached the name service of a voter meanwhile, so that the firewalls admit it as a client.
    pub(in crate::service) is_admitted: bool,
    /// True if no member holds the address, and yet some machine answers there.
    pub(in crate::service) is_taken: bool,
    /// The time since a client of another machine last arrived here by the floating address.
    pub(in crate::service) client_age: Option<Duration>,
    /// The time since another voter's probe last arrived here by the floating address.
    #[serde(rename = "trial_age")]
    pub(in crate::service) probe_age: Option<Duration>,
}

/// The results of the voters that have answered, by their ids. One that is starting or stopping has none.
pub(in crate::service) type ProbeResultsByVoter = BTreeMap<u64, ProbeResults>;

/// The probes of this node.
#[derive(Debug, Default)]
pub(in crate::service) struct Probes {
    scheduler: watch::Sender<Scheduler>,
    /// Wakes [`Service::run_probes`] before its next poll, because probes may have become due.
    pub(super) wake_up: Notify,
    arrivals: Mutex<Arrivals>,
    /// Not set on a node in memory.
    data_dir: OnceLock<PathBuf>,
    /// The address of the name service. Not set if other machines cannot connect to it directly.
    pub(super) client_port: OnceLock<SocketAddr>,
}

impl Service {
    /// Sets the data directory, and the address at which other machines reach the name service without a NAT.
    pub(crate) fn set_probe_targets(
        &self,
        data_dir: Option<PathBuf>,
        client_port: Option<SocketAddr>,
    ) {
        if let Some(data_dir) = data_dir {
            let _ = self.probes.data_dir.set(data_dir);
        }
        if let Some(client_port) = client_port {
            let _ = self.probes.client_port.set(client_port);
        }
    }

    /// Runs the probes when they are due.
    pub(crate) async fn run_probes(&self) -> ! {
        let scheduler = &self.probes.scheduler;
        let mut attempts = FuturesUnordered::new();
        loop {
            let tasks = self.probe_tasks();
            let mut due = Vec::new();
            scheduler.send_modify(|scheduler| due = scheduler.begin(tasks));
            for task in due {
                attempts.push(async move { (task, self.attempt(task).await) });
            }
            let interval = if scheduler.borrow().has_failing_probe() {
                FAILING_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            };
            tokio::select! {
                Some((task, attempt)) = attempts.next() => self.end_attempt(task, attempt),
                () = self.probes.wake_up.notified() => {}
                () = sleep(interval) => {}
            }
        }
    }

    pub(in crate::service) fn voters(&self) -> Vec<MemberInfo> {
        let mut members = self.replica.members().unwrap_or_default();
        members.retain(|member| member.voter);
        members
    }

    /// Returns true if this node has a vote.
    pub(in crate::service) fn votes(&self) -> bool {
        let own_id = self.replica.node_id();
        self.voters().iter().any(|voter| voter.id == own_id)
    }

    fn other_voter_ids(&self) -> Vec<u64> {
        let own_id = self.replica.node_id();
        self.voters()
            .iter()
            .map(|voter| voter.id)
            .filter(|id| *id != own_id)
            .collect()
    }

    /// Returns the probes that this node has at present. A learner has none.
    fn probe_tasks(&self) -> Vec<Task> {
        if !self.votes() {
            return Vec::new();
        }
        let other_ids = self.other_voter_ids();
        let task = |probe, is_periodic| Task {
            probe,
            holder: None,
            is_periodic,
        };
        let scheduler = self.probes.scheduler.borrow();
        // Probe the disk only on request, so that an idle node does not write. A failed disk is also probed periodically, to
        // notice its recovery.
        let has_disk_failed = scheduler.outcome(Probe::Disk).has_failed();
        let mut tasks = vec![task(Probe::Disk, has_disk_failed)];
        for id in other_ids {
            tasks.push(task(Probe::Peer(id), true));
            // While the floating address fails, the client ports show whether a firewall blocks this node altogether.
            tasks.push(task(Probe::ClientPort(id), scheduler.is_address_failing()));
        }
        match self.floating_holder() {
            Holder::Nobody => tasks.push(task(Probe::AddressConflict, true)),
            Holder::Another(id) => tasks.push(Task {
                probe: Probe::Address,
                holder: Some(id),
                is_periodic: true,
            }),
            Holder::NothingToProbe => {}
        }
        tasks
    }

    /// Runs a probe once.
    async fn attempt(&self, task: Task) -> Attempt {
        // The probes return an early result as `Err`, so that they can use `?`. `Ok` and `Err` mean the same here.
        let result = match task.probe {
            Probe::Disk => self.probe_disk().await,
            Probe::Peer(id) => match self.replica.try_connection(id, STEP_TIMEOUT).await {
                Ok(()) => Ok(Attempt::Passed),
                Err(reason) => Ok(Attempt::Failed(Fault::Error(reason))),
            },
            Probe::ClientPort(id) => self.probe_client_port(id).await,
            Probe::Address | Probe::AddressConflict => {
                let Some(address) = self.floating_address() else {
                    return Attempt::Inconclusive;
                };
                match task.holder {
                    Some(holder) => self.probe_address(address, holder).await,
                    None => self.probe_address_conflict(address).await,
                }
            }
        };
        let (Ok(attempt) | Err(attempt)) = result;
        attempt
    }

    /// Records the result of an attempt. Warns when new connections to a voter begin to fail while the open one still works,
    /// because nothing else would log that.
    fn end_attempt(&self, task: Task, attempt: Attempt) {
        let scheduler = &self.probes.scheduler;
        let had_failed = scheduler.borrow().outcome(task.probe).has_failed();
        scheduler.send_modify(|scheduler| scheduler.end(task, attempt));
        let outcome = scheduler.borrow().outcome(task.probe);
        if task.probe == Probe::Disk {
            let has_failed = outcome.error().is_some();
            self.replica.set_condition(Condition::DiskHung, has_failed);
        }
        if let Probe::Peer(id) = task.probe
            && let Some(reason) = outcome.error()
            && !had_failed
            && self.replica.is_connected_to(id)
            && let Some(voter) = self.voters().iter().find(|voter| voter.id == id)
        {
            tracing::warn!(
                fix = "run `nsctl cluster health` before you stop a node",
                "cannot open a new connection to {}: {reason}",
                label(voter)
            );
        }
    }

    /// Starts the probes that a health status needs, waits for them as long as they usually take, and returns the results.
    pub(super) async fn own_probe_results(&self) -> ProbeResults {
        let probes = &self.probes;
        probes
            .scheduler
            .send_modify(|scheduler| scheduler.is_requested = true);
        probes.wake_up.notify_one();
        let mut updates = probes.scheduler.subscribe();
        // `wait_for` returns a read lock on the scheduler, which must be dropped at once.
        let finished = async {
            drop(
                updates
                    .wait_for(|scheduler| !scheduler.expects_results())
                    .await,
            )
        };
        let _ = timeout(USUAL_DURATION_MAX, finished).await;
        let other_ids = self.other_voter_ids();
        let outcomes_by_voter = |probe: fn(u64) -> Probe| {
            let scheduler = probes.scheduler.borrow();
            other_ids
                .iter()
                .map(|&id| (id, scheduler.outcome(probe(id))))
                .collect()
        };
        let last_client = probes.arrivals.lock().client_at_own_address;
        ProbeResults {
            disk: self.disk_outcome(),
            peers: outcomes_by_voter(Probe::Peer),
            client_ports: outcomes_by_voter(Probe::ClientPort),
            client_port: probes.client_port.get().copied(),
            client_age: last_client.map(|at| at.elapsed()),
            floating: self.floating_report(),
        }
    }

    /// Returns the latest results of this node's probes of the floating address.
    pub(super) fn address_probe_results(&self) -> AddressProbeResults {
        let last_client = self.probes.arrivals.lock().client_at_floating_address;
        let last_probe = self.probes.arrivals.lock().probe_at_floating_address;
        let scheduler = self.probes.scheduler.borrow();
        AddressProbeResults {
            holder: scheduler.address_holder(),
            outcome: scheduler.outcome(Probe::Address),
            has_reached: scheduler.has_reached_address,
            unreached_for: scheduler.address_unreached_for(),
            is_admitted: scheduler.is_admitted(),
            is_taken: scheduler.outcome(Probe::AddressConflict).has_failed(),
            client_age: last_client.map(|at| at.elapsed()),
            probe_age: last_probe.map(|at| at.elapsed()),
        }
    }

    /// Asks all voters for the results of their probes. Each has `timeout`, besides the usual time of the probes.
    pub(super) async fn collect_probe_results(&self, timeout: Duration) -> ProbeResultsByVoter {
        let timeout = USUAL_DURATION_MAX + timeout;
        let responses = self
            .ask_each(|it| it.voter, &Request::Probes, timeout)
            .await;
        responses
            .into_iter()
            .map(|(voter, results)| (voter.id, results))
            .collect()
    }
}

/// Returns true if this process lacks a file or memory, which is no fault of the probed disk or node.
fn lacks_resources(error: &io::Error) -> bool {
    use crate::platform::{NO_FILE, NO_MEMORY};
    NO_FILE
        .iter()
        .chain(NO_MEMORY)
        .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_results_keep_the_json_of_the_first_release_with_probes() {
        let text = r#"{"disk":"Passed","peers":{"2":{"Failed":{"Error":"refused"}},"3":"NotKnown"},
            "client_ports":{"2":"Skipped"},"client_port":"0.0.0.0:9090","client_age":{"secs":3,"nanos":0},
            "floating":{"address":"10.0.0.9:9090","is_held":false,"is_checked":true,"is_leaving":false,"is_abandoned":false,
                "is_disputed":false,"is_starting":false,"file":"ab","tried":{"holder":2,"outcome":{"Failed":"Stranger"},
                "has_reached":true,"unreached_for":{"secs":5,"nanos":0},"is_admitted":true,"is_taken":false,"client_age":null,"trial_age":null}}}"#;
        let results: ProbeResults = serde_json::from_str(text).unwrap();
        let stored: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_value(results).unwrap(), stored);
    }
}
