//! Checks the table `[settings]` of `cluster.toml`, whose lines go into the `hearthd.toml` of every host.

use toml::Table;

use super::files::HEARTHD_TOML;

/// The keys that the table cannot have, because they differ between hosts or follow from another key of `cluster.toml`.
const RESERVED: &[&str] = &[
    "access",
    "client-tls",
    "cluster-key-file",
    "data-dir",
    "floating-address",
    "floating-interface",
    "health-check",
    "host",
    "http",
    "initial-cluster",
    "join",
    "learner",
    "node-id",
    "paths-relative-to",
    "peer-addr",
    "port",
    "reads",
    "storage",
    "tls",
    "vrrp-id",
];

/// Refuses the first key that does not belong in the table. `render` checks the other keys with the code of `hearthd`.
pub(super) fn check(settings: &Table) -> Result<(), String> {
    for (key, value) in settings {
        if RESERVED.contains(&key.as_str()) || value.is_table() {
            return Err(format!(
                "[settings] cannot have '{key}': it belongs at the top of this file, or in one host's {HEARTHD_TOML}"
            ));
        }
    }
    Ok(())
}
