//! `cluster.toml`: the hosts of a cluster, and the choices that hold for all of them.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use strum::Display;
use toml::{Table, Value};

use crate::nsctl::config_file::read_toml;
use crate::nsctl::failure::Failure;
use crate::nsctl::setup::spec::host::{Host, Node, failed};

/// The name of the file that holds the plan.
pub(crate) const PLAN: &str = "cluster.toml";

/// The name of a node's settings file.
pub(crate) const SETTINGS: &str = "hearthd.toml";

/// The name of the administrator's settings file.
pub(crate) const NSCTL: &str = "nsctl.toml";

/// The only directory in which the service of the Debian package may keep data.
pub(crate) const PACKAGE_DATA_DIR: &str = "/var/lib/hearth";

/// The settings that `[settings]` cannot have, because they differ between hosts or follow from another key.
const RESERVED: &str = "access client-tls cluster-key-file data-dir floating-address floating-interface health-check host http \
                        initial-cluster join learner node-id paths-relative-to peer-addr port reads storage tls vrrp-id";

/// The interface of the floating address, unless the plan names another.
pub(crate) const INTERFACE: &str = "eth0";

/// The choices for a whole cluster. A choice that the file lacks leaves the hosts as they are.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub(crate) struct Plan {
    pub(crate) client_tls: Option<ClientTls>,
    /// `None` stands for each node's own directory.
    pub(crate) data_dir: Option<String>,
    #[serde(deserialize_with = "address")]
    pub(crate) floating_address: Option<IpAddr>,
    #[serde(deserialize_with = "interface")]
    pub(crate) floating_interface: Option<String>,
    /// `None` stands for an id that follows from the floating address.
    #[serde(deserialize_with = "vrrp_id")]
    pub(crate) vrrp_id: Option<u8>,
    /// Not in the file: the hosts whose `keepalived.conf` a person has given an id, while the file has none.
    #[serde(skip)]
    pub(crate) edited_vrrp_ids: Vec<(String, u8)>,
    pub(crate) health_check: Option<HealthCheck>,
    pub(crate) reads: Option<Reads>,
    /// Further lines for each `hearthd.toml`.
    pub(crate) settings: Table,
    pub(crate) founder: Vec<Listed>,
    pub(crate) voter: Vec<Listed>,
    pub(crate) learner: Vec<Listed>,
}

/// A host in the file.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Listed {
    pub(crate) host: String,
    pub(crate) port: Option<NonZeroU16>,
    pub(crate) peer_port: Option<NonZeroU16>,
    pub(crate) http_port: Option<NonZeroU16>,
    /// Overrides [`Plan::reads`].
    pub(crate) reads: Option<Reads>,
    /// Overrides [`Plan::floating_interface`].
    #[serde(default, deserialize_with = "interface")]
    pub(crate) interface: Option<String>,
    /// The address at which a voter gets VRRP by unicast.
    #[serde(default, deserialize_with = "vrrp_address")]
    pub(crate) vrrp_address: Option<IpAddr>,
    /// True for a learner without a disk that serves only its own machine.
    pub(crate) local: Option<bool>,
}

fn address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<IpAddr>, D::Error> {
    let address = hearth_net::floating_address(&String::deserialize(from)?);
    address.map(Some).map_err(Error::custom)
}

fn interface<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let name = hearth_net::interface_name(&String::deserialize(from)?);
    name.map(Some).map_err(Error::custom)
}

fn vrrp_id<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u8>, D::Error> {
    let value = Value::deserialize(from)?;
    match value.as_integer().map(u8::try_from) {
        Some(Ok(id @ 1..)) => Ok(Some(id)),
        _ => Err(Error::custom(format!(
            "invalid value {value}: expected a number from 1 to 255"
        ))),
    }
}

fn vrrp_address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<IpAddr>, D::Error> {
    let text = String::deserialize(from)?;
    match text.parse().map(|it: IpAddr| it.to_canonical()) {
        Ok(ip) if !ip.is_unspecified() && !ip.is_loopback() && !ip.is_multicast() => Ok(Some(ip)),
        _ => Err(Error::custom(format!(
            "invalid value {text:?}: expected the host's own IP address in the floating address's subnet, as in 10.1.0.7"
        ))),
    }
}

/// The values of `client-tls`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Display)]
#[strum(serialize_all = "lowercase")]
#[serde(try_from = "Value")]
pub(crate) enum ClientTls {
    /// `false`, which `init` writes. It never turns off TLS that a person has turned on by hand.
    NeverOn,
    Off,
    Optional,
    Required,
}

impl TryFrom<Value> for ClientTls {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        match (value.as_bool(), value.as_str()) {
            (Some(false), _) => Ok(Self::NeverOn),
            (_, Some("off")) => Ok(Self::Off),
            (_, Some("optional")) => Ok(Self::Optional),
            (Some(true), _) | (_, Some("required")) => Ok(Self::Required),
            _ => Err(format!(
                r#"invalid value {value}: expected "off", "optional" or "required""#
            )),
        }
    }
}

/// The values of `hearthd --reads`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ValueEnum, Display)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reads {
    /// Always current; without a majority, lookups fail
    #[default]
    Linearizable,
    /// Current while there is a majority; without one, from the node's own copy
    Available,
    /// Always from the node's own copy, which may be slightly old
    Stale,
}

/// The values of `hearthd --health-check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ValueEnum, Display)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub(crate) enum HealthCheck {
    Off,
    Tcp,
    Pyro,
}

impl Plan {
    /// Reads the plan in the administrator's directory.
    pub(crate) fn read(admin: &Path) -> Result<Self, Failure> {
        let path = admin.join(PLAN);
        let hint =
            "name the directory that `nsctl cluster init HOST...` wrote, or correct the file";
        let table = read_toml(&path).map_err(|reason| failed(reason, hint))?;
        let hint = "`nsctl help cluster update` describes the file";
        let invalid = |reason: String| failed(format!("{}: {reason}", path.display()), hint);
        let plan: Self = table.try_into().map_err(|error: toml::de::Error| {
            invalid(error.to_string().trim().replace('\n', " "))
        })?;
        for (key, value) in &plan.settings {
            let is_own = RESERVED.split(' ').any(|it| it == key);
            if is_own || value.is_table() {
                return Err(invalid(format!(
                    "[settings] cannot have '{key}': it belongs at the top of this file, or in one host's {SETTINGS}"
                )));
            }
        }
        if let Some(voter) = plan.voters().find(|it| it.local == Some(true)) {
            return Err(invalid(format!(
                "{} cannot have local = true: a voter needs a disk, and serves other machines",
                voter.host
            )));
        }
        Ok(plan)
    }

    /// Returns the file of a new cluster.
    pub(crate) fn text(&self, founders: &[Node]) -> String {
        let mut text = format!(
            "# After a change here, run `nsctl cluster apply`. `nsctl help cluster update` describes all keys.\n\
             client-tls = {}\nreads = \"{}\"\nhealth-check = \"{}\"\n",
            self.requires_tls(),
            self.reads.unwrap_or_default(),
            self.check()
        );
        if let Some(dir) = &self.data_dir {
            text += &format!("data-dir = {}\n", Value::from(dir.as_str()));
        }
        if let Some(address) = self.floating_address {
            let interface = self.interface();
            text += &format!(
                "floating-address = \"{address}\"\nfloating-interface = \"{interface}\"\n"
            );
        }
        text.extend(founders.iter().map(|node| node.entry("founder")));
        text
    }

    /// Returns the interface of the hosts that name none.
    pub(crate) fn interface(&self) -> &str {
        self.floating_interface.as_deref().unwrap_or(INTERFACE)
    }

    /// Returns the floating address and its interface, if the address can move to `node`.
    pub(crate) fn floating_of<'a>(&'a self, node: &'a Node) -> Option<(IpAddr, &'a str)> {
        let interface = node.interface.as_deref().unwrap_or(self.interface());
        (!node.is_learner).then_some((self.floating_address?, interface))
    }

    /// Returns the addresses between which VRRP goes by unicast. Without any, it goes by multicast.
    pub(crate) fn vrrp_addresses(&self) -> Vec<IpAddr> {
        self.voters().filter_map(|it| it.vrrp_address).collect()
    }

    /// Returns the one of these that a voter has. Voters with a floating address do not share a host.
    pub(crate) fn vrrp_address_of(&self, node: &Node) -> Option<IpAddr> {
        let is_it = |host: Host| host.name.eq_ignore_ascii_case(&node.host);
        let listed = self.voters().find(|it| it.host.parse().is_ok_and(is_it));
        listed?.vrrp_address
    }

    fn voters(&self) -> impl Iterator<Item = &Listed> {
        self.founder.iter().chain(&self.voter)
    }

    pub(crate) fn requires_tls(&self) -> bool {
        self.client_tls == Some(ClientTls::Required)
    }

    /// Returns the check for a new node. The release that wrote plans without one gave every node `pyro`.
    pub(crate) fn check(&self) -> HealthCheck {
        self.health_check.unwrap_or(HealthCheck::Pyro)
    }

    /// Returns true if the node can run as the service of the Debian package.
    fn fits_package(&self, node: &Node) -> bool {
        let has_place = node.serves_itself_only || self.data_dir() == Path::new(PACKAGE_DATA_DIR);
        has_place && !node.has_neighbours()
    }

    /// Returns the node's data directory.
    pub(crate) fn storage(&self, node: &Node) -> PathBuf {
        self.own_path(node, "names", "")
    }

    /// Returns the node's audit log. It is beside the data directory, where the node can write however it is run.
    pub(crate) fn audit_log(&self, node: &Node) -> PathBuf {
        self.own_path(node, "audit", ".jsonl")
    }

    /// Returns a path that has the node's name wherever other nodes may see it, as in a shared home directory.
    fn own_path(&self, node: &Node, stem: &str, end: &str) -> PathBuf {
        match self.data_dir.is_none() || self.fits_package(node) {
            true => self.data_dir().join(format!("{stem}{end}")),
            false => self.data_dir().join(format!("{stem}-{}{end}", node.name)),
        }
    }

    /// Returns the directory of snapshots, which the nodes of one cluster can share.
    pub(crate) fn snapshot_dir(&self) -> PathBuf {
        self.data_dir().join("snapshots")
    }

    fn data_dir(&self) -> &Path {
        Path::new(self.data_dir.as_deref().unwrap_or_default())
    }
}
