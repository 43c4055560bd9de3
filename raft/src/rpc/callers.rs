//! What the incoming connections show: which members are connected, which of them run twice, and which nodes of another
//! registry call.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::refusal::RefusalCode;
use crate::time::Moment;

/// The time for which a connection must have been in use to be a link, and not one request or the rest of a link that
/// was given up.
const LINK_AGE_MIN: Duration = Duration::from_secs(2);

/// The longest time between two pings of a link that is in use.
const PING_AGE_MAX: Duration = Duration::from_millis(1500);

/// The time after its last call for which a node of another registry counts. It calls more often than that.
const NAMESAKE_AGE_MAX: Duration = Duration::from_secs(5);

/// Maximum number of such nodes that are remembered.
const NAMESAKE_COUNT_MAX: usize = 16;

/// The callers of this node. Cheap to clone; all clones are the same one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Callers(Arc<Mutex<Seen>>);

#[derive(Debug, Default)]
struct Seen {
    /// The open connections, by the member's id and a number of their own.
    visits: BTreeMap<(u64, u64), Visit>,
    visit_count: u64,
    /// The last sign of life of each member that is connected or watched.
    signs: BTreeMap<u64, Weak<Moment>>,
    /// The last call from each address with a node of another cluster of the same name.
    namesakes: BTreeMap<IpAddr, Instant>,
    /// The last call from the leader of such a cluster.
    leading_namesake: Option<(IpAddr, Instant)>,
    own_call_count: u64,
    /// Each handshake that is in progress holds a clone.
    greetings: Arc<()>,
    /// The last time at which a handshake ended before the caller was known.
    broken_off: Option<Instant>,
}

#[derive(Debug)]
struct Visit {
    from: IpAddr,
    began: Instant,
    pinged: Instant,
}

impl Seen {
    fn visits_of(&self, id: u64) -> impl Iterator<Item = &Visit> {
        let visits = self.visits.range((id, 0)..=(id, u64::MAX));
        visits.map(|(_, visit)| visit)
    }
}

impl Callers {
    /// Counts a connection that member `id` has opened, until the returned guest is dropped.
    pub(crate) fn receive(&self, id: u64, from: IpAddr) -> Guest {
        let sign = self.last_sign(id);
        sign.set();
        let mut seen = self.0.lock();
        seen.visit_count += 1;
        let (key, now) = ((id, seen.visit_count), Instant::now());
        let visit = Visit {
            from: from.to_canonical(),
            began: now,
            pinged: now,
        };
        seen.visits.insert(key, visit);
        let callers = self.clone();
        Guest { callers, key, sign }
    }

    /// Returns the moment at which member `id` last opened a connection to this node, or sent bytes on one. It is kept
    /// up to date while it is held.
    pub(crate) fn last_sign(&self, id: u64) -> Arc<Moment> {
        let signs = &mut self.0.lock().signs;
        signs.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            signs.retain(|_, sign| sign.strong_count() > 0);
            let sign = Arc::default();
            signs.insert(id, Arc::downgrade(&sign));
            sign
        })
    }

    /// Counts a handshake as in progress until the result is dropped.
    pub(super) fn greeting(&self) -> Arc<()> {
        Arc::clone(&self.0.lock().greetings)
    }

    /// Records that a handshake has ended before the caller was known.
    pub(super) fn broken_off(&self) {
        self.0.lock().broken_off = Some(Instant::now());
    }

    /// Returns true if a handshake is in progress, or one was broken off within this time.
    pub(crate) fn has_unknown(&self, within: Duration) -> bool {
        let seen = self.0.lock();
        Arc::strong_count(&seen.greetings) > 1
            || seen.broken_off.is_some_and(|at| at.elapsed() < within)
    }

    /// Records that a caller has proved the key and was refused.
    pub(crate) fn refused(&self, code: RefusalCode, from: IpAddr) {
        let mut seen = self.0.lock();
        match code {
            RefusalCode::Itself => seen.own_call_count += 1,
            RefusalCode::Namesake | RefusalCode::LeadingNamesake => {
                let from = from.to_canonical();
                if code == RefusalCode::LeadingNamesake {
                    seen.leading_namesake = Some((from, Instant::now()));
                }
                let namesakes = &mut seen.namesakes;
                namesakes.retain(|_, at| at.elapsed() <= NAMESAKE_AGE_MAX);
                if namesakes.len() < NAMESAKE_COUNT_MAX || namesakes.contains_key(&from) {
                    namesakes.insert(from, Instant::now());
                }
            }
            _ => {}
        }
    }

    /// Returns the number of connections that member `id` has open to this node, from whatever address.
    pub(crate) fn connection_count(&self, id: u64) -> usize {
        self.0.lock().visits_of(id).count()
    }

    /// Returns the number of connections that the members which `counts` selects have open to this node.
    pub(super) fn count_of(&self, counts: impl Fn(u64) -> bool) -> usize {
        let seen = self.0.lock();
        seen.visits.keys().filter(|(id, _)| counts(*id)).count()
    }

    /// Returns the members that keep several links to this node in use, with the addresses that these come from. One
    /// process has one link.
    pub(crate) fn twins(&self) -> BTreeMap<u64, Vec<IpAddr>> {
        let mut links: BTreeMap<u64, Vec<IpAddr>> = BTreeMap::new();
        for (&(id, _), visit) in &self.0.lock().visits {
            if visit.pinged - visit.began >= LINK_AGE_MIN && visit.pinged.elapsed() <= PING_AGE_MAX
            {
                links.entry(id).or_default().push(visit.from);
            }
        }
        links.retain(|_, addresses| addresses.len() > 1);
        links
    }

    /// Returns the addresses from which nodes of another cluster of the same name keep calling.
    pub(crate) fn namesakes(&self) -> Vec<IpAddr> {
        let seen = self.0.lock();
        let all = seen.namesakes.iter();
        let recent = all.filter(|(_, at)| at.elapsed() <= NAMESAKE_AGE_MAX);
        recent.map(|(&from, _)| from).collect()
    }

    /// Returns the address from which the leader of such a cluster keeps calling, for a member that was here before.
    pub(crate) fn leading_namesake(&self) -> Option<IpAddr> {
        let (from, at) = self.0.lock().leading_namesake?;
        (at.elapsed() <= NAMESAKE_AGE_MAX).then_some(from)
    }

    /// Returns the number of calls so far from a node with the data directory of this one.
    pub(crate) fn own_call_count(&self) -> u64 {
        self.0.lock().own_call_count
    }
}

/// A connection that a member has open to this node.
#[derive(Debug)]
pub(crate) struct Guest {
    callers: Callers,
    key: (u64, u64),
    /// See [`Callers::last_sign`].
    pub(super) sign: Arc<Moment>,
}

impl Guest {
    /// Records that a ping has arrived.
    pub(crate) fn pinged(&self) {
        if let Some(visit) = self.callers.0.lock().visits.get_mut(&self.key) {
            visit.pinged = Instant::now();
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.callers.0.lock().visits.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    #[tokio::test(start_paused = true)]
    async fn only_two_links_that_are_both_in_use_are_twins() {
        let callers = Callers::default();
        let (old, new) = (callers.receive(3, ip(1)), callers.receive(3, ip(2)));
        let other = callers.receive(4, ip(3));
        assert_eq!(callers.connection_count(3), 2);
        assert!(callers.twins().is_empty(), "one may be a single request");
        tokio::time::advance(LINK_AGE_MIN).await;
        new.pinged();
        other.pinged();
        assert!(callers.twins().is_empty(), "one is left from a lost link");
        old.pinged();
        assert_eq!(callers.twins(), [(3, vec![ip(1), ip(2)])].into());
        drop(old);
        assert!(callers.twins().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_a_sign_of_life_that_outlasts_it() {
        let callers = Callers::default();
        let sign = callers.last_sign(3);
        for id in 4..100 {
            drop(callers.receive(id, ip(1)));
        }
        assert_eq!(sign.age(), None);
        assert_eq!(callers.0.lock().signs.len(), 2);
        drop(callers.receive(3, ip(1)));
        assert_eq!(sign.age(), Some(Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn namesakes_are_bounded_and_forgotten() {
        let callers = Callers::default();
        callers.refused(RefusalCode::OtherCluster, ip(1));
        assert!(callers.namesakes().is_empty());
        for last in 0..100 {
            callers.refused(RefusalCode::Namesake, ip(last));
        }
        assert_eq!(callers.namesakes().len(), NAMESAKE_COUNT_MAX);
        tokio::time::advance(NAMESAKE_AGE_MAX * 2).await;
        assert!(callers.namesakes().is_empty());
    }
}
