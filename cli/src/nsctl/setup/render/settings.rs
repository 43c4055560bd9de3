//! The lines of a node's `hearthd.toml` that follow from the plan.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use toml::Value;

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::render::contents::{CERTIFICATE, PRIVATE_KEY};
use crate::nsctl::setup::spec::cluster_file::{
    ClientTls, PACKAGE_DATA_DIR, PLAN, Plan, Reads, SETTINGS,
};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::{Node, failed};
use crate::nsctl::setup::spec::hosts::{Hosts, LISTED, Member, port_of};

/// The comment after a line that goes when it leaves `[settings]`.
const SHARED: &str = "# from [settings] in cluster.toml";

/// The comment after a `reads` that no person has added.
const CHOSEN: &str = "# as in cluster.toml";

/// The comment after the lines about the floating address, which go when the plan no longer has one.
const FLOATING: &str = "# as in keepalived.conf";

/// Returns the settings of a new node. `membership` is `initial-cluster` or `join`, and `peers` its value.
pub(crate) fn new(
    plan: &Plan,
    node: &Node,
    membership: &str,
    peers: Vec<String>,
) -> Result<Document, Failure> {
    let path = |kind: &str, path: PathBuf| Value::from(format!("{kind}{}", path.display()));
    let only = |is_wanted: bool, line| if is_wanted { line } else { "" };
    let data = format!(
        "\n# Data, a daily snapshot, and the record of who changed what.\nstorage = {}\nsnapshot-dir = {}\naudit-log = {}\n{}",
        path("rocksdb:", plan.storage(node)),
        path("", plan.snapshot_dir()),
        path("", plan.audit_log(node)),
        only(plan.data_dir.is_some(), "create-parents = true\n"),
    );
    // A node with a host name listens at localhost anyway.
    let is_by_ip = node.ip().is_some() && !node.is_local() && !node.serves_itself_only;
    let text = format!(
        deployed!("templates/hearthd.toml.in"),
        host = node.client_host(),
        port = node.port,
        localhost = only(is_by_ip, "listen-localhost = true\n"),
        http = node.http_port,
        check = plan.check(),
        data = only(!node.serves_itself_only, &data),
        peer_addr = node.peer_addr(),
        membership = format_args!("{membership} = {}", Value::from(peers)),
        learner = only(node.is_learner, "learner = true\n"),
    );
    let mut settings = Document::parse(&text)?;
    apply_choices(&mut settings, plan, plan.reads);
    apply_floating(&mut settings, plan, node);
    Ok(settings)
}

/// Names the places of the Debian package's service where the settings have those of a plan without `data-dir`.
pub(crate) fn fit_to_service(settings: &mut Document) {
    if settings.string("storage") == Some("rocksdb:names") {
        settings.set("storage", format!("rocksdb:{PACKAGE_DATA_DIR}/names"));
        settings.set("create-parents", true);
    }
    if settings.string("snapshot-dir") == Some("snapshots") {
        settings.set("snapshot-dir", format!("{PACKAGE_DATA_DIR}/snapshots"));
    }
    if settings.string("audit-log") == Some("audit.jsonl") {
        settings.set("audit-log", format!("{PACKAGE_DATA_DIR}/audit.jsonl"));
    }
}

/// Returns the reason why the Debian package's service could not open a log that the settings name. `writable` are the
/// further places that its unit allows.
pub(crate) fn unwritable_log(settings: &Document, writable: &[String]) -> Option<String> {
    let usual = [PACKAGE_DATA_DIR, "/var/log/hearth", "/run/hearth", "/dev"];
    let places = writable.iter().map(String::as_str).chain(usual);
    ["audit-log", "log-file"].into_iter().find_map(|key| {
        let file = settings.string(key).filter(|it| !it.is_empty())?;
        let path = Path::new("/etc/hearth").join(file);
        (!places.clone().any(|it| path.starts_with(it))).then(|| {
            format!(
                "hearthd.service would not start with {key} = {file:?}, because it may not write {}. Name a file in \
                 {PACKAGE_DATA_DIR} or /var/log/hearth, or allow that place with ReadWritePaths in a drop-in",
                path.display()
            )
        })
    })
}

/// Brings a member's settings in line with the plan. With `rejoins`, a founder joins instead.
pub(crate) fn apply(
    settings: &mut Document,
    plan: &Plan,
    hosts: &Hosts,
    member: &Member,
    rejoins: bool,
) {
    let node = &member.node;
    apply_choices(settings, plan, member.reads);
    apply_floating(settings, plan, node);
    if port_of(settings, "port").unwrap_or(crate::nsctl::setup::spec::host::CLIENT_PORT)
        != node.port
    {
        settings.set("port", i64::from(node.port));
    }
    if port_of(settings, "http").is_some_and(|port| port != node.http_port) {
        match settings.string("http").and_then(|it| it.rsplit_once(':')) {
            Some((host, _)) => settings.set("http", format!("{host}:{}", node.http_port)),
            None => settings.set("http", i64::from(node.http_port)),
        }
    }
    settings.set("peer-addr", node.peer_addr());
    match node.is_learner {
        true => settings.set("learner", true),
        false => settings.remove("learner"),
    }
    if rejoins {
        settings.remove("node-id");
    }
    // Another list of founders could found a second cluster. A node with data needs neither list.
    let founders = hosts.members.iter().filter(|it| it.is_founder);
    let founders: BTreeSet<_> = founders.map(|it| it.node.peer_addr()).collect();
    if rejoins || founders.is_empty() || settings.founders() != founders {
        settings.remove("initial-cluster");
        settings.mark("peer-addr", LISTED);
        match hosts.seeds(node) {
            seeds if seeds.is_empty() => settings.remove("join"),
            seeds => settings.set("join", seeds),
        }
    }
}

fn apply_floating(settings: &mut Document, plan: &Plan, node: &Node) {
    let Some((address, interface)) = plan.floating_of(node) else {
        return settings.remove_marked(FLOATING);
    };
    for (key, value) in [
        ("floating-address", &*address.to_string()),
        ("floating-interface", interface),
    ] {
        settings.set(key, value);
        settings.mark(key, FLOATING);
    }
}

fn apply_choices(settings: &mut Document, plan: &Plan, reads: Option<Reads>) {
    let mut gone = settings.marked(SHARED);
    gone.retain(|it| !plan.settings.contains_key(it));
    gone.iter().for_each(|key| settings.remove(key));
    for (key, value) in &plan.settings {
        settings.set(key, value.clone());
        settings.mark(key, SHARED);
    }
    if let Some(check) = plan.health_check {
        settings.set("health-check", check.to_string());
    }
    // Without the default's line, a person can add their own.
    match reads {
        Some(Reads::Linearizable) if !settings.marked(CHOSEN).is_empty() => {
            settings.remove("reads")
        }
        Some(Reads::Linearizable) | None => {}
        Some(reads) => {
            settings.set("reads", reads.to_string());
            settings.mark("reads", CHOSEN);
        }
    }
    match plan.client_tls.filter(|it| *it != client_tls(settings)) {
        None | Some(ClientTls::NeverOn) => {}
        Some(ClientTls::Off)
            if settings.string("tls-cert") == Some(CERTIFICATE)
                && settings.get("tls-client-ca").is_none() =>
        {
            ["tls", "tls-cert", "tls-key"]
                .into_iter()
                .for_each(|key| settings.remove(key));
        }
        Some(ClientTls::Off) => settings.set("tls", "off"),
        Some(mode) => {
            if settings.get("tls-cert").is_none() {
                settings.set("tls-cert", CERTIFICATE);
                settings.set("tls-key", PRIVATE_KEY);
            }
            settings.set("tls", mode.to_string());
        }
    }
}

/// Gives the administrator's `nsctl.toml` the HMAC key of `[settings]`, without which the nodes refuse `nsctl`.
pub(crate) fn apply_hmac_key(config: &mut Document, plan: &Plan) {
    match plan.settings.get("key") {
        Some(key) => {
            let text = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            config.set("key", text);
            config.mark("key", SHARED);
        }
        None => config.remove_marked(SHARED),
    }
}

/// Returns the mode that a node's settings give.
pub(crate) fn client_tls(settings: &Document) -> ClientTls {
    match (settings.get("tls-cert"), settings.string("tls")) {
        (None, _) | (_, Some("off")) => ClientTls::Off,
        (_, Some("optional")) => ClientTls::Optional,
        _ => ClientTls::Required,
    }
}

/// Fails if a host has client TLS that the plan does not know of.
pub(crate) fn check_tls(plan: &Plan, hosts: &Hosts) -> Result<(), Failure> {
    let has_tls = |it: &(&Node, &Document)| client_tls(it.1) != ClientTls::Off;
    match (plan.client_tls, hosts.written().find(has_tls)) {
        (None | Some(ClientTls::NeverOn), Some((Node { name, .. }, _))) => Err(failed(
            format!("{name}/{SETTINGS} has TLS for clients, but {PLAN} does not"),
            r#"in admin/cluster.toml, set client-tls to "required" or "optional" to keep it, or to "off" to turn it off"#,
        )),
        _ => Ok(()),
    }
}
