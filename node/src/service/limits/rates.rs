//! Limits on how often the clients at one address connect and call, off by default.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use governor::{DefaultKeyedRateLimiter, Quota};
use parking_lot::Mutex;

use crate::service::{Host, Peer};

/// Number of requests, and of offenders, after which the addresses that have not been seen lately are forgotten.
const HOST_COUNT_MAX: usize = 10_000;

/// Interval at which the log names an address that exceeds its limit again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A limit on one kind of request, for each address. Clients on a unix socket have none.
#[derive(Debug)]
pub(crate) struct Rate {
    count_max: NonZeroU32,
    what: &'static str,
    option: &'static str,
    limiter: DefaultKeyedRateLimiter<Host>,
    request_count: AtomicUsize,
    /// The time of the last log line about each address that exceeds the limit.
    told: Mutex<HashMap<Host, Instant>>,
}

impl Rate {
    /// Creates a limit of `count_max` per second on `what`, which `option` sets. A second's worth may come at once.
    pub(crate) fn new(count_max: NonZeroU32, what: &'static str, option: &'static str) -> Self {
        Self {
            count_max,
            what,
            option,
            limiter: DefaultKeyedRateLimiter::keyed(Quota::per_second(count_max)),
            request_count: AtomicUsize::new(0),
            told: Mutex::default(),
        }
    }

    /// Counts `count` requests of `peer`, which may exceed the limit by themselves.
    ///
    /// # Errors
    /// The text for the client if its address exceeds the limit. The log gets one line per address and minute.
    pub(crate) fn admit(&self, peer: Peer, count: usize) -> Result<(), String> {
        let Some(host) = peer.host() else {
            return Ok(());
        };
        let request_count = self.request_count.fetch_add(1, Ordering::Relaxed);
        if request_count.is_multiple_of(HOST_COUNT_MAX) {
            self.limiter.retain_recent();
            self.limiter.shrink_to_fit();
        }
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let count =
            NonZeroU32::new(count).map_or(NonZeroU32::MIN, |count| count.min(self.count_max));
        // `count` is within the quota, so the outer result is always `Ok`.
        if !matches!(self.limiter.check_key_n(&host, count), Ok(Err(_))) {
            return Ok(());
        }
        let text = format!(
            "too many {} from {host}: the limit is {} per second ({})",
            self.what, self.count_max, self.option
        );
        self.tell(host, &text);
        Err(text)
    }

    fn tell(&self, host: Host, text: &str) {
        let now = Instant::now();
        let mut told = self.told.lock();
        if told.get(&host).is_some_and(|&at| now - at < LOG_INTERVAL) {
            return;
        }
        if told.len() >= HOST_COUNT_MAX {
            told.retain(|_, at| now - *at < LOG_INTERVAL);
            // More offenders in a minute than can be told apart.
            if told.len() >= HOST_COUNT_MAX {
                return;
            }
        }
        told.insert(host, now);
        drop(told);
        tracing::warn!(
            fix = "find the program there that does so, or raise the limit",
            "{text}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(address: &str) -> Peer {
        Peer::Tcp(address.parse().expect("an address"))
    }

    #[test]
    fn an_address_that_exceeds_its_limit_leaves_the_others_theirs() {
        let count = NonZeroU32::new(5).expect("not zero");
        let rate = Rate::new(count, "calls", "--limit-calls");
        let (loud, quiet) = (peer("10.0.0.1:1"), peer("10.0.0.2:1"));
        let refused = (0..20).filter(|_| rate.admit(loud, 1).is_err()).count();
        // Time passes meanwhile, and admits another call every 0.2 s.
        assert!((1..=15).contains(&refused), "{refused}");
        assert_eq!(rate.admit(quiet, 1), Ok(()));
        assert_eq!(rate.admit(Peer::Unix, 1000), Ok(()));
        let text = rate
            .admit(peer("10.0.0.1:2"), 5)
            .expect_err("another port is the same address");
        assert_eq!(
            text,
            "too many calls from 10.0.0.1: the limit is 5 per second (--limit-calls)"
        );
        assert_eq!(rate.told.lock().len(), 1);
    }

    #[test]
    fn addresses_are_forgotten_although_none_exceeds_its_limit() {
        let count = NonZeroU32::new(1_000_000).expect("not zero");
        let rate = Rate::new(count, "calls", "--limit-calls");
        for bits in 0..5 * HOST_COUNT_MAX as u32 {
            let address = (std::net::Ipv4Addr::from_bits(10 << 24 | bits), 1);
            assert_eq!(rate.admit(Peer::Tcp(address.into()), 1), Ok(()));
        }
        assert!(rate.limiter.len() < 2 * HOST_COUNT_MAX);
    }

    #[test]
    fn more_than_the_limit_at_once_counts_as_all_of_it() {
        let count = NonZeroU32::new(5).expect("not zero");
        let rate = Rate::new(count, "calls", "--limit-calls");
        assert_eq!(rate.admit(peer("10.0.0.1:1"), 100_000), Ok(()));
        assert!(rate.admit(peer("10.0.0.1:1"), 5).is_err());
    }
}
