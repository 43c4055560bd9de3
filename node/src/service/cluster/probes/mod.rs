//! What each voter tries, so that the health status need not be inferred: its disk, new connections to the other voters, and the name
//! service at their addresses and at the floating one.
//!
//! This module only gathers facts, and `health_status` judges them.

mod disk;
mod scheduler;
mod tcp;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hearth_raft::{AskMemberError, Condition, MemberInfo};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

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

/// Time between two polls for probes that are due: while all pass, and while one does not.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(1));

/// What a voter has tried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct Facts {
    pub(in crate::service) disk: Outcome,
    /// New connections to the other voters, by their ids.
    pub(in crate::service) peers: BTreeMap<u64, Outcome>,
    /// Connections to their name services.
    pub(in crate::service) client_ports: BTreeMap<u64, Outcome>,
    /// The address of its own name service, if other machines are meant to connect to that.
    pub(in crate::service) client_port: Option<SocketAddr>,
    /// The time since a client of another machine last arrived there.
    pub(in crate::service) client_age: Option<Duration>,
    pub(in crate::service) floating: Option<Report>,
}

/// What a voter has tried at the floating address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::service) struct AddressFacts {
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
    /// The same for the probe of another voter.
    #[serde(rename = "trial_age")]
    pub(in crate::service) probe_age: Option<Duration>,
}

/// The voters that have answered, by their ids. One of an earlier release has no facts.
pub(in crate::service) type Responses = BTreeMap<u64, Option<Facts>>;

/// The probes of this node.
#[derive(Debug, Default)]
pub(in crate::service) struct Probes {
    scheduler: watch::Sender<Scheduler>,
    /// Notified when probes may be due before their time.
    pub(super) hurry: Notify,
    arrivals: Mutex<Arrivals>,
    data_dir: OnceLock<PathBuf>,
    pub(super) client_port: OnceLock<SocketAddr>,
}

impl Service {
    /// Tells the data directory, and the address at which other machines reach the name service without a NAT.
    pub(crate) fn set_probe_places(
        &self,
        data_dir: Option<PathBuf>,
        client_port: Option<SocketAddr>,
    ) {
        let _ = data_dir.map(|it| self.probes.data_dir.set(it));
        let _ = client_port.map(|it| self.probes.client_port.set(it));
    }

    /// Makes the probes when they are due.
    pub(crate) async fn run_probes(&self) -> Infallible {
        let (scheduler, mut attempts) = (&self.probes.scheduler, FuturesUnordered::new());
        loop {
            let (tasks, mut due) = (self.tasks(), Vec::new());
            scheduler.send_modify(|scheduler| due = scheduler.begin(tasks));
            attempts.extend(
                due.into_iter()
                    .map(async |task| (task, self.attempt(task).await)),
            );
            let interval = match scheduler.borrow().is_unsettled() {
                false => POLL_INTERVALS.0,
                true => POLL_INTERVALS.1,
            };
            tokio::select! {
                Some((task, Ok(attempt) | Err(attempt))) = attempts.next() => self.end_attempt(task, attempt),
                () = self.probes.hurry.notified() => {}
                () = sleep(interval) => {}
            }
        }
    }

    pub(super) fn voters(&self) -> Vec<MemberInfo> {
        let mut members = self.replica.members().unwrap_or_default();
        members.retain(|it| it.voter);
        members
    }

    /// Returns true if this node has a vote.
    pub(in crate::service) fn votes(&self) -> bool {
        self.voters()
            .iter()
            .any(|it| it.id == self.replica.node_id())
    }

    fn tasks(&self) -> Vec<Task> {
        let (voters, own) = (self.voters(), self.replica.node_id());
        if !voters.iter().any(|it| it.id == own) {
            return Vec::new();
        }
        let task = |probe, is_periodic| Task {
            probe,
            holder: None,
            is_periodic,
        };
        let scheduler = self.probes.scheduler.borrow();
        // An idle node that nobody asks does not write to its disk, unless that must show a recovery.
        let has_failed = matches!(scheduler.outcome(Probe::Disk), Outcome::Failed(_));
        let mut tasks = vec![task(Probe::Disk, has_failed)];
        for id in voters.iter().map(|it| it.id).filter(|id| *id != own) {
            tasks.push(task(Probe::Peer(id), true));
            tasks.push(task(Probe::ClientPort(id), scheduler.doubts_address()));
        }
        match self.floating_holder() {
            Holder::Nobody => tasks.push(task(Probe::AddressConflict, true)),
            Holder::Another(id) => tasks.push(Task {
                holder: Some(id),
                ..task(Probe::Address, true)
            }),
            Holder::NotToBeTried => {}
        }
        tasks
    }

    /// An error is the result of an attempt that has ended early.
    async fn attempt(&self, task: Task) -> Result<Attempt, Attempt> {
        let floating = self.floating_address().ok_or(Attempt::Inconclusive);
        match (task.probe, task.holder) {
            (Probe::Disk, _) => self.try_disk().await,
            (Probe::Peer(id), _) => match self.replica.try_connection(id, STEP_TIMEOUT).await {
                Ok(()) => Ok(Attempt::Passed),
                Err(reason) => Ok(Attempt::Failed(Fault::Error(reason))),
            },
            (Probe::ClientPort(id), _) => self.try_client_port(id).await,
            (_, Some(holder)) => self.try_address(floating?, holder).await,
            (_, None) => self.try_address_conflict(floating?).await,
        }
    }

    /// Records an attempt, and logs a voter to which only the open connection still works.
    fn end_attempt(&self, task: Task, attempt: Attempt) {
        let scheduler = &self.probes.scheduler;
        let had_failed = matches!(scheduler.borrow().outcome(task.probe), Outcome::Failed(_));
        scheduler.send_modify(|scheduler| scheduler.end(task, attempt));
        let outcome = scheduler.borrow().outcome(task.probe);
        if task.probe == Probe::Disk {
            let has_failed = outcome.error().is_some();
            self.replica.set_condition(Condition::DiskHung, has_failed);
        }
        if let (Probe::Peer(id), Outcome::Failed(Fault::Error(reason))) = (task.probe, outcome)
            && !had_failed
            && self.replica.is_connected_to(id)
            && let Some(voter) = self.voters().iter().find(|it| it.id == id)
        {
            tracing::warn!(
                fix = "run `nsctl cluster health` before you stop a node",
                "cannot open a new connection to {}: {reason}",
                label(voter)
            );
        }
    }

    /// Makes the probes that are due for a health status, and waits for them as long as they usually take.
    pub(super) async fn own_facts(&self) -> Facts {
        let probes = &self.probes;
        probes
            .scheduler
            .send_modify(|scheduler| scheduler.is_asked = true);
        probes.hurry.notify_one();
        let mut scheduler = probes.scheduler.subscribe();
        let known = async { drop(scheduler.wait_for(|it| !it.is_about_to_know()).await) };
        let _ = timeout(USUAL_DURATION_MAX, known).await;
        let (voters, own) = (self.voters(), self.replica.node_id());
        let of_each = |probe: fn(u64) -> Probe| {
            let (scheduler, others) = (
                probes.scheduler.borrow(),
                voters.iter().filter(|it| it.id != own),
            );
            others
                .map(|it| (it.id, scheduler.outcome(probe(it.id))))
                .collect()
        };
        let client_age = probes.arrivals.lock().at_own.as_ref().map(Instant::elapsed);
        Facts {
            disk: self.disk_outcome(),
            peers: of_each(Probe::Peer),
            client_ports: of_each(Probe::ClientPort),
            client_port: probes.client_port.get().copied(),
            client_age,
            floating: self.floating_report(),
        }
    }

    /// Returns what this node has tried at the floating address.
    pub(super) fn address_facts(&self) -> AddressFacts {
        let [client_age, probe_age] = {
            let arrivals = self.probes.arrivals.lock();
            [arrivals.at_floating, arrivals.probe_at_floating].map(|it| Some(it?.elapsed()))
        };
        let scheduler = self.probes.scheduler.borrow();
        let (holder, unreached_for) = scheduler.address();
        AddressFacts {
            holder,
            outcome: scheduler.outcome(Probe::Address),
            has_reached: scheduler.has_reached_address,
            unreached_for,
            is_admitted: scheduler.is_admitted(),
            is_taken: matches!(
                scheduler.outcome(Probe::AddressConflict),
                Outcome::Failed(_)
            ),
            client_age,
            probe_age,
        }
    }

    /// Asks all voters for their probes. `timeout` begins when these have had their usual time.
    pub(super) async fn probe_facts(&self, timeout: Duration) -> Responses {
        let timeout = USUAL_DURATION_MAX + timeout;
        let ask = async |MemberInfo { id, .. }| match self.ask(id, &Request::Probes, timeout).await
        {
            Ok(facts) => Some((id, facts)),
            Err(AskMemberError::Unsupported(_)) => Some((id, None)),
            Err(_) => None,
        };
        let answers = join_all(self.voters().into_iter().map(ask)).await;
        answers.into_iter().flatten().collect()
    }
}

/// Returns true if this process lacks a file or memory, which tells nothing about what it has tried.
fn lacks_resources(error: &io::Error) -> bool {
    use crate::platform::{NO_FILE, NO_MEMORY};
    let mut lacks = NO_FILE.iter().chain(NO_MEMORY);
    lacks.any(|it| error.raw_os_error() == Some(it.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_the_first_release_with_probes_are_understood() {
        let text = r#"{"disk":"Passed","peers":{"2":{"Failed":{"Error":"refused"}},"3":"NotKnown"},
            "client_ports":{"2":"Skipped"},"client_port":"0.0.0.0:9090","client_age":{"secs":3,"nanos":0},
            "floating":{"address":"10.0.0.9:9090","is_held":false,"is_checked":true,"is_leaving":false,"is_abandoned":false,
                "is_disputed":false,"is_starting":false,"file":"ab","tried":{"holder":2,"outcome":{"Failed":"Stranger"},
                "has_reached":true,"unreached_for":{"secs":5,"nanos":0},"is_admitted":true,"is_taken":false,"client_age":null,"trial_age":null}}}"#;
        let facts: Facts = serde_json::from_str(text).unwrap();
        let stored: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_value(facts).unwrap(), stored);
    }
}
