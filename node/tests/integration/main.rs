//! The integration tests of the crate, as one program, because linking takes longer than most tests.

#[path = "../support/mod.rs"]
mod support;

mod access;
mod audit;
mod autoclean;
mod backups;
mod cluster;
mod command_line;
mod config_file;
mod deploy;
mod embedded;
mod extended_log;
mod failing_disk;
mod founders;
mod front;
mod full_disk;
mod hostile;
mod http;
mod kill;
mod learners;
mod leases;
mod legacy;
mod limits;
mod metrics;
mod offline;
mod operator;
mod own_store;
mod pyro_files;
mod refusals;
mod reload;
mod service_manager;
mod startup;
mod strangers;
mod streams;
mod text_files;
mod tls;
