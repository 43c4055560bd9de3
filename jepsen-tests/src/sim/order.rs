//! Programs that repeat a failed registration at another node. The failed one must never replace the acknowledged one.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::history::{Action, Answer, Operation, Outcome};

/// The name under which the repeated registrations are counted among the checks.
pub(super) const NAME: &str = "failed changes stay behind";

const PREFIX: &str = "order.0.";

/// The names whose last registration has failed, each with the node at which it did.
#[derive(Debug, Default)]
pub(super) struct Failed(Mutex<Vec<(u64, String)>>);

impl Failed {
    /// Returns a name whose registration has failed at another node, or else a new one that ends with `suffix`.
    pub(super) fn take_or_new(&self, node: u64, suffix: &str) -> String {
        let mut all = self.0.lock();
        let failed = all
            .extract_if(.., |(failed_at, _)| *failed_at != node)
            .next();
        failed.map_or_else(|| format!("{PREFIX}{suffix}"), |(_, name)| name)
    }

    /// Leaves a name that has failed at `node` to the clients of the others.
    pub(super) fn add(&self, node: u64, name: String) {
        self.0.lock().push((node, name));
    }
}

/// Checks that each list shows the acknowledged URIs. Returns how many of those followed an unknown outcome.
///
/// # Errors
/// A description of the first name that has another URI.
pub(super) fn check(history: &[Operation]) -> Result<u64, String> {
    let mut acknowledged = BTreeMap::new();
    let mut in_doubt = Vec::new();
    for operation in history {
        match (&operation.action, &operation.outcome) {
            (Action::Register { name, entry, .. }, outcome) if name.starts_with(PREFIX) => {
                match outcome {
                    Outcome::Ok(_) => _ = acknowledged.insert(name, (entry, operation.end)),
                    Outcome::Unknown(_) => in_doubt.push(name),
                    Outcome::Failed(_) => {}
                }
            }
            (Action::List { prefix }, Outcome::Ok(Answer::Entries(found))) if prefix == PREFIX => {
                for (&name, &(entry, end)) in &acknowledged {
                    let found = found.get(name);
                    if end < operation.call && found != Some(entry) {
                        return Err(format!(
                            "{name} is {found:?}, but {entry:?} was acknowledged last"
                        ));
                    }
                }
            }
            _ => {}
        }
    }
    in_doubt.retain(|name| acknowledged.contains_key(name));
    Ok(in_doubt.len() as u64)
}
