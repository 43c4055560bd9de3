//! `cluster.toml`: the hosts of a cluster, and the choices that hold for all of them.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::path::Path;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::{Table, Value};

use super::choices::{ClientTls, HealthCheck, Reads};
use super::files::{ADMIN, CLUSTER_TOML};
use super::host::{Host, HostAndPort};
use super::shared_settings;
use crate::nsctl::config_file::read_toml;
use crate::nsctl::failure::{Failure, failed};

/// The interface of the floating address, unless the file names another.
pub(crate) const DEFAULT_INTERFACE: &str = "eth0";

/// The content of `cluster.toml`. If the file lacks a choice, the hosts keep what their settings have.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub(crate) struct ClusterSpec {
    pub(crate) client_tls: Option<ClientTls>,
    /// Where new nodes keep their data. With `None`, each keeps it beside its `hearthd.toml`.
    pub(crate) data_dir: Option<String>,
    #[serde(deserialize_with = "parse_floating_address")]
    pub(crate) floating_address: Option<IpAddr>,
    #[serde(deserialize_with = "parse_interface")]
    pub(crate) floating_interface: Option<String>,
    /// With `None`, the id is computed from the floating address.
    #[serde(deserialize_with = "parse_vrrp_id")]
    pub(crate) vrrp_id: Option<u8>,
    pub(crate) health_check: Option<HealthCheck>,
    pub(crate) reads: Option<Reads>,
    /// Further lines for each `hearthd.toml`.
    pub(crate) settings: Table,
    pub(crate) founder: Vec<HostTable>,
    pub(crate) voter: Vec<HostTable>,
    pub(crate) learner: Vec<HostTable>,
}

/// The keys of one `[[founder]]`, `[[voter]]` or `[[learner]]`, as written. `Hosts::read` completes them to a [`Host`].
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct HostTable {
    pub(super) host: String,
    pub(super) port: Option<NonZeroU16>,
    pub(super) peer_port: Option<NonZeroU16>,
    pub(super) http_port: Option<NonZeroU16>,
    /// Overrides [`ClusterSpec::reads`].
    pub(super) reads: Option<Reads>,
    /// Overrides [`ClusterSpec::floating_interface`].
    #[serde(default, deserialize_with = "parse_interface")]
    pub(super) interface: Option<String>,
    /// The address at which a voter gets VRRP by unicast.
    #[serde(default, deserialize_with = "parse_vrrp_address")]
    pub(super) vrrp_address: Option<IpAddr>,
    /// True for a learner without a disk that serves only its own machine.
    pub(super) local: Option<bool>,
}

impl ClusterSpec {
    /// Reads the file in the administrator's directory.
    pub(crate) fn read(root: &Path) -> Result<Self, Failure> {
        let path = root.join(ADMIN).join(CLUSTER_TOML);
        let table = read_toml(&path).map_err(|reason| {
            let hint =
                "name the directory that `nsctl cluster init HOST...` wrote, or correct the file";
            failed(reason, hint)
        })?;
        Self::parse(table).map_err(|reason| {
            let hint = "`nsctl help cluster update` describes the file";
            failed(format!("{}: {reason}", path.display()), hint)
        })
    }

    fn parse(table: Table) -> Result<Self, String> {
        let one_line = |error: toml::de::Error| error.to_string().trim().replace('\n', " ");
        let spec: Self = table.try_into().map_err(one_line)?;
        shared_settings::check(&spec.settings)?;
        if let Some(voter) = spec.voters().find(|voter| voter.local == Some(true)) {
            return Err(format!(
                "{} cannot have local = true: a voter needs a disk, and serves other machines",
                voter.host
            ));
        }
        Ok(spec)
    }

    /// Returns the interface of the floating address on the hosts that name none of their own.
    pub(crate) fn interface(&self) -> &str {
        self.floating_interface
            .as_deref()
            .unwrap_or(DEFAULT_INTERFACE)
    }

    /// Returns the interface of the floating address on `host`.
    pub(crate) fn interface_of<'a>(&'a self, host: &'a Host) -> &'a str {
        host.interface.as_deref().unwrap_or(self.interface())
    }

    /// Returns the floating address if it can move to `host`. It never moves to a learner.
    pub(crate) fn floating_address_of(&self, host: &Host) -> Option<IpAddr> {
        self.floating_address.filter(|_| !host.is_learner)
    }

    /// Returns the addresses between which VRRP goes by unicast. Without any, it goes by multicast.
    pub(crate) fn vrrp_addresses(&self) -> Vec<IpAddr> {
        let voters = self.voters();
        voters.filter_map(|voter| voter.vrrp_address).collect()
    }

    /// Returns a voter's own address for VRRP. The host name finds it, because voters with a floating address share no machine.
    pub(crate) fn vrrp_address_of(&self, host: &Host) -> Option<IpAddr> {
        let is_host = |given: HostAndPort| given.hostname.eq_ignore_ascii_case(&host.hostname);
        let mut voters = self.voters();
        let table = voters.find(|voter| voter.host.parse().is_ok_and(is_host))?;
        table.vrrp_address
    }

    pub(crate) fn requires_tls(&self) -> bool {
        self.client_tls == Some(ClientTls::Required)
    }

    /// Returns the health check for a new node. A file without that key is from a release that gave every node `pyro`.
    pub(crate) fn health_check_or_default(&self) -> HealthCheck {
        self.health_check.unwrap_or(HealthCheck::Pyro)
    }

    fn voters(&self) -> impl Iterator<Item = &HostTable> {
        self.founder.iter().chain(&self.voter)
    }
}

fn parse_floating_address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<IpAddr>, D::Error> {
    let text = String::deserialize(from)?;
    let address = hearth_net::floating_address(&text).map_err(Error::custom)?;
    Ok(Some(address))
}

fn parse_interface<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(from)?;
    let name = hearth_net::interface_name(&text).map_err(Error::custom)?;
    Ok(Some(name))
}

fn parse_vrrp_id<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u8>, D::Error> {
    let value = Value::deserialize(from)?;
    match value.as_integer().map(u8::try_from) {
        Some(Ok(id @ 1..)) => Ok(Some(id)),
        _ => Err(Error::custom(format!(
            "invalid value {value}: expected a number from 1 to 255"
        ))),
    }
}

fn parse_vrrp_address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<IpAddr>, D::Error> {
    let text = String::deserialize(from)?;
    match text.parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(ip) if !ip.is_unspecified() && !ip.is_loopback() && !ip.is_multicast() => Ok(Some(ip)),
        _ => Err(Error::custom(format!(
            "invalid value {text:?}: expected the host's own IP address in the floating address's subnet, as in 10.1.0.7"
        ))),
    }
}
