//! Follows the holder of the floating address, for the answers to broadcasts, the alarms and the metric.

use std::net::SocketAddr;
use std::time::Duration;

use hearth_raft::{Condition, MemberInfo};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Floating, GRACE, Holder, Reports};
use crate::service::Service;
use crate::service::cluster::health_status::address::State;
use crate::settings::floating::Interfaces;

/// Time between two polls of the voters, and the longest wait for a voter's answer.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a learner asks again if the voters have no floating address.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The address with which broadcasts are answered, and the subnet of the clients that get it.
pub(crate) type Announced = Option<(SocketAddr, IpNet)>;

/// Polls the voters for their reports on the address.
#[derive(Debug)]
pub(crate) struct Tracker<'a> {
    service: &'a Service,
    announced: watch::Sender<Announced>,
    /// `None` while no floating address is known.
    history: Option<HolderHistory>,
    /// True while broadcasts must not name the address: from when it was found broken until a poll shows that it no longer is.
    is_avoided: bool,
    alarms: Vec<String>,
}

impl<'a> Tracker<'a> {
    /// Creates a tracker that publishes to `announced`, and polls once.
    pub(crate) async fn start(service: &'a Service, announced: watch::Sender<Announced>) -> Self {
        let mut tracker = Self {
            service,
            announced,
            history: None,
            is_avoided: false,
            alarms: Vec::new(),
        };
        tracker.poll().await;
        tracker
    }

    /// Polls until the future is dropped.
    pub(crate) async fn run(mut self) -> ! {
        loop {
            let interval = match self.history {
                Some(_) => POLL_INTERVAL,
                None => IDLE_INTERVAL,
            };
            sleep(interval).await;
            self.poll().await;
        }
    }

    /// Asks the voters once, and updates the announced address, the probes, the metric and the alarms.
    async fn poll(&mut self) {
        let service = self.service;
        let own = service.floating.get();
        // Without the setting, only a learner that answers broadcasts goes on: it announces the address of the voters.
        if own.is_none() && (self.announced.is_closed() || service.votes()) {
            self.history = None;
            self.announced.send_replace(None);
            return;
        }
        let mut reports = service.floating_reports(POLL_INTERVAL).await;
        // Read the interfaces here too, because a node without a vote has not been asked for its report.
        let misplaced = own.and_then(Floating::read_interfaces);
        let is_held_here = own.is_some_and(|own| own.state.lock().is_held);
        let Some(address) = self.choose_address(&reports) else {
            return;
        };
        reports.retain(|(_, report)| report.address == address);
        self.history.take_if(|history| history.address != address);
        let history = self
            .history
            .get_or_insert_with(|| HolderHistory::new(address));
        let fault = history.record(&reports, is_held_here);
        let is_abandoned = fault == Some(HolderFault::Abandoned);
        let is_disputed = fault == Some(HolderFault::Disputed);
        // Put this node's present view into the reports. Their flags are one poll old, and a learner has no report of its own.
        for (_, report) in &mut reports {
            report.is_abandoned = is_abandoned;
            report.is_disputed = is_disputed;
        }
        let state = State::of(&reports);
        let is_pending = matches!(state, State::Moving | State::NotProbed);
        self.is_avoided = is_abandoned || state.is_broken() || (self.is_avoided && is_pending);
        self.announce(address);

        // The probes, the metric and the alarms are only for a node that has the setting.
        let Some(own) = own else {
            return;
        };
        let holder = match holders(&reports)[..] {
            _ if is_held_here => Holder::NothingToProbe,
            [] => Holder::Nobody,
            [holder] => Holder::Another(holder.id),
            _ => Holder::NothingToProbe,
        };
        {
            let mut own_state = own.state.lock();
            own_state.is_abandoned = is_abandoned;
            own_state.is_disputed = is_disputed;
            if own_state.holder != holder {
                own_state.holder = holder;
                service.probes.wake_up.notify_one();
            }
        }
        *service.metrics.floating.lock() = Some((address.ip(), is_held_here));
        let mut alarms = Vec::new();
        if let Some(reason) = misplaced {
            alarms.push(format!("floating-address: {reason}"));
        }
        // A node that is cut off raises no alarm about the state. It gets no report from the holder, and would take that for
        // another machine.
        if !service.replica.conditions().has(&[Condition::CutOff]) {
            alarms.extend(state.alarm(address, &reports));
        }
        self.set_alarms(alarms);
    }

    /// Returns the address to track: this node's setting, or else that of the voters, or else the one of the last poll.
    fn choose_address(&self, reports: &Reports) -> Option<SocketAddr> {
        if let Some(address) = self.service.floating_address() {
            return Some(address);
        }
        // While the voters differ in the address, prefer that of a holder.
        if let Some((_, report)) = reports.iter().max_by_key(|(_, report)| report.is_held) {
            return Some(report.address);
        }
        self.history.as_ref().map(|history| history.address)
    }

    /// Publishes `address` for the answers to broadcasts, unless it is avoided or in none of this machine's subnets.
    fn announce(&self, address: SocketAddr) {
        let subnet = if let Some(own) = self.service.floating.get() {
            own.state.lock().subnet
        } else if let Some(interfaces) = Interfaces::read() {
            interfaces.subnet_of(address.ip(), None).ok()
        } else {
            // The interfaces cannot be read at the moment, so keep the last announcement.
            return;
        };
        let announced = match subnet {
            Some(subnet) if !self.is_avoided => Some((address, subnet)),
            _ => None,
        };
        self.announced.send_replace(announced);
    }

    /// Replaces this node's alarms about the address, and logs the new ones.
    fn set_alarms(&mut self, alarms: Vec<String>) {
        for alarm in &alarms {
            if !self.alarms.contains(alarm) {
                tracing::warn!("{alarm}");
            }
        }
        self.service.replica.set_alarms("floating", alarms.clone());
        self.alarms = alarms;
    }
}

/// The times at which an address had a holder, or at most one. They decide the alarms.
#[derive(Debug)]
struct HolderHistory {
    address: SocketAddr,
    began: Instant,
    /// The last time at which it had a holder.
    held_at: Option<Instant>,
    /// The last time at which it had at most one.
    undisputed_at: Instant,
}

/// A wrong number of holders that has lasted for [`GRACE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HolderFault {
    /// No holder.
    Abandoned,
    /// Several holders.
    Disputed,
}

impl HolderHistory {
    fn new(address: SocketAddr) -> Self {
        let now = Instant::now();
        Self {
            address,
            began: now,
            held_at: None,
            undisputed_at: now,
        }
    }

    /// Records the reports of one poll, and returns the fault that the address has now.
    fn record(&mut self, reports: &Reports, is_held_here: bool) -> Option<HolderFault> {
        let holder_count = holders(reports).len();
        if holder_count > 0 || is_held_here {
            self.held_at = Some(Instant::now());
        }
        if holder_count < 2 {
            self.undisputed_at = Instant::now();
        }
        let is_abandoned = match self.held_at {
            Some(held_at) => held_at.elapsed() >= GRACE,
            // After a restart, believe the other voters at once. Otherwise this node would announce a dead address for a while.
            None => self.began.elapsed() >= GRACE || reports.iter().any(|(_, it)| it.is_abandoned),
        };
        if is_abandoned {
            Some(HolderFault::Abandoned)
        } else if self.undisputed_at.elapsed() >= GRACE {
            Some(HolderFault::Disputed)
        } else {
            None
        }
    }
}

fn holders(reports: &Reports) -> Vec<&MemberInfo> {
    reports
        .iter()
        .filter(|(_, report)| report.is_held)
        .map(|(member, _)| member)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ADDRESS, reports};
    use super::*;

    /// Checks rounds that each come some seconds after the one before.
    async fn check(rounds: &[(u64, &str, Option<HolderFault>)]) {
        let mut history = HolderHistory::new(ADDRESS.parse().unwrap());
        for (number, &(seconds, letters, expected)) in rounds.iter().enumerate() {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(
                history.record(&reports(letters), false),
                expected,
                "{number} of {rounds:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_without_a_holder_is_given_up_after_ten_seconds_and_taken_up_again() {
        let gone = Some(HolderFault::Abandoned);
        check(&[
            (0, "---", None),
            (9, "---", None),
            (1, "---", gone),
            (1, "-h-", None),
        ])
        .await;
        check(&[
            (60, "h--", None),
            (9, "-a-", None),
            (1, "---", gone),
            (0, "aah", None),
        ])
        .await;
        check(&[(0, "-a-", gone), (1, "-ah", None)]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn two_holders_are_an_alarm_only_if_they_last() {
        let two = Some(HolderFault::Disputed);
        check(&[
            (60, "h--", None),
            (9, "hh-", None),
            (1, "h-h", two),
            (0, "--h", None),
        ])
        .await;
    }
}
