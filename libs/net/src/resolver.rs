//! Resolves host names, however slow the system's resolver is.
//!
//! A lookup cannot be cancelled, so a name has at most one at a time, which all callers share. It runs on a thread of
//! its own, because a runtime waits for its blocking threads when it ends. Names queue by how their last lookup went, so
//! slow and new names never delay those that resolve. While a lookup is slow, the last addresses are used.

use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// The time after which a lookup is slow.
const SLOW: Duration = Duration::from_secs(1);

/// The time after which the last addresses of a name stand in for its lookup.
const STAND_IN_DELAY: Duration = Duration::from_millis(200);

/// Interval at which a slow name is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of names that are remembered, or wait for their lookup.
const NAME_COUNT_MAX: usize = 100_000;

/// The time after its last lookup at which a name makes room for others.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The flag of `getaddrinfo` that asks for the fully qualified name.
const AI_CANONNAME: i32 = 2;

/// The settings of a [`Resolver`].
#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// The time for which an answer is used without a new lookup.
    pub reuse: Duration,
    /// The same for an answer that was slow to come.
    pub reuse_slow: Duration,
    /// The age up to which addresses stand in for a slow lookup.
    pub stand_in_age_max: Duration,
    /// Maximum number of lookups at once, each for new, quick and slow names.
    pub thread_count_max: usize,
    /// True if slow names are logged.
    pub logs_slow_names: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            reuse: Duration::ZERO,
            reuse_slow: Duration::ZERO,
            stand_in_age_max: Duration::MAX,
            thread_count_max: 256,
            logs_slow_names: false,
        }
    }
}

/// Resolves host names. Two resolvers share nothing, so the names that clients register cannot delay those of peers.
#[derive(Debug, Clone)]
pub struct Resolver {
    policy: Policy,
    look_up: fn(&str) -> Found,
    state: Arc<Mutex<State>>,
}

type Found = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

#[derive(Debug, Default)]
struct State {
    names: HashMap<String, watch::Sender<Name>>,
    /// For new, quick and slow names.
    queues: [Queue; 3],
    tidied: Option<Instant>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<(String, watch::Sender<Name>)>,
    thread_count: usize,
}

#[derive(Debug, Default)]
struct Name {
    /// The time at which the lookup that is under way was asked for.
    asked: Option<Instant>,
    last: Option<Answer>,
    /// The last addresses, and their time.
    known: Option<(Instant, Vec<SocketAddr>)>,
    logged: Option<Instant>,
}

#[derive(Debug)]
struct Answer {
    at: Instant,
    was_slow: bool,
    found: Found,
}

impl Resolver {
    /// Creates a resolver that asks the system's.
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            look_up: |host| look_up(host, 0).map(|(found, _)| found),
            state: Arc::default(),
        }
    }

    /// Returns the addresses of `host`, at least one, in the order of the system. Has no timeout.
    ///
    /// # Errors
    /// `NotFound` if the name does not exist. Any other error says nothing about the name.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, port).into()]);
        }
        let found = self.answer(host, self.refresh(host)?).await;
        let mut found = found.map_err(|(kind, text)| io::Error::new(kind, text))?;
        found.iter_mut().for_each(|address| address.set_port(port));
        Ok(found)
    }

    async fn answer(&self, host: &str, name: watch::Sender<Name>) -> Found {
        let mut changes = name.subscribe();
        let (asked, known) = {
            let name = changes.borrow_and_update();
            (name.asked, name.known.clone())
        };
        if let Some(asked) = asked {
            let known = known.filter(|(at, _)| at.elapsed() < self.policy.stand_in_age_max);
            let delay = known.as_ref().map_or(SLOW, |_| STAND_IN_DELAY);
            if timeout(delay.saturating_sub(asked.elapsed()), changes.changed())
                .await
                .is_err()
            {
                if let Some((_, known)) = known {
                    return Ok(known);
                }
                self.log_slow(host, &name);
                // The sender is held here, so the channel stays open.
                let _ = changes.changed().await;
            }
        }
        let name = name.borrow();
        let last = name.last.as_ref().expect("a lookup ends with an answer");
        last.found.clone()
    }

    /// Begins a lookup of `host`, unless one is under way or recent.
    fn refresh(&self, host: &str) -> io::Result<watch::Sender<Name>> {
        let mut state = self.state.lock();
        let name = state.name(host)?;
        let kind = match &*name.borrow() {
            Name { asked: Some(_), .. } => None,
            Name { last: None, .. } => Some(0),
            Name {
                last: Some(last), ..
            } => match last.was_slow {
                false => (last.at.elapsed() >= self.policy.reuse).then_some(1),
                true => (last.at.elapsed() >= self.policy.reuse_slow).then_some(2),
            },
        };
        if let Some(kind) = kind {
            let queue = &mut state.queues[kind];
            if queue.thread_count < self.policy.thread_count_max.max(1) {
                let (resolver, thread) = (self.clone(), std::thread::Builder::new());
                thread
                    .name("hearth-resolve".to_owned())
                    .spawn(move || resolver.work(kind))?;
                queue.thread_count += 1;
            }
            // Callers wake only for answers.
            name.send_if_modified(|name| {
                name.asked = Some(Instant::now());
                false
            });
            queue.waiting.push_back((host.to_owned(), name.clone()));
        }
        Ok(name)
    }

    /// Looks up the names of a queue until it is empty. Blocks.
    fn work(&self, kind: usize) {
        let next = || {
            let queue = &mut self.state.lock().queues[kind];
            queue.thread_count -= usize::from(queue.waiting.is_empty());
            queue.waiting.pop_front()
        };
        while let Some((host, name)) = next() {
            let began = Instant::now();
            let found = (self.look_up)(&host);
            let (at, was_slow) = (Instant::now(), began.elapsed() >= SLOW);
            if was_slow {
                self.log_slow(&host, &name);
            }
            name.send_modify(|name| {
                match &found {
                    Ok(found) => name.known = Some((at, found.clone())),
                    Err((io::ErrorKind::NotFound, _)) if !was_slow => name.known = None,
                    // DNS servers that do not answer say nothing about the name.
                    Err(_) => {}
                }
                (name.asked, name.last) = (
                    None,
                    Some(Answer {
                        at,
                        was_slow,
                        found,
                    }),
                );
            });
        }
    }

    fn log_slow(&self, host: &str, name: &watch::Sender<Name>) {
        name.send_if_modified(|name| {
            if self.policy.logs_slow_names && name.logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                name.logged = Some(Instant::now());
                tracing::warn!(
                    host,
                    fix = "check the DNS servers in /etc/resolv.conf, or put the name into /etc/hosts",
                    "a host name is slow to resolve"
                );
            }
            false
        });
    }
}

impl State {
    fn name(&mut self, host: &str) -> io::Result<watch::Sender<Name>> {
        if self.names.len() >= NAME_COUNT_MAX && !self.names.contains_key(host) {
            if self.tidied.is_none_or(|at| at.elapsed() >= SLOW) {
                self.tidied = Some(Instant::now());
                self.names.retain(|_, name| {
                    let name = name.borrow();
                    name.asked.is_some()
                        || name
                            .last
                            .as_ref()
                            .is_some_and(|it| it.at.elapsed() < IDLE_MAX)
                });
            }
            if self.names.len() >= NAME_COUNT_MAX {
                return Err(io::Error::other(format!(
                    "{NAME_COUNT_MAX} other host names are in use"
                )));
            }
        }
        Ok(self.names.entry(host.to_owned()).or_default().clone())
    }
}

/// What the resolver knows about a host. Empty if it knows nothing, or did not answer in time.
#[derive(Debug, Clone, Default)]
pub struct Resolved {
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// Its fully qualified name.
    pub full_name: Option<String>,
}

/// Looks up all `hosts` at the same time, each on a thread. Blocks for at most `timeout`.
pub fn resolve_blocking(hosts: &[&str], timeout: Duration) -> Vec<Resolved> {
    let deadline = Instant::now() + timeout;
    let start = |host: &&str| {
        let ((sender, answer), host) = (mpsc::channel(), (*host).to_owned());
        // Without a thread, the channel closes without an answer.
        let _ = std::thread::Builder::new().spawn(move || {
            sender
                .send(look_up(&host, AI_CANONNAME).unwrap_or_default())
                .ok()
        });
        answer
    };
    let answers: Vec<_> = hosts.iter().map(start).collect();
    let wait = |answer: mpsc::Receiver<(Vec<SocketAddr>, _)>| {
        let left = deadline.saturating_duration_since(Instant::now());
        let (found, full_name) = answer.recv_timeout(left).unwrap_or_default();
        Resolved {
            addresses: found.iter().map(SocketAddr::ip).collect(),
            full_name,
        }
    };
    answers.into_iter().map(wait).collect()
}

/// Asks the system for the addresses of `host`, and its full name if `flags` say so. Blocks.
fn look_up(
    host: &str,
    flags: i32,
) -> Result<(Vec<SocketAddr>, Option<String>), (io::ErrorKind, String)> {
    let hints = AddrInfoHints {
        flags,
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let found = dns_lookup::getaddrinfo(Some(host), None, Some(hints)).map_err(|error| {
        let kind = match error.kind() {
            LookupErrorKind::NoName | LookupErrorKind::NoData => io::ErrorKind::NotFound,
            _ => io::ErrorKind::Other,
        };
        (kind, io::Error::from(error).to_string())
    })?;
    let mut seen = HashSet::new();
    let found: Vec<_> = found
        .flatten()
        .filter(|it| seen.insert(it.sockaddr))
        .collect();
    if found.is_empty() {
        return Err((
            io::ErrorKind::NotFound,
            "the host name has no address".to_owned(),
        ));
    }
    Ok((
        found.iter().map(|it| it.sockaddr).collect(),
        found.into_iter().find_map(|it| it.canonname),
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

    use futures::FutureExt;

    use super::*;

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last], 0).into()]
    }

    #[tokio::test]
    async fn slow_names_delay_no_other_and_have_one_lookup_each() {
        static HANGS: AtomicBool = AtomicBool::new(false);
        static SLOW_COUNT: AtomicU8 = AtomicU8::new(0);
        let mut resolver = Resolver::new(Policy {
            thread_count_max: 3,
            ..Policy::default()
        });
        resolver.look_up = |host| {
            while host.starts_with("slow") && HANGS.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(at(SLOW_COUNT.fetch_add(
                host.starts_with("slow").into(),
                Ordering::Relaxed,
            )))
        };
        assert_eq!(resolver.resolve("quick", 0).await.unwrap(), at(0));
        assert_eq!(resolver.resolve("slow", 0).await.unwrap(), at(0));

        HANGS.store(true, Ordering::Relaxed);
        for number in (0..40).chain(0..40) {
            assert!(
                resolver
                    .resolve(&format!("slow.{number}"), 0)
                    .now_or_never()
                    .is_none()
            );
        }
        assert_eq!(resolver.resolve("slow", 0).await.unwrap(), at(0));
        resolver.policy.stand_in_age_max = Duration::ZERO;
        assert_eq!(resolver.resolve("quick", 0).await.unwrap(), at(1));
        assert!(
            timeout(STAND_IN_DELAY, resolver.resolve("slow", 0))
                .await
                .is_err()
        );

        HANGS.store(false, Ordering::Relaxed);
        let names: Vec<_> = resolver.state.lock().names.values().cloned().collect();
        for name in names {
            name.subscribe()
                .wait_for(|it| it.asked.is_none())
                .await
                .unwrap();
        }
        assert_eq!(SLOW_COUNT.load(Ordering::Relaxed), 42);
    }

    #[tokio::test]
    async fn a_slow_failure_is_waited_for_once() {
        static COUNT: AtomicU8 = AtomicU8::new(0);
        let mut resolver = Resolver::new(Policy {
            reuse_slow: Duration::MAX,
            ..Policy::default()
        });
        resolver.look_up = |_| {
            std::thread::sleep(SLOW);
            Err((
                io::ErrorKind::Other,
                COUNT.fetch_add(1, Ordering::Relaxed).to_string(),
            ))
        };
        for _ in 0..2 {
            assert_eq!(
                resolver.resolve("slow", 0).await.unwrap_err().to_string(),
                "0"
            );
        }
    }
}
