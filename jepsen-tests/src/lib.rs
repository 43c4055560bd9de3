//! Tests of Hearth with real nodes, real faults and checkers.
//!
//! A [`run::Run`] owns everything that a test creates, and removes it in any case. A [`cluster::Cluster`]
//! consists of real `hearthd` processes, on loopback addresses or on a [`net::Net`] of its own, which can be
//! partitioned. [`client::Client`]s record their operations as a [`history`], and the checkers in [`check`]
//! decide whether one name server that never fails can have produced it. [`campaign::run`] runs [`workload`]s
//! and [`nemesis`]es at the same time and writes the [`artifacts`]. [`operator::run`] makes an operator's
//! mistakes instead, and [`pool::run`] times the health checks. The program `hearth-jepsen-tests` is their command line.

pub mod artifacts;
pub mod campaign;
pub mod check;
pub mod client;
pub mod cluster;
pub mod disk;
mod error;
mod floating;
pub mod history;
pub mod load;
pub mod nemesis;
pub mod net;
pub mod node;
pub mod operator;
pub mod pool;
pub mod preload;
pub mod process;
pub mod programs;
pub mod report;
pub mod run;
mod script;
mod seed;
pub mod shaper;
pub mod shim;
pub mod sim;
pub mod stranger;
pub mod swarm;
pub mod volume;
mod worker;
pub mod workload;

pub use error::{Result, RigError};
