//! Finds the daemons and objects that the names point to.
//!
//! Registrations come from the history at once. Removals need a scan of the registry, which also counts the names for
//! the metrics. A scan runs only after names or marks have changed, and scans take at most a fiftieth of the time.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant, UNIX_EPOCH};

use hearth_storage::EventId;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Context;
use super::alarms::Topic;
use crate::autoclean::{Autoclean, covers};
use crate::logging::excerpt;
use crate::metrics::Census;
use crate::service::health::{Address, Health};
use crate::service::{Registered, ServiceError};

/// Maximum number of daemons that are checked. The names of further ones are unknown.
const DAEMON_COUNT_MAX: usize = 50_000;

/// Maximum number of objects that checks ask for, and the maximum length of an id in bytes. Other objects have the
/// health of their daemons.
const OBJECT_COUNT_MAX: usize = 500_000;
const OBJECT_LEN_MAX: usize = 256;

/// Maximum number of unhealthy names that have a series in the metrics.
const SERIES_COUNT_MAX: usize = 100;

/// Maximum number of entries or events, and approximately of their bytes, that are read at once.
const READ_BOUNDS: (usize, usize) = (5000, 4 << 20);

/// Time between two looks at the history.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The pause after a scan as a multiple of its duration, and its bounds.
const SCAN_PAUSE_FACTOR: u32 = 50;
const SCAN_PAUSE_MIN: Duration = Duration::from_millis(500);
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The longest time that the majority may take to confirm the leader.
const CONFIRMATION_DURATION_MAX: Duration = Duration::from_secs(5);

/// Daemons with their objects.
pub(super) type Daemons = HashMap<Address, BTreeSet<String>>;

/// News about the targets.
#[derive(Debug)]
pub(super) enum Update {
    /// These are all.
    All(Daemons),
    /// Names were registered for these.
    Registered(Daemons),
}

/// All targets, as far as the limits allow.
#[derive(Debug, Default)]
struct Targets {
    daemons: Daemons,
    object_count: usize,
    /// True if a limit has left one out.
    is_cut: bool,
}

impl Targets {
    /// Adds a daemon, and its object if checks ask for objects. Returns false if there is no room.
    fn add(&mut self, address: &Address, object: Option<&str>) -> bool {
        let has_room = self.daemons.len() < DAEMON_COUNT_MAX;
        let objects = match self.daemons.get_mut(address) {
            Some(objects) => objects,
            None if has_room => self.daemons.entry(address.clone()).or_default(),
            None => {
                self.is_cut = true;
                return false;
            }
        };
        if let Some(object) = object.filter(|it| !objects.contains(*it)) {
            if self.object_count == OBJECT_COUNT_MAX {
                self.is_cut = true;
                return false;
            }
            objects.insert(object.to_owned());
            self.object_count += 1;
        }
        true
    }
}

/// Sends all targets, and then the news about them.
pub(super) async fn follow(
    context: &Context,
    autoclean: Option<&Autoclean<'_>>,
    updates: mpsc::Sender<Update>,
) -> ! {
    loop {
        if let Err(reason) = scan_and_follow(context, autoclean, &updates).await {
            tracing::warn!(%reason, "health checks cannot read the names");
            sleep(CONFIRMATION_DURATION_MAX).await;
        }
    }
}

/// Scans the registry, and follows the history until the next scan is due.
async fn scan_and_follow(
    context: &Context,
    autoclean: Option<&Autoclean<'_>>,
    updates: &mpsc::Sender<Update>,
) -> Result<(), ServiceError> {
    let replica = context.replica();
    // A new leader may not have applied all names yet, and would drop their marks.
    if replica
        .read_barrier(CONFIRMATION_DURATION_MAX)
        .await
        .is_err()
    {
        sleep(POLL_INTERVAL).await;
        return Ok(());
    }
    let (began, marks, scanned) = (
        Instant::now(),
        replica.health_marks(),
        replica.latest_event()?,
    );
    let (mut targets, name_counts) = scan(context).await?;
    if let Some(autoclean) = autoclean {
        autoclean.replace(name_counts);
    }
    let pause = (began.elapsed() * SCAN_PAUSE_FACTOR).clamp(SCAN_PAUSE_MIN, SCAN_PAUSE_MAX);
    let alarm = targets.is_cut.then(|| {
        format!(
            "health checks and autoclean cover only {DAEMON_COUNT_MAX} daemons and {OBJECT_COUNT_MAX} objects, and the names point to \
             more: remove those that are no longer used"
        )
    });
    context.alarms.set(Topic::Limit, alarm);
    let _ = updates.send(Update::All(targets.daemons.clone())).await;
    let mut seen = scanned;
    loop {
        sleep(POLL_INTERVAL.min(context.interval())).await;
        let latest = replica.latest_event()?;
        if seen < latest {
            let registered =
                read_history(context, autoclean, &mut seen, latest, &mut targets).await?;
            let _ = updates.send(Update::Registered(registered)).await;
        }
        let has_changed = scanned != latest || marks.has_changed().unwrap_or(true);
        if has_changed && began.elapsed() >= pause {
            return Ok(());
        }
    }
}

/// Returns the targets of the next registrations after `seen`, and adds them to `targets`.
async fn read_history(
    context: &Context,
    autoclean: Option<&Autoclean<'_>>,
    seen: &mut EventId,
    latest: EventId,
    targets: &mut Targets,
) -> Result<Daemons, ServiceError> {
    // The next scan finds what the history has lost.
    let read = context.service.registered_after(*seen, READ_BOUNDS).await?;
    let (entries, upto) = read.unwrap_or((Vec::new(), latest));
    *seen = if upto == *seen { latest } else { upto };
    let mut registered = Daemons::new();
    for entry in entries
        .iter()
        .filter(|it| context.config.check.is_some() || covers(it))
    {
        let Some((address, object)) = Address::of(&entry.uri) else {
            continue;
        };
        let object = asked_for(context, object);
        if targets.add(&address, object.as_deref()) {
            if let Some(autoclean) = autoclean.filter(|_| covers(entry)) {
                autoclean.add(address.clone());
            }
            registered.entry(address).or_default().extend(object);
        }
    }
    Ok(registered)
}

/// Returns the targets of all names, and for each daemon the number of names that autoclean covers. Counts the names for
/// the metrics.
async fn scan(context: &Context) -> Result<(Targets, HashMap<Address, usize>), ServiceError> {
    let (has_health, mut name_counts) = (context.config.check.is_some(), HashMap::new());
    let (mut targets, mut census) = (Targets::default(), Census::default());
    census.counts = Health::ALL.map(|state| (state.as_str(), 0)).into();
    let mut next = Some(String::new());
    while let Some(from) = next {
        let view = context.service.health_view();
        let examine = move |it: Registered| {
            let is_covered = covers(&it);
            (has_health || is_covered)
                .then(|| (Address::of(&it.uri), view.of(&it.uri), it.name, is_covered))
        };
        let (part, behind) = context.service.sweep(from, READ_BOUNDS, examine).await?;
        for (target, health, name, is_covered) in part {
            if let Some((address, object)) = target {
                targets.add(&address, asked_for(context, object).as_deref());
                if is_covered
                    && context.autoclean.is_some()
                    && targets.daemons.contains_key(&address)
                {
                    *name_counts.entry(address).or_default() += 1;
                }
            }
            *census.counts.entry(health.state.as_str()).or_default() += 1;
            if health.state == Health::Unhealthy && census.unhealthy.len() < SERIES_COUNT_MAX {
                let since = health
                    .since
                    .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
                census.unhealthy.insert(
                    excerpt(&name).into_owned(),
                    since.unwrap_or_default().as_secs(),
                );
            }
        }
        next = behind;
    }
    if has_health {
        *context.service.metrics().census.lock() = census;
    }
    Ok((targets, name_counts))
}

/// Returns `object` if checks ask for it.
fn asked_for(context: &Context, object: String) -> Option<String> {
    (context.shakes_hands() && object.len() <= OBJECT_LEN_MAX).then_some(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_beyond_the_limits_are_left_out_and_reported() {
        let (mut targets, address) = (Targets::default(), |n| Address::Tcp(format!("h{n}"), 1));
        for number in 0..DAEMON_COUNT_MAX {
            assert!(targets.add(&address(number), None));
        }
        targets.object_count = OBJECT_COUNT_MAX - 1;
        assert!(targets.add(&address(0), Some("last")) && targets.add(&address(0), Some("last")));
        assert!(!targets.is_cut);
        assert!(!targets.add(&address(0), Some("further")));
        assert!(!targets.add(&address(DAEMON_COUNT_MAX), None));
        assert!(targets.is_cut);
    }
}
