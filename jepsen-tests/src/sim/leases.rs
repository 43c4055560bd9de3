//! Clients that hold leases, and the checker of their expiry.
//!
//! Each lease has one name, and is renewed through one node or all until it is left to expire. It expires *early* if a disk
//! removes its name before the time that the grant or a renewal has promised, counted from the moment of the call. It is
//! *late* if it outlasts its time by two seconds although one leader has answered reads and writes all the while.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hearth_raft::Replica;
use hearth_storage::{
    Action, Command, Edit, Event, EventKind, LeaseCommand, LeaseId, Reply, Tags, Term,
};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep};

use super::trace::now;

const PREFIX: &str = "leased.";

/// The time by which a lease may be late.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The time by which the clocks of two hosts differ at most: two steps of the simulation.
const SKEW_MAX: Duration = Duration::from_millis(10);

/// The longest time between two answers of a leader that stands. A slower call may also have left a request on its way.
const ANSWER_DURATION_MAX: Duration = Duration::from_millis(600);

/// The longest time that a call may take.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
struct Held {
    duration: Duration,
    /// The node through which it was granted.
    home: u64,
    /// True if it is renewed through the other nodes, too.
    is_shared: bool,
    /// The clients renew it until then.
    wanted_until: Duration,
    /// It must last until then.
    promised_until: Duration,
    /// The end of the last grant or renewal.
    touched: Duration,
    /// Number of renewals that may still take effect.
    open_count: u32,
    /// The first removal of its name.
    removed: Option<Duration>,
}

#[derive(Debug, Default)]
struct Book {
    leases: BTreeMap<LeaseId, Held>,
    late: BTreeMap<LeaseId, String>,
    /// Number of leases that have expired under a leader that stood.
    late_check_count: u64,
}

/// The leases of one simulation. Cheap to clone; all clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Leases(Arc<Mutex<Book>>);

impl Leases {
    fn lock(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of events that a node has just written.
    pub(super) fn observe(&self, events: &[Event]) {
        for event in events.iter().filter(|it| it.kind == EventKind::Remove) {
            if let Some(Ok(id)) = event.name.strip_prefix(PREFIX).map(str::parse)
                && let Some(held) = self.lock().leases.get_mut(&id)
            {
                held.removed.get_or_insert_with(now);
            }
        }
    }

    /// Returns the violations, and the number of checks by their names.
    pub(super) fn judge(&self) -> (Vec<String>, [(&'static str, u64); 2]) {
        let book = self.lock();
        let mut problems = Vec::from_iter(book.late.values().cloned());
        let mut expired_count = 0;
        for (id, held) in &book.leases {
            let Some(removed) = held.removed else {
                continue;
            };
            expired_count += 1;
            if removed + SKEW_MAX < held.promised_until {
                problems.push(format!("lease {id} has expired early: {held:?}"));
            }
        }
        let counts = [
            ("no lease early", expired_count),
            ("no lease late", book.late_check_count),
        ];
        (problems, counts)
    }

    /// Grants and renews leases through one node, until `is_over` is set, and looks for late ones while it leads.
    pub(super) async fn work(&self, replica: &Replica, mut random: SmallRng, is_over: &AtomicBool) {
        let holding = async {
            while !is_over.load(Ordering::Relaxed) {
                sleep(Duration::from_millis(random.random_range(20..200))).await;
                match self.choose(replica.node_id(), &mut random) {
                    Some(id) => self.renew(replica, id).await,
                    None => self.grant(replica, &mut random).await,
                }
            }
        };
        tokio::join!(holding, self.look_for_late(replica, is_over));
    }

    /// Returns a lease to renew through `node`; `None` if that node needs a new one of its own.
    fn choose(&self, node: u64, random: &mut SmallRng) -> Option<LeaseId> {
        let book = self.lock();
        let wanted = book.leases.iter().filter(|(_, it)| it.wanted_until > now());
        let own = wanted.clone().find(|(_, it)| it.home == node);
        let other = wanted.filter(|(_, it)| it.is_shared).choose(random);
        let (&id, _) = other.filter(|_| random.random_ratio(1, 4)).or(own)?;
        Some(id)
    }

    async fn grant(&self, replica: &Replica, random: &mut SmallRng) {
        let (id, sent) = (LeaseId(random.random()), now());
        let duration = Duration::from_millis(random.random_range(300..1200));
        let grant = Command::Lease(LeaseCommand::Grant {
            id,
            duration,
            client: String::new(),
            count_max: u64::MAX,
            client_count_max: u64::MAX,
        });
        if replica.write(grant, within(PATIENCE)).await != Ok(Reply::Done) {
            return;
        }
        let held = Held {
            duration,
            home: replica.node_id(),
            is_shared: random.random_ratio(1, 3),
            wanted_until: now() + Duration::from_millis(random.random_range(0..5000)),
            promised_until: sent + duration,
            touched: now(),
            ..Held::default()
        };
        self.lock().leases.insert(id, held);
        let (uri, tags) = ("PYRO:o@h:1".to_owned(), Tags::new());
        let register = Command::Edit(Edit {
            name: format!("{PREFIX}{id}"),
            action: Action::Register { uri, tags },
            terms: vec![Term::Lease(id)],
        });
        // Without its name, the lease is checked only for being late.
        let _ = replica.write(register, within(PATIENCE)).await;
    }

    async fn renew(&self, replica: &Replica, id: LeaseId) {
        let sent = now();
        self.lock().leases.entry(id).or_default().open_count += 1;
        let renewed = replica.renew_lease(id, within(PATIENCE)).await;
        let mut book = self.lock();
        let held = book.leases.entry(id).or_default();
        if renewed.is_ok() && now() < sent + ANSWER_DURATION_MAX {
            held.open_count -= 1;
        }
        match renewed {
            Ok(Some(left)) => {
                held.promised_until = held.promised_until.max(sent + left.max(held.duration));
                held.touched = now();
            }
            Ok(None) => {
                held.wanted_until = Duration::ZERO;
                held.removed.get_or_insert_with(now);
            }
            Err(_) => {}
        }
    }

    async fn look_for_late(&self, replica: &Replica, is_over: &AtomicBool) {
        // The term of the last answer, its time, and the time of the first answer in the row.
        let (mut term, mut last, mut since) = (0, now(), now());
        while !is_over.load(Ordering::Relaxed) || replica.lease_count() > 0 {
            sleep(ANSWER_DURATION_MAX / 3).await;
            let leads = || {
                let status = replica.status();
                (status.leader == Some(status.node_id)).then_some(status.term)
            };
            let Some(before) = leads() else { continue };
            let name = PREFIX.to_owned();
            let write = replica.write(Command::Remove { name }, within(PATIENCE));
            let answers = write.await.is_ok() && replica.read_barrier(PATIENCE).await.is_ok();
            if !answers || leads() != Some(before) {
                continue;
            }
            if term != before || now() > last + ANSWER_DURATION_MAX {
                since = now();
            }
            let previous = std::mem::replace(&mut last, now());
            term = before;
            let book = &mut *self.lock();
            for (&id, held) in book.leases.iter().filter(|(_, it)| it.open_count == 0) {
                let due = held.touched.max(since) + held.duration + DELAY_MAX;
                let is_new = |moment: Duration| (previous.max(since)..last).contains(&moment);
                book.late_check_count += u64::from(held.removed.is_some_and(is_new));
                if is_new(due) && matches!(replica.lease(id), Ok(Some(_))) {
                    let text = format!(
                        "lease {id} is late at {last:?}, and its leader has stood since {since:?}: {held:?}"
                    );
                    book.late.insert(id, text);
                }
            }
        }
    }
}

fn within(patience: Duration) -> std::time::Instant {
    (Instant::now() + patience).into_std()
}
