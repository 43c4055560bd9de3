//! Closed-loop load on any name server that speaks Pyro. Each connection sends its next call after the reply to
//! the last one has arrived and been checked.

mod endpoint;
mod load;
mod log;
mod plan;
mod report;
mod workload;

pub use endpoint::Endpoint;
pub use load::{Progress, run};
pub use plan::{Operation, Plan};
pub use report::{Latency, Report};
