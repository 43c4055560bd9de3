//! Checks the table `[settings]` of `cluster.toml`, whose lines go into the `hearthd.toml` of every host.

use toml::{Table, Value};

/// Refuses the first key that does not belong in the table. `render` checks the other keys with the code of `hearthd`.
pub(super) fn check(settings: &Table) -> Result<(), String> {
    for (key, value) in settings {
        if key == "host" && !matches!(value.as_str(), Some("0.0.0.0" | "::")) {
            return Err(format!(
                "[settings] cannot have host = {value}: write \"0.0.0.0\" for all IPv4 addresses of each machine, \"::\" for IPv6 \
                 too, or put one address into that host's hearthd.toml"
            ));
        }
        if let Some(instead) = alternative(key, value) {
            return Err(format!("[settings] cannot have '{key}': {instead}"));
        }
    }
    Ok(())
}

/// Returns what to do instead, if the key differs between hosts or follows from another key of `cluster.toml`.
fn alternative(key: &str, value: &Value) -> Option<&'static str> {
    Some(match key {
        "client-tls" | "data-dir" | "floating-address" | "floating-interface" | "health-check"
        | "reads" | "vrrp-id" => "it belongs at the top of this file",
        "tls" => "set client-tls at the top of this file",
        "port" => "it belongs in the entry of each host",
        "http" => "set http-port in the entry of each host, or http in one host's hearthd.toml",
        "peer-addr" => "set host and peer-port in the entry of each host",
        "storage" => {
            "set data-dir at the top of this file for new hosts, or storage in one host's hearthd.toml"
        }
        "initial-cluster" | "join" | "expected-voters" | "learner" => {
            "it follows from the entries [[founder]], [[voter]] and [[learner]]"
        }
        "access" => "write the rules into admin/access.toml",
        "cluster-key-file" => "the key is in admin/cluster.key",
        "node-id" | "paths-relative-to" => "it belongs in one host's hearthd.toml",
        _ if value.is_table() => "no setting is a table; write each as KEY = VALUE",
        _ => return None,
    })
}
