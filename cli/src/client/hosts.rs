//! Resolves host names, however slow the system's resolver is.
//!
//! A lookup cannot be cancelled, so a name has at most one at a time, which all callers share. An answer that was slow
//! to come is used again for a while, so that a command waits for it once, and a caller that gave up has it next time.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// The time after which a lookup is slow.
const SLOW: Duration = Duration::from_secs(1);

/// The time for which a slow answer is used.
const SLOW_ANSWER_AGE_MAX: Duration = Duration::from_secs(30);

/// The answer of the resolver.
#[derive(Clone)]
struct Answer {
    found: Result<Vec<SocketAddr>, (io::ErrorKind, String)>,
    /// The time from which later callers ask again.
    expires: Instant,
}

/// The lookups that are under way, and those whose answers have not expired.
static LOOKUPS: Mutex<BTreeMap<String, watch::Receiver<Option<Answer>>>> =
    Mutex::new(BTreeMap::new());

/// Returns the addresses of `host`, in the order of the system's resolver. It has no timeout. A caller that limits the
/// time of connecting can call it first, so that a slow resolver does not use that time up.
///
/// # Errors
/// The error of the resolver.
pub async fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![(ip, port).into()]);
    }
    let look_up = |host: &str| Ok((host, 0).to_socket_addrs()?.collect());
    let mut found = resolve_with(host, look_up).await?;
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

async fn resolve_with(
    host: &str,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let mut lookup = {
        let mut lookups = LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner);
        lookups.retain(|_, lookup| match &*lookup.borrow() {
            Some(answer) => Instant::now() < answer.expires,
            // A runtime that ends drops the work that it has not begun.
            None => lookup.has_changed().is_ok(),
        });
        let start = || {
            let ((sender, lookup), host) = (watch::channel(None), host.to_owned());
            tokio::task::spawn_blocking(move || {
                let began = Instant::now();
                let found = look_up(&host).map_err(|error| (error.kind(), error.to_string()));
                let expires = match began.elapsed() >= SLOW {
                    true => Instant::now() + SLOW_ANSWER_AGE_MAX,
                    false => began,
                };
                sender.send_replace(Some(Answer { found, expires }));
            });
            lookup
        };
        lookups.entry(host.to_owned()).or_insert_with(start).clone()
    };
    let answer = lookup.wait_for(Option::is_some).await.ok();
    let answer = answer.and_then(|answer| answer.clone());
    let found = answer.ok_or(io::ErrorKind::Interrupted)?.found;
    found.map_err(|(kind, text)| io::Error::new(kind, text))
}

/// The error of a host name that the resolver has not answered in this time.
#[derive(Debug, thiserror::Error)]
#[error("the host name was not resolved within {0:?}; check the DNS servers in /etc/resolv.conf")]
pub(crate) struct Unresolved(pub(crate) Duration);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_lookup_is_shared_and_its_answer_is_kept() {
        let found = vec![SocketAddr::from(([127, 0, 0, 7], 0))];
        let (answer, answered) = std::sync::mpsc::channel();
        let slow = move |_: &str| {
            std::thread::sleep(SLOW);
            Ok(answered.recv().unwrap())
        };
        let given_up = tokio::time::timeout(Duration::ZERO, resolve_with("slow", slow));
        given_up.await.unwrap_err();
        answer.send(found.clone()).unwrap();
        for _ in 0..2 {
            let again = resolve_with("slow", |_| Err(io::Error::other("asked again")));
            assert_eq!(again.await.unwrap(), found);
        }
    }
}
