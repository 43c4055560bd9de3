//! The stage `plan` of a change.

pub(crate) mod actions;
pub(crate) mod apply;
pub(crate) mod host_checks;
