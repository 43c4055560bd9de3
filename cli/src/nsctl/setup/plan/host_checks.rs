//! The checks before any change that need only one host. Each returns the cause of a refusal, and the next step.

use std::path::Path;

use crate::nsctl::setup::observe::facts::{HostFacts, Listener};
use crate::nsctl::setup::observe::inspection::Inspection;
use crate::nsctl::setup::shell::{cluster_command, quote};
use crate::nsctl::setup::spec::files::{CLUSTER_TOML, HEARTHD_TOML, KEEPALIVED_CONF};
use crate::nsctl::setup::spec::service_paths::{SERVICE_DATA_DIR, unwritable_log};

/// Returns the first reason why a node cannot run as the service of its host.
pub(super) fn first_obstacle(root: &Path, inspection: &Inspection<'_>) -> Option<String> {
    let facts = &inspection.facts;
    no_systemd(facts)
        .or_else(|| port_in_use(facts))
        .or_else(|| started_by_hand(root, inspection))
        .or_else(|| foreign_server(inspection))
        .or_else(|| unusable_unit(inspection))
        .or_else(|| unwritable_path(inspection))
        .or_else(|| unusable_program(facts))
        .or_else(|| wrong_interface(inspection))
        .or_else(|| foreign_keepalived_conf(root, inspection))
}

fn no_systemd(facts: &HostFacts) -> Option<String> {
    let error = facts.systemd_error.as_ref()?;
    Some(format!(
        "systemd does not run there ({error}). Follow the steps that `nsctl cluster update` prints"
    ))
}

/// Finds another program than `hearthd` at the node's ports.
fn port_in_use(facts: &HostFacts) -> Option<String> {
    let Listener { name, pid, port } = facts.listeners.first()?;
    if name == "hearthd" {
        return None;
    }
    let remedy = match pid {
        // systemd itself listens for a socket unit.
        1 => "`systemctl list-sockets` names the unit, such as cockpit.socket. Disable that",
        _ => "Stop that program",
    };
    Some(format!(
        "{name} (process {pid}) listens at port {port}. {remedy}, or give the node other ports in {CLUSTER_TOML}"
    ))
}

/// Finds a node that runs, or has run, outside the service. The service would start without that node's data.
fn started_by_hand(root: &Path, inspection: &Inspection<'_>) -> Option<String> {
    let old_data_dir = data_outside_service(root, inspection);
    // After `port_in_use`, a listener can only be a `hearthd`.
    let process = inspection.facts.listeners.first();
    let evidence = match process {
        Some(process) => format!("process {}", process.pid),
        None => format!("its data is in {}", old_data_dir.as_ref()?),
    };
    let stop = if process.is_some() {
        "stop it, and "
    } else {
        ""
    };

    let old_dir = old_data_dir
        .as_deref()
        .and_then(|dir| dir.strip_suffix("/names"));
    let old_dir = quote(old_dir.unwrap_or("ITS-DIRECTORY").to_owned());
    let mut commands = Vec::new();
    if let Some(data_dir) = inspection.dir.data_dir() {
        if inspection.lacks_data() {
            let data_dir = quote(data_dir.to_owned());
            commands.push(format!("sudo mkdir -p {SERVICE_DATA_DIR}"));
            commands.push(format!("sudo mv -T {old_dir}/names {data_dir}"));
        }
        // When systemd finds that this directory has another owner, it gives all files in it to the service's user.
        commands.push(format!("sudo chown -R root: {SERVICE_DATA_DIR}/"));
    }
    commands.push(format!(
        "sudo install -D -m 600 {old_dir}/cluster.key /etc/hearth/cluster.key"
    ));
    Some(format!(
        "its node was started by hand, or by another unit than hearthd.service ({evidence}). To move it, {stop}run on that host:\n    \
         {}\n  Then run `{} -- --limit {}`. Move one node at a time, and never without its data",
        commands.join(" && "),
        cluster_command("apply", root),
        inspection.host().name
    ))
}

/// Returns where a node of this cluster has left its data, if the service's data directory is empty.
fn data_outside_service(root: &Path, inspection: &Inspection<'_>) -> Option<String> {
    if !inspection.lacks_data() {
        return None;
    }
    for (path, key_digests) in &inspection.facts.manual_data_dirs {
        if inspection.shares_cluster_key(key_digests) {
            return Some(path.clone());
        }
    }
    // The node may have run in the cluster's directory itself, on this machine or in a shared home.
    let local = root.join(&inspection.host().name).join("names");
    local.is_dir().then(|| local.display().to_string())
}

/// Finds a server that does not belong to this cluster, or that the other nodes would refuse.
fn foreign_server(inspection: &Inspection<'_>) -> Option<String> {
    let facts = &inspection.facts;
    if inspection.is_installed() {
        let text = "its node has another cluster.key. If the key was rotated from another copy of this directory, use that copy. If \
                    you have replaced the key here, put the earlier one back, and use `nsctl cluster rotate-key`";
        let is_cut_off = facts.service.is_active && !inspection.has_compatible_keys();
        return is_cut_off.then(|| text.to_owned());
    }
    if !facts.keys.is_empty() {
        let text = "it has a node of another cluster, with another key in /etc/hearth. Check its name in cluster.toml. If you have \
                    lost that cluster's directory, see \"Rebuild a lost directory\" in docs/guides/cluster-directory.md";
        return Some(text.to_owned());
    }
    // Accept a single server as the sole founder, because that is how it grows into a cluster.
    let dir = inspection.dir;
    let is_sole_founder =
        !dir.host.is_learner && !dir.joins() && dir.settings.founders().len() <= 1;
    let text = "it has a name server, or names, of its own. If that is this cluster's data, copy cluster.key into /etc/hearth. \
                Otherwise see \"From one node to three\" in docs/guides/set-up-a-cluster.md";
    (inspection.has_any_server() && !is_sole_founder).then(|| text.to_owned())
}

/// Finds a `hearthd.service` that would not run the node with its files and its data.
fn unusable_unit(inspection: &Inspection<'_>) -> Option<String> {
    let service = &inspection.facts.service;
    if service.is_masked {
        return Some("hearthd.service is masked. Run `sudo systemctl unmask hearthd` there".into());
    }
    let config = format!("/etc/hearth/{HEARTHD_TOML}");
    if service.is_loaded && !service.command.contains(&config) {
        return Some(format!(
            "hearthd.service does not run hearthd with {config}. Remove that unit, or correct its ExecStart"
        ));
    }
    let data_dir = inspection.dir.data_dir()?;
    (service.has_process() && inspection.lacks_data()).then(|| {
        format!(
            "its server runs, but has no data in {data_dir}, so a restart would leave it without names. Name its data directory as \
             storage in its {HEARTHD_TOML}. If it has none, save its names with `nsctl export`, and stop it"
        )
    })
}

/// Finds a data directory or a log in a place where the unit does not let the node write.
fn unwritable_path(inspection: &Inspection<'_>) -> Option<String> {
    let writable = &inspection.facts.service.writable;
    let mut allowed = writable
        .iter()
        .map(String::as_str)
        .chain([SERVICE_DATA_DIR]);
    if let Some(data_dir) = inspection.dir.data_dir()
        && !allowed.any(|dir| Path::new(data_dir).starts_with(dir))
    {
        return Some(format!(
            "the service may write only in {SERVICE_DATA_DIR}, and the node's storage is {data_dir}. Change storage, snapshot-dir and \
             audit-log in {}/{HEARTHD_TOML}, or allow that place with ReadWritePaths in a drop-in of hearthd.service",
            inspection.host().name
        ));
    }
    unwritable_log(&inspection.dir.settings, writable)
}

/// Finds a host that would be left without a `hearthd` that runs there.
fn unusable_program(facts: &HostFacts) -> Option<String> {
    const HINT: &str = "In Hearth's sources, `make dist` builds one that runs on older systems too, and `make dist ARCH=aarch64` one for \
                        64-bit Arm. Name the .deb in target/dist, or bin/hearthd of the archive there, with --program FILE";
    if let Some(offered) = &facts.offered {
        let error = offered.error.as_ref()?;
        return Some(format!(
            "the program does not run there: {error}. {HINT}; for hosts of different kinds, add -- --limit HOST"
        ));
    }
    let text = format!("it has no hearthd, and there is none beside nsctl. {HINT}");
    facts.installed.is_none().then_some(text)
}

/// Finds an interface that is missing, for which keepalived would wait, or that is in another subnet than the floating address.
fn wrong_interface(inspection: &Inspection<'_>) -> Option<String> {
    let address = inspection.dir.floating_address()?;
    let interface = inspection.dir.settings.string("floating-interface")?;
    let facts = &inspection.facts;
    // If no interface has an address in that subnet, the site may route the floating address, so accept any that exists.
    let candidates = if facts.subnet_interfaces.is_empty() {
        &facts.interfaces
    } else {
        &facts.subnet_interfaces
    };
    if candidates.iter().any(|name| name == interface) {
        return None;
    }
    Some(format!(
        "the floating address {address} cannot be on {interface} there. Set floating-interface in {CLUSTER_TOML}, or interface in \
         this host's entry, to one of these: {}",
        candidates.join(", ")
    ))
}

/// Finds a `keepalived.conf` that is somebody else's, and into which Hearth's lines have not been merged.
fn foreign_keepalived_conf(root: &Path, inspection: &Inspection<'_>) -> Option<String> {
    let keepalived = &inspection.facts.keepalived;
    let is_in_the_way = keepalived.has_foreign_conf() && !keepalived.may_be_merged;
    (inspection.dir.has_keepalived && is_in_the_way).then(|| {
        format!(
            "/etc/keepalived/{KEEPALIVED_CONF} is not Hearth's. Move it away if nothing needs it. Otherwise run `{}`, and merge \
             {}/{KEEPALIVED_CONF} into it",
            cluster_command("update", root),
            inspection.host().name
        )
    })
}
