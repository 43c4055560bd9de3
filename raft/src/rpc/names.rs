//! Resolves host names, however slow the system's resolver is.
//!
//! A lookup cannot be cancelled, so a name has at most one at a time, which all callers share. It runs on a thread of
//! its own, because a runtime waits for its blocking threads when it ends. Each call asks the resolver again, since
//! addresses change. If the answer is slow to come, the call returns the addresses from the last answer.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::socket::split;

/// The longest time that a call waits. With three DNS servers of which two are down, an answer takes ten seconds for
/// each search domain.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The longest time that a call waits if the name has addresses from an earlier lookup.
const WAIT_KNOWN_MAX: Duration = Duration::from_millis(200);

/// The time after which a lookup is slow.
const SLOW: Duration = Duration::from_secs(1);

/// Interval at which a slow name is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of names that are remembered, and so of lookups at once.
const NAME_COUNT_MAX: usize = 1024;

/// The addresses of a name, or the reason why it has none.
type Found = Result<Vec<SocketAddr>, String>;

/// Returns the addresses of `HOST:PORT`, at least one. Logs a name that is slow to resolve.
///
/// # Errors
/// `InvalidInput` if `addr` is not `HOST:PORT`; otherwise the resolver's reason, or `TimedOut` after a minute.
pub async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    static SYSTEM: LazyLock<Arc<Names>> = LazyLock::new(|| {
        Names::new(|host| match (host, 0).to_socket_addrs() {
            Ok(found) => Ok(found.collect()),
            Err(error) => Err(error.to_string()),
        })
    });
    let (host, port) = split(addr)?;
    let host = host.trim_matches(['[', ']']);
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut found = SYSTEM.resolve(host).await?;
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

/// The names that were asked for.
struct Names {
    /// Asks the resolver. Blocks.
    look_up: Box<dyn Fn(&str) -> Found + Send + Sync>,
    by_host: Mutex<BTreeMap<String, Name>>,
}

#[derive(Default)]
struct Name {
    /// The addresses from the last answer.
    known: Vec<SocketAddr>,
    lookup: Option<Lookup>,
    logged: Option<Instant>,
}

/// A lookup that is under way.
#[derive(Clone)]
struct Lookup {
    began: Instant,
    found: watch::Receiver<Option<Found>>,
}

impl Names {
    fn new(look_up: impl Fn(&str) -> Found + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            look_up: Box::new(look_up),
            by_host: Mutex::default(),
        })
    }

    async fn resolve(self: &Arc<Self>, host: &str) -> io::Result<Vec<SocketAddr>> {
        let (Lookup { began, mut found }, known) = self.join_lookup(host)?;
        let mut answer = async |deadline| {
            let answered = timeout_at(deadline, found.wait_for(Option::is_some)).await;
            answered.ok()?.ok()?.clone()
        };
        let mut answered = None;
        if known.is_empty() {
            answered = answer(began + SLOW).await;
            if answered.is_none() {
                self.log_slow(host);
                answered = answer(Instant::now() + WAIT_MAX).await;
            }
        } else if began.elapsed() < WAIT_KNOWN_MAX {
            answered = answer(began + WAIT_KNOWN_MAX).await;
        }
        match answered {
            Some(found) => found.map_err(io::Error::other),
            None if known.is_empty() => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("the name {host} was not resolved within {WAIT_MAX:?}"),
            )),
            None => Ok(known),
        }
    }

    /// Returns the lookup of `host`, which it starts if there is none, and the addresses from the last one.
    fn join_lookup(self: &Arc<Self>, host: &str) -> io::Result<(Lookup, Vec<SocketAddr>)> {
        let mut by_host = self.by_host.lock();
        if by_host.len() >= NAME_COUNT_MAX && !by_host.contains_key(host) {
            by_host.retain(|_, name| name.lookup.is_some());
            if by_host.len() >= NAME_COUNT_MAX {
                let text = format!("{NAME_COUNT_MAX} other names wait for the resolver");
                return Err(io::Error::other(text));
            }
        }
        let name = by_host.entry(host.to_owned()).or_default();
        let lookup = match &name.lookup {
            Some(lookup) => lookup,
            None => {
                let (sender, found) = watch::channel(None);
                let (names, host) = (Arc::clone(self), host.to_owned());
                std::thread::Builder::new()
                    .name("hearth-resolve".to_owned())
                    .spawn(move || sender.send_replace(Some(names.look_up(&host))))?;
                let began = Instant::now();
                name.lookup.insert(Lookup { began, found })
            }
        };
        Ok((lookup.clone(), name.known.clone()))
    }

    /// Asks the resolver, and records its answer. Blocks.
    fn look_up(&self, host: &str) -> Found {
        let began = std::time::Instant::now();
        let found = match (self.look_up)(host) {
            Ok(found) if found.is_empty() => Err(format!("the name {host} has no address")),
            Ok(found) => Ok(found),
            Err(reason) => Err(format!("cannot resolve {host}: {reason}")),
        };
        let is_slow = began.elapsed() >= SLOW;
        if is_slow {
            self.log_slow(host);
        }
        if let Some(name) = self.by_host.lock().get_mut(host) {
            name.lookup = None;
            match &found {
                Ok(found) => name.known.clone_from(found),
                // DNS servers that do not answer say nothing about the name.
                Err(_) if is_slow => {}
                Err(_) => name.known.clear(),
            }
        }
        found
    }

    fn log_slow(&self, host: &str) {
        let mut by_host = self.by_host.lock();
        if let Some(name) = by_host.get_mut(host)
            && name.logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
        {
            name.logged = Some(Instant::now());
            tracing::warn!(
                host,
                fix = "check the DNS servers in /etc/resolv.conf, or put the name into /etc/hosts",
                "a host name is slow to resolve"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_lookup_that_hangs_is_shared_and_the_last_answer_serves_meanwhile() {
        let (answers, queue) = mpsc::channel::<Found>();
        let (queue, count) = (Mutex::new(queue), Arc::new(AtomicUsize::new(0)));
        let counted = Arc::clone(&count);
        let names = Names::new(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            queue.lock().recv().unwrap_or(Ok(Vec::new()))
        });
        let at = |last| vec![SocketAddr::from(([127, 0, 0, last], 0))];
        for _ in 0..20 {
            let given_up = tokio::time::timeout(Duration::from_millis(1), names.resolve("alpha"));
            given_up.await.unwrap_err();
        }
        let answer = async { answers.send(Ok(at(1))).unwrap() };
        let (found, ()) = futures::join!(names.resolve("alpha"), answer);
        assert_eq!(found.unwrap(), at(1));
        assert_eq!(count.load(Ordering::Relaxed), 1);

        for _ in 0..20 {
            assert_eq!(names.resolve("alpha").await.unwrap(), at(1));
        }
        let (mut lookup, _) = names.join_lookup("alpha").unwrap();
        answers.send(Ok(at(2))).unwrap();
        lookup.found.wait_for(Option::is_some).await.unwrap();
        assert_eq!(count.load(Ordering::Relaxed), 2);
        assert_eq!(names.resolve("alpha").await.unwrap(), at(2));
    }
}
