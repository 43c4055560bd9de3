//! Renders the changes that bring the existing directories of a cluster in line with the administrator's directory.
//!
//! `Renderer` collects them into a [`RenderedCluster`]. Its methods are in the files of this folder, by subject.

mod admin;
mod certificates;
mod floating;
mod hosts;
mod spec_checks;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;

use super::host_dir::HostDir;
use super::keepalived::ConfRenderer;
use super::peer_tls::PeerTlsCheck;
use super::transaction::{self, Edit, NewDir};
use super::validation::Validation;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::files::{OLD_NSCTL_TOML, SharedFiles, read_bytes};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;

/// The changes that a person asks for by an option of `update` or `apply`, and not by an edit.
#[derive(Debug, Default, Clone, Copy, Args)]
pub(crate) struct RenderOptions {
    /// Give the founders settings that join the other voters: after a lost disk, a recovery or a restore
    #[arg(long)]
    pub(crate) rejoin: bool,

    /// Sign each host's certificate again, with the CA of DIR/admin/ca-key.pem. Keys and names stay, and no node needs a restart
    #[arg(long)]
    pub(crate) renew_certificates: bool,
}

/// The changes of a cluster's directory, validated but not yet written.
#[derive(Default)]
pub(crate) struct RenderedCluster {
    pub(crate) root: PathBuf,
    /// The directories of the hosts that are to be in the cluster, whether or not they change.
    pub(crate) dirs: Vec<HostDir>,
    /// The hosts that were taken out of `cluster.toml`. Their directories stay as they are.
    pub(crate) removed: Vec<Host>,
    pub(crate) admin_changes: Vec<AdminChange>,
    /// Warnings about the administrator's files, and about single changes.
    pub(crate) warnings: Vec<String>,
    /// Warnings about the result as a whole: its majority, its settings and its certificates. They are printed last.
    pub(crate) result_warnings: Vec<String>,
    edits: Vec<Edit>,
    new_dirs: Vec<NewDir>,
}

/// A change that `nsctl` makes in one of the administrator's files.
pub(crate) struct AdminChange {
    file: &'static str,
    description: String,
}

impl fmt::Display for AdminChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file, self.description)
    }
}

impl RenderedCluster {
    /// Renders what `update` and `apply` write.
    pub(crate) fn render(cluster: &ClusterDir, options: RenderOptions) -> Result<Self, Failure> {
        Renderer::new(cluster, options).render(cluster)
    }

    /// Renders what `update` would have to write. Unlike [`Self::render`], it accepts an earlier release's files that still work.
    pub(crate) fn render_for_verify(cluster: &ClusterDir) -> Result<Self, Failure> {
        let mut renderer = Renderer::new(cluster, RenderOptions::default());
        renderer.is_for_verify = true;
        renderer.render(cluster)
    }

    /// Creates a rendered cluster without changes, to which a command adds its own.
    pub(crate) fn empty(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            ..Self::default()
        }
    }

    /// Adds a file to write.
    pub(crate) fn edit(&mut self, path: PathBuf, mode: u32, content: impl Into<Vec<u8>>) {
        self.edits.push(Edit::new(path, mode, content));
    }

    /// Writes all changes, or none.
    pub(crate) fn write(&self) -> Result<(), Failure> {
        transaction::commit(&self.root, &self.edits, &self.new_dirs)
    }

    /// Keeps `nsctl.toml.old` as it is. That is needed if the nodes never got the settings of the present `nsctl.toml`.
    pub(crate) fn keep_old_nsctl_toml(&mut self) {
        self.edits
            .retain(|edit| !edit.path.ends_with(OLD_NSCTL_TOML));
    }

    pub(crate) fn voter_count(&self) -> usize {
        self.dirs.iter().filter(|dir| !dir.host.is_learner).count()
    }

    /// Returns what a file in a host's directory will have once the rendered cluster is written.
    pub(super) fn content(&self, host: &Host, name: &str) -> Result<Vec<u8>, Failure> {
        let path = self.root.join(&host.name).join(name);
        if let Some(edit) = self.edits.iter().find(|edit| edit.path == path) {
            return Ok(edit.content.clone());
        }
        if let Some(dir) = self.new_dirs.iter().find(|dir| dir.name == host.name)
            && let Some(file) = dir.files.iter().find(|file| file.name == name)
        {
            return Ok(file.content.clone());
        }
        read_bytes(&path).map_err(|reason| failed(reason, "correct the file; nothing was changed"))
    }
}

/// The inputs of a [`RenderedCluster`], and that result while it is collected.
struct Renderer<'a> {
    root: &'a Path,
    spec: &'a ClusterSpec,
    hosts: &'a Hosts,
    shared: &'a SharedFiles,
    options: RenderOptions,
    is_for_verify: bool,
    is_known_to_exist: bool,
    keepalived: ConfRenderer<'a>,
    validation: Validation,
    peer_tls: PeerTlsCheck<'a>,
    /// The expiry of the certificates that this run has signed again.
    renewed_until: Option<SystemTime>,
    rendered: RenderedCluster,
}

impl<'a> Renderer<'a> {
    fn new(cluster: &'a ClusterDir, options: RenderOptions) -> Self {
        let root = cluster.root.as_path();
        Self {
            root,
            spec: &cluster.spec,
            hosts: &cluster.hosts,
            shared: &cluster.shared,
            options,
            is_for_verify: false,
            is_known_to_exist: cluster.is_known_to_exist,
            keepalived: ConfRenderer::read(root, &cluster.spec, &cluster.hosts),
            validation: Validation::default(),
            peer_tls: PeerTlsCheck::new(root),
            renewed_until: None,
            rendered: RenderedCluster::empty(root),
        }
    }

    fn render(mut self, cluster: &ClusterDir) -> Result<RenderedCluster, Failure> {
        self.check_spec()?;

        // Files are written in this order. `cluster.toml` comes first: a host that a crash had left marked as listed, but not
        // in that file, would count as removed.
        self.list_new_hosts()?;
        self.update_nsctl_toml()?;
        self.adopt_edited_vrrp_id()?;
        for added in &cluster.added_keys {
            self.add_to_cluster_toml(added)?;
        }
        for host in &cluster.hosts.all {
            match cluster.hosts.settings_of(host) {
                Some(old) => self.update_host(host, old)?,
                None => self.create_host(host)?,
            }
        }
        self.rendered.removed.clone_from(&cluster.hosts.removed);

        let mut warnings = Vec::from_iter(self.majority_warning());
        warnings.extend(self.validation.finish()?);
        warnings.extend(self.peer_tls.finish()?);
        warnings.extend(self.expiry_warnings());
        self.rendered.result_warnings = warnings;
        Ok(self.rendered)
    }

    /// Adds a warning, unless another host has caused the same one.
    fn warn(&mut self, text: impl Into<String>) {
        let text = text.into();
        if !self.rendered.warnings.contains(&text) {
            self.rendered.warnings.push(text);
        }
    }
}
