//! The files in the directories of the nodes and of the administrator.

use std::path::Path;

use hearth_admin::proof::KEY_COUNT_MAX;
use hearth_text::{Secrets, TextFile};
use toml::Value;

use crate::nsctl::certificates::Made;
use crate::nsctl::failure::Failure;
use crate::nsctl::platform::open_mode;
use crate::nsctl::setup::execute::host_commands::{Target, path_word};
use crate::nsctl::setup::render::keepalived;
use crate::nsctl::setup::render::keepalived::KEEPALIVED;
use crate::nsctl::setup::render::transaction::{Directory, PUBLIC, SECRET};
use crate::nsctl::setup::spec::cluster_file::{NSCTL, PLAN, Plan, SETTINGS};
use crate::nsctl::setup::spec::document::{Document, FILE_LEN_MAX};
use crate::nsctl::setup::spec::host::{ADMIN, Node, failed};
use crate::nsctl::setup::spec::hosts::Hosts;

pub(crate) const ACCESS: &str = "access.toml";
pub(crate) const CA: &str = "ca.pem";
pub(crate) const CLUSTER_KEY: &str = "cluster.key";
/// `nsctl.toml` before its last change. It reaches the nodes that the change has not.
pub(crate) const EARLIER_NSCTL: &str = "nsctl.toml.old";
pub(crate) const CA_KEY: &str = "ca-key.pem";
pub(crate) const CERTIFICATE: &str = "node.pem";
pub(crate) const PRIVATE_KEY: &str = "node-key.pem";

/// The files that are the same in every directory.
pub(crate) struct Shared {
    pub(crate) cluster_key: Vec<u8>,
    pub(crate) ca: Vec<u8>,
    pub(crate) access: Vec<u8>,
}

impl Shared {
    /// Creates the files of a new cluster, with a random key.
    pub(crate) fn new(ca: &Made) -> Self {
        Self {
            cluster_key: format!("{}\n", new_key()).into(),
            ca: ca.certificate.clone().into(),
            access: deployed!("templates/access.toml").into(),
        }
    }

    /// Reads the files in the administrator's directory.
    pub(crate) fn read(admin: &Path) -> Result<Self, Failure> {
        let hint = format!("every node has this file: copy it to {}", admin.display());
        let read = |name| read_bytes(&admin.join(name)).map_err(|reason| failed(reason, &hint));
        Ok(Self {
            cluster_key: read(CLUSTER_KEY)?,
            ca: read(CA)?,
            access: read(ACCESS)?,
        })
    }

    /// Returns the cluster keys, the one in use first.
    pub(crate) fn keys(&self) -> Result<Vec<Vec<u8>>, Failure> {
        let secrets = Secrets::parse(&self.cluster_key, KEY_COUNT_MAX);
        let hint = "copy the file back from a node";
        let invalid = |error| failed(format!("{ADMIN}/{CLUSTER_KEY} {error}"), hint);
        Ok(secrets.map_err(invalid)?.listed)
    }

    /// Returns the name, mode and content of each file.
    pub(crate) fn files(&self) -> Vec<(&'static str, u32, Vec<u8>)> {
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

/// Returns the directory of a new node, and its target. `rank` is its position among the voters.
pub(crate) fn of_node(
    plan: &Plan,
    node: &Node,
    rank: usize,
    settings: &Document,
    shared: &Shared,
    made: &Made,
) -> Result<(Directory, Target), Failure> {
    let own = [
        (SETTINGS, settings.mode(), settings.text()),
        (CERTIFICATE, PUBLIC, made.certificate.clone()),
        (PRIVATE_KEY, SECRET, made.key.clone().unwrap_or_default()),
    ];
    let mut dir = shared.directory(&node.name, own);
    let file = keepalived::text(plan, node, settings, rank)?.map(String::into_bytes);
    dir.files.extend(file.map(|it| (KEEPALIVED, PUBLIC, it)));
    let has = |file: &str| dir.files.iter().any(|it| it.0 == file);
    let target = Target::new(node, settings, has);
    Ok((dir, target))
}

pub(crate) fn of_admin(plan: &Plan, founders: &[Node], shared: &Shared, ca: &Made) -> Directory {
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

/// Warns if other users can read the keys: in their files, as after `git clone`, or in git's copies of them.
pub(crate) fn open_secrets(out: &Path, hosts: &Hosts) -> Option<String> {
    open_key_file(out, hosts).or_else(|| open_repository(out))
}

fn open_key_file(out: &Path, hosts: &Hosts) -> Option<String> {
    let dirs = [ADMIN].into_iter().chain(hosts.nodes().map(|it| &*it.name));
    let mut keys =
        dirs.flat_map(|dir| [CLUSTER_KEY, CA_KEY, PRIVATE_KEY].map(|it| out.join(dir).join(it)));
    let (key, mode) = keys.find_map(|it| Some((path_word(&it), open_mode(&it)?)))?;
    let out = path_word(out);
    Some(format!(
        "other users may be able to read the keys: {key} has mode {mode:o}. Run chmod -R go= {out}"
    ))
}

/// git stores the keys in files that follow the umask, so only a closed directory above them keeps them secret.
fn open_repository(out: &Path) -> Option<String> {
    let repository = out.join(".git");
    open_mode(&repository.join("objects"))?;
    open_mode(&repository)?;
    let mode = open_mode(out)?;
    let repository = path_word(&repository);
    let out = path_word(out);
    Some(format!(
        "other users may be able to read the keys in {repository}: {out} has mode {mode:o}. Run chmod 700 {out}"
    ))
}

pub(crate) fn new_key() -> String {
    hearth_text::hex(&rand::random::<[u8; 32]>())
}

pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    let read = TextFile::new(path, FILE_LEN_MAX).read_bytes();
    read.map(|(bytes, _)| bytes)
        .map_err(|error| error.to_string())
}
