//! Renders the directories that `cluster init` writes: those of a new cluster, or that of one more host.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::host_dir::HostDir;
use super::keepalived::ConfRenderer;
use super::new_dirs::{HostTemplate, admin_dir};
use super::peer_tls::PeerTlsCheck;
use super::settings::{self, Bootstrap};
use super::transaction::{self, NewDir, check_free};
use super::validation::Validation;
use crate::nsctl::certificates::{Authority, Pair};
use crate::nsctl::failure::{Failure, invalid};
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::files::{ADMIN, SharedFiles};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;
use crate::nsctl::setup::spec::permissions::readable_keys_warning;

/// New directories that have passed all checks, and are not written yet.
pub(crate) struct NewDirs {
    pub(crate) hosts: Vec<HostDir>,
    /// The time at which the hosts' certificates expire.
    pub(crate) valid_until: SystemTime,
    pub(crate) warnings: Vec<String>,
    files: Vec<NewDir>,
}

impl NewDirs {
    /// Creates a CA and a cluster key, and renders the directories of the administrator and of the founders.
    pub(crate) fn for_cluster(
        root: &Path,
        spec: &ClusterSpec,
        founders: &[Host],
    ) -> Result<Self, Failure> {
        let names = founders.iter().map(|host| host.name.as_str());
        for name in names.chain([ADMIN]) {
            let hint = "no file is overwritten: use another --out for a new cluster, or --add HOST for one more node";
            check_free(&root.join(name), hint)?;
        }
        let now = SystemTime::now();
        let ca = Authority::create(&dns_lookup::get_hostname().unwrap_or_default(), now)?;
        let shared = SharedFiles {
            cluster_key: format!("{}\n", new_cluster_key()).into(),
            ca: ca.certificate.clone().into(),
            access: deploy_file!("templates/access.toml").into(),
        };
        let template = HostTemplate {
            spec,
            shared: &shared,
            authority: &Authority::of(&ca)?,
            keepalived: &ConfRenderer::for_new_cluster(spec),
            now,
        };
        let mut dirs = Self {
            hosts: Vec::new(),
            valid_until: now,
            warnings: Vec::new(),
            files: vec![admin_dir(spec, founders, &shared, &ca)],
        };
        let mut validation = Validation::default();
        for (index, host) in founders.iter().enumerate() {
            let founder_addrs = founders.iter().map(Host::peer_addr).collect();
            let settings = settings::create(spec, host, Bootstrap::InitialCluster(founder_addrs))?;
            let new = template.render(host, index, &settings)?;
            validation.check_settings(&new.dir, None);
            dirs.hosts.push(new.dir);
            dirs.files.push(new.files);
            dirs.valid_until = new.certificate.not_after;
        }
        validation.finish()?;
        Ok(dirs)
    }

    /// Renders the directory of a host that joins the cluster in `root`. The other directories stay as they are.
    pub(crate) fn for_added_host(
        root: &Path,
        spec: &ClusterSpec,
        hosts: &Hosts,
        host: &Host,
    ) -> Result<Self, Failure> {
        let hint = "no file is overwritten: to replace that node, move its directory away and run this again";
        check_free(&root.join(&host.name), hint)?;
        let join_addrs = hosts.join_addrs(host);
        if join_addrs.is_empty() {
            return Err(invalid(
                format!(
                    "this cluster has no other voter through which {} could join",
                    host.hostname
                ),
                "docs/guides/backup-and-restore.md describes how to restore a cluster that has lost its only node",
            ));
        }
        let now = SystemTime::now();
        let template = HostTemplate {
            spec,
            shared: &SharedFiles::read(root)?,
            authority: &Authority::read(&Pair::of_authority(&root.join(ADMIN)), now)?,
            keepalived: &ConfRenderer::read(root, spec, hosts),
            now,
        };
        let settings = settings::create(spec, host, Bootstrap::Join(join_addrs))?;
        let new = template.render(host, hosts.voter_index(host), &settings)?;

        let mut validation = Validation::default();
        validation.check_settings(&new.dir, None);
        let mut warnings = validation.finish()?;
        let mut peer_tls = PeerTlsCheck::with_unchanged_hosts(root, hosts);
        peer_tls.add(host, None, &settings, Some(&new.certificate));
        warnings.extend(peer_tls.finish()?);
        warnings.extend(readable_keys_warning(root, hosts));
        Ok(Self {
            hosts: vec![new.dir],
            valid_until: new.certificate.not_after,
            warnings,
            files: vec![new.files],
        })
    }

    pub(crate) fn write(&self, root: &Path) -> Result<(), Failure> {
        if self.files.iter().any(|dir| dir.name == ADMIN) {
            transaction::create_with_root(root, &self.files)
        } else {
            transaction::commit(root, &[], &self.files)
        }
    }
}

/// Fails if the existing directories have edits that leave open what a further host should get.
pub(crate) fn check_before_adding(
    root: &Path,
    spec: &ClusterSpec,
    hosts: &Hosts,
    is_learner: bool,
) -> Result<(), Failure> {
    settings::check_client_tls(spec, hosts)?;
    if !is_learner {
        ConfRenderer::read(root, spec, hosts).check_edited_ids()?;
    }
    Ok(())
}

/// Returns where a new host keeps its data, relative to the home directory into which the printed steps copy its directory.
pub(crate) fn data_dir_on_host(spec: &ClusterSpec, host: &Host) -> PathBuf {
    Path::new(&host.name).join(settings::storage_path(spec, host))
}

/// Returns a random cluster key, as text.
pub(crate) fn new_cluster_key() -> String {
    hearth_text::hex(&rand::random::<[u8; 32]>())
}
