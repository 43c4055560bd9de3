//! What a host is to have, and what `deploy/ansible/apply/host_facts.py` has found there.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::super::contents::{CLUSTER_KEY, PRIVATE_KEY};
use super::super::document::Document;
use super::super::keepalived::KEEPALIVED;
use super::super::plan::SETTINGS;
use super::super::planner;
use super::super::target::Target;
use super::super::update::Draft;
use crate::nsctl::failure::Failure;

/// A host's directory, as it is about to be written.
pub(super) struct Wanted {
    pub(super) target: Target,
    pub(super) settings: Document,
    /// The digest of each file that the node reads.
    pub(super) files: BTreeMap<String, String>,
    /// The digests of the cluster keys, the one in use first.
    keys: Vec<String>,
    pub(super) keepalived: Option<Vec<u8>>,
}

impl Wanted {
    pub(super) fn of(out: &Path, draft: &Draft, target: &Target) -> Result<Self, Failure> {
        let content = |file: &str| draft.content(out, &target.node, file);
        let settings = content(SETTINGS)?;
        let settings = hearth_text::decode(&settings).map_err(std::io::Error::other)?;
        let file = |name: &String| Ok((name.clone(), digest(&content(name)?)));
        let files: Result<_, Failure> = target.files.iter().map(file).collect();
        let keys = content(CLUSTER_KEY)?;
        let keys = keys.split(|it| *it == b'\n').map(<[u8]>::trim_ascii);
        let keys = keys.filter(|it| !it.is_empty() && !it.starts_with(b"#"));
        let keepalived = target.has_keepalived.then(|| content(KEEPALIVED));
        Ok(Self {
            target: target.clone(),
            settings: Document::parse(&settings)?,
            files: files?,
            keys: keys.map(digest).collect(),
            keepalived: keepalived.transpose()?,
        })
    }

    pub(super) fn data_dir(&self) -> Option<&str> {
        self.settings.data_dir()
    }

    pub(super) fn floating_address(&self) -> Option<&str> {
        self.settings.string("floating-address")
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

/// The state of a host. `host_facts.py` describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Facts {
    pub(super) machine: String,
    pub(super) systemd_error: Option<String>,
    pub(super) service: Service,
    pub(super) installed: Option<Program>,
    pub(super) offered: Option<Program>,
    pub(super) runs_other_program: bool,
    pub(super) has_earlier_unit: bool,
    pub(super) unit_has_key: bool,
    pub(super) last_run: Option<String>,
    pub(super) applied_files: Vec<String>,
    pub(super) lock: Option<String>,
    pub(super) is_unchecked: bool,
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
    pub(super) router_answers: bool,
    pub(super) unreached: BTreeMap<String, String>,
    pub(super) unreached_by_admin: Option<String>,
}

impl Facts {
    /// Returns the program that was offered to the host, if it needs that.
    pub(super) fn new_program(&self) -> Option<&Program> {
        let installed = self.installed.as_ref().map(|it| &it.digest);
        self.offered.as_ref().filter(|it| {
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
    /// Tells whether it runs any file of Hearth, now or after a boot.
    pub(super) const fn on_or_off(&self) -> planner::Keepalived {
        match self.address.is_some() && (self.service.is_active || self.service.is_enabled) {
            true => planner::Keepalived::Astray,
            false => planner::Keepalived::Off,
        }
    }

    pub(super) const fn is_foreign(&self) -> bool {
        self.digest.is_some() && self.address.is_none()
    }
}
