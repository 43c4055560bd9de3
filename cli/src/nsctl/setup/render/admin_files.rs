//! Renders the two settings files in the administrator's directory: `cluster.toml` and `nsctl.toml`.

use toml::Value;

use super::settings::SHARED_MARK;
use crate::nsctl::setup::spec::choices::ClientTls;
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{CA_PEM, CLUSTER_KEY};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;

/// Returns the `cluster.toml` of a new cluster.
pub(super) fn new_cluster_toml(spec: &ClusterSpec, founders: &[Host]) -> String {
    let mut text = format!(
        "# After a change here, run `nsctl cluster apply`. `nsctl help cluster update` describes all keys.\n\
         client-tls = {}\nreads = \"{}\"\nhealth-check = \"{}\"\n",
        spec.requires_tls(),
        spec.reads.unwrap_or_default(),
        spec.health_check_or_default()
    );
    if let Some(dir) = &spec.data_dir {
        text += &format!("data-dir = {}\n", Value::from(dir.as_str()));
    }
    if let Some(address) = spec.floating_address {
        text += &format!("floating-address = \"{address}\"\n");
        text += &format!("floating-interface = \"{}\"\n", spec.interface());
    }
    text.extend(founders.iter().map(host_table));
    text
}

/// Returns a host's table for `cluster.toml`.
pub(super) fn host_table(host: &Host) -> String {
    let role = if host.is_founder {
        "founder"
    } else if host.is_learner {
        "learner"
    } else {
        "voter"
    };
    let mut text = format!("\n[[{role}]]\n");
    text += &format!("host = \"{}\"\n", host.hostname);
    text += &format!("port = {}\n", host.port);
    text += &format!("peer-port = {}\n", host.peer_port);
    if host.http_port > 0 {
        text += &format!("http-port = {}\n", host.http_port);
    }
    if host.is_local_learner {
        text += "local = true\n";
    }
    if let Some(interface) = &host.interface {
        text += &format!("interface = {}\n", Value::from(interface.as_str()));
    }
    text
}

/// Returns the `nsctl.toml` of a new cluster.
pub(super) fn new_nsctl_toml(spec: &ClusterSpec, founders: &[Host]) -> String {
    let endpoints: Vec<String> = founders.iter().map(Host::client_addr).collect();
    let mut text = format!(
        "# Settings for nsctl --config FILE. Paths are relative to this file.\n\
         endpoints = {}\n\
         cluster-key-file = \"{CLUSTER_KEY}\"\n",
        Value::from(endpoints)
    );
    if spec.requires_tls() {
        text += &format!("tls-ca = \"{CA_PEM}\"\n");
    }
    text
}

/// Brings `nsctl.toml` in line with `cluster.toml`, so that `nsctl` reaches the voters once they have their new settings.
pub(super) fn update_nsctl_toml(config: &mut Document, spec: &ClusterSpec, hosts: &Hosts) {
    let endpoints: Vec<String> = hosts.voters().map(Host::client_addr).collect();
    config.set("endpoints", endpoints);

    // With optional TLS, leave `tls-ca` as it is: that also works with the nodes that still have the previous mode.
    let has_ca = config.string("tls-ca").is_some();
    match spec.client_tls {
        Some(ClientTls::Required) if !has_ca => config.set("tls-ca", CA_PEM),
        Some(ClientTls::Off) if has_ca => config.remove("tls-ca"),
        _ => {}
    }

    // The nodes refuse `nsctl` unless it has their HMAC key.
    match spec.settings.get("key") {
        Some(key) => {
            let text = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            config.set("key", text);
            config.mark("key", SHARED_MARK);
        }
        None => config.remove_marked(SHARED_MARK),
    }
}
