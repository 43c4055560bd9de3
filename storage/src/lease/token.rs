//! Fencing tokens: each registration with a lease gets a number above all earlier ones.
//!
//! Within a registry, the replicated latest token ensures that, whatever the clocks say. Between registries only the
//! clock can, so a token is at least the proposer's time. Before rules 6 a token followed from the revision, so it is at
//! least that number too.

use hearth_records::lease::{LeaseId, Link, TOKEN_KEY};

use crate::change::Change;
use crate::edit::{Edit, Term};
use crate::error::StoreError;
use crate::model::{Entry, Revision};
use crate::registry::Registry;

/// More than the commands in one log entry.
const POSITION_COUNT: u64 = 1000;

impl Change {
    /// Links the name that `edit` has just registered at `revision` to a lease, with a new token.
    pub(crate) fn attach(
        &mut self,
        edit: &Edit,
        lease: LeaseId,
        revision: Revision,
    ) -> Result<(), StoreError> {
        let bound = edit.terms.iter().find_map(|term| match *term {
            Term::Token {
                clock,
                revision_base,
            } => Some(clock.max(of_revision(revision, revision_base))),
            _ => None,
        });
        // A node that lags may propose no bound, although tokens are stored by now.
        let latest = self.number(TOKEN_KEY)?;
        let token = bound.max((latest > 0).then(|| latest.saturating_add(1)));
        if let Some(token) = token {
            self.put_number(TOKEN_KEY, token);
        }
        self.link(
            &edit.name,
            Link {
                lease,
                revision,
                token,
            },
        )
    }
}

impl Registry {
    /// Returns the fencing token of an entry for which [`Self::lease_of`] returns a lease. `revision_base` is as in
    /// [`Term::Token`].
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn token_of(&self, entry: &Entry, revision_base: u64) -> Result<Option<u64>, StoreError> {
        let leased = self.leased(entry)?;
        Ok(leased.map(|(_, token)| token.unwrap_or(of_revision(entry.revision, revision_base))))
    }
}

fn of_revision(revision: Revision, base: u64) -> u64 {
    let first = base
        .saturating_add(revision.index)
        .saturating_mul(POSITION_COUNT);
    first.saturating_add(revision.position.into())
}
