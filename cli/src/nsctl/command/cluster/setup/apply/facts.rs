//! What a host is to have, and what `deploy/ansible/apply/host_facts.py` has found there.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};

use super::super::contents::{CLUSTER_KEY, PRIVATE_KEY};
use super::super::document::Document;
use super::super::keepalived::KEEPALIVED;
use super::super::plan::SETTINGS;
use super::super::target::Target;
use super::super::update::Draft;
use crate::nsctl::failure::Failure;

/// A host's directory, as it is about to be written.
pub(super) struct Wanted {
    pub(super) target: Target,
    pub(super) settings: Document,
    /// The digest of each file that the node reads.
    files: BTreeMap<String, String>,
    /// The digests of the cluster keys, the one in use first.
    keys: Vec<String>,
    pub(super) keepalived: Option<Vec<u8>>,
}

impl Wanted {
    pub(super) fn of(out: &Path, draft: &Draft, target: &Target) -> Result<Self, Failure> {
        let content = |file: &str| draft.content(out, &target.node, file);
        let settings = content(SETTINGS)?;
        let settings = hearth_text::decode(&settings).map_err(std::io::Error::other)?;
        let files = target
            .files
            .iter()
            .map(|it| Ok((it.clone(), digest(&content(it)?))));
        let keys = content(CLUSTER_KEY)?;
        let keys = keys.split(|it| *it == b'\n').map(<[u8]>::trim_ascii);
        Ok(Self {
            target: target.clone(),
            settings: Document::parse(&settings)?,
            files: files.collect::<Result<_, Failure>>()?,
            keys: keys
                .filter(|it| !it.is_empty() && !it.starts_with(b"#"))
                .map(digest)
                .collect(),
            keepalived: target
                .has_keepalived
                .then(|| content(KEEPALIVED))
                .transpose()?,
        })
    }

    pub(super) fn data_dir(&self) -> Option<&str> {
        self.settings.string("storage")?.strip_prefix("rocksdb:")
    }

    pub(super) fn floating_address(&self) -> Option<&str> {
        self.settings.string("floating-address")
    }

    /// Returns what the playbook is to look at on the host.
    pub(super) fn questions(&self) -> Json {
        let node = &self.target.node;
        json!({
            "name": node.name,
            "ports": [node.port, node.peer_port, node.http_port],
            "data_dir": self.data_dir(),
            "floating_address": self.floating_address(),
        })
    }

    /// Returns the files of which the host has other contents, or another owner or mode.
    pub(super) fn uncopied(&self, facts: &Facts) -> Vec<String> {
        let differing = self.files.iter().filter(|(name, it)| {
            facts.files.get(*name) != Some(it) || facts.files_of_others.contains(name)
        });
        differing.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn shares_key(&self, keys: &[String]) -> bool {
        self.keys.iter().any(|it| keys.contains(it))
    }

    /// Returns the peer addresses of the nodes with which this one forms a cluster if it has no data, itself included.
    pub(super) fn founders(&self) -> Vec<&str> {
        let listed = self
            .settings
            .get("initial-cluster")
            .and_then(|it| it.as_array());
        listed
            .into_iter()
            .flatten()
            .filter_map(|it| it.as_str())
            .collect()
    }

    /// Returns true if the host's files are of this cluster. Clusters may share a site's CA, so that shows nothing.
    pub(super) fn is_installed(&self, facts: &Facts) -> bool {
        let own_key = self.files.get(PRIVATE_KEY);
        self.shares_key(&facts.keys) || own_key.is_some() && own_key == facts.files.get(PRIVATE_KEY)
    }

    /// Returns true if nodes with the host's cluster keys and nodes with these accept each other.
    pub(super) fn has_fitting_keys(&self, facts: &Facts) -> bool {
        let accepts =
            |one: &[String], other: &[String]| other.first().is_none_or(|it| one.contains(it));
        accepts(&self.keys, &facts.keys) && accepts(&facts.keys, &self.keys)
    }
}

pub(super) fn digest(bytes: &[u8]) -> String {
    hearth_text::hex(&Sha256::digest(bytes))
}

/// Ansible's result of a task.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Attempt {
    pub(super) unreachable: bool,
    pub(super) skipped: bool,
    pub(super) rc: Option<i32>,
    pub(super) stdout: String,
    stderr: String,
    module_stderr: String,
    msg: String,
}

impl Attempt {
    /// Returns what has gone wrong, in one line.
    pub(super) fn error(&self) -> String {
        let texts = [&self.stderr, &self.module_stderr, &self.msg, &self.stdout];
        let text = texts.into_iter().find(|it| !it.trim().is_empty());
        let last = text
            .and_then(|it| it.trim().lines().last())
            .unwrap_or("no reason given");
        last.rsplit("via ssh: ")
            .next()
            .unwrap_or(last)
            .trim()
            .to_owned()
    }
}

/// The results of the login to a host, of the inspection as root, and of the trial of a program.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Visit {
    pub(super) login: Attempt,
    pub(super) inspection: Attempt,
    pub(super) trial: Attempt,
}

/// The state of a host. `host_facts.py` describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Facts {
    pub(super) machine: String,
    pub(super) systemd_error: Option<String>,
    pub(super) service: Service,
    pub(super) program: String,
    pub(super) installed: Option<Program>,
    pub(super) offered: Option<Program>,
    pub(super) runs_other_program: bool,
    pub(super) has_user: bool,
    pub(super) files: BTreeMap<String, String>,
    /// Those of them that are not for the service's user alone.
    pub(super) files_of_others: Vec<String>,
    pub(super) keys: Vec<String>,
    pub(super) peer_addr: Option<String>,
    pub(super) is_unfinished: bool,
    pub(super) has_data: bool,
    pub(super) data_by_hand: BTreeMap<String, Vec<String>>,
    pub(super) listeners: Vec<Listener>,
    pub(super) keepalived: Keepalived,
    pub(super) interfaces: Vec<String>,
    pub(super) subnet_interfaces: Vec<String>,
    pub(super) has_address: bool,
    pub(super) address_answers: bool,
}

impl Facts {
    /// Returns true if the host needs the program that was offered to it.
    pub(super) fn needs_program(&self) -> bool {
        let installed = self.installed.as_ref().map(|it| &it.digest);
        self.offered.as_ref().is_some_and(|it| {
            Some(&it.digest) != installed || it.is_package && !self.service.is_of_package
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    pub(super) is_loaded: bool,
    pub(super) is_masked: bool,
    pub(super) is_enabled: bool,
    pub(super) is_of_package: bool,
    pub(super) is_active: bool,
    pub(super) pid: u32,
    pub(super) command: String,
    pub(super) writable: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Program {
    pub(super) digest: String,
    pub(super) version: String,
    pub(super) is_package: bool,
    pub(super) error: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Listener {
    pub(super) port: u16,
    pub(super) pid: u32,
    pub(super) name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Keepalived {
    pub(super) service: Service,
    pub(super) digest: Option<String>,
    /// The floating address, if the file is Hearth's and nothing else.
    pub(super) address: Option<String>,
    pub(super) may_be_merged: bool,
}

impl Keepalived {
    /// Returns true if it runs Hearth's file, now or after a boot.
    pub(super) const fn is_on(&self) -> bool {
        self.address.is_some() && (self.service.is_active || self.service.is_enabled)
    }

    pub(super) const fn is_foreign(&self) -> bool {
        self.digest.is_some() && self.address.is_none()
    }
}
