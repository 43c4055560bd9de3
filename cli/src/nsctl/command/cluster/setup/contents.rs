//! The files in the directories of the nodes and of the administrator.

use std::path::Path;

use hearth_admin::proof::KEY_COUNT_MAX;
use hearth_text::{Secrets, TextFile};
use toml::Value;

use super::directory::{Directory, PUBLIC, SECRET};
use super::document::{Document, FILE_LEN_MAX};
use super::keepalived::{self, KEEPALIVED};
use super::node::{ADMIN, Node, failed};
use super::plan::{PLAN, Plan, SETTINGS};
use crate::nsctl::command::certs::Made;
use crate::nsctl::failure::Failure;

pub(super) const ACCESS: &str = "access.toml";
pub(super) const CA: &str = "ca.pem";
pub(super) const CLUSTER_KEY: &str = "cluster.key";
pub(super) const NSCTL: &str = "nsctl.toml";
/// `nsctl.toml` before its last change. It reaches the nodes that the change has not.
pub(super) const EARLIER_NSCTL: &str = "nsctl.toml.old";
pub(super) const CA_KEY: &str = "ca-key.pem";
pub(super) const CERTIFICATE: &str = "node.pem";
pub(super) const PRIVATE_KEY: &str = "node-key.pem";

const RULES: &str = r#"# Who may do what. A call is decided by the first rule whose `who` matches the client and whose `may` or `may_not`
# covers the call. Without such a rule, it is denied. So `may` alone limits nobody while a later rule allows more: to
# keep a client to what one rule allows, put a rule with the same `who` and may_not = "write" right below that one.
# Edit the file in the administrator's directory, and run `nsctl cluster apply`. A node reads it again when it changes.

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
        Self {
            cluster_key: format!("{}\n", new_key()).into(),
            ca: ca.certificate.clone().into(),
            access: RULES.into(),
        }
    }

    /// Reads the files in the administrator's directory.
    pub(super) fn read(admin: &Path) -> Result<Self, Failure> {
        let hint = format!("every node has this file: copy it to {}", admin.display());
        let read = |name| read_bytes(&admin.join(name)).map_err(|reason| failed(reason, &hint));
        Ok(Self {
            cluster_key: read(CLUSTER_KEY)?,
            ca: read(CA)?,
            access: read(ACCESS)?,
        })
    }

    /// Returns the cluster keys, the one in use first.
    pub(super) fn keys(&self) -> Result<Vec<Vec<u8>>, Failure> {
        let secrets = Secrets::parse(&self.cluster_key, KEY_COUNT_MAX);
        let invalid = |error| {
            failed(
                format!("{ADMIN}/{CLUSTER_KEY} {error}"),
                "copy the file back from a node",
            )
        };
        Ok(secrets.map_err(invalid)?.listed)
    }

    /// Returns the name, mode and content of each file.
    pub(super) fn files(&self) -> Vec<(&'static str, u32, Vec<u8>)> {
        vec![
            (CLUSTER_KEY, SECRET, self.cluster_key.clone()),
            (CA, PUBLIC, self.ca.clone()),
            (ACCESS, PUBLIC, self.access.clone()),
        ]
    }

    /// Returns a directory with these files and its `own`.
    fn directory(&self, name: &str, own: [(&'static str, u32, String); 3]) -> Directory {
        let mut files = self.files();
        files.extend(own.map(|(name, mode, text)| (name, mode, text.into())));
        let name = name.to_owned();
        Directory { name, files }
    }
}

/// Returns the directory of a new node. `rank` is its position among the voters.
pub(super) fn of_node(
    plan: &Plan,
    node: &Node,
    rank: usize,
    settings: &Document,
    shared: &Shared,
    made: &Made,
) -> Result<Directory, Failure> {
    let own = [
        (SETTINGS, PUBLIC, settings.text()),
        (CERTIFICATE, PUBLIC, made.certificate.clone()),
        (PRIVATE_KEY, SECRET, made.key.clone().unwrap_or_default()),
    ];
    let mut directory = shared.directory(&node.name, own);
    let file = keepalived::text(plan, node, settings, rank)?;
    directory
        .files
        .extend(file.map(|text| (KEEPALIVED, PUBLIC, text.into())));
    Ok(directory)
}

pub(super) fn of_admin(plan: &Plan, founders: &[Node], shared: &Shared, ca: &Made) -> Directory {
    let endpoints: Vec<String> = founders.iter().map(Node::address).collect();
    let mut nsctl = format!(
        "# Settings for nsctl --config FILE. Paths are relative to this file.\n\
         endpoints = {}\n\
         cluster-key-file = \"{CLUSTER_KEY}\"\n",
        Value::from(endpoints)
    );
    if plan.requires_tls() {
        nsctl += &format!("tls-ca = \"{CA}\"\n");
    }
    let own = [
        (NSCTL, PUBLIC, nsctl),
        (PLAN, PUBLIC, plan.text(founders)),
        (CA_KEY, SECRET, ca.key.clone().unwrap_or_default()),
    ];
    shared.directory(ADMIN, own)
}

pub(super) fn new_key() -> String {
    hearth_text::hex(&rand::random::<[u8; 32]>())
}

pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    let read = TextFile::new(path, FILE_LEN_MAX).read_bytes();
    read.map(|(bytes, _)| bytes)
        .map_err(|error| error.to_string())
}
