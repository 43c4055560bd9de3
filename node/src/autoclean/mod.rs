//! `NS_AUTOCLEAN`: the policy of the health monitor that removes entries whose objects are gone.
//!
//! The monitor finds the daemons, checks them, and reports to [`Autoclean`]. In each period, this module removes the
//! entries whose daemon has taken no connection from any node for [`AutocleanConfig::grace`] or longer, and fails once
//! more right before, unless the name was registered again meanwhile, even with the same URI. When most checks fail, the
//! [`guard`] keeps the entries.
//!
//! A leased entry stays: its holder relies on the name until the lease's time is over. So do entries without an address,
//! and those whose check failed for a reason on this node, such as too many open files. In a cluster with members on
//! several machines, entries with a loopback address or a unix socket stay as well: only the program's own machine could
//! check them.
//!
//! A new leader knows nothing of its predecessor's checks. Failures are also forgotten when the leader loses its
//! majority, because its network may be the cause.

mod guard;
mod rounds;

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use hearth_raft::Replica;
use hearth_storage::Revision;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

use self::guard::{Tallies, Trust, Trusted};
use self::rounds::Rounds;
use crate::config::AutocleanConfig;
use crate::logging::excerpt;
use crate::metrics::Check;
use crate::probe::{Finding, Plan, Prober, Verdict};
use crate::service::health::Address;
use crate::service::{NAME_SERVER, Registered, Service, ServiceError};

/// Maximum number of entries that one round reads for those of daemons that are gone. The next one continues behind them.
const ENTRY_COUNT_MAX: usize = 20_000;

/// Maximum number of bytes of these entries, approximately.
const ENTRIES_LEN_MAX: usize = 16 << 20;

/// The time after which a round begins no more checks. The addresses that are left have their turn in a later one.
const ROUND_DURATION_MAX: Duration = Duration::from_secs(10);

/// The longest time between two rounds, beyond the period. After a longer one, this process was stopped, or the host
/// asleep, and failures before and after it do not belong together.
const GAP_MAX: Duration = Duration::from_secs(60);

/// The longest time that the majority may take to confirm the leader after a round.
const CONFIRMATION_DURATION_MAX: Duration = Duration::from_secs(5);

/// Maximum number of entries that are removed together.
const REMOVAL_COUNT_MAX: usize = 1000;

/// Minimum interval between two log lines about the guard.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Names that are never removed: they belong to the name server itself.
const EXEMPT: [&str; 2] = [NAME_SERVER, "Pyro.Daemon"];

/// Returns true if autoclean may remove this entry.
pub(crate) fn covers(entry: &Registered) -> bool {
    !entry.is_leased && !EXEMPT.contains(&entry.name.as_str())
}

/// Autoclean in one term of a leader.
pub(crate) struct Autoclean<'a> {
    config: AutocleanConfig,
    service: &'a Service,
    prober: &'a Prober,
    /// True if health checks do: a daemon with SSL logs a warning for a check that only connects.
    shakes_hands: bool,
    term: u64,
    /// The daemons of the entries that it [`covers`].
    daemons: Mutex<HashMap<Address, Daemon>>,
}

/// The monitor's news of a daemon.
#[derive(Debug, Default)]
struct Daemon {
    name_count: usize,
    /// The begin of the last check, and its finding.
    last: Option<(Instant, Finding)>,
    /// The begin of the first check in a row that has failed.
    failed_since: Option<Instant>,
}

/// The results of earlier rounds.
#[derive(Debug, Default)]
struct Memory {
    rounds: Rounds,
    /// Trust in the failures of addresses on this machine.
    near: Trusted,
    /// Trust in the failures of addresses on other machines.
    far: Trusted,
    /// The name at which the next round begins to read.
    next: String,
}

/// The report of the guard. Dropping it ends the alarm.
struct Alarm<'a> {
    service: &'a Service,
    /// The reason for which the guard keeps entries.
    text: Option<String>,
    /// The time of the last warning with such a reason.
    warned: Option<Instant>,
}

impl<'a> Autoclean<'a> {
    pub(crate) fn new(
        config: AutocleanConfig,
        service: &'a Service,
        prober: &'a Prober,
        shakes_hands: bool,
        term: u64,
    ) -> Self {
        Self {
            config,
            service,
            prober,
            shakes_hands,
            term,
            daemons: Mutex::default(),
        }
    }

    /// Takes all daemons, each with the number of its entries that autoclean [`covers`].
    pub(crate) fn replace(&self, name_counts: HashMap<Address, usize>) {
        let mut daemons = self.daemons.lock();
        daemons.retain(|address, _| name_counts.contains_key(address));
        for (address, name_count) in name_counts {
            daemons.entry(address).or_default().name_count = name_count;
        }
    }

    /// Takes the daemon of a new entry. Its entries are counted by the next [`Self::replace`].
    pub(crate) fn add(&self, address: Address) {
        let mut daemons = self.daemons.lock();
        let daemon = daemons.entry(address).or_default();
        daemon.name_count = daemon.name_count.max(1);
    }

    /// Takes the finding of a check that began at `began`.
    pub(crate) fn observe(&self, address: &Address, finding: Finding, began: Instant) {
        if let Some(daemon) = self.daemons.lock().get_mut(address) {
            daemon.last = Some((began, finding));
            // A check that failed on this node proves nothing, neither now nor together with earlier ones.
            let since = daemon.failed_since.unwrap_or(began);
            daemon.failed_since = finding.verdict.is_failure().then_some(since);
            self.count_check(finding);
        }
    }

    /// Runs a round in each period.
    pub(crate) async fn run(&self) -> ! {
        let period = self.config.period;
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut memory = Memory::default();
        let mut alarm = Alarm {
            service: self.service,
            text: None,
            warned: None,
        };
        loop {
            ticks.tick().await;
            if let Err(reason) = self.round(&mut memory, &mut alarm).await {
                tracing::warn!(%reason, "autoclean cannot read the names");
            }
        }
    }

    fn replica(&self) -> &Replica {
        self.service.replica()
    }

    /// Judges the latest checks, and removes the next entries whose objects are gone.
    async fn round(&self, memory: &mut Memory, alarm: &mut Alarm<'_>) -> Result<(), ServiceError> {
        let AutocleanConfig { period, grace, .. } = self.config;
        let patience = self.config.guard.unwrap_or(grace);
        if !self.still_leads().await {
            *memory = Memory::default();
            alarm.set(None);
            return Ok(());
        }
        let latest = Revision::end_of(self.replica().status().last_applied);
        let now = Instant::now();
        if memory.rounds.gap(now) > period + GAP_MAX {
            *memory = Memory::default();
        }
        memory.rounds.add(now, latest, grace.max(patience));

        let (tallies, mut failures) = survey(&self.daemons.lock());
        let (near, far) = self.trust(&tallies, alarm).await;
        memory.near.follow(near, now);
        memory.far.follow(far, now);
        let (near, far) = (memory.near, memory.far);
        let gives_up = |since, is_far| {
            let trusted = if is_far { far } else { near };
            trusted.gives_up(since, now, grace, patience)
        };
        let failed_count = failures.len();
        failures.retain(|_, (since, is_far)| gives_up(*since, *is_far));
        tracing::debug!(
            failed = failed_count,
            given_up = failures.len(),
            milliseconds = now.elapsed().as_millis(),
            "autoclean has judged the daemons"
        );
        if failures.is_empty() {
            return Ok(());
        }

        let is_lost = move |entry: Registered| {
            let (address, _) = Address::of(&entry.uri).filter(|_| covers(&entry))?;
            let is_far = failures.get(&address)?.1;
            Some((entry, address, is_far))
        };
        let (from, bounds) = (memory.next.clone(), (ENTRY_COUNT_MAX, ENTRIES_LEN_MAX));
        let (mut gone, next) = self.service.sweep(from, bounds, is_lost).await?;
        memory.next = next.unwrap_or_default();
        gone.retain(|(entry, _, is_far)| {
            let since = memory.rounds.first_with(entry.revision);
            since.is_some_and(|since| gives_up(since, *is_far))
        });
        let gone = gone.into_iter().map(|(entry, address, _)| (entry, address));
        self.remove(gone.collect()).await;
        Ok(())
    }

    fn count_check(&self, finding: Finding) {
        self.service.metrics().checks.add(match finding.verdict {
            Verdict::Alive => Check::Alive,
            Verdict::Refused | Verdict::Silent => Check::Unreachable,
            Verdict::Hindered(_) | Verdict::Unclear => Check::Unclear,
        });
    }

    /// Returns true if a majority confirms that this node leads in its term.
    async fn still_leads(&self) -> bool {
        let confirmed = self.replica().read_barrier(CONFIRMATION_DURATION_MAX).await;
        let status = self.replica().status();
        confirmed.is_ok() && status.leader == Some(status.node_id) && status.term == self.term
    }

    /// Returns the trust in the failures on this machine and on others, and reports if most checks have failed.
    async fn trust(&self, tallies: &Tallies, alarm: &mut Alarm<'_>) -> (Trust, Trust) {
        let Some(patience) = self.config.guard else {
            return (Trust::Full, Trust::Full);
        };
        let mut trust = tallies.trust(false);
        if trust.0.min(trust.1) == Trust::None && self.others_answer().await {
            trust = tallies.trust(true);
        }
        alarm.set(tallies.alarm(trust, patience));
        trust
    }

    /// Returns true if another node on another machine answers.
    async fn others_answer(&self) -> bool {
        let status = self
            .replica()
            .cluster_status(CONFIRMATION_DURATION_MAX)
            .await;
        let Ok(status) = status else {
            return false;
        };
        for other in &status.members {
            let answers = other.report.is_some() && other.member.id != status.answered_by;
            let is_far = self
                .prober
                .is_far(&other.member.peer_addr, self.config.probe_timeout);
            if answers && is_far.await == Some(true) {
                return true;
            }
        }
        false
    }

    /// Removes the entries whose address fails once more.
    async fn remove(&self, mut gone: Vec<(Registered, Address)>) {
        if gone.is_empty() {
            return;
        }
        let addresses: HashSet<Address> = gone.iter().map(|(_, address)| address.clone()).collect();
        let addresses = addresses.into_iter().collect();
        let patience = self.config.probe_timeout;
        let plan = Plan {
            shakes_hands: self.shakes_hands,
            patience,
            is_spread: self.prober.is_spread(self.replica(), patience).await,
        };
        let findings = self
            .prober
            .check_all(addresses, plan, ROUND_DURATION_MAX)
            .await;
        for finding in findings.values() {
            self.count_check(*finding);
        }
        gone.retain(|(_, address)| {
            let finding = findings.get(address);
            finding.is_some_and(|finding| finding.verdict.is_failure())
        });
        let gone: Vec<_> = gone.into_iter().map(|(entry, _)| entry).collect();
        let removed = |entry: &Registered| {
            self.service.metrics().autocleaned.add();
            let (name, uri) = (&*excerpt(&entry.name), &*excerpt(&entry.uri));
            tracing::info!(name, uri, "autoclean removed an entry");
        };
        for part in gone.chunks(REMOVAL_COUNT_MAX) {
            if let Err(reason) = self.service.remove_unchanged(part, removed).await {
                tracing::warn!(%reason, "autoclean cannot remove entries");
                return;
            }
        }
    }
}

/// Counts the last checks. Also returns the daemons whose failure these numbers can judge, each with its begin and whether
/// it is on another machine: those that failed before all others were last checked. A check from before a network was
/// cut says nothing about the failures since.
fn survey(daemons: &HashMap<Address, Daemon>) -> (Tallies, HashMap<Address, (Instant, bool)>) {
    let checks = daemons.values().filter_map(|daemon| daemon.last);
    let oldest = checks.map(|(began, _)| began).min();
    let (mut tallies, mut failures) = (Tallies::default(), HashMap::new());
    for (address, daemon) in daemons {
        let Some((_, finding)) = daemon.last else {
            continue;
        };
        tallies.add(finding, daemon.name_count);
        if let Some(since) = daemon.failed_since.filter(|since| Some(*since) <= oldest) {
            failures.insert(address.clone(), (since, finding.is_far));
        }
    }
    (tallies, failures)
}

impl Alarm<'_> {
    /// Reports the reason for which the guard keeps entries, or that it keeps none.
    fn set(&mut self, text: Option<String>) {
        if text == self.text {
            return;
        }
        match &text {
            Some(text) if self.text.is_none() => {
                let is_due = |warned: Instant| warned.elapsed() >= WARN_INTERVAL;
                if self.warned.is_none_or(is_due) {
                    tracing::warn!("{text}");
                    self.warned = Some(Instant::now());
                }
            }
            Some(_) => {}
            None => tracing::info!("the guard of autoclean keeps no entries any more"),
        }
        self.service.metrics().set_guarded(text.is_some());
        let alarms = text.iter().cloned().collect();
        self.service.replica().set_alarms("autoclean", alarms);
        self.text = text;
    }
}

impl Drop for Alarm<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_once_all_other_daemons_were_checked_after_it() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let daemon = |port, checked, verdict: Verdict| {
            let finding = Finding {
                verdict,
                is_far: true,
            };
            let daemon = Daemon {
                name_count: 1,
                last: Some((at(checked), finding)),
                failed_since: verdict.is_failure().then(|| at(10)),
            };
            (Address::Tcp("host".to_owned(), port), daemon)
        };
        for (other_checked, failure_count) in [(9, 0), (11, 1)] {
            let daemons = [
                daemon(1, 40, Verdict::Silent),
                daemon(2, other_checked, Verdict::Alive),
            ];
            assert_eq!(survey(&daemons.into()).1.len(), failure_count);
        }
    }
}
