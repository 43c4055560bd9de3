//! The settings of the floating address, and its place among the interfaces of this machine.

use std::net::IpAddr;

use getifaddrs::{InterfaceFlags, getifaddrs};
use hearth_settings::Sources;
use hearth_settings::table::FLOATING_ADDRESS;
use ipnet::IpNet;

use super::cluster::{has_data, named_peers};
use super::config::{Bind, NodeConfig};
use super::founders::LOOKUP_TIMEOUT;
use super::machine::{self, host_of};

/// The addresses of this machine with their prefix lengths, each with the name of its interface.
///
/// Loopback is left out. `keepalived.conf` parks the floating address there for a moment after the machine has given it up.
#[derive(Debug, Default)]
pub(crate) struct Interfaces(Vec<(String, IpNet)>);

/// The reason why this machine cannot take a floating address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Misplaced {
    #[error(
        "{0} is this machine's own address; choose one of its subnet that no machine uses, and that DHCP does not assign"
    )]
    Own(IpAddr),
    #[error("{0} stands for the whole subnet {1}; choose an address in it that no machine uses")]
    WholeSubnet(IpAddr, IpNet),
    #[error(
        "{0} is in no subnet of this machine, which has {1}; choose an unused address of a subnet that all voters are in"
    )]
    NoSubnet(IpAddr, String),
    #[error(
        "the subnet of {address} is on the interface {right}, not on {given}; set interface = \"{right}\" for this host in \
         cluster.toml and run `nsctl cluster update`, or correct floating-interface and keepalived.conf"
    )]
    Interface {
        address: IpAddr,
        given: String,
        right: String,
    },
}

impl Interfaces {
    /// Asks the system. `None` if it does not tell, as when this process has no file left.
    pub(crate) fn read() -> Option<Self> {
        let outer = getifaddrs().ok()?;
        let outer = outer.filter(|it| !it.flags.contains(InterfaceFlags::LOOPBACK));
        let addresses = outer.filter_map(|it| {
            let net = IpNet::with_netmask(it.address.ip_addr()?, it.address.netmask()?).ok()?;
            // An alias such as eth0:1 is a label of an address, and no interface.
            Some((it.name.split(':').next()?.to_owned(), net))
        });
        Some(Self(addresses.collect()))
    }

    /// Returns true if this machine has `address` now.
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.0.iter().any(|(_, net)| net.addr() == address)
    }

    /// Returns this machine's own address in the subnet of `address`, with the prefix length.
    ///
    /// # Errors
    /// [`Misplaced`], also if that subnet is not on `interface`.
    pub(crate) fn subnet_of(
        &self,
        address: IpAddr,
        interface: Option<&str>,
    ) -> Result<IpNet, Misplaced> {
        let around = |(_, net): &&(String, IpNet)| net.addr() != address && net.contains(&address);
        let is_given = |(name, _): &&(String, IpNet)| interface.is_none_or(|it| it == name);
        let mut all = self.0.iter().filter(around);
        match (all.clone().find(is_given), all.next()) {
            (Some((_, net)), _) if stands_for(address, net) => {
                Err(Misplaced::WholeSubnet(address, net.trunc()))
            }
            (Some((_, net)), _) => Ok(*net),
            (None, Some((right, _))) => Err(Misplaced::Interface {
                address,
                given: interface.unwrap_or_default().to_owned(),
                right: right.clone(),
            }),
            // keepalived adds the address without a subnet.
            (None, None) if self.subnets().any(|(_, net)| net.addr() == address) => {
                Err(Misplaced::Own(address))
            }
            (None, None) => Err(Misplaced::NoSubnet(address, self.describe(address))),
        }
    }

    /// Returns the subnets of the interfaces that have none with `address`.
    pub(crate) fn subnets_apart_from(&self, address: IpAddr) -> Vec<IpNet> {
        let has_it = |name: &String| {
            self.0
                .iter()
                .any(|(it, net)| it == name && net.contains(&address))
        };
        let apart = self.0.iter().filter(|(name, _)| !has_it(name));
        apart.map(|(_, net)| *net).collect()
    }

    fn subnets(&self) -> impl Iterator<Item = &(String, IpNet)> {
        let all = self.0.iter();
        all.filter(|(_, net)| net.prefix_len() < net.max_prefix_len())
    }

    /// Lists the subnets that have the IP version of `address`.
    fn describe(&self, address: IpAddr) -> String {
        let alike = self.subnets();
        let alike = alike.filter(|(_, net)| net.addr().is_ipv4() == address.is_ipv4());
        let texts = alike.map(|(name, net)| format!("{} on {name}", net.trunc()));
        match texts.collect::<Vec<_>>().join(", ") {
            text if text.is_empty() => "none of that IP version".to_owned(),
            text => text,
        }
    }
}

/// Returns true for the first address of a subnet, and for its broadcast address.
fn stands_for(address: IpAddr, net: &IpNet) -> bool {
    address == net.network() || address.is_ipv4() && address == net.broadcast()
}

/// Checks the floating address against the other settings and against this machine.
pub(super) fn check(config: &NodeConfig, only_check: bool, sources: &mut Sources) {
    let listen = &config.listen;
    let has_peers = config.cluster.peers.is_some();
    sources.check_floating(has_peers);
    let Some(address) = listen.floating_address.filter(|_| has_peers) else {
        return;
    };
    if let Some(reason) = crate::platform::NO_FLOATING_ADDRESS {
        return sources.mistake(&FLOATING_ADDRESS, reason);
    }
    if let Some(host) = host_at(config, address) {
        let reason = format!(
            "{address} is the address of the node {host}; choose one of the same subnet that no machine uses"
        );
        return sources.mistake(&FLOATING_ADDRESS, reason);
    }
    let interface = listen.floating_interface.as_deref();
    match Interfaces::read().map(|it| it.subnet_of(address, interface)) {
        Some(Err(own @ Misplaced::Own(_))) => sources.mistake(&FLOATING_ADDRESS, own),
        // A member must not stay down because its network came up late. It raises an alarm instead.
        Some(Err(_)) if !only_check && has_data(&config.storage.location) => {}
        Some(Err(misplaced)) => sources.mistake(&FLOATING_ADDRESS, misplaced),
        Some(Ok(_)) | None => {}
    }
    if let Some(tls) = &config.clients.tls
        && !tls.identity().covers(&address.to_string())
    {
        sources.notice(format!(
            "the certificate for clients does not cover the floating address {address}, so TLS clients that connect to it \
             by number, or find it by broadcast, refuse this node; `nsctl cluster update` or `nsctl certs node` makes one \
             that does"
        ));
    }
}

/// Returns the host of a node in the settings that has `address`.
fn host_at(config: &NodeConfig, address: IpAddr) -> Option<&str> {
    let peers = config.cluster.peers.as_ref()?;
    let addrs = peers.addr.iter().chain(named_peers(&peers.bootstrap));
    let mut hosts: Vec<&str> = addrs.map(|addr| host_of(addr)).collect();
    if let Bind::Tcp { host, .. } = &config.listen.bind {
        hosts.extend(Some(host.as_str()).filter(|it| !it.is_empty()));
    }
    let resolved = machine::resolve(&hosts, LOOKUP_TIMEOUT);
    let mut both = hosts.into_iter().zip(resolved);
    both.find(|(_, found)| found.addresses.contains(&address))
        .map(|(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(addresses: &str) -> Interfaces {
        let pairs = addresses.split(' ').map(|it| it.split_once('=').unwrap());
        Interfaces(
            pairs
                .map(|(name, net)| (name.to_owned(), net.parse().unwrap()))
                .collect(),
        )
    }

    #[test]
    #[rustfmt::skip]
    fn an_address_has_its_subnet_or_a_reason() {
        let usual = "docker0=172.17.0.1/16 enp3s0=10.0.0.2/24 enp3s0=fd00::2/64";
        for (addresses, address, interface, expected) in [
            (usual, "10.0.0.9", None, "10.0.0.2/24"),
            (usual, "10.0.0.9", Some("enp3s0"), "10.0.0.2/24"),
            (usual, "fd00::9", None, "fd00::2/64"),
            ("a=10.0.0.9/32 a=10.0.0.2/24", "10.0.0.9", None, "10.0.0.2/24"),
            ("a=10.0.0.2/24 a=10.0.0.9/24", "10.0.0.9", None, "10.0.0.2/24"),
            ("a=10.0.0.2/24 b=10.0.0.3/24", "10.0.0.9", Some("b"), "10.0.0.3/24"),
            ("a=10.0.0.2/23", "10.0.0.255", None, "10.0.0.2/23"),
            (usual, "10.0.0.9", Some("eth0"), "on the interface enp3s0, not on eth0"),
            (usual, "10.0.0.9", Some("docker0"), "on the interface enp3s0, not on docker0"),
            (usual, "10.0.0.2", None, "this machine's own address"),
            (usual, "10.0.0.0", None, "the whole subnet 10.0.0.0/24"),
            (usual, "10.0.0.255", None, "the whole subnet 10.0.0.0/24"),
            (usual, "10.0.1.9", None, "has 172.17.0.0/16 on docker0, 10.0.0.0/24 on enp3s0;"),
            ("a=10.0.0.9/32", "10.0.0.9", None, "has none of that IP version"),
        ] {
            let found = machine(addresses).subnet_of(address.parse().unwrap(), interface);
            let text = found.map_or_else(|it| it.to_string(), |it| it.to_string());
            assert!(text.contains(expected), "{address} among {addresses}: {text}");
        }
    }
}
