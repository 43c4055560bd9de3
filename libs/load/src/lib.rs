//! Load on a server, for `nsctl bench` and for the load generator of `make compare`.
//!
//! [`repeat`] is the closed loop: a client makes its next call when it has checked the last reply. [`Connection`] speaks Pyro,
//! and bypasses the client library. A call costs one frame, one write and one read, so that most of a shared machine is left
//! to the server.

mod closed_loop;
mod connection;
mod error;
mod gap;
mod tally;

pub use closed_loop::{Caller, Times, repeat};
pub use connection::{Connection, Options, Stream};
pub use error::LoadError;
pub use tally::{Fault, Tally};
