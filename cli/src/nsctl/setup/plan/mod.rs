//! Stage 4: decides what to do. It may read the cluster's directory, but contacts no host, and writes nothing.
//!
//! `actions` orders the actions for `update`, `verify` and `apply` alike. `apply` adds what only that command has: its refusals
//! and its questions. `gates` decides, while a plan is carried out, whether the next step is safe.

pub(crate) mod actions;
#[cfg(test)]
mod actions_test;
pub(crate) mod apply;
mod cluster_checks;
pub(crate) mod consent;
pub(crate) mod gates;
mod host_checks;
