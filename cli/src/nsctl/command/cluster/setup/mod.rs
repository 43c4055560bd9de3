//! The commands that write the directories of a cluster's hosts from the administrator's directory.

mod contents;
mod directory;
mod document;
mod hosts;
mod init;
mod keepalived;
mod node;
mod plan;
mod rollout;
mod rotate_key;
mod settings;
mod steps;
mod update;

pub(super) use self::init::Init;
pub(super) use self::rotate_key::RotateKey;
pub(super) use self::update::Update;
