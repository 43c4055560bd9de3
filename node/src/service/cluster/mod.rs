//! The members: their status, changes to them, and snapshots.

pub(super) mod administration;
pub(crate) mod contacts;
pub(super) mod directions;
pub(crate) mod enforced;
pub(crate) mod floating;
pub(super) mod health_status;
mod majority_log;
pub(crate) mod messages;
pub(crate) mod probes;
pub(crate) mod protections;
mod readiness;
pub(super) mod rules;
pub(crate) mod running;
pub(crate) mod snapshot_file;
pub(super) mod snapshots;
pub(super) mod status;
pub(crate) mod transfers;
