//! Renders `admin/inventory.yml`, which tells Ansible the hosts, and what to look at on each.

use std::collections::BTreeMap;
use std::env;

use serde_json::{Value as Json, json};

use super::contract::InventoryVariables;
use super::yaml::{self, path_text};
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::setup::observe::facts::{FactsQuery, RemovedHostQuery};
use crate::nsctl::setup::render::host_dir::HostDir;
use crate::nsctl::setup::render::update::RenderedCluster;
use crate::nsctl::setup::shell::cluster_command;
use crate::nsctl::setup::spec::files::{ADMIN, CLUSTER_TOML, read_bytes};
use crate::nsctl::setup::spec::host::Host;

pub(super) const INVENTORY_YML: &str = "inventory.yml";

pub(super) fn render(rendered: &RenderedCluster) -> Result<String, Failure> {
    let nsctl = env::current_exe()?;
    let mut variables = InventoryVariables {
        hearth_nsctl: path_text(&nsctl)?,
        hearth_own_program: None,
    };
    let hearthd = nsctl.with_file_name("hearthd");
    if hearthd.is_file() {
        variables.hearth_own_program = Some(path_text(&hearthd)?);
    }
    Ok(format!(
        "# `nsctl cluster apply` writes this file anew. Put your own variables into host_vars or group_vars beside it.\n\
         hearth_nodes:\n  vars:\n{}{}",
        yaml::mapping(&variables, "    "),
        hosts_section(rendered)
    ))
}

/// Fails if the inventory on disk has other hosts or queries than the rendered cluster.
///
/// That happens when a site runs the playbook from its own Ansible after an edit of `cluster.toml`.
pub(crate) fn check_up_to_date(rendered: &RenderedCluster) -> Result<(), Failure> {
    let on_disk = read_bytes(&rendered.root.join(ADMIN).join(INVENTORY_YML)).unwrap_or_default();
    if on_disk.ends_with(hosts_section(rendered).as_bytes()) {
        return Ok(());
    }
    let apply = cluster_command("apply", &rendered.root);
    Err(refused(
        format!("{INVENTORY_YML} is older than {CLUSTER_TOML}"),
        &format!("`{apply} -- --list-hosts` writes it anew"),
    ))
}

/// Returns the last part of the file, which lists the hosts by name.
fn hosts_section(rendered: &RenderedCluster) -> String {
    let mut entries = BTreeMap::new();
    for host in &rendered.removed {
        let query = RemovedHostQuery { has_left: true };
        entries.insert(&host.name, host_entry(host, &json!(query)));
    }
    for dir in &rendered.dirs {
        let query = facts_query(rendered, dir);
        entries.insert(&dir.host.name, host_entry(&dir.host, &json!(query)));
    }
    let entries: String = entries.into_values().collect();
    format!("  hosts:\n{entries}")
}

fn host_entry(host: &Host, query: &Json) -> String {
    let mut text = format!("    {}:\n", json!(host.name));
    // The query is a JSON text, which the playbook passes to `host_facts.py` as one argument.
    let query = yaml::string(&query.to_string());
    text += &format!("      hearth_questions: {query}\n");
    if host.hostname != host.name {
        text += &format!("      ansible_host: {}\n", yaml::string(&host.hostname));
    }
    text
}

fn facts_query<'a>(rendered: &'a RenderedCluster, dir: &'a HostDir) -> FactsQuery<'a> {
    let host = &dir.host;
    let mut peers = BTreeMap::new();
    for other in rendered.dirs.iter().map(|other| &other.host) {
        let never_connect = host.is_learner && other.is_learner;
        if other.name != host.name && !never_connect {
            let peer = (other.hostname.as_str(), other.peer_port);
            peers.insert(other.name.as_str(), peer);
        }
    }
    let endpoint = (host.hostname.as_str(), host.port);
    FactsQuery {
        name: &host.name,
        ports: host.ports(),
        endpoint: (!host.is_learner).then_some(endpoint),
        peers,
        data_dir: dir.data_dir(),
        floating_address: dir.floating_address(),
    }
}
