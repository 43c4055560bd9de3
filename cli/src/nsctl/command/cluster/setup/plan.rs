//! The choices that a cluster was set up with. `--add` reads them from the administrator's directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use hearth_cli::Address;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::node::{CLIENT_PORT, Node};
use crate::nsctl::config_file::read_toml;
use crate::nsctl::draft::named;
use crate::nsctl::exit_code::EXIT_FAILED;
use crate::nsctl::failure::Failure;

/// The name of the file that holds the plan.
pub(super) const PLAN: &str = "cluster.toml";

/// The name of a node's settings file.
pub(super) const SETTINGS: &str = "hearthd.toml";

/// The only directory in which the service of the Debian package may keep data.
pub(super) const PACKAGE_DATA_DIR: &str = "/var/lib/hearth";

/// The choices for a whole cluster.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Plan {
    pub(super) client_tls: bool,
    /// `None` stands for each node's own directory.
    pub(super) data_dir: Option<String>,
    #[serde(default = "HealthCheck::of_earlier_releases")]
    pub(super) health_check: HealthCheck,
    #[serde(rename = "founder", default)]
    pub(super) founders: Vec<Node>,
}

/// The values of `hearthd --health-check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum HealthCheck {
    Off,
    Tcp,
    Pyro,
}

impl HealthCheck {
    /// Returns the check of a plan that names none: the release that wrote it gave every node this one.
    const fn of_earlier_releases() -> Self {
        Self::Pyro
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Tcp => "tcp",
            Self::Pyro => "pyro",
        }
    }
}

impl Plan {
    /// Reads the plan in the administrator's directory.
    pub(super) fn read(admin: &Path) -> Result<Self, Failure> {
        let path = admin.join(PLAN);
        let plan = read_toml(&path).and_then(|table| {
            let invalid =
                |error: toml::de::Error| format!("{}: {}", path.display(), error.message());
            table.try_into().map_err(invalid)
        });
        plan.map_err(|reason| Failure::Explained {
            reason,
            hint:
                "with --add, --out must name the directory that `nsctl cluster init HOST...` wrote"
                    .to_owned(),
            exit_code: EXIT_FAILED,
        })
    }

    /// Returns the founders, and the nodes that have a directory in `out`. Some may have left the cluster, and one node
    /// may occur twice.
    pub(super) fn known_nodes(&self, out: &Path) -> Result<Vec<Node>, Failure> {
        let entries = fs::read_dir(out).map_err(|error| named(out, error))?;
        let files = entries.flatten().map(|entry| entry.path().join(SETTINGS));
        let mut nodes = self.founders.clone();
        for file in files.filter(|file| file.is_file()).collect::<BTreeSet<_>>() {
            match read_toml(&file) {
                Ok(settings) => nodes.extend(node_of(&settings)),
                Err(reason) => {
                    eprintln!("warning: the new node will not join through this one: {reason}")
                }
            }
        }
        Ok(nodes)
    }

    /// Returns true if the node can run as the service of the Debian package.
    pub(super) fn fits_package(&self, node: &Node) -> bool {
        self.data_dir() == Path::new(PACKAGE_DATA_DIR) && !node.has_neighbours()
    }

    /// Returns the node's data directory. It has the node's name wherever other nodes may see it, as in a shared home
    /// directory.
    pub(super) fn storage(&self, node: &Node) -> PathBuf {
        match self.data_dir.is_none() || self.fits_package(node) {
            true => self.data_dir().join("names"),
            false => self.data_dir().join(format!("names-{}", node.name)),
        }
    }

    /// Returns the directory of snapshots, which the nodes of one cluster can share.
    pub(super) fn snapshot_dir(&self) -> PathBuf {
        self.data_dir().join("snapshots")
    }

    fn data_dir(&self) -> &Path {
        Path::new(self.data_dir.as_deref().unwrap_or_default())
    }
}

/// Returns the node that a settings file describes; `None` if it has no peer address.
fn node_of(settings: &Table) -> Option<Node> {
    let peer_addr = settings.get("peer-addr")?.as_str()?;
    let Address::Tcp {
        host,
        port: peer_port,
    } = Address::parse(peer_addr, CLIENT_PORT + 2).ok()?
    else {
        return None;
    };
    let port = |key| match settings.get(key)? {
        Value::String(text) => text.rsplit(':').next()?.parse().ok(),
        other => other.as_integer()?.try_into().ok(),
    };
    Some(Node {
        name: String::new(),
        host,
        port: port("port").unwrap_or(CLIENT_PORT),
        peer_port,
        http_port: port("http").unwrap_or_default(),
        is_learner: settings.get("learner") == Some(&Value::Boolean(true)),
    })
}
