//! Closed-loop load on any name server that speaks Pyro. Each connection sends its next call after the reply to
//! the last one has arrived and been checked.
//!
//! The load deliberately bypasses the client library. A call costs one encoded frame, one write, one read and
//! one comparison of the reply, so that most of a shared machine is left to the server.

mod connection;
mod error;
mod gap;
mod load;
mod log;
mod plan;
mod report;
mod tally;
mod workload;

pub use connection::Endpoint;
pub use error::BenchError;
pub use load::{Progress, run, run_with_keys};
pub use plan::{Operation, Plan};
pub use report::{Latency, Report};
