//! The health of names, as the replicated marks of their daemons and objects give it.
//!
//! A daemon has a mark from its first result on. An object has one only once it has been missing. A name whose daemon
//! has no mark is unknown. The leader writes the marks (`crate::health`); every node reads them here.

mod address;

use std::hash::Hasher;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hearth_storage::{Entries, Entry, HealthMark, HealthMarks};
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use siphasher::sip::SipHasher13;
use tokio::sync::watch;
use utoipa::ToSchema;

pub(crate) use self::address::{Address, object_target, split_target};
use super::Service;
use crate::config::HealthCheck;

/// The way to check a daemon.
#[derive(Debug, Clone, Copy, Serialize, serde::Deserialize)]
pub(crate) struct Plan {
    /// False if the check only connects.
    pub(crate) shakes_hands: bool,
    /// The longest time of each step: the lookup, the connection, the handshake, the questions about objects.
    pub(crate) patience: std::time::Duration,
    /// True if the cluster has members on several machines.
    pub(crate) is_spread: bool,
}

/// Time for which a node without checks of its own uses the marks, after the leader has last told of its checks.
const LEADER_SETTING_LIFETIME: Duration = Duration::from_secs(15);

/// The state of the object behind a name
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = HealthState)]
pub(crate) enum Health {
    Healthy,
    Unhealthy,
    #[default]
    Unknown,
}

impl Health {
    pub(crate) const ALL: [Self; 3] = [Self::Healthy, Self::Unhealthy, Self::Unknown];

    /// Returns the state that a mark, or its absence, stands for.
    pub(crate) const fn of(mark: Option<&HealthMark>) -> Self {
        match mark {
            Some(mark) if mark.is_healthy => Self::Healthy,
            Some(_) => Self::Unhealthy,
            None => Self::Unknown,
        }
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
            Self::Unknown => "unknown",
        }
    }
}

impl FromStr for Health {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let state = Self::ALL.into_iter().find(|state| state.as_str() == text);
        state.ok_or_else(|| {
            let text = crate::logging::excerpt(text);
            format!("invalid health '{text}': expected healthy, unhealthy or unknown")
        })
    }
}

/// The health of one name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct NameHealth {
    pub(crate) state: Health,
    /// The time of the last transition, by the clock of the node that led then. `None` while the state is unknown.
    pub(crate) since: Option<SystemTime>,
    /// The reason for which the name is unhealthy.
    pub(crate) reason: Option<String>,
}

/// The health checks of names
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct HealthSummary {
    #[schema(pattern = "^(off|tcp|pyro)$")]
    check: &'static str,
    pub(crate) unhealthy_daemons: usize,
    /// Differs after each transition
    changed: String,
}

/// What the service keeps about health.
#[derive(Debug, Default)]
pub(crate) struct Board {
    /// This node's `--health-check`.
    own: OnceLock<HealthCheck>,
    /// The leader's, and the time when it told this node.
    leaders: RwLock<Option<(HealthCheck, Instant)>>,
    /// The totals of the marks, and a receiver that has seen these very marks.
    totals: Mutex<Option<(Totals, watch::Receiver<Arc<HealthMarks>>)>>,
}

/// The numbers that take a pass over all marks.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    unhealthy_daemon_count: usize,
    /// True if a daemon or an object is unhealthy.
    has_unhealthy: bool,
    hash: u64,
}

impl Totals {
    fn of(marks: &HealthMarks) -> Self {
        let mut totals = Self::default();
        let mut hasher = SipHasher13::new();
        for (target, mark) in marks {
            hasher.write(target.as_bytes());
            // No text has the byte 0xff.
            hasher.write(&[0xff, u8::from(mark.is_healthy)]);
            hasher.write(&mark.since_ms.to_le_bytes());
            if !mark.is_healthy {
                totals.has_unhealthy = true;
                totals.unhealthy_daemon_count += usize::from(split_target(target).1.is_none());
            }
        }
        totals.hash = hasher.finish();
        totals
    }
}

/// The health of all names at one moment. Cheap to clone, and any thread may use it. Do not keep it for long: meanwhile,
/// each transition copies all marks.
#[derive(Debug, Clone)]
pub(crate) struct HealthView {
    /// `None` while checks are off.
    marks: Option<Arc<HealthMarks>>,
}

impl HealthView {
    /// Returns the health of a name with this URI.
    pub(crate) fn of(&self, uri: &str) -> NameHealth {
        let mark = self.mark_of(uri);
        NameHealth {
            state: Health::of(mark),
            since: mark
                .and_then(|mark| UNIX_EPOCH.checked_add(Duration::from_millis(mark.since_ms))),
            reason: mark
                .filter(|mark| !mark.is_healthy)
                .map(|mark| mark.reason.clone()),
        }
    }

    /// Returns the mark that decides about `uri`: the first to turn unhealthy, or else the last to turn healthy.
    fn mark_of(&self, uri: &str) -> Option<&HealthMark> {
        let marks = self.marks.as_ref()?;
        let (address, object) = Address::of(uri)?;
        let location = address.to_string();
        let daemon = marks.get(&location)?;
        let both = [daemon]
            .into_iter()
            .chain(marks.get(&object_target(&location, &object)));
        let unhealthy = both.clone().filter(|mark| !mark.is_healthy);
        let since = |mark: &&HealthMark| mark.since_ms;
        unhealthy
            .min_by_key(since)
            .or_else(|| both.max_by_key(since))
    }
}

impl Service {
    /// Records this node's `--health-check`.
    pub(crate) fn set_health_check(&self, check: Option<HealthCheck>) {
        if let Some(check) = check {
            let _ = self.health.own.set(check);
        }
    }

    /// Records that the leader runs these checks. Returns true if this node did not use their results until now.
    pub(crate) fn follow_health_check(&self, check: HealthCheck) -> bool {
        let was_off = self.health_check().is_none();
        *self.health.leaders.write() = Some((check, Instant::now()));
        was_off
    }

    /// Returns the checks whose results this node uses. Without any, the marks are left over, and mean nothing.
    fn health_check(&self) -> Option<HealthCheck> {
        self.health.own.get().copied().or_else(|| {
            let (check, told) = (*self.health.leaders.read())?;
            (told.elapsed() < LEADER_SETTING_LIFETIME).then_some(check)
        })
    }

    /// Returns the health of names as this node knows it now. Cheap.
    pub(crate) fn health_view(&self) -> HealthView {
        let marks = self
            .health_check()
            .map(|_| Arc::clone(&self.replica.health_marks().borrow()));
        HealthView { marks }
    }

    /// Returns the kind of the checks, and their results in short.
    pub(crate) fn health_summary(&self) -> HealthSummary {
        let totals = self.health_totals();
        HealthSummary {
            check: HealthCheck::word(self.health_check()),
            unhealthy_daemons: totals.unhealthy_daemon_count,
            changed: format!("{:016x}", totals.hash),
        }
    }

    fn health_totals(&self) -> Totals {
        if self.health_check().is_none() {
            return Totals::default();
        }
        let mut known = self.health.totals.lock();
        match &*known {
            Some((totals, marks)) if marks.has_changed().is_ok_and(|it| !it) => *totals,
            _ => {
                let mut marks = self.replica.health_marks();
                let seen = Arc::clone(&marks.borrow_and_update());
                known.insert((Totals::of(&seen), marks)).0
            }
        }
    }

    /// Returns the matches of a tag query without the unhealthy ones, unless all are unhealthy. `has_own` is true if the
    /// name server's own entry matches too.
    pub(super) fn without_unhealthy(&self, matches: Entries, has_own: bool) -> Entries {
        if !self.health_totals().has_unhealthy {
            return matches;
        }
        let view = self.health_view();
        let is_shown =
            |(_, entry): (_, Entry)| Health::of(view.mark_of(&entry.uri)) != Health::Unhealthy;
        let shown: Vec<bool> = matches.iter().map(is_shown).collect();
        if !shown.contains(&false) || !(has_own || shown.contains(&true)) {
            return matches;
        }
        let mut kept = Entries::default();
        for ((name, entry), _) in matches
            .into_iter()
            .zip(shown)
            .filter(|(_, is_shown)| *is_shown)
        {
            kept.push(&name, &entry);
        }
        kept
    }
}
