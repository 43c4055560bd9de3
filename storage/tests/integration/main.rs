//! The integration tests of the crate, as one program, because linking takes longer than most tests.

#[path = "../leftovers/mod.rs"]
mod leftovers;

mod cache;
mod compat;
mod conformance;
mod cost;
mod crash;
mod damage;
mod events;
mod extension;
mod file;
mod largest;
mod leases;
mod log;
mod patterns;
mod plateau;
mod prepared;
mod random;
mod removal;
