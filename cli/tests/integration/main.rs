//! The integration tests of the crate, as one program, because linking takes longer than most tests.

#[path = "../support/mod.rs"]
mod support;

mod bench;
mod certs;
mod cluster;
mod cluster_apply;
mod cluster_certificates;
mod cluster_init;
mod cluster_update;
mod compatibility;
mod config_file;
mod connection;
mod health;
mod import;
mod leases;
mod locate;
mod name_server;
mod nsctl;
mod objects;
mod serializers;
mod tls_doctor;
mod tls_servers;
mod top;
mod transfer;
mod waiting;
