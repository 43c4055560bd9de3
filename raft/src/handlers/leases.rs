//! The leader's side of leases: renewals, and expiry.
//!
//! A renewal is a linearizable read that moves a [deadline](crate::store::deadlines): the leader confirms that it still
//! leads and applies all committed entries first. An expiry is a command that names the leadership which decided it. The
//! state machine ignores it in an entry of any other leader, to which the writer may have passed it on. If a later leader
//! finds it in its log, it applies it before it acknowledges a renewal.
//!
//! Time counts against a lease only while it could have been renewed. The leader tries that at each tick, and gives back
//! a long gap between two successes: it was paused, had no majority, or could not apply entries.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hearth_storage::{Command, LeaseCommand, LeaseId, Registry};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::disk_space::Disk;
use crate::handlers::leader::{Acknowledgement, Lead};
use crate::leader::fence::Fence;
use crate::store::sole_voter::FastPath;
use crate::store::state_machine::Counters;
use crate::types::{LeaderId, LogEntry, Payload, Proposal, Standing};
use crate::write::Writer;

/// Interval at which the leader confirms its leadership and looks for leases whose time is over, while there are any.
const TICK: Duration = Duration::from_millis(200);

/// The longest gap between two confirmations that is no outage, unless the election timeout is longer.
const GAP_MAX: Duration = Duration::from_secs(1);

/// Limit on the wait for one confirmation, and for one expiry.
const ATTEMPT_DURATION_MAX: Duration = Duration::from_secs(5);

/// Maximum number of leases in one command that expires them.
const EXPIRY_COUNT_MAX: usize = 256;

/// Maximum number of names that one such command removes, unless a single lease has more. Renewals and reads wait while
/// it is applied.
const EXPIRY_NAME_COUNT_MAX: u64 = 512;

const NOT_LEADING: &str = "the leader has changed";

/// Renews and expires leases while this node leads. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LeaseKeeper {
    pub(crate) lead: Lead,
    pub(crate) fence: Fence,
    pub(crate) fast_path: Arc<FastPath>,
    pub(crate) counters: Arc<Counters>,
}

/// A leadership of this node, and a moment at which it still stood.
type Confirmed = (LeaderId, Instant);

impl LeaseKeeper {
    /// Returns the standing of each lease, after it has renewed those that come with true.
    ///
    /// # Errors
    /// The reason why this node cannot confirm that it leads, or renews nothing.
    pub(crate) async fn answer(
        &self,
        asks: &[(LeaseId, bool)],
        acknowledgement: Option<Acknowledgement>,
    ) -> Result<Vec<Standing>, String> {
        let leader = self.confirm(acknowledgement).await?;
        if asks.iter().any(|&(_, renews)| renews) {
            self.fence.check()?;
        }
        let mut deadlines = self.counters.deadlines.lock();
        let now = Instant::now();
        if !deadlines.lead(leader, now) {
            return Err(NOT_LEADING.to_owned());
        }
        let asks = asks.iter();
        Ok(asks
            .map(|&(id, renews)| deadlines.ask(id, renews, now))
            .collect())
    }

    /// Returns the leadership of this node, once it is known that no later one began before this call, and all entries
    /// that were committed by then are applied.
    async fn confirm(&self, acknowledgement: Option<Acknowledgement>) -> Result<LeaderId, String> {
        if !self.fast_path.is_open() {
            let barrier = async {
                let index = self.lead.confirmed_index(acknowledgement).await?;
                self.counters.applied.reaches(index).await;
                Ok::<_, String>(())
            };
            let confirmed = timeout(ATTEMPT_DURATION_MAX, barrier).await;
            confirmed.map_err(|_| "no majority has confirmed the leader in time")??;
        }
        // If the index was that of another leader, the entry that was applied last is not of this node.
        let leader = self.fast_path.leadership();
        leader.ok_or_else(|| NOT_LEADING.to_owned())
    }

    /// Expires leases until the future is dropped. `election_timeout` is the minimum.
    pub(crate) async fn run(
        self,
        writer: Writer,
        registry: Registry,
        disk: Arc<Disk>,
        election_timeout: Duration,
    ) {
        let (ticks, confirmed) = watch::channel(None);
        // A slow expiry is no outage, so it must not hold up the ticks.
        tokio::join!(
            self.tick(GAP_MAX.max(election_timeout), ticks),
            self.expire(&writer, &registry, &disk, confirmed)
        );
    }

    async fn tick(&self, gap_max: Duration, ticks: watch::Sender<Option<Confirmed>>) {
        let mut last = Instant::now();
        loop {
            while self.counters.deadlines.lock().len() == 0 {
                self.counters.leases_changed.notified().await;
                last = Instant::now();
            }
            let began = Instant::now();
            if self.fast_path.leadership().is_some()
                && let Ok(leader) = self.confirm(None).await
            {
                let mut deadlines = self.counters.deadlines.lock();
                let now = Instant::now();
                let gap = now - std::mem::replace(&mut last, now);
                if gap > gap_max {
                    // One tick counts, so that leases expire even on a node that is always this slow.
                    deadlines.extend(gap - TICK, now);
                }
                if deadlines.lead(leader, now) && deadlines.has_due(began) {
                    ticks.send_replace(Some((leader, began)));
                }
            }
            sleep(TICK).await;
        }
    }

    async fn expire(
        &self,
        writer: &Writer,
        registry: &Registry,
        disk: &Disk,
        mut ticks: watch::Receiver<Option<Confirmed>>,
    ) {
        while ticks.changed().await.is_ok() {
            let Some((leader, upto)) = *ticks.borrow_and_update() else {
                continue;
            };
            while self.fast_path.leadership() == Some(leader)
                && !self.counters.is_expiry_stopped.load(Ordering::Acquire)
                && disk.has_room_for_expiry()
            {
                let mut ids = {
                    let mut deadlines = self.counters.deadlines.lock();
                    match deadlines.lead(leader, Instant::now()) {
                        true => deadlines.expire(upto, EXPIRY_COUNT_MAX),
                        false => Vec::new(),
                    }
                };
                if ids.is_empty() {
                    break;
                }
                ids.truncate(count_within_name_limit(&ids, registry));
                let decided_by = (leader.term, leader.node_id);
                let command = Command::Lease(LeaseCommand::Expire { ids, decided_by });
                let deadline = Instant::now() + ATTEMPT_DURATION_MAX;
                if let Err(error) = writer.write(command, deadline).await {
                    tracing::debug!(%error, "leases have not expired yet");
                    break;
                }
            }
        }
    }
}

/// Returns how many of the first leases have at most [`EXPIRY_NAME_COUNT_MAX`] names together, at least 1.
fn count_within_name_limit(ids: &[LeaseId], registry: &Registry) -> usize {
    let mut total = 0;
    let fits = |id: &&LeaseId| {
        // A store that fails stops this node anyway.
        let head = registry.lease_head(**id).ok().flatten();
        total += head.map_or(0, |(_, name_count)| name_count);
        total <= EXPIRY_NAME_COUNT_MAX
    };
    ids.iter().take_while(fits).count().max(1)
}

/// Returns true if a log entry does nothing but expire leases.
pub(crate) fn is_expiry(entry: &LogEntry) -> bool {
    let Payload::Normal(Proposal::Commands(list)) = &entry.payload else {
        return false;
    };
    let mut commands = list.iter().map(|numbered| &numbered.command);
    commands.all(|command| matches!(command, Command::Lease(LeaseCommand::Expire { .. })))
}
