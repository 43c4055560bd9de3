//! Renders a host's `hearthd.toml`: creates a new one, or brings an existing one in line with `cluster.toml`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use toml::Value;

use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::spec::choices::{ClientTls, Reads};
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{CLUSTER_TOML, HEARTHD_TOML, NODE_KEY_PEM, NODE_PEM};
use crate::nsctl::setup::spec::host::{DEFAULT_PORT, Host};
use crate::nsctl::setup::spec::hosts::{Hosts, LISTED_MARK};
use crate::nsctl::setup::spec::service_paths::SERVICE_DATA_DIR;

/// Marks a line that comes from `[settings]`, so that it is removed when that table no longer has the key.
pub(super) const SHARED_MARK: &str = "# from [settings] in cluster.toml";

/// Marks a `reads` that comes from `cluster.toml`, and not from a person's edit.
const READS_MARK: &str = "# as in cluster.toml";

/// Marks the lines about the floating address, so that they are removed when `cluster.toml` no longer has one.
const FLOATING_MARK: &str = "# as in keepalived.conf";

/// How a node without data finds its cluster. Each variant has peer addresses.
pub(super) enum Bootstrap {
    /// It forms a cluster with these founders, of which it is one.
    InitialCluster(Vec<String>),
    /// It joins through one of these voters.
    Join(Vec<String>),
}

/// Returns the settings of a new host.
pub(super) fn create(
    spec: &ClusterSpec,
    host: &Host,
    bootstrap: Bootstrap,
) -> Result<Document, Failure> {
    let line_if = |is_wanted: bool, line| if is_wanted { line } else { "" };
    // A node that is bound to a host name also listens at localhost. One that is bound to an IP address needs a setting for that.
    let needs_localhost = host.ip().is_some() && !host.is_loopback() && !host.is_local_learner;
    let storage_lines = storage_lines(spec, host);
    let membership = match bootstrap {
        Bootstrap::InitialCluster(addrs) => format!("initial-cluster = {}", Value::from(addrs)),
        Bootstrap::Join(addrs) => format!("join = {}", Value::from(addrs)),
    };
    let text = format!(
        deploy_file!("templates/hearthd.toml.in"),
        host = host.client_hostname(),
        port = host.port,
        localhost = line_if(needs_localhost, "listen-localhost = true\n"),
        http = host.http_port,
        check = spec.health_check_or_default(),
        data = line_if(!host.is_local_learner, &storage_lines),
        peer_addr = host.peer_addr(),
        membership = membership,
        learner = line_if(host.is_learner, "learner = true\n"),
    );
    let mut settings = Document::parse(&text)?;
    set_choices(&mut settings, spec, host, spec.reads);
    set_floating_address(&mut settings, spec, host);
    Ok(settings)
}

/// Brings a host's settings in line with `cluster.toml`. With `force_join`, a founder gets settings that join the other voters.
pub(super) fn update(
    settings: &mut Document,
    spec: &ClusterSpec,
    hosts: &Hosts,
    host: &Host,
    force_join: bool,
) {
    set_choices(settings, spec, host, host.reads);
    set_floating_address(settings, spec, host);
    set_ports(settings, host);
    if host.is_learner {
        settings.set("learner", true);
    } else {
        settings.remove("learner");
    }
    set_bootstrap(settings, hosts, host, force_join);
}

/// Returns the mode of client TLS that a host's settings give.
pub(super) fn client_tls(settings: &Document) -> ClientTls {
    if settings.get("tls-cert").is_none() {
        return ClientTls::Off;
    }
    match settings.string("tls") {
        Some("off") => ClientTls::Off,
        Some("optional") => ClientTls::Optional,
        _ => ClientTls::Required,
    }
}

/// Fails if a person has turned on client TLS for a host, while `cluster.toml` does not say what is to become of it.
pub(super) fn check_client_tls(spec: &ClusterSpec, hosts: &Hosts) -> Result<(), Failure> {
    if !matches!(spec.client_tls, None | Some(ClientTls::NotChosen)) {
        return Ok(());
    }
    for (host, settings) in hosts.with_settings() {
        if client_tls(settings) != ClientTls::Off {
            return Err(failed(
                format!(
                    "{}/{HEARTHD_TOML} has TLS for clients, but {CLUSTER_TOML} does not",
                    host.name
                ),
                r#"in admin/cluster.toml, set client-tls to "required" or "optional" to keep it, or to "off" to turn it off"#,
            ));
        }
    }
    Ok(())
}

/// Returns the data directory of a new host.
pub(super) fn storage_path(spec: &ClusterSpec, host: &Host) -> PathBuf {
    data_path(spec, host, "names", "")
}

fn storage_lines(spec: &ClusterSpec, host: &Host) -> String {
    let storage = format!("rocksdb:{}", storage_path(spec, host).display());
    // The nodes of one cluster can share a directory of snapshots, so its name is the same for all.
    let snapshot_dir = base_dir(spec).join("snapshots");
    // The audit log is beside the data directory, where the node can write however it is run.
    let audit_log = data_path(spec, host, "audit", ".jsonl");
    let mut lines = format!(
        "\n# Data, a daily snapshot, and the record of who changed what.\nstorage = {}\nsnapshot-dir = {}\naudit-log = {}\n",
        Value::from(storage),
        Value::from(snapshot_dir.display().to_string()),
        Value::from(audit_log.display().to_string()),
    );
    if spec.data_dir.is_some() {
        lines += "create-parents = true\n";
    }
    lines
}

/// Returns a path under `data-dir`. It includes the host's name if other nodes may see that directory too, as in a shared home.
fn data_path(spec: &ClusterSpec, host: &Host, stem: &str, extension: &str) -> PathBuf {
    let base = base_dir(spec);
    let is_service_dir = host.is_local_learner || base == Path::new(SERVICE_DATA_DIR);
    let is_private = spec.data_dir.is_none() || is_service_dir && !host.may_share_machine();
    if is_private {
        base.join(format!("{stem}{extension}"))
    } else {
        base.join(format!("{stem}-{}{extension}", host.name))
    }
}

fn base_dir(spec: &ClusterSpec) -> &Path {
    Path::new(spec.data_dir.as_deref().unwrap_or_default())
}

/// Sets what `cluster.toml` chooses for all hosts, apart from the floating address.
fn set_choices(settings: &mut Document, spec: &ClusterSpec, host: &Host, reads: Option<Reads>) {
    set_shared_settings(settings, spec, host);
    if let Some(check) = spec.health_check {
        settings.set("health-check", check.to_string());
    }
    if let Some(reads) = reads {
        set_reads(settings, reads);
    }
    if let Some(mode) = spec.client_tls
        && mode != client_tls(settings)
    {
        set_client_tls(settings, mode);
    }
}

/// Copies the lines of `[settings]`, and removes those that the table no longer has.
fn set_shared_settings(settings: &mut Document, spec: &ClusterSpec, host: &Host) {
    let mut shared = spec.settings.clone();
    // A local learner keeps listening only at localhost, so that no other machine comes to depend on it.
    if host.is_local_learner {
        shared.remove("host");
    }
    for key in settings.marked(SHARED_MARK) {
        if shared.contains_key(&key) {
            continue;
        }
        if key == "host" {
            // Go back to the host's own name. Without the line, the node would listen only at localhost.
            settings.set("host", host.client_hostname());
            settings.unmark("host", SHARED_MARK);
        } else if let Some(off) = off_value(&key) {
            settings.set(&key, off);
            settings.unmark(&key, SHARED_MARK);
        } else {
            settings.remove(&key);
        }
    }
    for (key, value) in shared {
        settings.set(&key, value);
        settings.mark(&key, SHARED_MARK);
    }
}

/// Returns the value that turns a protection off. Without its line, a node would stay closed until no voter has that protection.
fn off_value(key: &str) -> Option<&'static str> {
    match key {
        "key" => Some(""),
        "tls-client-ca" => Some("off"),
        _ => None,
    }
}

fn set_reads(settings: &mut Document, reads: Reads) {
    if reads != Reads::Linearizable {
        settings.set("reads", reads.to_string());
        settings.mark("reads", READS_MARK);
    } else if !settings.marked(READS_MARK).is_empty() {
        // The default gets no line, so that a person can add their own for this host.
        settings.remove("reads");
    }
}

fn set_client_tls(settings: &mut Document, mode: ClientTls) {
    match mode {
        ClientTls::NotChosen => {}
        ClientTls::Off => {
            // Remove the lines only if they are those that `nsctl` writes. A person's own stay for later use.
            let are_generated = settings.string("tls-cert") == Some(NODE_PEM)
                && matches!(settings.string("tls-client-ca"), None | Some("off"));
            if are_generated {
                settings.remove("tls-cert");
                settings.remove("tls-key");
            }
            settings.set("tls", "off");
        }
        ClientTls::Optional | ClientTls::Required => {
            if settings.get("tls-cert").is_none() {
                settings.set("tls-cert", NODE_PEM);
                settings.set("tls-key", NODE_KEY_PEM);
            }
            settings.set("tls", mode.to_string());
        }
    }
}

fn set_floating_address(settings: &mut Document, spec: &ClusterSpec, host: &Host) {
    let Some(address) = spec.floating_address_of(host) else {
        settings.remove_marked(FLOATING_MARK);
        return;
    };
    settings.set("floating-address", address.to_string());
    settings.mark("floating-address", FLOATING_MARK);
    settings.set("floating-interface", spec.interface_of(host));
    settings.mark("floating-interface", FLOATING_MARK);
}

fn set_ports(settings: &mut Document, host: &Host) {
    if settings.port("port").unwrap_or(DEFAULT_PORT) != host.port {
        settings.set("port", i64::from(host.port));
    }
    if let Some(port) = settings.port("http")
        && port != host.http_port
    {
        // Keep the host name, if a person has given the web page one of its own.
        let http = settings.string("http").unwrap_or_default();
        match http.rsplit_once(':') {
            Some((hostname, _)) => settings.set("http", format!("{hostname}:{}", host.http_port)),
            None => settings.set("http", i64::from(host.http_port)),
        }
    }
    settings.set("peer-addr", host.peer_addr());
}

/// Lets the node join the other voters, unless it is one of the original founders and these are all still listed.
///
/// It never writes a new `initial-cluster`, because another list of founders could form a second cluster. A node with data ignores
/// both `initial-cluster` and `join`.
fn set_bootstrap(settings: &mut Document, hosts: &Hosts, host: &Host, force_join: bool) {
    if force_join {
        settings.remove("node-id");
    }
    let founders = hosts.all.iter().filter(|other| other.is_founder);
    let founder_addrs: BTreeSet<String> = founders.map(Host::peer_addr).collect();
    let stays_founder =
        !force_join && !founder_addrs.is_empty() && settings.founders() == founder_addrs;
    let join_addrs = hosts.join_addrs(host);
    // Nothing else in a sole founder's settings names another machine, and its own name may lead to loopback.
    let is_named = host.ip().is_none() && !host.is_loopback();
    if stays_founder && founder_addrs.len() == 1 && is_named && !join_addrs.is_empty() {
        settings.set("expected-voters", join_addrs.clone());
    } else {
        settings.remove("expected-voters");
    }
    if stays_founder {
        return;
    }
    settings.remove("initial-cluster");
    settings.mark("peer-addr", LISTED_MARK);
    if join_addrs.is_empty() {
        settings.remove("join");
    } else {
        settings.set("join", join_addrs);
    }
}
