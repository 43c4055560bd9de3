//! Puts together the files of a directory that does not exist yet: that of a new host, or the administrator's.

use std::time::SystemTime;

use super::admin_files::{new_cluster_toml, new_nsctl_toml};
use super::host_dir::HostDir;
use super::keepalived::ConfRenderer;
use super::transaction::{NewDir, NewFile};
use crate::nsctl::certificates::{Authority, Made, Subject};
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::files::{
    ACCESS_TOML, ADMIN, CA_KEY_PEM, CA_PEM, CLUSTER_KEY, CLUSTER_TOML, HEARTHD_TOML,
    KEEPALIVED_CONF, NODE_KEY_PEM, NODE_PEM, NSCTL_TOML, PUBLIC_MODE, SECRET_MODE, SharedFiles,
};
use crate::nsctl::setup::spec::host::Host;

/// What the directories of all new hosts of a cluster are made from.
pub(super) struct HostTemplate<'a> {
    pub(super) spec: &'a ClusterSpec,
    pub(super) shared: &'a SharedFiles,
    pub(super) authority: &'a Authority,
    pub(super) keepalived: &'a ConfRenderer<'a>,
    /// The time from which the certificates are valid.
    pub(super) now: SystemTime,
}

/// The rendered directory of a new host.
pub(super) struct NewHostDir {
    pub(super) dir: HostDir,
    pub(super) files: NewDir,
    pub(super) certificate: Made,
}

impl HostTemplate<'_> {
    /// Issues the host's certificate, and renders its directory. `voter_index` is its position among the voters.
    pub(super) fn render(
        &self,
        host: &Host,
        voter_index: usize,
        settings: &Document,
    ) -> Result<NewHostDir, Failure> {
        // TLS clients that connect to the floating address check that address in the certificate.
        let mut names = vec![host.hostname.clone()];
        if let Some(address) = self.spec.floating_address_of(host) {
            names.push(address.to_string());
        }
        let certificate = self.authority.issue(&Subject::node(&names)?, self.now)?;
        let key = certificate.key.clone().unwrap_or_default();

        let mut files = shared_files(self.shared);
        files.extend([
            NewFile::new(HEARTHD_TOML, settings.mode(), settings.text()),
            NewFile::new(NODE_PEM, PUBLIC_MODE, certificate.certificate.clone()),
            NewFile::new(NODE_KEY_PEM, SECRET_MODE, key),
        ]);
        if let Some(text) = self.keepalived.render(host, settings, voter_index)? {
            files.push(NewFile::new(KEEPALIVED_CONF, PUBLIC_MODE, text));
        }
        let file_names: Vec<&str> = files.iter().map(|file| file.name).collect();
        Ok(NewHostDir {
            dir: HostDir::created(host, settings, &file_names),
            files: NewDir {
                name: host.name.clone(),
                files,
            },
            certificate,
        })
    }
}

/// Returns the administrator's directory of a new cluster.
pub(super) fn admin_dir(
    spec: &ClusterSpec,
    founders: &[Host],
    shared: &SharedFiles,
    ca: &Made,
) -> NewDir {
    let mut files = shared_files(shared);
    files.extend([
        NewFile::new(NSCTL_TOML, PUBLIC_MODE, new_nsctl_toml(spec, founders)),
        NewFile::new(CLUSTER_TOML, PUBLIC_MODE, new_cluster_toml(spec, founders)),
        NewFile::new(CA_KEY_PEM, SECRET_MODE, ca.key.clone().unwrap_or_default()),
    ]);
    NewDir {
        name: ADMIN.to_owned(),
        files,
    }
}

/// Returns the files that every directory has.
pub(super) fn shared_files(shared: &SharedFiles) -> Vec<NewFile> {
    vec![
        NewFile::new(CLUSTER_KEY, SECRET_MODE, shared.cluster_key.clone()),
        NewFile::new(CA_PEM, PUBLIC_MODE, shared.ca.clone()),
        NewFile::new(ACCESS_TOML, PUBLIC_MODE, shared.access.clone()),
    ]
}
