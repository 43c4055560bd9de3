//! The files in the directories of the nodes and of the administrator.

use std::io;

use toml::Value;

use super::directory::{Directory, PUBLIC, SECRET};
use super::node::{ADMIN, Node};
use super::plan::{PLAN, Plan, SETTINGS};
use crate::nsctl::command::certs::Made;
use crate::nsctl::failure::Failure;

pub(super) const ACCESS: &str = "access.toml";
pub(super) const CA: &str = "ca.pem";
pub(super) const CLUSTER_KEY: &str = "cluster.key";
pub(super) const NSCTL: &str = "nsctl.toml";
const CA_KEY: &str = "ca-key.pem";
const CERTIFICATE: &str = "node.pem";
const PRIVATE_KEY: &str = "node-key.pem";

const RULES: &str = r#"# Who may do what. The first rule that matches decides, and what no rule allows is denied.
# Keep this file the same on all nodes and in the administrator's directory. A node reads it again when it changes.

[[rule]]  # nsctl with the administrator's nsctl.toml
who = "cluster-key"
may = ["read", "write", "admin"]

[[rule]]  # Pyro clients, as with Pyro's own name server
who = "anyone"
via = "pyro"
may = ["read", "write"]

[[rule]]  # HTTP clients that connect to localhost
who = "loopback"
via = "http"
may = ["read", "write"]

[[rule]]  # browsers, Prometheus and all other HTTP clients
who = "anyone"
via = "http"
may = "read"
"#;

/// The files that are the same in every directory.
pub(super) struct Shared {
    pub(super) cluster_key: Vec<u8>,
    pub(super) ca: Vec<u8>,
    pub(super) access: Vec<u8>,
}

impl Shared {
    /// Creates the files of a new cluster, with a random key.
    pub(super) fn new(ca: &Made) -> Self {
        let key = rand::random::<[u8; 32]>().map(|byte| format!("{byte:02x}"));
        Self {
            cluster_key: format!("{}\n", key.concat()).into(),
            ca: ca.certificate.clone().into(),
            access: RULES.into(),
        }
    }

    /// Returns a directory with these files and its `own`.
    fn directory(&self, name: &str, own: [(&'static str, u32, String); 3]) -> Directory {
        let mut files = vec![
            (CLUSTER_KEY, SECRET, self.cluster_key.clone()),
            (CA, PUBLIC, self.ca.clone()),
            (ACCESS, PUBLIC, self.access.clone()),
        ];
        files.extend(own.map(|(name, mode, text)| (name, mode, text.into())));
        let name = name.to_owned();
        Directory { name, files }
    }
}

pub(super) fn of_node(node: &Node, settings: String, shared: &Shared, made: &Made) -> Directory {
    let own = [
        (SETTINGS, PUBLIC, settings),
        (CERTIFICATE, PUBLIC, made.certificate.clone()),
        (PRIVATE_KEY, SECRET, made.key.clone().unwrap_or_default()),
    ];
    shared.directory(&node.name, own)
}

pub(super) fn of_admin(plan: &Plan, shared: &Shared, ca: &Made) -> Result<Directory, Failure> {
    let endpoints: Vec<String> = plan.founders.iter().map(Node::address).collect();
    let mut nsctl = format!(
        "# Settings for nsctl --config FILE. Paths are relative to this file.\n\
         endpoints = {}\n\
         cluster-key-file = \"{CLUSTER_KEY}\"\n",
        Value::from(endpoints)
    );
    if plan.client_tls {
        nsctl += &format!("tls-ca = \"{CA}\"\n");
    }
    let choices = toml::to_string(plan).map_err(io::Error::other)?;
    let choices = format!(
        "# The choices that `nsctl cluster init --add HOST` repeats for a new node.\n{choices}"
    );
    let own = [
        (NSCTL, PUBLIC, nsctl),
        (PLAN, PUBLIC, choices),
        (CA_KEY, SECRET, ca.key.clone().unwrap_or_default()),
    ];
    Ok(shared.directory(ADMIN, own))
}

/// Returns the settings file of a founder, or of a node that joins through `members`.
pub(super) fn settings(plan: &Plan, node: &Node, members: Option<&[Node]>) -> String {
    let mut peers: Vec<String> = Vec::new();
    for addr in members
        .unwrap_or(&plan.founders)
        .iter()
        .map(Node::peer_addr)
    {
        if !peers.contains(&addr) {
            peers.push(addr);
        }
    }
    let membership = match members {
        Some(_) => "join",
        None => "initial-cluster",
    };
    let line = |key: &str, value: Value| format!("{key} = {value}\n");
    let line_if = |is_wanted: bool, key, value| match is_wanted {
        true => line(key, value),
        false => String::new(),
    };
    [
        "# The settings of one node: hearthd --config FILE. `hearthd --help` describes all keys.\n"
            .to_owned(),
        line("paths-relative-to", "file".into()),
        "\n# Clients, and the web page.\n".to_owned(),
        line("host", node.host.as_str().into()),
        line("port", i64::from(node.port).into()),
        // A node with a host name does so anyway.
        line_if(
            node.ip().is_some() && !node.is_local(),
            "listen-localhost",
            true.into(),
        ),
        line("http", i64::from(node.http_port).into()),
        line("access", ACCESS.into()),
        line_if(plan.client_tls, "tls-cert", CERTIFICATE.into()),
        line_if(plan.client_tls, "tls-key", PRIVATE_KEY.into()),
        "\n# With tcp or pyro, tag queries leave out names whose daemons do not answer.\n"
            .to_owned(),
        line("health-check", plan.health_check.as_str().into()),
        "\n# Data, and a daily snapshot.\n".to_owned(),
        line(
            "storage",
            format!("rocksdb:{}", plan.storage(node).display()).into(),
        ),
        line(
            "snapshot-dir",
            plan.snapshot_dir().display().to_string().into(),
        ),
        line_if(plan.data_dir.is_some(), "create-parents", true.into()),
        "\n# The other nodes.\n".to_owned(),
        line("peer-addr", node.peer_addr().into()),
        line(membership, peers.into()),
        line_if(node.is_learner, "learner", true.into()),
        line("cluster-key-file", CLUSTER_KEY.into()),
        line("peer-tls-cert", CERTIFICATE.into()),
        line("peer-tls-key", PRIVATE_KEY.into()),
        line("peer-tls-ca", CA.into()),
    ]
    .concat()
}
