//! The commands that write the directories of a cluster's hosts.

mod contents;
mod directory;
mod init;
mod node;
mod plan;
mod steps;

pub(super) use self::init::Init;
