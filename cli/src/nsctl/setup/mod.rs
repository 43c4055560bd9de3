//! The commands that write the directories of a cluster's hosts from the administrator's directory, put them into force, and
//! compare them with the nodes.

/// The text of a file in `deploy`.
macro_rules! deployed {
    ($($path:literal),+) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/", $($path),+))
    };
}

pub(crate) mod execute;
pub(crate) mod observe;
pub(crate) mod plan;
pub(crate) mod render;
pub(crate) mod spec;
