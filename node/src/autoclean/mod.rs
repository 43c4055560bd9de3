//! `NS_AUTOCLEAN`: removes entries whose objects are gone.
//!
//! In each period the leader checks the address of every entry ([`crate::probe`]). An entry is removed if its address has
//! failed for [`AutocleanConfig::grace`] or longer, fails once more right before, and the name was not registered
//! again meanwhile, even with the same URI. When most checks fail, the [`guard`] keeps the entries. Entries without
//! an address stay, and so do those whose check failed for a reason on this node, such as too many open files. In a
//! cluster with members on several machines, entries with a loopback address or a unix socket stay as well: only the
//! program's own machine could check them.
//!
//! A new leader knows nothing of its predecessor's checks. Failures are also forgotten when the leader loses its
//! majority, because its network may be the cause.

mod guard;
mod suspects;

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_raft::Replica;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use self::guard::{Tallies, Trust, Trusted};
use self::suspects::Suspects;
use crate::config::AutocleanConfig;
use crate::logging::excerpt;
use crate::metrics::Check;
use crate::probe::{Finding, Plan, Prober, Verdict};
use crate::service::health::Address;
use crate::service::{NAME_SERVER, Registered, Service, ServiceError};

/// Maximum number of entries of one round. The next round continues behind them.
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

/// Names that are never checked: they belong to the name server itself.
const EXEMPT: [&str; 2] = [NAME_SERVER, "Pyro.Daemon"];

/// Runs a round in each period until `shutdown` turns true. `shakes_hands` is true if health checks do: a daemon with SSL
/// logs a warning for a check that only connects.
pub(crate) async fn run(
    config: AutocleanConfig,
    (prober, shakes_hands): (Arc<Prober>, bool),
    service: Arc<Service>,
    mut shutdown: watch::Receiver<bool>,
) {
    let mut autoclean = Autoclean {
        config,
        replica: service.replica().clone(),
        service,
        prober,
        shakes_hands,
        term: 0,
        memory: Memory::default(),
        alarm: None,
        warned: None,
    };
    tokio::select! {
        _ = shutdown.wait_for(|stop| *stop) => {}
        never = autoclean.run() => match never {},
    }
}

struct Autoclean {
    config: AutocleanConfig,
    service: Arc<Service>,
    /// For leadership and the other members.
    replica: Replica,
    prober: Arc<Prober>,
    shakes_hands: bool,
    /// The term in which `memory` was gathered.
    term: u64,
    memory: Memory,
    /// The reason for which the guard keeps entries.
    alarm: Option<String>,
    /// The time of the last warning with such a reason.
    warned: Option<Instant>,
}

/// The results of earlier rounds.
#[derive(Debug, Default)]
struct Memory {
    suspects: Suspects,
    /// Trust in the failures of addresses on this machine.
    near: Trusted,
    /// Trust in the failures of addresses on other machines.
    far: Trusted,
    /// The begin of the last round.
    last_round: Option<Instant>,
    /// The begin of the round that had the first entries of the registry.
    sweep_began: Option<Instant>,
    /// The name at which the next round begins.
    next: String,
}

impl Memory {
    /// Takes the findings of the round that began at `now`. Returns the entries whose objects have been unreachable
    /// for long enough.
    fn judge(
        &mut self,
        mut entries: Vec<(Registered, Address)>,
        findings: &HashMap<Address, Finding>,
        now: Instant,
        config: &AutocleanConfig,
    ) -> Vec<(Registered, Address)> {
        let patience = config.guard.unwrap_or(config.grace);
        entries.retain(|(entry, address)| {
            let finding = findings.get(address);
            let verdict = finding.map(|finding| finding.verdict);
            let is_far = finding.is_some_and(|finding| finding.is_far);
            let trusted = if is_far { self.far } else { self.near };
            let failed_since = self.suspects.note(entry, verdict, now);
            failed_since.is_some_and(|since| trusted.gives_up(since, now, config.grace, patience))
        });
        entries
    }

    /// Ends the round that began at `began`. The next one begins at the name `next`, or at the first name.
    fn turn_to(&mut self, next: Option<String>, began: Instant) {
        let sweep_began = *self.sweep_began.get_or_insert(began);
        if next.is_none() {
            self.suspects.forget_unseen_since(sweep_began);
            self.sweep_began = None;
        }
        self.next = next.unwrap_or_default();
    }
}

impl Autoclean {
    async fn run(&mut self) -> Infallible {
        let period = self.config.period;
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let status = self.replica.status();
            let leads = status.leader == Some(status.node_id);
            if !leads || status.term != self.term {
                self.forget();
                self.term = status.term;
            }
            if leads {
                self.round().await;
            }
        }
    }

    /// Forgets all failures.
    fn forget(&mut self) {
        self.memory = Memory::default();
        self.report(None);
    }

    /// Checks the next entries, and removes those whose objects are gone.
    async fn round(&mut self) {
        let began = Instant::now();
        let gap_max = self.config.period + GAP_MAX;
        let last = self.memory.last_round;
        if last.is_some_and(|last| began.duration_since(last) > gap_max) {
            self.forget();
        }
        self.memory.last_round = Some(began);
        let (entries, next) = match self.next_entries().await {
            Ok(part) => part,
            Err(reason) => {
                tracing::warn!(%reason, "autoclean cannot read the names");
                return;
            }
        };
        let mut name_counts: HashMap<Address, usize> = HashMap::new();
        for (_, address) in &entries {
            *name_counts.entry(address.clone()).or_default() += 1;
        }
        let addresses = name_counts.keys().cloned().collect();
        let findings = self.check_all(addresses, self.config.period).await;
        tracing::debug!(
            names = entries.len(),
            addresses = name_counts.len(),
            checked = findings.len(),
            milliseconds = began.elapsed().as_millis(),
            "autoclean has checked the names"
        );
        if !self.still_leads().await {
            self.forget();
            return;
        }
        let mut tallies = Tallies::default();
        for (address, finding) in &findings {
            let name_count = name_counts.get(address).copied().unwrap_or_default();
            tallies.add(*finding, name_count);
        }
        self.trust(&tallies, began).await;
        let gone = self.memory.judge(entries, &findings, began, &self.config);
        self.memory.turn_to(next, began);
        self.remove(gone).await;
    }

    /// Returns the next entries that have an address, and the name at which the round after this one begins. `None`:
    /// at the first one.
    async fn next_entries(
        &self,
    ) -> Result<(Vec<(Registered, Address)>, Option<String>), ServiceError> {
        let with_address = |entry: Registered| {
            let (address, _) = Address::of(&entry.uri)?;
            (!EXEMPT.contains(&entry.name.as_str())).then_some((entry, address))
        };
        let (from, bounds) = (self.memory.next.clone(), (ENTRY_COUNT_MAX, ENTRIES_LEN_MAX));
        self.service.sweep(from, bounds, with_address).await
    }

    /// Checks the addresses for which no health check is younger than `age_max`.
    async fn check_all(
        &self,
        addresses: Vec<Address>,
        age_max: Duration,
    ) -> HashMap<Address, Finding> {
        let patience = self.config.probe_timeout;
        let plan = Plan {
            shakes_hands: self.shakes_hands,
            patience,
            is_spread: self.prober.is_spread(&self.replica, patience).await,
        };
        let findings = self
            .prober
            .check_all(addresses, plan, age_max, ROUND_DURATION_MAX)
            .await;
        for finding in findings.values() {
            self.service.metrics().checks.add(match finding.verdict {
                Verdict::Alive => Check::Alive,
                Verdict::Refused | Verdict::Silent => Check::Unreachable,
                Verdict::Hindered(_) | Verdict::Unclear => Check::Unclear,
            });
        }
        findings
    }

    /// Returns true if a majority confirms that this node leads in the term in which the round began.
    async fn still_leads(&self) -> bool {
        let confirmed = self.replica.read_barrier(CONFIRMATION_DURATION_MAX).await;
        let status = self.replica.status();
        confirmed.is_ok() && status.leader == Some(status.node_id) && status.term == self.term
    }

    /// Decides how far the failures of the round that began at `now` are trusted, and reports if most checks failed.
    async fn trust(&mut self, tallies: &Tallies, now: Instant) {
        let (near, far) = match self.config.guard {
            None => (Trust::Full, Trust::Full),
            Some(patience) => {
                let mut trust = tallies.trust(false);
                if trust.0.min(trust.1) == Trust::None && self.others_answer().await {
                    trust = tallies.trust(true);
                }
                self.report(tallies.alarm(trust, patience));
                trust
            }
        };
        self.memory.near.follow(near, now);
        self.memory.far.follow(far, now);
    }

    /// Returns true if another node on another machine answers.
    async fn others_answer(&self) -> bool {
        let status = self.replica.cluster_status(CONFIRMATION_DURATION_MAX).await;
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

    /// Reports the reason for which the guard keeps entries, or that it keeps none.
    fn report(&mut self, alarm: Option<String>) {
        if alarm == self.alarm {
            return;
        }
        match &alarm {
            Some(text) if self.alarm.is_none() => {
                let is_due = |warned: Instant| warned.elapsed() >= WARN_INTERVAL;
                if self.warned.is_none_or(is_due) {
                    tracing::warn!("{text}");
                    self.warned = Some(Instant::now());
                }
            }
            Some(_) => {}
            None => tracing::info!("the guard of autoclean keeps no entries any more"),
        }
        self.service.metrics().set_guarded(alarm.is_some());
        self.replica
            .set_alarms("autoclean", alarm.iter().cloned().collect());
        self.alarm = alarm;
    }

    /// Removes the entries whose address fails once more.
    async fn remove(&self, mut gone: Vec<(Registered, Address)>) {
        if gone.is_empty() {
            return;
        }
        let addresses: HashSet<Address> = gone.iter().map(|(_, address)| address.clone()).collect();
        let addresses = addresses.into_iter().collect();
        let findings = self.check_all(addresses, Duration::ZERO).await;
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
