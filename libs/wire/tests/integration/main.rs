//! The integration tests of the crate, as one program, because linking takes longer than most tests.

#[path = "../support/mod.rs"]
mod support;

mod frames;
mod optional_key;
mod pickles;
mod serializers;
mod serializers_round_trip;
