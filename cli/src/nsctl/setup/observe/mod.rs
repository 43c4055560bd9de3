//! Stage 3: finds out how each host differs from its rendered directory. The result is one `HostState` for each host.
//!
//! | command | source | file |
//! |---|---|---|
//! | `update`, `rotate-key` | none: it assumes that each host runs what its directory had before | `state.rs` |
//! | `verify` | what the running nodes report | `members.rs`, `comparison.rs` |
//! | `apply` | that, and what Ansible has found on the hosts | `survey.rs`, `inspection.rs` |
//!
//! Nothing here changes a host. `record.rs` also appends to its file, so that one place knows that format.

pub(crate) mod comparison;
pub(crate) mod facts;
pub(crate) mod founder;
pub(crate) mod inspection;
pub(crate) mod lock;
pub(crate) mod members;
pub(crate) mod record;
pub(crate) mod state;
pub(crate) mod survey;
pub(crate) mod task_results;
pub(crate) mod views;
