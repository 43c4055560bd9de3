//! Follows the holder of the floating address, for the answers to broadcasts, the alarms and the metric.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use hearth_raft::{Condition, MemberInfo};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{GRACE, Holder, Reports};
use crate::service::Service;
use crate::service::cluster::health_status::address::State;
use crate::settings::floating::Interfaces;

/// Time between two looks at the holder, and the longest wait for a voter's answer.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a learner asks again if the voters have no floating address.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The address with which broadcasts are answered, and the subnet of the clients that get it.
pub(crate) type Announced = Option<(SocketAddr, IpNet)>;

/// Asks the voters about the address, round after round.
#[derive(Debug)]
pub(crate) struct Tracker<'a> {
    service: &'a Service,
    announced: watch::Sender<Announced>,
    holding: Option<Holding>,
    /// True from a time at which the address misled programs until it is known again.
    is_avoided: bool,
    alarms: Vec<String>,
}

impl<'a> Tracker<'a> {
    /// Creates a tracker that publishes to `announced`, and takes a first look.
    pub(crate) async fn start(service: &'a Service, announced: watch::Sender<Announced>) -> Self {
        let mut tracker = Self {
            service,
            announced,
            holding: None,
            is_avoided: false,
            alarms: Vec::new(),
        };
        tracker.look().await;
        tracker
    }

    /// Looks again and again.
    pub(crate) async fn run(mut self) -> Infallible {
        loop {
            sleep(
                self.holding
                    .as_ref()
                    .map_or(IDLE_INTERVAL, |_| ROUND_INTERVAL),
            )
            .await;
            self.look().await;
        }
    }

    async fn look(&mut self) {
        let (service, own) = (self.service, self.service.floating.get());
        // A learner that answers broadcasts needs no setting: it announces the address of the voters.
        if own.is_none() && (self.announced.is_closed() || service.votes()) {
            self.holding = None;
            self.announced.send_replace(None);
            return;
        }
        let mut reports = service.floating_reports(ROUND_INTERVAL).await;
        // A node that has no vote yet is not among those asked.
        let misplaced = own.and_then(|it| it.look());
        let is_held_here = own.is_some_and(|it| it.state.lock().is_held);
        let told = reports.iter().max_by_key(|(_, it)| it.is_held);
        let known = self.holding.as_ref().map(|it| it.address);
        let address = own.map(|it| it.address).or(told.map(|(_, it)| it.address));
        let Some(address) = address.or(known) else {
            return;
        };
        reports.retain(|(_, it)| it.address == address);
        self.holding.take_if(|it| it.address != address);
        let holding = self.holding.get_or_insert_with(|| Holding::new(address));
        let trouble = holding.note(&reports, is_held_here);
        // The reports have the troubles of the round before, and a learner is not among them.
        let (is_abandoned, is_disputed) = (
            trouble == Some(Trouble::Abandoned),
            trouble == Some(Trouble::Disputed),
        );
        for (_, report) in &mut reports {
            (report.is_abandoned, report.is_disputed) = (is_abandoned, is_disputed);
        }
        let state = State::of(&reports);
        let is_open = matches!(state, State::Moving | State::Untried);
        self.is_avoided = is_abandoned || state.misleads() || self.is_avoided && is_open;
        let subnet = match own {
            Some(own) => Some(own.state.lock().subnet),
            None => Interfaces::read().map(|it| it.subnet_of(address.ip(), None).ok()),
        };
        if let Some(subnet) = subnet {
            let announced = subnet.filter(|_| !self.is_avoided);
            self.announced
                .send_replace(announced.map(|it| (address, it)));
        }
        let Some(own) = own else {
            return;
        };
        let holder = match holders(&reports)[..] {
            _ if is_held_here => Holder::NotToBeTried,
            [] => Holder::Nobody,
            [holder] => Holder::Another(holder.id),
            _ => Holder::NotToBeTried,
        };
        {
            let mut own = own.state.lock();
            (own.is_abandoned, own.is_disputed) = (is_abandoned, is_disputed);
            if std::mem::replace(&mut own.holder, holder) != holder {
                service.probes.hurry.notify_one();
            }
        }
        *service.metrics.floating.lock() = Some((address.ip(), is_held_here));
        let misplaced = misplaced.map(|it| format!("floating-address: {it}"));
        // A node that is cut off would take the holder for another machine.
        let is_cut_off = service.replica.conditions().has(&[Condition::CutOff]);
        let alarm = state.alarm(address, &reports).filter(|_| !is_cut_off);
        let alarms = Vec::from_iter(misplaced.into_iter().chain(alarm));
        for new in alarms.iter().filter(|it| !self.alarms.contains(it)) {
            tracing::warn!("{new}");
        }
        self.service.replica.set_alarms("floating", alarms.clone());
        self.alarms = alarms;
    }
}

/// The history of an address, as far as it decides the alarms.
#[derive(Debug)]
struct Holding {
    address: SocketAddr,
    began: Instant,
    /// The last time at which it had a holder.
    held: Option<Instant>,
    /// The last time at which it had at most one.
    undisputed: Instant,
}

/// A condition that has lasted for [`GRACE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Abandoned,
    Disputed,
}

impl Holding {
    fn new(address: SocketAddr) -> Self {
        let now = Instant::now();
        Self {
            address,
            began: now,
            held: None,
            undisputed: now,
        }
    }

    /// Takes the reports of one round.
    fn note(&mut self, reports: &Reports, is_held_here: bool) -> Option<Trouble> {
        let holder_count = holders(reports).len();
        if holder_count > 0 || is_held_here {
            self.held = Some(Instant::now());
        }
        if holder_count < 2 {
            self.undisputed = Instant::now();
        }
        let is_abandoned = match self.held {
            Some(held) => held.elapsed() >= GRACE,
            // A node that restarts must not send clients to an address that the others have long given up.
            None => self.began.elapsed() >= GRACE || reports.iter().any(|(_, it)| it.is_abandoned),
        };
        let is_disputed = self.undisputed.elapsed() >= GRACE;
        (is_abandoned.then_some(Trouble::Abandoned)).or(is_disputed.then_some(Trouble::Disputed))
    }
}

fn holders(reports: &Reports) -> Vec<&MemberInfo> {
    let holding = reports.iter().filter(|(_, it)| it.is_held);
    holding.map(|(member, _)| member).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ADDRESS, reports};
    use super::*;

    /// Checks rounds that each come some seconds after the one before.
    async fn check(rounds: &[(u64, &str, Option<Trouble>)]) {
        let mut holding = Holding::new(ADDRESS.parse().unwrap());
        for (number, &(seconds, letters, expected)) in rounds.iter().enumerate() {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(
                holding.note(&reports(letters), false),
                expected,
                "{number} of {rounds:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_without_a_holder_is_given_up_after_ten_seconds_and_taken_up_again() {
        let gone = Some(Trouble::Abandoned);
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
        let two = Some(Trouble::Disputed);
        check(&[
            (60, "h--", None),
            (9, "hh-", None),
            (1, "h-h", two),
            (0, "--h", None),
        ])
        .await;
    }
}
