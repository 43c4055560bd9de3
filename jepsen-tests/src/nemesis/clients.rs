//! Faults of the machine on which client programs run. Its connections die in silence, for good, and new ones work.

use rand::rngs::SmallRng;

use super::partition::network;
use super::{Attempt, Nemesis, Outcome, Target, skip};
use crate::cluster::Cluster;
use crate::error::Result;
use crate::net::Net;
use crate::programs;

/// The last bytes of the addresses that the machine gets in turn.
const ADDRESSES: std::ops::Range<u64> = 100..250;

/// Returns all nemeses of this family.
pub(super) fn all() -> Vec<Box<dyn Nemesis>> {
    vec![Box::new(Kind::Address), Box::new(Kind::Firewall)]
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Address,
    Firewall,
}

impl Nemesis for Kind {
    fn name(&self) -> &'static str {
        match self {
            Self::Address => "client-address",
            Self::Firewall => "client-firewall",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Address => "the machine of the client programs gets another address",
            Self::Firewall => "a firewall forgets the open connections of the client programs",
        }
    }

    fn target(&self) -> Target {
        Target::Network
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut SmallRng) -> Attempt<'a> {
        let inject = match self {
            Self::Address => change_address,
            Self::Firewall => forget_connections,
        };
        Box::pin(async move { network(cluster).and_then(inject).into() })
    }

    fn heal<'a>(&'a mut self, _: &'a mut Cluster) -> Attempt<'a> {
        Box::pin(async { Outcome::nothing_to_heal() })
    }
}

fn run(net: &Net, program: &str, words: &str) -> Result<String> {
    programs::run(
        net.command(net.place_of_programs(), program)
            .args(words.split(' ')),
    )
}

/// Returns the local port of each connection to a node.
fn ports(net: &Net) -> Result<Vec<String>> {
    let table = run(net, "ss", "-Htn state established dport = :9090")?;
    let port = |line: &str| {
        Some(
            line.split_whitespace()
                .nth(2)?
                .rsplit(':')
                .next()?
                .to_owned(),
        )
    };
    let ports: Vec<_> = table.lines().filter_map(port).collect();
    match ports.is_empty() {
        true => Err(skip("no client program is connected")),
        false => Ok(ports),
    }
}

fn change_address(net: &Net) -> Result<Outcome> {
    ports(net)?;
    let shown = run(net, "ip", "-4 address show dev eth0")?;
    let mut later =
        ADDRESSES.skip_while(|last| !shown.contains(&format!("{}/", net.address(*last))));
    let address = net.address(later.nth(1).unwrap_or(ADDRESSES.start));
    run(net, "ip", "-4 address flush dev eth0")?;
    run(
        net,
        "ip",
        &format!("address add {address}/24 brd + dev eth0"),
    )?;
    Ok(Outcome::Installed(format!("it is now {address}")))
}

fn forget_connections(net: &Net) -> Result<Outcome> {
    let ports = ports(net)?;
    let rules = format!(
        "add table ip firewall\ndelete table ip firewall\ntable ip firewall {{\n chain input {{\n  type filter hook input priority 0;\n  \
         tcp dport {{ {0} }} drop\n }}\n chain output {{\n  type filter hook output priority 0;\n  tcp sport {{ {0} }} drop\n }}\n}}\n",
        ports.join(", ")
    );
    net.install(net.place_of_programs(), &rules)?;
    Ok(Outcome::Installed(format!("{} connections", ports.len())))
}
