//! The addresses of the hosts in registered URIs.
//!
//! A lookup occupies a thread until the system's resolver gives up, which can take much longer than a check. So a host has
//! one lookup at a time, and hosts queue by how their last one went: slow and unknown names never delay those that
//! resolve. While a lookup lasts, the addresses of the last one are used.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::report::Verdict;

/// Maximum number of lookups at the same time, for each kind of [`History`].
const LOOKUP_COUNT_MAX: usize = 8;

/// Maximum number of hosts that are remembered, or wait for their lookup.
const HOST_COUNT_MAX: usize = 100_000;

/// Time for which the result of a lookup is used before the next one begins. A lookup that takes longer is slow.
const LIFETIME: Duration = Duration::from_secs(3);

/// Time for which the addresses of a host stand in for a lookup that lasts.
const STAND_IN_DURATION: Duration = Duration::from_secs(60);

/// Time after its last lookup at which a host is forgotten.
const MEMORY_DURATION: Duration = Duration::from_secs(600);

const SLOW_LOOKUP: &str = "host names are not resolved in time";
const NO_LOOKUP: &str = "host names cannot be resolved";

/// The addresses of a host, with port 0, or the verdict on all objects there.
pub(super) type Places = Result<Vec<SocketAddr>, Verdict>;

/// The course of a host's last lookup.
#[derive(Debug, Clone, Copy)]
enum History {
    None,
    Quick,
    Slow,
}

#[derive(Debug, Default)]
struct Host {
    is_resolving: bool,
    last: Option<Lookup>,
}

#[derive(Debug)]
struct Lookup {
    ended: Instant,
    history: History,
    places: Places,
}

/// Resolves host names within the bounds of this module.
#[derive(Debug)]
pub(super) struct Hosts {
    known: Mutex<HashMap<String, watch::Sender<Host>>>,
    /// The slots of lookups, by [`History`].
    slots: [Arc<Semaphore>; 3],
    /// May block.
    resolve: fn(&str) -> Places,
}

impl Hosts {
    pub(super) fn new() -> Self {
        Self::resolved_by(resolve)
    }

    fn resolved_by(resolve: fn(&str) -> Places) -> Self {
        Self {
            known: Mutex::default(),
            slots: [(); 3].map(|()| Arc::new(Semaphore::new(LOOKUP_COUNT_MAX))),
            resolve,
        }
    }

    /// Forgets the hosts that are no longer asked for.
    pub(super) fn tidy(&self, now: Instant) {
        self.known.lock().retain(|_, host| {
            let host = host.borrow();
            let is_recent = |last: &Lookup| now < last.ended + MEMORY_DURATION;
            host.is_resolving || host.last.as_ref().is_some_and(is_recent)
        });
    }

    /// Returns the first IPv4 and the first IPv6 address of the host `name`, in this order.
    pub(super) async fn places(&self, name: &str, patience: Duration) -> Places {
        if let Ok(address) = name.parse::<IpAddr>() {
            return Ok(vec![(address, 0).into()]);
        }
        let too_slow = || Verdict::Hindered(SLOW_LOOKUP);
        let mut host = self.refresh(name).ok_or_else(too_slow)?;
        let stand_in = host.borrow().last.as_ref().and_then(|last| {
            let is_recent = last.ended.elapsed() < STAND_IN_DURATION;
            last.places.clone().ok().filter(|_| is_recent)
        });
        // Most of the time is left for the connection.
        let patience = if stand_in.is_some() {
            patience / 4
        } else {
            patience
        };
        match timeout(patience, host.wait_for(|host| !host.is_resolving)).await {
            Ok(Ok(host)) => host.last.as_ref().ok_or_else(too_slow)?.places.clone(),
            _ => stand_in.ok_or_else(too_slow),
        }
    }

    /// Begins a lookup of `name`, unless one is under way or recent. `None` if there are too many hosts.
    fn refresh(&self, name: &str) -> Option<watch::Receiver<Host>> {
        let mut known = self.known.lock();
        if known.len() >= HOST_COUNT_MAX && !known.contains_key(name) {
            return None;
        }
        let host = known.entry(name.to_owned()).or_default();
        let history = match &*host.borrow() {
            Host {
                is_resolving: true, ..
            } => None,
            Host { last: None, .. } => Some(History::None),
            Host {
                last: Some(last), ..
            } => (last.ended.elapsed() >= LIFETIME).then_some(last.history),
        };
        if let Some(history) = history {
            host.send_modify(|host| host.is_resolving = true);
            let slots = Arc::clone(&self.slots[history as usize]);
            tokio::spawn(look_up(name.to_owned(), host.clone(), slots, self.resolve));
        }
        Some(host.subscribe())
    }
}

async fn look_up(
    name: String,
    host: watch::Sender<Host>,
    slots: Arc<Semaphore>,
    resolve: fn(&str) -> Places,
) {
    let _slot = slots.acquire().await;
    let began = Instant::now();
    let places = tokio::task::spawn_blocking(move || resolve(&name)).await;
    host.send_replace(Host {
        is_resolving: false,
        last: Some(Lookup {
            ended: Instant::now(),
            history: if began.elapsed() < LIFETIME {
                History::Quick
            } else {
                History::Slow
            },
            places: places.unwrap_or(Err(Verdict::Hindered(NO_LOOKUP))),
        }),
    });
}

/// Asks the system's resolver for the first IPv4 and the first IPv6 address of `name`, where Pyro's clients look.
fn resolve(name: &str) -> Places {
    let hints = AddrInfoHints {
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let found = dns_lookup::getaddrinfo(Some(name), None, Some(hints));
    let found = found.map_err(|error| match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => Verdict::Silent,
        _ => Verdict::Hindered(NO_LOOKUP),
    })?;
    let mut places: Vec<SocketAddr> = found.flatten().map(|info| info.sockaddr).collect();
    places.sort_by_key(SocketAddr::is_ipv6);
    places.dedup_by_key(|place| place.is_ipv6());
    Ok(places)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);
    const MOMENT: Duration = Duration::from_millis(20);

    fn age(hosts: &Hosts, name: &str, by: Duration) {
        hosts.known.lock()[name].send_modify(|host| host.last.as_mut().unwrap().ended -= by);
    }

    #[tokio::test]
    async fn slow_names_delay_no_other_and_have_one_lookup_each() {
        /// Names that begin with `slow` resolve when this is free.
        static SERVER: parking_lot::RwLock<()> = parking_lot::RwLock::new(());
        static SLOW_COUNT: AtomicUsize = AtomicUsize::new(0);
        let hosts = Hosts::resolved_by(|name| {
            if name.starts_with("slow") {
                drop(SERVER.read());
                SLOW_COUNT.fetch_add(1, Ordering::Relaxed);
            }
            Ok(vec![([127, 0, 0, 1], 0).into()])
        });
        let found = hosts.places("quick", PATIENCE).await;
        assert_eq!(hosts.places("slow.known", PATIENCE).await, found);

        let (resume, paused) = std::sync::mpsc::channel::<()>();
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let _outage = SERVER.write();
            tell.send(()).unwrap();
            paused.recv()
        });
        told.recv().unwrap();
        let names: Vec<_> = (0..40).map(|number| format!("slow.{number}")).collect();
        for _ in 0..3 {
            let all = join_all(names.iter().map(|name| hosts.places(name, MOMENT))).await;
            assert_eq!(all, vec![Err(Verdict::Hindered(SLOW_LOOKUP)); 40]);
        }
        // No old address stands in for this one.
        age(&hosts, "quick", STAND_IN_DURATION);
        assert_eq!(hosts.places("quick", PATIENCE).await, found);
        age(&hosts, "slow.known", LIFETIME);
        assert_eq!(hosts.places("slow.known", MOMENT).await, found);
        age(&hosts, "slow.known", STAND_IN_DURATION);
        assert!(hosts.places("slow.known", MOMENT).await.is_err());

        let waiting = names.iter().map(String::as_str).chain(["slow.known"]);
        let waiting: Vec<_> = waiting.map(|name| hosts.refresh(name).unwrap()).collect();
        drop(resume);
        for mut host in waiting {
            host.wait_for(|host| !host.is_resolving).await.unwrap();
        }
        assert_eq!(SLOW_COUNT.load(Ordering::Relaxed), 42);
    }
}
