//! The program `nsctl`. It uses the library as any other program does, through the public items of `hearth_cli`.

mod args;
mod certificates;
pub(crate) mod command;
mod config_file;
mod confirm;
mod draft;
mod exit_code;
mod failover;
mod failure;
mod file_keys;
mod formats;
mod health_status;
mod interrupt;
pub(crate) mod legacy;
mod members;
mod outcome;
mod output;
mod patience;
mod platform;
mod records;
mod session;
mod setup;
mod transfer;
