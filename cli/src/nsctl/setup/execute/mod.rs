//! Stage 5: carries a plan out, in one of two ways.
//!
//! - **By hand:** `manual_steps` prints it as shell commands from `host_commands`. `update_report`, `verify_report` and
//!   `init_steps` are the output of the commands around these.
//! - **By Ansible:** `ansible` writes and runs the playbook, with its `inventory` and the `site`'s settings. `contract` has the
//!   data that passes between the two. `response` turns the plan into that data, and `summary` into the lines that a person reads.
//!   `members` makes the changes of the cluster's members that the playbook asks for.

pub(crate) mod ansible;
pub(crate) mod contract;
#[cfg(test)]
mod contract_test;
mod host_commands;
pub(crate) mod init_steps;
pub(crate) mod inventory;
pub(crate) mod manual_steps;
pub(crate) mod members;
pub(crate) mod response;
mod site;
mod summary;
pub(crate) mod update_report;
pub(crate) mod verify_report;
mod yaml;
