//! The stage `observe` of a change.

pub(crate) mod comparison;
pub(crate) mod facts;
pub(crate) mod inspection;
pub(crate) mod lock;
pub(crate) mod record;
pub(crate) mod task_results;
pub(crate) mod views;
