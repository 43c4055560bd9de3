//! What only the data of earlier releases needs: the commands that no node proposes any more, and the decisions of earlier
//! [rules](crate::rules).
//!
//! None of it can be converted when a directory is opened. Nodes compare the hashes of their states, and old entries still
//! arrive from a leader's log. `tests/compat` and the workspace's `tests/releases` have such data.

use hearth_records::lease::{LEASE_PREFIX, client_key, share, share_key};

use crate::change::{Change, Target};
use crate::command::{Refusal, Reply};
use crate::error::StoreError;
use crate::lease::{link_len, read_id, read_lease};
use crate::model::{Name, Revision};
use crate::pattern::{Pattern, PatternError, Steps};
use crate::rules::ORDER_RULES;

/// Returns true if these rules order the entries by their creation. Under rules 1, the entries of one log entry have one
/// revision, and each change creates its entry anew.
pub(crate) const fn has_order(rules: u32) -> bool {
    rules >= ORDER_RULES
}

/// Returns true if these rules count leases and their names by the clients' shares. Rules 5 count each address by itself,
/// and only its leases.
pub(crate) const fn has_shares(rules: u32) -> bool {
    rules >= 6
}

impl Change {
    /// Removes a name if it has this URI.
    pub(crate) fn remove_if_at(
        &mut self,
        revision: Revision,
        name: &Name,
        uri: &str,
    ) -> Result<Reply, StoreError> {
        self.remove_if(revision, name, |entry| entry.uri == uri)
    }

    /// Removes the names that `pattern` matches. The result is the same on every node: all names share one budget of
    /// steps, and the first error refuses the command.
    pub(crate) fn remove_regex(
        &mut self,
        revision: Revision,
        pattern: &str,
    ) -> Result<Reply, StoreError> {
        let refused = |error: PatternError| Reply::Refused(Refusal::pattern(&error.to_string()));
        let pattern = match Pattern::parse(pattern) {
            Ok(pattern) => pattern,
            Err(error) => return Ok(refused(error)),
        };
        let mut search = pattern.search(Steps::default());
        let mut matching = Vec::new();
        for name in self.names(pattern.literal_prefix())? {
            match search.matches(&name) {
                Ok(true) => matching.push(name),
                Ok(false) => {}
                Err(error) => return Ok(refused(error)),
            }
        }
        let names = matching.iter().map(String::as_str).collect();
        self.remove_all(revision, &Target::Names(names))
    }

    /// Counts the leases of earlier rules by shares, when those come into force.
    pub(crate) fn count_by_share(&mut self) -> Result<(), StoreError> {
        for (key, value) in self.extras(LEASE_PREFIX) {
            let (client, names) = (read_lease(&value)?.client, self.names_of(read_id(&key)?)?);
            self.subtract(&client_key(&client), 1)?;
            let share = share(&client);
            self.add(&client_key(&share), 1)?;
            self.add(
                &share_key(&share),
                names.iter().map(|it| link_len(it)).sum(),
            )?;
        }
        Ok(())
    }
}
