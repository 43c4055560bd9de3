//! The result of rendering for one host: what its directory has, and what has changed in it.

use std::fmt;
use std::path::Path;

use crate::nsctl::setup::spec::document::{Document, SettingChange};
use crate::nsctl::setup::spec::files::{HEARTHD_TOML, KEEPALIVED_CONF, sibling_name};
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::service_paths::SERVICE_DATA_DIR;

/// A host's directory, as it is once the rendered files are written.
#[derive(Clone)]
pub(crate) struct HostDir {
    pub(crate) host: Host,
    /// Its `hearthd.toml`.
    pub(crate) settings: Document,
    /// The names of the files that the node reads, and that its host therefore needs. The directory may have others, even data.
    pub(crate) node_files: Vec<String>,
    /// True if the floating address can move to the host, and the directory has a `keepalived.conf` for that.
    pub(crate) has_keepalived: bool,
    /// True if the directory did not exist before. It then has no `changes`.
    pub(crate) is_new: bool,
    pub(crate) changes: Vec<Change>,
}

/// One difference between a host's directory before and after rendering.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    /// A file other than `hearthd.toml` is new, or has another content.
    File(&'static str),
    /// A key of `hearthd.toml`.
    Setting(SettingChange),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(name) => f.write_str(name),
            Self::Setting(change) => change.fmt(f),
        }
    }
}

impl HostDir {
    /// Describes a directory that exists in `root`, and gets these `settings` and `changes`.
    pub(crate) fn existing(
        root: &Path,
        host: &Host,
        settings: &Document,
        changes: Vec<Change>,
    ) -> Self {
        let has_file = |name: &str| {
            let is_written =
                |change: &Change| matches!(change, Change::File(file) if *file == name);
            root.join(&host.name).join(name).is_file() || changes.iter().any(is_written)
        };
        let mut dir = Self::with_files(host, settings, has_file);
        dir.changes = changes;
        dir
    }

    /// Describes a directory that is about to be created with the files `names`.
    pub(super) fn created(host: &Host, settings: &Document, names: &[&str]) -> Self {
        let mut dir = Self::with_files(host, settings, |name| names.contains(&name));
        dir.is_new = true;
        dir
    }

    fn with_files(host: &Host, settings: &Document, has_file: impl Fn(&str) -> bool) -> Self {
        let mut node_files = vec![HEARTHD_TOML.to_owned()];
        for (_, path) in settings.sources().named_files() {
            if let Some(name) = sibling_name(path)
                && has_file(name)
                && !node_files.iter().any(|known| known == name)
            {
                node_files.push(name.to_owned());
            }
        }
        Self {
            host: host.clone(),
            settings: settings.clone(),
            node_files,
            has_keepalived: settings.get("floating-address").is_some() && has_file(KEEPALIVED_CONF),
            is_new: false,
            changes: Vec::new(),
        }
    }

    /// Returns the changes of `hearthd.toml`.
    pub(crate) fn setting_changes(&self) -> impl Iterator<Item = &SettingChange> {
        self.changes.iter().filter_map(|change| match change {
            Change::Setting(change) => Some(change),
            Change::File(_) => None,
        })
    }

    pub(crate) fn data_dir(&self) -> Option<&str> {
        self.settings.data_dir()
    }

    pub(crate) fn floating_address(&self) -> Option<&str> {
        self.settings.string("floating-address")
    }

    pub(crate) fn has_hmac_key(&self) -> bool {
        self.settings.hmac_key().is_some()
    }

    /// Returns true if the node joins a cluster when it has no data, and never forms one.
    pub(crate) fn joins(&self) -> bool {
        self.settings.get("join").is_some()
    }

    /// Returns true if the node can run as its machine's `hearthd.service`, which the Debian package installs.
    pub(crate) fn can_run_as_service(&self) -> bool {
        let is_writable = |dir| Path::new(dir).starts_with(SERVICE_DATA_DIR);
        self.data_dir().is_none_or(is_writable) && !self.host.may_share_machine()
    }
}
