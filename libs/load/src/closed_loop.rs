//! The calls of one client, one after the other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::gap::{Gap, nanoseconds};
use crate::{Fault, Tally};

/// The time span in which a load is measured. Its clones share what they learn of gaps.
#[derive(Debug, Clone)]
pub struct Times {
    /// The end of the warm-up. The calls that begin from then on are counted.
    pub start: Instant,
    /// No call begins after this.
    pub end: Instant,
    gap: Arc<Gap>,
}

impl Times {
    /// Begins the warm-up.
    pub fn from_now(warm_up: Duration, duration: Duration) -> Self {
        let start = Instant::now() + warm_up;
        Self {
            start,
            end: start + duration,
            gap: Arc::new(Gap::new(start)),
        }
    }

    /// Returns the longest time without a correct reply on any connection, once all have ended.
    pub fn longest_gap(&self) -> Duration {
        self.gap.end_at(self.end);
        self.gap.longest()
    }
}

/// One client of a load.
pub trait Caller {
    /// An error that ends the load.
    type Error;

    /// Does what precedes a call and is no part of its latency, such as keeping a pace or connecting again.
    fn prepare(&mut self, times: &Times, tally: &mut Tally) -> impl Future<Output = ()> + Send;

    /// Makes one call and checks its reply. Returns the fault after which the load goes on, if there is one.
    fn call(&mut self) -> impl Future<Output = Result<Option<Fault>, Self::Error>> + Send;
}

/// Lets `caller` call until the end of `times`, and returns its measurements.
///
/// # Errors
/// The first error of the caller, also during the warm-up.
pub async fn repeat<C: Caller>(mut caller: C, times: Times) -> Result<Tally, C::Error> {
    let mut tally = Tally::default();
    let own_gap = Gap::new(times.start);
    loop {
        caller.prepare(&times, &mut tally).await;
        let began = Instant::now();
        if began >= times.end {
            break;
        }
        let fault = caller.call().await?;
        let finished = Instant::now();
        if fault.is_none() {
            times.gap.end_at(finished);
            own_gap.end_at(finished);
        }
        if began >= times.start {
            tally
                .latency
                .saturating_record(nanoseconds(finished - began));
            match fault {
                None => tally.right_count += 1,
                Some(fault) => tally.count(fault),
            }
        }
    }
    own_gap.end_at(times.end);
    tally.longest_gap = own_gap.longest();
    Ok(tally)
}
