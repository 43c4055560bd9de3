//! The commands that write the directories of a cluster's hosts from the administrator's directory, put them into force, and
//! compare them with the nodes.

/// The text of a file in `deploy`.
macro_rules! deployed {
    ($($path:literal),+) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/", $($path),+))
    };
}

mod apply;
mod check;
mod comparison;
mod contents;
mod directory;
mod document;
mod expiry;
mod hosts;
mod init;
mod keepalived;
mod node;
mod peers;
mod plan;
mod planner;
mod record;
mod rollout;
mod rotate_key;
mod settings;
mod steps;
mod target;
mod update;
mod verify;
mod views;
mod wait;

pub(super) use self::apply::{Apply, PlaybookStep};
pub(super) use self::init::Init;
pub(super) use self::rotate_key::RotateKey;
pub(super) use self::update::Update;
pub(super) use self::verify::Verify;
pub(super) use self::wait::Wait;
