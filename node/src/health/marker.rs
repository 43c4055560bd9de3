//! Writes the marks that differ from the replicated ones, and logs the transitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hearth_raft::WriteError;
use hearth_storage::HealthMark;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::Context;
use super::alarms::Topic;
use crate::metrics::Transition;
use crate::service::health::{Health, split_target};

/// Time for which transitions are gathered into one log entry.
const GATHER_DURATION: Duration = Duration::from_millis(100);

/// Maximum number of marks in one log entry.
const MARK_COUNT_MAX: usize = 1000;

/// The longest time that a write waits for the cluster. After it, the results are too old to be recorded.
const WRITE_DURATION_MAX: Duration = Duration::from_secs(2);

/// Maximum number of log lines about unhealthy targets in [`LOG_PERIOD`], and of those about others.
const LINE_COUNT_MAX: usize = 100;
const LOG_PERIOD: Duration = Duration::from_secs(60);

/// The marks that one leader wants. A write that fails is not repeated: the next check wants the mark again.
pub(super) struct Marker<'a> {
    context: &'a Context,
    term: u64,
    wanted: Mutex<BTreeMap<String, Option<HealthMark>>>,
    /// The changes that were proposed, and not seen applied yet. A write that has timed out may still be applied.
    proposed: Mutex<BTreeMap<String, Change>>,
}

impl<'a> Marker<'a> {
    pub(super) fn new(context: &'a Context, term: u64) -> Self {
        Self {
            context,
            term,
            wanted: Mutex::default(),
            proposed: Mutex::default(),
        }
    }

    /// Gives `target` this state, unless it has it already, or health checks are off.
    pub(super) fn want(&self, target: String, state: Health, reason: &str) {
        if self.context.config.check.is_none() {
            return;
        }
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let mark = (state != Health::Unknown).then(|| HealthMark {
            is_healthy: state == Health::Healthy,
            since_ms: since.as_millis().try_into().unwrap_or(u64::MAX),
            reason: reason.to_owned(),
        });
        self.wanted.lock().insert(target, mark);
    }

    /// Writes the marks that are wanted. Without health checks, drops those of earlier ones.
    pub(super) async fn run(&self) -> ! {
        let mut marks = self.context.replica().health_marks();
        while self.context.config.check.is_none() {
            if marks.wait_for(|it| !it.is_empty()).await.is_ok() {
                self.drop_all().await;
            }
            sleep(GATHER_DURATION).await;
        }
        let (mut log, mut failed) = (TransitionLog::new(), None);
        loop {
            sleep(GATHER_DURATION).await;
            log.end_period_if_due();
            self.report_applied(&mut log);
            match self.write(&mut log).await {
                Ok(false) => {}
                Ok(true) => failed = None,
                Err(reason @ (WriteError::NotProposed(_) | WriteError::DiskFull(_))) => {
                    let text = format!("the results of health checks cannot be recorded: {reason}");
                    failed = Some((Instant::now(), text));
                }
                // The status of the cluster tells of a missing majority.
                Err(reason) => {
                    tracing::debug!(%reason, "cannot record the results of health checks")
                }
            }
            // By then each daemon was checked again, and nothing is left to write.
            let lifetime = 2 * (self.context.config.interval + self.context.config.patience());
            failed.take_if(|(time, _)| time.elapsed() > lifetime);
            let alarm = failed.as_ref().map(|(_, text)| text.clone());
            self.context.alarms.set(Topic::Writes, alarm);
        }
    }

    /// Drops all marks, or as many as can be dropped now.
    pub(super) async fn drop_all(&self) {
        *self.wanted.lock() = self
            .context
            .marks()
            .keys()
            .map(|it| (it.clone(), None))
            .collect();
        let mut log = TransitionLog::new();
        while self.write(&mut log).await == Ok(true) {}
    }

    /// Writes the next marks that differ. Returns false if there are none, or if another node leads.
    async fn write(&self, log: &mut TransitionLog) -> Result<bool, WriteError> {
        let changes = self.take_changes();
        if changes.is_empty() {
            return Ok(false);
        }
        // A leader that was cut off or paused must not hand its old results to its successor.
        let confirmed = self
            .context
            .replica()
            .read_barrier(WRITE_DURATION_MAX)
            .await;
        if confirmed.is_err() || self.context.led_term() != Some(self.term) {
            return Ok(false);
        }
        let marks = changes
            .iter()
            .map(|it| (it.target.clone(), it.mark.clone()))
            .collect();
        let deadline = Instant::now() + WRITE_DURATION_MAX;
        let written = self.context.service.mark_health(marks, deadline).await;
        if matches!(written, Ok(()) | Err(WriteError::Unknown(_))) {
            let changes = changes.into_iter().map(|it| (it.target.clone(), it));
            self.proposed.lock().extend(changes);
        }
        self.report_applied(log);
        if written.is_ok() {
            // All earlier writes of this node are decided by now.
            self.proposed.lock().clear();
        }
        written.map(|()| true)
    }

    /// Logs and counts the proposed changes that have been applied.
    fn report_applied(&self, log: &mut TransitionLog) {
        let (marks, metrics) = (self.context.marks(), self.context.service.metrics());
        self.proposed.lock().retain(|target, change| {
            let state = Health::of(change.mark.as_ref());
            if Health::of(marks.get(target)) != state {
                return true;
            }
            log.add(change);
            metrics.transitions.add(match state {
                Health::Healthy => Transition::Healthy,
                Health::Unhealthy => Transition::Unhealthy,
                Health::Unknown => Transition::Unknown,
            });
            false
        });
    }

    fn take_changes(&self) -> Vec<Change> {
        let (marks, mut wanted) = (self.context.marks(), self.wanted.lock());
        let changes = std::iter::from_fn(|| wanted.pop_first()).filter_map(|(target, mark)| {
            let from = Health::of(marks.get(&target));
            (from != Health::of(mark.as_ref())).then_some(Change { target, from, mark })
        });
        changes.take(MARK_COUNT_MAX).collect()
    }
}

/// One transition.
struct Change {
    target: String,
    from: Health,
    mark: Option<HealthMark>,
}

/// Logs a bounded number of transitions, and counts the others.
struct TransitionLog {
    period_began: Instant,
    /// Transitions of this period to unhealthy and back.
    warning_count: usize,
    /// The others: those of targets that come and go.
    other_count: usize,
}

impl TransitionLog {
    fn new() -> Self {
        Self {
            period_began: Instant::now(),
            warning_count: 0,
            other_count: 0,
        }
    }

    fn add(&mut self, change: &Change) {
        let (daemon, object) = split_target(&change.target);
        let what = if object.is_some() {
            "an object"
        } else {
            "a daemon"
        };
        let to = Health::of(change.mark.as_ref());
        if to == Health::Unhealthy || (change.from, to) == (Health::Unhealthy, Health::Healthy) {
            self.warning_count += 1;
            let reason = change.mark.as_ref().filter(|mark| !mark.is_healthy);
            let reason = reason.map(|mark| mark.reason.as_str());
            if self.warning_count <= LINE_COUNT_MAX {
                tracing::warn!(daemon, object, reason, "{what} is {} now", to.as_str());
            }
        } else {
            self.other_count += 1;
            if self.other_count <= LINE_COUNT_MAX {
                tracing::info!(daemon, object, "{what} is {} now", to.as_str());
            }
        }
    }

    fn end_period_if_due(&mut self) {
        if self.period_began.elapsed() < LOG_PERIOD {
            return;
        }
        if let Some(count @ 1..) = self.warning_count.checked_sub(LINE_COUNT_MAX) {
            tracing::warn!(
                count,
                "more daemons and objects have turned unhealthy or recovered"
            );
        }
        if let Some(count @ 1..) = self.other_count.checked_sub(LINE_COUNT_MAX) {
            tracing::info!(count, "more daemons and objects have come or gone");
        }
        *self = Self::new();
    }
}
