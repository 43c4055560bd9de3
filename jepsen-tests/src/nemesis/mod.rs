//! Nemeses: each injects one kind of fault into a running cluster, and heals it again.
//!
//! | file | faults |
//! |---|---|
//! | `kill` | processes end: SIGKILL, power failure, rolling restart |
//! | `pause` | processes are stopped with SIGSTOP |
//! | `membership` | leadership moves, nodes join and leave, a learner is partitioned |
//! | `partition` | messages between nodes are dropped |
//! | `traffic` | packets between nodes are delayed, lost, duplicated or reordered |
//! | `clients` | the machine of the client programs gets another address, or its connections are dropped |
//! | `disk` | disks fill up, syncs and writes fail |
//! | `clock` | clocks jump, or run at a wrong rate |
//! | `log_damage` | bytes of a synced log change while the node is down |
//! | `pair` | two of the above at the same time |
//! | `impostor` | a process without the key answers at a node's address |
//!
//! [`schedule`] decides when each of them is injected.

mod choice;
mod clients;
mod clock;
mod disk;
mod impostor;
mod kill;
mod log_damage;
mod membership;
mod pair;
mod partition;
mod pause;
pub mod schedule;
mod traffic;

use std::pin::Pin;

use rand::rngs::SmallRng;

use crate::artifacts::Network;
use crate::cluster::Cluster;
use crate::error::{Result, RigError};
use crate::node::Settings;
use crate::run::Run;
use crate::shim::Shims;
use crate::volume::Volume;

/// The size of the file system that each node gets if a nemesis fills disks, in bytes.
const VOLUME_LEN: u64 = 512 << 20;

/// The outcome of an injection or of its healing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// The fault is in place, or healed; the details.
    Installed(String),
    /// No fault was injected, or there was none to heal; the reason.
    Skipped(String),
    /// It is unknown whether the fault is in place or healed; the reason.
    Indeterminate(String),
    /// The fault is in place or healed, but a node violated a guarantee that Hearth gives for it; the violation.
    Broken(String),
}

impl Outcome {
    /// The outcome of healing a nemesis that leaves nothing to heal.
    fn nothing_to_heal() -> Self {
        Self::Skipped("there was nothing to heal".into())
    }

    /// Returns the text.
    pub fn text(&self) -> &str {
        match self {
            Self::Installed(text)
            | Self::Skipped(text)
            | Self::Indeterminate(text)
            | Self::Broken(text) => text,
        }
    }
}

impl From<Result<Self>> for Outcome {
    /// Counts a refusal as skipped. After any other error the state of the fault is unknown.
    fn from(result: Result<Self>) -> Self {
        result.unwrap_or_else(|error| match error {
            RigError::Refused { reason, .. } => Self::Skipped(reason),
            other => Self::Indeterminate(other.to_string()),
        })
    }
}

/// Returns the error of a nemesis that cannot inject its fault now.
fn skip(reason: impl Into<String>) -> RigError {
    RigError::Refused {
        what: "a fault".into(),
        reason: reason.into(),
    }
}

/// The part of a cluster that a nemesis affects. Two nemeses with different targets do not undo each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The network between nodes.
    Network,
    /// Processes, disks and clocks of nodes.
    Nodes,
    /// The membership. The other nodes must be able to change it while the fault is in place.
    Membership,
}

/// The environment that nodes must be started in for a nemesis.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Needs {
    /// Preloaded libraries that inject faults ([`Shims`]).
    pub shims: bool,
    /// A file system for each node ([`Volume`]).
    pub volumes: bool,
}

impl Needs {
    /// Returns the combined needs of several nemeses.
    fn of(nemeses: &[Box<dyn Nemesis>]) -> Self {
        let needs = |need: fn(&Self) -> bool| nemeses.iter().any(|one| need(&one.needs()));
        Self {
            shims: needs(|one| one.shims),
            volumes: needs(|one| one.volumes),
        }
    }
}

/// An injection or a healing in progress.
pub type Attempt<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// Injects one kind of fault into a cluster, and heals it.
pub trait Nemesis: Send {
    /// Returns the name on the command line.
    fn name(&self) -> &'static str;

    /// Describes the fault in a sentence.
    fn about(&self) -> &'static str;

    /// Injects the fault.
    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, random: &'a mut SmallRng) -> Attempt<'a>;

    /// Returns the nodes that the injected fault affects. The report separates the operations at these nodes
    /// from all others. Empty if the fault affects the network between the nodes.
    fn nodes(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Returns the environment that the nodes need.
    fn needs(&self) -> Needs {
        Needs::default()
    }

    /// Returns the affected part of the cluster.
    fn target(&self) -> Target {
        Target::Nodes
    }

    /// Heals the fault as far as an operator would: nodes run again, and messages pass.
    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> Attempt<'a>;
}

/// Returns all nemeses that a run injects by default.
pub fn all() -> Vec<Box<dyn Nemesis>> {
    let mut all = single();
    all.push(Box::new(pair::Pair::default()));
    all
}

/// Returns all nemeses that inject one fault at a time.
fn single() -> Vec<Box<dyn Nemesis>> {
    [
        kill::all(),
        pause::all(),
        membership::all(),
        partition::all(),
        traffic::all(),
        disk::all(),
        clock::all(),
        clients::all(),
        log_damage::all(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns the nemeses with these names.
///
/// # Errors
/// [`RigError::Refused`] if a name is unknown or occurs twice.
pub fn named(names: &[String]) -> Result<Vec<Box<dyn Nemesis>>> {
    let mut known = all();
    known.push(Box::new(impostor::Impersonation::default()));
    names
        .iter()
        .map(|name| {
            let at = known.iter().position(|nemesis| nemesis.name() == name);
            at.map(|at| known.swap_remove(at))
                .ok_or_else(|| RigError::Refused {
                    what: format!("--nemeses {name}"),
                    reason: "unknown nemesis, or named twice; `list` shows all of them".into(),
                })
        })
        .collect()
}

/// Adds the environment that the nemeses need to the settings of nodes, as far as this machine provides it.
pub fn prepare(settings: &mut Settings, nemeses: &[Box<dyn Nemesis>], run: &Run, network: Network) {
    let needs = Needs::of(nemeses);
    if needs.shims {
        settings.shims = Some(Shims::compile(run.folder()));
    }
    // A run on loopback addresses usually lacks the permission to mount as well.
    let is_possible = network == Network::Namespaces && Volume::why_not().is_none();
    if needs.volumes && is_possible {
        settings.volume_len = Some(VOLUME_LEN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_repeated_nemeses_are_refused() {
        assert!(named(&["kill-one".to_owned()]).is_ok());
        assert!(named(&["kill-one".to_owned(), "kill-one".to_owned()]).is_err());
        assert!(named(&["storm".to_owned()]).is_err());
    }

    #[test]
    fn every_nemesis_has_its_own_name() {
        let mut names: Vec<&str> = all().iter().map(|nemesis| nemesis.name()).collect();
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
