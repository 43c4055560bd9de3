//! Elections during an operator's run.
//!
//! Each place has a name. A holder at that place keeps it for as long as its node renews the lease, whatever registry
//! that node serves by then. A rival at each of two other places takes it for a moment whenever it is free there. Each
//! acknowledged renewal promises the name for the lease's time, and no two leases may be promised one name at once.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hearth_cli::wire::NamingErrorKind::{Conflict, UnknownLease};
use hearth_cli::{ABSENT, Address, ClientError, Registry};
use serde::Serialize;
use tokio::time::sleep;

use super::clients::{CALL_TIMEOUT, Clients};
use crate::check::health::{Checked, Millis};

pub(super) const TTL_MS: Millis = 5_000;

const PAUSE: Duration = Duration::from_millis(700);

/// A time for which a client could rely on holding a name.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Promise {
    name: String,
    token: u64,
    /// The place of the node that gave it.
    place: u64,
    time: Range<Millis>,
}

/// A client that competes for the name of the place `home`.
pub(super) struct Holder {
    pub(super) clients: Arc<Clients>,
    pub(super) home: u64,
    pub(super) place: u64,
    pub(super) address: Address,
    /// An address in the run at which nothing listens.
    pub(super) uri: String,
}

impl Holder {
    /// Competes until the clients stop writing.
    pub(super) async fn run(self) {
        let mut held = None;
        while self.clients.are_writing.load(Ordering::Relaxed) {
            sleep(PAUSE).await;
            if self
                .visit(&mut held)
                .await
                .is_err_and(|it| it.naming_kind() == Some(UnknownLease))
            {
                held = None;
            }
        }
    }

    async fn visit(&self, held: &mut Option<(String, u64)>) -> Result<(), ClientError> {
        let (clients, place, name) = (&self.clients, self.place, format!("held.{}", self.home));
        let mut visit = clients.visit(place, &self.address, CALL_TIMEOUT).await?;
        let mut registry = Registry::on(visit.server.connection().await?);
        let promise = |token, time: Range<Millis>| {
            let promise = Promise {
                name: name.clone(),
                token,
                place,
                time,
            };
            clients
                .promises
                .lock()
                .extend((!promise.time.is_empty()).then_some(promise));
        };
        while visit.post.is_member && clients.are_writing.load(Ordering::Relaxed) {
            let until = clients.now() + TTL_MS;
            if let Some((lease, token)) = held {
                registry.renew_lease(lease).await?;
                promise(*token, clients.now()..until);
            } else if registry.get(&name).await.is_err() {
                let lease = registry.grant_lease(Duration::from_millis(TTL_MS)).await?;
                match registry
                    .register(&name, &self.uri, &[], Some(&lease), Some(ABSENT))
                    .await
                {
                    Ok(record) if place == self.home => {
                        *held = Some((lease, record.fencing_token().unwrap_or(0)))
                    }
                    Ok(record) => {
                        let now = clients.now();
                        promise(record.fencing_token().unwrap_or(0), now..until.min(now + 1));
                        sleep(Duration::from_millis(2)).await;
                        registry.revoke_lease(&lease).await?;
                    }
                    Err(error) if error.naming_kind() == Some(Conflict) => {}
                    Err(error) => return Err(error),
                }
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// Checks that each name has one holder at a time, and that a new holder's token is above all earlier ones.
///
/// `losses` are the times in which the operator replaces the registry by an older state, which may lack a lease.
pub(super) fn check(promises: &[Promise], losses: &[Range<Millis>]) -> Checked {
    let mut promises: Vec<_> = promises.iter().collect();
    promises.sort_by_key(|it| (&it.name, it.time.start));
    let mut violations = Vec::new();
    for all in promises.chunk_by(|one, other| one.name == other.name) {
        for (index, later) in all.iter().enumerate() {
            let at = later.time.start;
            let is_lost = losses.iter().any(|it| it.contains(&at));
            let is_new = all[..index].iter().all(|it| it.token != later.token);
            let found = all[..index].iter().rev().find_map(|earlier| {
                let what = match earlier.time.end > at {
                    true if earlier.token != later.token && !is_lost => "two holders",
                    // The registrations of two registries at once have no order.
                    _ if is_lost && earlier.time.start + TTL_MS > at => return None,
                    _ if is_new && earlier.token > later.token => "a falling token",
                    _ => return None,
                };
                Some((at, format!("{what}: {later:?} after {earlier:?}")))
            });
            violations.extend(found);
        }
    }
    Checked {
        count: promises.len(),
        violations,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_of_the_registry_excuses_two_holders_and_nothing_a_later_falling_token() {
        let promise = |token, time| Promise {
            name: String::new(),
            token,
            place: 1,
            time,
        };
        for (token, time, loss, count) in [
            (6, 10..20, 0..0, 0),
            (5, 9..20, 0..0, 0),
            (6, 9..20, 0..0, 1),
            (6, 9..20, 0..10, 0),
            (4, 10..20, 0..0, 1),
            (4, 9000..9001, 0..9999, 1),
        ] {
            let checked = check(&[promise(5, 0..10), promise(token, time)], &[loss]);
            assert_eq!(checked.violations.len(), count, "{checked:?}");
        }
    }
}
