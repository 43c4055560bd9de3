//! Creates and renews certificates, for the `certs` commands and for the directories of a cluster.

pub(crate) mod gitignore;

mod authority;
mod files;
mod renewal;

pub(crate) use self::authority::{Authority, Subject, date};
pub(crate) use self::files::{Made, Pair};
pub(crate) use self::renewal::{find_key, read, reissued, subject};
