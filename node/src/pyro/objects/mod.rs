//! The objects that Pyro clients call: a decoded call becomes an operation of the service, and its result a Python value.
//!
//! A call passes through `dispatch` (object and member), `arguments` (binding), and `nameserver` with `changes`, `daemon`,
//! `cluster` or `registry` (the method). `results` and `listing` make the values and exceptions, and `outcome` says how they
//! are sent. `batch` runs several calls. `waiting` has the methods that wait, and `streams` their item streams.

mod arguments;
mod batch;
mod changes;
mod cluster;
mod daemon;
pub(super) mod dispatch;
pub(super) mod listing;
mod nameserver;
pub(super) mod object;
pub(super) mod outcome;
pub(super) mod python;
mod registry;
mod results;
pub(super) mod streams;
pub(super) mod waiting;
