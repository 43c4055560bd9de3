//! Who a client is, and what it may do.

pub(super) mod caller;
pub(super) mod door;
pub(super) mod owners;
pub(super) mod permission;
