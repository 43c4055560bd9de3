//! Bounds on what clients can make a node hold or do.

pub(super) mod presence;
pub(super) mod rates;
pub(super) mod shares;
pub(super) mod turns;
