//! The whole directory of a cluster, as one value.

use std::path::{Path, PathBuf};

use super::cluster_file::{ClusterSpec, DEFAULT_INTERFACE};
use super::files::SharedFiles;
use super::host::Host;
use super::hosts::Hosts;
use super::service_paths::{SERVICE_DATA_DIR, use_service_paths};
use crate::nsctl::failure::Failure;

/// What a cluster's directory has. `apply` adjusts it in memory to what it finds on the hosts, before the files are rendered.
pub(crate) struct ClusterDir {
    pub(crate) root: PathBuf,
    pub(crate) spec: ClusterSpec,
    pub(crate) hosts: Hosts,
    pub(crate) shared: SharedFiles,
    /// The keys that such adjustments have set in `spec`, and that `cluster.toml` must get too.
    pub(crate) added_keys: Vec<AddedKey>,
    /// True if a node or a host has shown that the cluster has been formed. The files alone cannot tell.
    pub(crate) is_known_to_exist: bool,
}

/// A key that `nsctl` adds at the top of `cluster.toml`.
pub(crate) struct AddedKey {
    pub(crate) key: &'static str,
    pub(crate) value: toml::Value,
    /// The end of the sentence that reports it, such as "from the hosts".
    pub(crate) reason: String,
}

impl ClusterDir {
    pub(crate) fn read(root: &Path) -> Result<Self, Failure> {
        let spec = ClusterSpec::read(root)?;
        let hosts = Hosts::read(root, &spec)?;
        let shared = SharedFiles::read(root)?;
        Ok(Self {
            root: root.to_owned(),
            spec,
            hosts,
            shared,
            added_keys: Vec::new(),
            is_known_to_exist: false,
        })
    }

    /// Lets all nodes keep their data where `hearthd.service` may write.
    pub(crate) fn use_service_paths(&mut self) {
        self.use_service_paths_where(|_| true);
    }

    /// Does that for new hosts, and for those others for which `is_affected` is true.
    pub(crate) fn use_service_paths_where(&mut self, is_affected: impl Fn(&Host) -> bool) {
        if self.spec.data_dir.is_none() {
            self.spec.data_dir = Some(SERVICE_DATA_DIR.to_owned());
            self.added_keys.push(AddedKey {
                key: "data-dir",
                value: SERVICE_DATA_DIR.into(),
                reason: "for the service".to_owned(),
            });
        }
        for host in &self.hosts.all {
            if is_affected(host)
                && let Some(settings) = self.hosts.settings.get_mut(&host.name)
            {
                use_service_paths(settings);
            }
        }
    }

    /// Replaces the default interface of the floating address if all voters have the same other one, and only that.
    ///
    /// `interfaces_of` returns a host's interfaces in the subnet of the floating address.
    pub(crate) fn detect_interface(&mut self, interfaces_of: impl Fn(&Host) -> Vec<String>) {
        if self.spec.interface() != DEFAULT_INTERFACE {
            return;
        }
        let voters = self.hosts.voters().filter(|host| host.interface.is_none());
        let mut lists: Vec<Vec<String>> = voters.map(interfaces_of).collect();
        lists.dedup();
        let [common] = lists.as_slice() else { return };
        let [name] = common.as_slice() else { return };
        if hearth_net::interface_name(name).is_ok_and(|name| name != DEFAULT_INTERFACE) {
            self.spec.floating_interface = Some(name.clone());
            self.added_keys.push(AddedKey {
                key: "floating-interface",
                value: name.as_str().into(),
                reason: "from the hosts".to_owned(),
            });
        }
    }

    /// Returns true if a host would form a cluster alone when it starts without data, although other voters are listed.
    pub(crate) fn has_sole_founder(&self) -> bool {
        let mut all_settings = self.hosts.settings.values();
        let founds_alone = all_settings.any(|settings| settings.founders().len() == 1);
        founds_alone && self.hosts.voters().count() > 1
    }

    /// Treats the founders of a running cluster as ordinary voters, so that they get settings that join it instead of forming one.
    pub(crate) fn demote_founders(&mut self) {
        self.is_known_to_exist = true;
        for host in &mut self.hosts.all {
            host.is_founder = false;
        }
    }
}
