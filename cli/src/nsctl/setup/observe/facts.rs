//! What a host is to have, and what `deploy/ansible/apply/host_facts.py` has found there.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::execute::host_commands::Target;
use crate::nsctl::setup::plan::actions as planner;
use crate::nsctl::setup::render::contents::{CLUSTER_KEY, PRIVATE_KEY};
use crate::nsctl::setup::render::keepalived::KEEPALIVED;
use crate::nsctl::setup::render::update::Draft;
use crate::nsctl::setup::spec::cluster_file::SETTINGS;
use crate::nsctl::setup::spec::document::Document;

/// A host's directory, as it is about to be written.
pub(crate) struct Wanted {
    pub(crate) target: Target,
    pub(crate) settings: Document,
    /// The digest of each file that the node reads.
    pub(crate) files: BTreeMap<String, String>,
    /// The digests of the cluster keys, the one in use first.
    keys: Vec<String>,
    pub(crate) keepalived: Option<Vec<u8>>,
}

impl Wanted {
    pub(crate) fn of(out: &Path, draft: &Draft, target: &Target) -> Result<Self, Failure> {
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

    pub(crate) fn data_dir(&self) -> Option<&str> {
        self.settings.data_dir()
    }

    pub(crate) fn floating_address(&self) -> Option<&str> {
        self.settings.string("floating-address")
    }

    /// Returns the files of which the host has other contents, or another owner or mode.
    pub(crate) fn uncopied(&self, facts: &Facts) -> Vec<String> {
        let differing = self.files.iter().filter(|(name, it)| {
            facts.files.get(*name) != Some(it) || facts.files_of_others.contains(name)
        });
        differing.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn shares_key(&self, keys: &[String]) -> bool {
        self.keys.iter().any(|it| keys.contains(it))
    }

    /// Returns true if the host's files are of this cluster. Clusters may share a site's CA, so that shows nothing.
    pub(crate) fn is_installed(&self, facts: &Facts) -> bool {
        let own_key = self.files.get(PRIVATE_KEY);
        self.shares_key(&facts.keys) || own_key.is_some() && own_key == facts.files.get(PRIVATE_KEY)
    }

    /// Returns true if nodes with the host's cluster keys and nodes with these accept each other.
    pub(crate) fn has_fitting_keys(&self, facts: &Facts) -> bool {
        let accepts =
            |one: &[String], other: &[String]| other.first().is_none_or(|it| one.contains(it));
        accepts(&self.keys, &facts.keys) && accepts(&facts.keys, &self.keys)
    }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    hearth_text::hex(&Sha256::digest(bytes))
}

/// The state of a host. `host_facts.py` describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Facts {
    pub(crate) machine: String,
    pub(crate) systemd_error: Option<String>,
    pub(crate) service: Service,
    pub(crate) installed: Option<Program>,
    pub(crate) offered: Option<Program>,
    pub(crate) runs_other_program: bool,
    pub(crate) has_earlier_unit: bool,
    pub(crate) unit_has_key: bool,
    pub(crate) last_run: Option<String>,
    pub(crate) applied_files: Vec<String>,
    pub(crate) lock: Option<String>,
    pub(crate) is_unchecked: bool,
    pub(crate) files: BTreeMap<String, String>,
    /// Those of them that are not for the service's user alone.
    pub(crate) files_of_others: Vec<String>,
    pub(crate) keys: Vec<String>,
    pub(crate) peer_addr: Option<String>,
    pub(crate) is_unfinished: bool,
    pub(crate) has_data: bool,
    pub(crate) data_by_hand: BTreeMap<String, Vec<String>>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) keepalived: Keepalived,
    pub(crate) interfaces: Vec<String>,
    pub(crate) subnet_interfaces: Vec<String>,
    pub(crate) has_address: bool,
    pub(crate) address_answers: bool,
    pub(crate) router_answers: bool,
    pub(crate) unreached: BTreeMap<String, String>,
    pub(crate) unreached_by_admin: Option<String>,
}

impl Facts {
    /// Returns the program that was offered to the host, if it needs that.
    pub(crate) fn new_program(&self) -> Option<&Program> {
        let installed = self.installed.as_ref().map(|it| &it.digest);
        self.offered.as_ref().filter(|it| {
            Some(&it.digest) != installed || it.is_package && !self.service.is_of_package
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Service {
    pub(crate) is_loaded: bool,
    pub(crate) is_masked: bool,
    pub(crate) is_enabled: bool,
    pub(crate) is_of_package: bool,
    pub(crate) is_active: bool,
    pub(crate) pid: u32,
    pub(crate) command: String,
    pub(crate) writable: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Program {
    pub(crate) digest: String,
    pub(crate) version: String,
    pub(crate) is_package: bool,
    pub(crate) error: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listener {
    pub(crate) port: u16,
    pub(crate) pid: u32,
    pub(crate) name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Keepalived {
    pub(crate) service: Service,
    pub(crate) digest: Option<String>,
    /// The floating address, if the file is Hearth's and nothing else.
    pub(crate) address: Option<String>,
    pub(crate) may_be_merged: bool,
}

impl Keepalived {
    /// Tells whether it runs any file of Hearth, now or after a boot.
    pub(crate) const fn on_or_off(&self) -> planner::Keepalived {
        match self.address.is_some() && (self.service.is_active || self.service.is_enabled) {
            true => planner::Keepalived::Astray,
            false => planner::Keepalived::Off,
        }
    }

    pub(crate) const fn is_foreign(&self) -> bool {
        self.digest.is_some() && self.address.is_none()
    }
}
