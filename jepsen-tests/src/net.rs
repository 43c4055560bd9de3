//! A network for the nodes of a run: one network namespace per node, connected by a bridge, and rules that drop
//! messages between nodes.
//!
//! The bridge has an address too, so that clients in the run's process reach every node during any partition. A
//! partition closes or refuses nothing: packets are lost, as if a cable were pulled. This requires root, `ip`,
//! `nft`, and `keepalived` for a floating address.
//!
//! ```text
//! this process          hearth-7-1            hearth-7-2       namespaces of run 7
//! 198.18.7.254          198.18.7.1 (eth0)     198.18.7.2
//!      └── bridge hj7 ──┴─────────────────────┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use crate::error::{Result, RigError};
use crate::programs;
use crate::run::{Run, bridge_name};

/// A network partition: a set of pairs of nodes. Messages from the first to the second node of a pair are
/// dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cut {
    name: String,
    pairs: BTreeSet<(u64, u64)>,
}

impl Cut {
    /// Partitions two groups of nodes from each other.
    pub fn halves(one: &[u64], other: &[u64]) -> Self {
        let mut cut = Self::named(format!("halves {one:?} | {other:?}"));
        for &a in one {
            for &b in other {
                cut.both_ways(a, b);
            }
        }
        cut
    }

    /// Partitions one node from all others.
    pub fn isolated(node: u64, all: &[u64]) -> Self {
        let others: Vec<u64> = all.iter().copied().filter(|&other| other != node).collect();
        let mut cut = Self::halves(&[node], &others);
        cut.name = format!("isolated {node}");
        cut
    }

    /// Partitions the nodes into two halves. One node reaches both.
    pub fn bridge(middle: u64, all: &[u64]) -> Self {
        let others: Vec<u64> = all.iter().copied().filter(|&node| node != middle).collect();
        let (one, other) = others.split_at(others.len() / 2);
        let mut cut = Self::halves(one, other);
        cut.name = format!("bridge {one:?} - {middle} - {other:?}");
        cut
    }

    /// Arranges the nodes in a ring, in which each reaches only its nearest neighbours: as many on each side as
    /// make a majority (one of five nodes). No two nodes reach the same majority.
    pub fn ring(all: &[u64]) -> Self {
        let count = all.len();
        let reach = (count / 2).div_ceil(2);
        let mut cut = Self::named(format!("ring {all:?}, {reach} neighbours on each side"));
        for (i, &a) in all.iter().enumerate() {
            for (j, &b) in all.iter().enumerate() {
                let distance = i.abs_diff(j);
                if distance.min(count - distance) > reach {
                    cut.pairs.insert((a, b));
                }
            }
        }
        cut
    }

    /// Drops messages from `from` to `to`. Messages in the other direction pass.
    pub fn one_way(from: u64, to: u64) -> Self {
        let mut cut = Self::named(format!("one way {from} -/-> {to}"));
        cut.pairs.insert((from, to));
        cut
    }

    /// Combines two partitions.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.name = format!("{}, {}", self.name, other.name);
        self.pairs.extend(other.pairs);
        self
    }

    /// Returns true if messages from `from` to `to` are dropped.
    pub fn drops(&self, from: u64, to: u64) -> bool {
        self.pairs.contains(&(from, to))
    }

    fn named(name: String) -> Self {
        Self {
            name,
            pairs: BTreeSet::new(),
        }
    }

    fn both_ways(&mut self, a: u64, b: u64) {
        self.pairs.insert((a, b));
        self.pairs.insert((b, a));
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The network of one run, which is removed with the run.
#[derive(Debug)]
pub struct Net {
    run: Arc<Run>,
    size: u64,
}

impl Net {
    /// Returns the reason if this machine cannot provide such a network.
    pub fn why_not() -> Option<String> {
        if !rustix::process::geteuid().is_root() {
            return Some("network namespaces need root".into());
        }
        for program in ["ip", "nft", "keepalived"] {
            let found = Command::new(program)
                .arg(if program == "ip" { "-V" } else { "--version" })
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
            if let Err(error) = found {
                return Some(format!(
                    "{program}: {error} (scripts/setup.sh test installs it)"
                ));
            }
        }
        // Root in a container may lack these permissions.
        let probe = Command::new("unshare")
            .args(["--net", "nft", "list", "ruleset"])
            .output();
        match probe {
            Ok(output) if output.status.success() => None,
            Ok(output) => Some(format!(
                "nft in a network namespace: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )),
            Err(error) => Some(format!("unshare: {error}")),
        }
    }

    /// Creates a network with places for the nodes 1 to `size`.
    ///
    /// # Errors
    /// [`RigError`] if a call of `ip` fails. The parts that exist by then are removed with the run.
    pub fn build(run: &Arc<Run>, size: u64) -> Result<Self> {
        let net = Self {
            run: Arc::clone(run),
            size,
        };
        let bridge = net.bridge();
        run.note_made("link", &bridge)?;
        ip(&["link", "add", &bridge, "type", "bridge"])?;
        ip(&["link", "set", &bridge, "addrgenmode", "none", "up"])?;
        let own = format!("{}/24", net.address_of_clients());
        ip(&["addr", "add", &own, "brd", "+", "dev", &bridge])?;
        for node in 1..=size {
            let space = net.namespace(node);
            let port = format!("{bridge}v{node}");
            // The port is recorded first, because a deleted namespace may keep its end for a while.
            run.note_made("link", &port)?;
            run.note_made("netns", &space)?;
            ip(&["netns", "add", &space])?;
            ip(&[
                "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &space,
            ])?;
            ip(&[
                "link",
                "set",
                &port,
                "addrgenmode",
                "none",
                "master",
                &bridge,
                "up",
            ])?;
            let address = format!("{}/24", net.address(node));
            ip(&[
                "-n", &space, "addr", "add", &address, "brd", "+", "dev", "eth0",
            ])?;
            ip(&["-n", &space, "link", "set", "lo", "up"])?;
            ip(&["-n", &space, "link", "set", "eth0", "up"])?;
        }
        Ok(net)
    }

    /// Returns the address of a node.
    pub fn address(&self, node: u64) -> Ipv4Addr {
        // Runs have few nodes; address 254 belongs to the clients.
        Ipv4Addr::new(
            198,
            18,
            self.run.number(),
            u8::try_from(node).unwrap_or(253),
        )
    }

    /// Returns the address from which this process connects to the nodes.
    pub fn address_of_clients(&self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.run.number(), 254)
    }

    /// Returns the place at which the client programs of a campaign run.
    pub fn place_of_programs(&self) -> u64 {
        self.size
    }

    /// Returns the broadcast address.
    pub fn broadcast_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.run.number(), 255)
    }

    /// Returns a command that runs `program` in the namespace of a node.
    pub fn command(&self, node: u64, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace(node)])
            .arg(program);
        command
    }

    /// Moves the calling thread to the namespace of a place, together with all sockets that it opens from now
    /// on.
    ///
    /// # Errors
    /// [`RigError::System`] if the namespace does not exist or the thread may not enter it.
    pub fn enter(&self, place: u64) -> Result<()> {
        let path = Path::new("/run/netns").join(self.namespace(place));
        let what = || RigError::system(path.display().to_string());
        let space = File::open(&path).map_err(what())?;
        #[cfg(target_os = "linux")]
        let entered = {
            use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
            move_into_link_name_space(
                std::os::fd::AsFd::as_fd(&space),
                Some(LinkNameSpaceType::Network),
            )
        };
        #[cfg(not(target_os = "linux"))]
        let entered = {
            drop(space);
            Err(rustix::io::Errno::NOSYS)
        };
        entered.map_err(std::io::Error::from).map_err(what())
    }

    /// Replaces the current partition. The change is atomic in each namespace.
    ///
    /// # Errors
    /// [`RigError`] if a call of `nft` fails. The partition may then be incomplete.
    pub fn cut(&self, cut: &Cut) -> Result<()> {
        let mut senders: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for &(from, to) in &cut.pairs {
            let sender = self.address(from).to_string();
            senders.entry(to).or_default().push(sender);
        }
        for node in 1..=self.size {
            let rules = rules(senders.get(&node).map_or(&[], Vec::as_slice));
            self.install(node, &rules)?;
        }
        Ok(())
    }

    /// Removes the partition.
    ///
    /// # Errors
    /// See [`Self::cut`].
    pub fn heal(&self) -> Result<()> {
        self.cut(&Cut::default())
    }

    /// Applies rules of `nft` at a place.
    pub(crate) fn install(&self, node: u64, rules: &str) -> Result<()> {
        use std::io::Write as _;
        let mut command = self.command(node, "nft");
        command.args(["-f", "-"]);
        let text = format!("{command:?}");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(RigError::system(text.as_str()))?;
        if let Some(mut input) = child.stdin.take() {
            input
                .write_all(rules.as_bytes())
                .map_err(RigError::system(text.as_str()))?;
        }
        let output = child
            .wait_with_output()
            .map_err(RigError::system(text.as_str()))?;
        if output.status.success() {
            return Ok(());
        }
        Err(RigError::Command {
            command: text,
            status: output.status.to_string(),
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        })
    }

    fn bridge(&self) -> String {
        bridge_name(self.run.number())
    }

    /// Returns the name of the network namespace of a node.
    pub fn namespace(&self, node: u64) -> String {
        format!("hearth-{}-{node}", self.run.number())
    }
}

/// Returns the complete rule set of a node that receives nothing from `senders`. `nft` applies it as one
/// transaction.
fn rules(senders: &[String]) -> String {
    let mut text = "add table ip hearth\ndelete table ip hearth\n".to_owned();
    if !senders.is_empty() {
        let _ = write!(
            text,
            "table ip hearth {{\n chain input {{\n  type filter hook input priority 0; policy accept;\n  \
             ip saddr {{ {} }} drop\n }}\n}}\n",
            senders.join(", ")
        );
    }
    text
}

fn ip(args: &[&str]) -> Result<()> {
    programs::run(Command::new("ip").args(args)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the nodes that reach each node, itself included.
    fn heard_by(cut: &Cut, all: &[u64]) -> Vec<Vec<u64>> {
        let hears = |to: u64| {
            all.iter()
                .copied()
                .filter(move |&from| !cut.drops(from, to))
        };
        all.iter().map(|&node| hears(node).collect()).collect()
    }

    #[test]
    fn in_a_ring_each_hears_a_majority_and_none_the_same_one() {
        for count in [3_u64, 5, 7] {
            let all: Vec<u64> = (1..=count).collect();
            let heard = heard_by(&Cut::ring(&all), &all);
            for list in &heard {
                assert!(list.len() as u64 > count / 2, "{count}: {heard:?}");
            }
            if count > 3 {
                let distinct: BTreeSet<_> = heard.iter().collect();
                assert_eq!(distinct.len(), heard.len(), "{heard:?}");
            }
        }
    }

    #[test]
    fn a_bridge_is_heard_by_both_halves() {
        let all = [1, 2, 3, 4, 5];
        let heard = heard_by(&Cut::bridge(2, &all), &all);
        assert_eq!(heard[0], [1, 2, 3]);
        assert_eq!(heard[1], all);
        assert_eq!(heard[3], [2, 4, 5]);
    }

    #[test]
    fn an_isolated_node_hears_itself() {
        let all = [1, 2, 3];
        let heard = heard_by(&Cut::isolated(2, &all), &all);
        assert_eq!(heard, [vec![1, 3], vec![2], vec![1, 3]]);
        let one_way = heard_by(&Cut::one_way(1, 3), &all);
        assert_eq!(one_way, [vec![1, 2, 3], vec![1, 2, 3], vec![2, 3]]);
    }
}
