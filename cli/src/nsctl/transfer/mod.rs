//! The import of a registry into a name server, from a file or from another name server.

mod batches;
mod feed;
mod import;
mod same_server;
mod source;
mod tally;

pub(crate) use batches::{OnConflict, Rules};
pub(crate) use import::import;
pub(crate) use source::Source;
pub(crate) use tally::Counts;
