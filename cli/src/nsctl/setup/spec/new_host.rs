//! Chooses the ports and the directory name of hosts that have no directory yet.

use hearth_settings::cluster::VOTER_COUNT_MAX;

use super::files::ADMIN;
use super::host::{DEFAULT_PORT, Host, HostAndPort, PEER_PORT_OFFSET};
use crate::nsctl::failure::{Failure, invalid};

/// Returns the hosts of a new cluster.
pub(crate) fn founders(given: &[HostAndPort]) -> Result<Vec<Host>, Failure> {
    if given.len() > VOTER_COUNT_MAX {
        return Err(invalid(
            format!(
                "{} hosts, but at most {VOTER_COUNT_MAX} nodes can vote",
                given.len()
            ),
            "set up the cluster with three or five hosts, and add each other host with --add HOST --learner",
        ));
    }
    // Reserve all ports for clients first, because the person has chosen those. The other ports then avoid them.
    let mut hosts: Vec<Host> = Vec::new();
    for HostAndPort { hostname, port } in given {
        let host = Host {
            hostname: hostname.clone(),
            port: port.unwrap_or(DEFAULT_PORT),
            is_founder: true,
            is_listed: true,
            ..Host::default()
        };
        if hosts.iter().any(|other| other.has_same_address(&host)) {
            return Err(invalid(
                format!("two nodes have the address {}", host.client_addr()),
                "name each host once, or give its nodes different ports, as in alpha:9090 alpha:9190",
            ));
        }
        hosts.push(host);
    }
    // Rotate the list once, so that each host is completed against all the others.
    for _ in given {
        let mut host = hosts.remove(0);
        complete(&mut host, &hosts)?;
        hosts.push(host);
    }
    Ok(hosts)
}

/// Returns a host that joins the `known` ones. It replaces a known host with the same address.
pub(crate) fn joining(
    given: &HostAndPort,
    is_learner: bool,
    known: &[Host],
) -> Result<Host, Failure> {
    let mut host = Host {
        hostname: given.hostname.clone(),
        is_learner,
        ..Host::default()
    };
    // A host name without a port means the only node on that machine, whatever its port.
    host.port = given
        .port
        .or_else(|| only_port_on_machine(&host, known))
        .unwrap_or(DEFAULT_PORT);
    let mut others = known.to_vec();
    others.retain(|other| !other.has_same_address(&host));
    complete(&mut host, &others)?;
    Ok(host)
}

fn only_port_on_machine(host: &Host, known: &[Host]) -> Option<u16> {
    let mut on_machine = known.iter().filter(|other| other.competes_for_ports(host));
    let port = on_machine.next()?.port;
    on_machine.all(|other| other.port == port).then_some(port)
}

/// Gives the host a directory name, and ports for peers and HTTP, that none of the `others` has.
fn complete(host: &mut Host, others: &[Host]) -> Result<(), Failure> {
    let is_unreachable = |other: &&Host| other.is_loopback() != host.is_loopback();
    if let Some(other) = others.iter().find(is_unreachable) {
        return Err(invalid(
            format!(
                "{} and {} cannot be in one cluster, because other machines cannot reach a loopback address",
                host.hostname, other.hostname
            ),
            "name every host as other machines know it, or use only loopback addresses",
        ));
    }
    choose_ports(host, others)?;
    choose_name(host, others)
}

fn choose_ports(host: &mut Host, others: &[Host]) -> Result<(), Failure> {
    let taken: Vec<u16> = others
        .iter()
        .filter(|other| other.competes_for_ports(host))
        .flat_map(Host::ports)
        .collect();
    if taken.contains(&host.port) {
        return Err(invalid(
            format!("another node uses {} for peers or HTTP", host.client_addr()),
            "choose another port",
        ));
    }
    let mut free = (host.port..=u16::MAX)
        .skip(PEER_PORT_OFFSET.into())
        .filter(|port| !taken.contains(port));
    let exhausted = || {
        invalid(
            format!(
                "{} leaves no ports up to 65535 for peers and HTTP",
                host.client_addr()
            ),
            "choose a lower port: the node needs PORT+2 and PORT+3 as well",
        )
    };
    let peer_port = free.next().ok_or_else(exhausted)?;
    let http_port = free.next().ok_or_else(exhausted)?;
    host.peer_port = peer_port;
    host.http_port = http_port;
    Ok(())
}

fn choose_name(host: &mut Host, others: &[Host]) -> Result<(), Failure> {
    let is_same = |name: &str| name.eq_ignore_ascii_case(&host.hostname);
    let needs_port = is_same(ADMIN) || others.iter().any(|other| is_same(&other.hostname));
    host.name = host.hostname_as_file_name();
    if needs_port {
        host.name += &format!("-{}", host.port);
    }
    let mut names = others.iter().map(|other| &other.name);
    if names.any(|name| name.eq_ignore_ascii_case(&host.name)) {
        return Err(invalid(
            format!("two nodes would get the directory {}", host.name),
            "choose another port, or another name for one of the hosts",
        ));
    }
    Ok(())
}
