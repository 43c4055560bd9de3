//! Checks that the floating address of a spec can move between its hosts.

use std::net::IpAddr;
use std::time::Duration;

use super::cluster_file::ClusterSpec;
use super::host::Host;

/// The longest wait for the resolver, when the hosts' addresses are compared with the floating one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the floating address cannot work. The caller makes an error of it, because it knows whether an option or a file is at fault.
pub(crate) struct FloatingMistake {
    pub(crate) reason: String,
    pub(crate) hint: &'static str,
}

/// Checks the floating address, if the spec has one, against all `hosts` of the cluster.
pub(crate) fn check_floating_address(
    spec: &ClusterSpec,
    hosts: &[Host],
) -> Result<(), FloatingMistake> {
    let Some(address) = spec.floating_address else {
        return Ok(());
    };
    let voters: Vec<&Host> = hosts.iter().filter(|host| !host.is_learner).collect();
    if let Some(voter) = voters.iter().find(|voter| voter.is_loopback()) {
        return Err(FloatingMistake {
            reason: format!(
                "the floating address {address} cannot move to {}, which is a loopback address",
                voter.hostname
            ),
            hint: "name every host as other machines know it",
        });
    }
    for (one, next) in voters.iter().zip(voters.iter().skip(1)) {
        if one.port != next.port {
            return Err(FloatingMistake {
                reason: format!(
                    "{} and {} cannot share the floating address {address}, because their ports differ",
                    one.client_addr(),
                    next.client_addr()
                ),
                hint: "give all voters the same port, each on a machine of its own",
            });
        }
    }
    check_unicast(spec, address, &voters)?;
    check_unused(address, hosts)
}

/// Checks that either no voter has a `vrrp-address`, or each has one of its own.
fn check_unicast(
    spec: &ClusterSpec,
    floating: IpAddr,
    voters: &[&Host],
) -> Result<(), FloatingMistake> {
    let all = spec.vrrp_addresses();
    if all.is_empty() {
        return Ok(());
    }
    for voter in voters {
        let name = &voter.name;
        let reason = match spec.vrrp_address_of(voter) {
            None => format!("{name} has no vrrp-address, but other voters have one"),
            Some(own) if own.is_ipv4() != floating.is_ipv4() => format!(
                "the vrrp-address {own} of {name} and the floating address {floating} differ in their IP version"
            ),
            Some(own) if own == floating => {
                format!("the vrrp-address {own} of {name} is the floating address")
            }
            Some(own) if all.iter().filter(|other| **other == own).count() > 1 => {
                format!("the vrrp-address {own} of {name} is also that of another voter")
            }
            Some(_) => continue,
        };
        let hint = "list each voter in cluster.toml with its own address in the floating address's subnet as \
                    vrrp-address, or none of them, and run `nsctl cluster update`";
        return Err(FloatingMistake { reason, hint });
    }
    Ok(())
}

/// Refuses a host's own address, because keepalived would take it away from that host.
fn check_unused(address: IpAddr, hosts: &[Host]) -> Result<(), FloatingMistake> {
    let hostnames: Vec<&str> = hosts.iter().map(|host| host.hostname.as_str()).collect();
    let resolved = hearth_net::resolve_blocking(&hostnames, LOOKUP_TIMEOUT);
    for (hostname, found) in hostnames.iter().zip(resolved) {
        if found.addresses.contains(&address) {
            return Err(FloatingMistake {
                reason: format!(
                    "the floating address {address} is the address of the node {hostname}"
                ),
                hint: "choose an address of the voters' subnet that no machine uses, and that DHCP does not assign",
            });
        }
    }
    Ok(())
}
