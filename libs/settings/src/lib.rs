//! The settings of `hearthd`: their table, their sources, and the checks that need no host.
//!
//! `hearthd` builds its configuration from [`Sources`], and `nsctl` checks with them what it writes for a node. The crate
//! serves only these two programs, and its items may change in any release.

pub mod cluster;
pub mod founders;
pub mod machine;
pub mod parse;
pub mod protection;
pub mod running;
pub mod table;
pub mod tls;
pub mod values;

mod backslashes;
mod checks;
mod links;
mod paths;
mod pyro_items;
mod setting;
mod sources;

pub use self::backslashes::check_backslashes;
pub use self::checks::{MESSAGE_LEN_MAX, VALUE_COUNT_MAX};
pub use self::sources::{ConfigError, Given, Options, Origin, Sources};
