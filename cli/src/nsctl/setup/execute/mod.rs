//! The stage `execute` of a change.

pub(crate) mod ansible;
pub(crate) mod host_commands;
pub(crate) mod init_steps;
pub(crate) mod manual_steps;
pub(crate) mod site;
