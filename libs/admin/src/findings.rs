//! The findings that make up the health of a cluster. `hearthd` makes them, and `nsctl` shows them.

use serde::{Deserialize, Serialize};

/// One thing that is wrong with a cluster, or not known yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Its subject.
    pub kind: Kind,
    /// The member that it is about, if that is a single one.
    pub node: Option<u64>,
    /// Its weight.
    pub severity: Severity,
    /// The sentences for operators.
    pub text: String,
}

/// The subject of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The node that answers reaches too few voters.
    NoMajority,
    /// That node is not ready for another reason.
    NotServing,
    /// Another member does not answer.
    Unreachable,
    /// Another member is not ready.
    NotReady,
    /// An alarm in a member's own report.
    Alarm,
    /// A member's disk is nearly full, or does not answer.
    Disk,
    /// Two members cannot connect to each other.
    Connection,
    /// A member's port for clients cannot be reached.
    ClientPort,
    /// The floating address leads to no node, or the members differ in it.
    FloatingAddress,
    /// A machine that is no member answers at the floating address.
    AddressTaken,
    /// The members differ in their access rules, TLS or keys.
    Settings,
    /// A kind of a later release.
    #[serde(other)]
    Other,
}

/// The weight of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The cluster is not healthy.
    Error,
    /// A probe has no result yet.
    Pending,
    /// The cluster is healthy, but needs attention.
    #[serde(other)]
    Warning,
}

impl Finding {
    /// Returns true if it makes the cluster unhealthy.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// Returns true if it waits for the result of a probe.
    pub fn is_pending(&self) -> bool {
        self.severity == Severity::Pending
    }

    /// Returns true if the key `alarms` has it. The other errors are only in `reason`.
    pub fn is_alarm(&self) -> bool {
        match self.kind {
            Kind::NoMajority | Kind::NotServing | Kind::Unreachable => !self.is_error(),
            _ => !self.is_pending(),
        }
    }

    /// Returns true if the key `failed_trials` has it.
    pub fn is_failed_probe(&self) -> bool {
        use Kind::{AddressTaken, Connection, Disk, FloatingAddress};
        self.is_error() && [Disk, Connection, FloatingAddress, AddressTaken].contains(&self.kind)
    }
}
