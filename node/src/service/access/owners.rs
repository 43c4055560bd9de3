//! The owners of names, for the right `write:own`.
//!
//! A client with a certificate, or from the network, is its own owner. One at `localhost` or on the unix socket stands for
//! the machine of its node. No single fact names a machine for good: node ids pass with a learner's restart and with a
//! restore, addresses with the network, and copies of one disk image have the same machine id. So a name keeps several:
//!
//! ```text
//! 127.0.0.1@3 CLUSTER SYSTEM CARD beta:9092
//! ```
//!
//! Earlier releases wrote the first word alone. The registry only compares texts, so a command about a name that this
//! machine registered under another text carries that text.

use std::net::IpAddr;
use std::sync::Arc;

use getifaddrs::getifaddrs;
use hearth_admin::access::Identity;
use hearth_net::host_of;
use hearth_raft::Replica;
use sha2::{Digest, Sha256};

use crate::service::{Caller, Service};

/// Stands for a fact that a machine does not have.
const NONE: &str = "-";

/// The machine of this node.
#[derive(Debug)]
pub(in crate::service) struct Machine {
    node_id: u64,
    /// A digest of the cluster id.
    cluster: String,
    /// A digest of the machine id and the host name.
    system: String,
    /// A digest of the hardware address of the network card that has the peer address, if that is an IP address.
    card: String,
    /// Such digests of all its network cards.
    cards: Vec<String>,
    /// [`NONE`] for a node alone.
    peer_addr: String,
    /// The IP addresses of all its interfaces, without the floating address.
    pub(in crate::service) addresses: Vec<IpAddr>,
}

/// A client as the owner of names.
#[derive(Debug, Clone)]
pub(in crate::service) struct Owner {
    /// The text that its new names get.
    pub(in crate::service) text: String,
    /// For a client on this machine: the beginning of all its texts, such as `unix@`, and the machine.
    local: Option<(String, Arc<Machine>)>,
}

impl Service {
    /// Tells the node's peer address, before any client comes. The list of members has a new address only some time after
    /// the start.
    pub(crate) fn set_peer_addr(&self, addr: String) {
        let _ = self.peer_addr.set(addr);
    }

    /// Returns `caller` as the owner of names.
    pub(in crate::service) fn owner(&self, caller: &Caller) -> Owner {
        Owner::new(caller.identity(), self.machine())
    }

    pub(in crate::service) fn machine(&self) -> &Arc<Machine> {
        let floating = self.floating_address().map(|it| it.ip());
        let find = || Machine::of(&self.replica, self.peer_addr.get(), floating).into();
        self.machine.get_or_init(find)
    }

    /// Returns the owner that a command of `caller` about `name` carries.
    pub(in crate::service) fn owner_for(&self, caller: &Caller, name: &str) -> String {
        let owner = self.owner(caller);
        // The registry checks the owner again, so an outdated entry allows nothing.
        let entry = owner
            .is_local()
            .then(|| self.applied_entry(name.to_owned()));
        let stored = entry.and_then(|entry| entry.ok()?.1.owner);
        stored.filter(|it| owner.is(it)).unwrap_or(owner.text)
    }
}

impl Owner {
    fn new(identity: &Identity, machine: &Arc<Machine>) -> Self {
        let short = identity.owner(machine.node_id);
        let door = short
            .split_once('@')
            .filter(|_| !short.starts_with("cert:"));
        let Some((door, _)) = door else {
            return Self {
                text: short,
                local: None,
            };
        };
        let Machine {
            cluster,
            system,
            card,
            peer_addr,
            ..
        } = &**machine;
        Self {
            text: format!("{short} {cluster} {system} {card} {peer_addr}"),
            local: Some((format!("{door}@"), Arc::clone(machine))),
        }
    }

    /// Returns true if its names may have other texts than [`Self::text`].
    pub(in crate::service) const fn is_local(&self) -> bool {
        self.local.is_some()
    }

    /// Returns true if a name with the owner `stored` is its own.
    pub(in crate::service) fn is(&self, stored: &str) -> bool {
        match &self.local {
            None => stored == self.text,
            Some((door, machine)) => stored.strip_prefix(door).is_some_and(|it| machine.is(it)),
        }
    }
}

impl Machine {
    fn of(replica: &Replica, given: Option<&String>, floating: Option<IpAddr>) -> Self {
        let node_id = replica.node_id();
        let mut members = replica.members().unwrap_or_default().into_iter();
        let listed = members.find(|member| member.id == node_id);
        let peer_addr = given.cloned().or(listed.map(|member| member.peer_addr));
        let peer_addr = peer_addr.filter(|addr| !addr.is_empty());
        let peer_addr = peer_addr.unwrap_or_else(|| NONE.to_owned());

        let mut interfaces: Vec<_> = getifaddrs().into_iter().flatten().collect();
        interfaces.retain(|it| floating.is_none() || it.address.ip_addr() != floating);
        let ip = host_of(&peer_addr).parse::<IpAddr>().ok();
        let mut in_use = interfaces.iter();
        let in_use = in_use.find(|it| ip.is_some() && it.address.ip_addr() == ip);
        let (mut card, mut cards) = (NONE.to_owned(), Vec::new());
        for interface in &interfaces {
            let hardware = interface.address.mac_addr();
            let Some(hardware) = hardware.filter(|address| *address != [0; 6]) else {
                continue;
            };
            if in_use.is_some_and(|it| it.name == interface.name) {
                card = digest(&hardware);
            }
            cards.push(digest(&hardware));
        }

        let machine_id = crate::platform::machine_id();
        let host_name = dns_lookup::get_hostname().unwrap_or_default();
        Self {
            node_id,
            cluster: digest(replica.cluster_id().unwrap_or_default().as_bytes()),
            system: digest(format!("{} {host_name}", machine_id.trim()).as_bytes()),
            card,
            cards,
            peer_addr,
            addresses: (interfaces.iter().filter_map(|it| it.address.ip_addr())).collect(),
        }
    }

    /// Returns the host at which other nodes reach this one.
    pub(in crate::service) fn peer_host(&self) -> Option<&str> {
        (self.peer_addr != NONE).then(|| host_of(&self.peer_addr))
    }

    /// Returns true if the facts behind the `@` of an owner are those of this machine, now or earlier.
    fn is(&self, facts: &str) -> bool {
        let mut words = facts.splitn(5, ' ');
        let has_same_id = words.next().and_then(|id| id.parse().ok()) == Some(self.node_id);
        let (Some(cluster), Some(system), Some(card), Some(peer_addr)) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            return has_same_id;
        };
        // The node itself, wherever its data directory is now.
        if has_same_id && cluster == self.cluster {
            return true;
        }
        // A host name is given to a machine on purpose, also to one that replaces it. An IP address may just pass on.
        let host = host_of(peer_addr);
        let fits_any_machine = host.to_ascii_lowercase().contains("localhost");
        let is_name = peer_addr != NONE && host.parse::<IpAddr>().is_err() && !fits_any_machine;
        if is_name && peer_addr.eq_ignore_ascii_case(&self.peer_addr) {
            return true;
        }
        // Copies of one system differ in their addresses and cards, as far as those are known.
        system == self.system
            && match (peer_addr, self.peer_addr.as_str()) {
                (_, NONE) => true,
                (NONE, _) => has_same_id,
                (_, own) => host == host_of(own) || self.cards.iter().any(|own| own == card),
            }
    }
}

/// Returns a short text that stands for `bytes`. A machine id is not meant to leave its machine.
fn digest(bytes: &[u8]) -> String {
    let digest = Sha256::new_with_prefix("hearth owner").chain_update(bytes);
    hearth_text::hex(&digest.finalize()[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a machine that is written as the facts of an owner.
    fn machine(facts: &str) -> Machine {
        let words: Vec<String> = facts.split(' ').map(str::to_owned).collect();
        Machine {
            node_id: words[0].parse().unwrap(),
            cluster: words[1].clone(),
            system: words[2].clone(),
            card: words[3].clone(),
            cards: Vec::from_iter((words[3] != NONE).then(|| words[3].clone())),
            peer_addr: words[4].clone(),
            addresses: Vec::new(),
        }
    }

    #[test]
    #[rustfmt::skip]
    fn a_machine_is_recognised_by_what_lasts_and_no_other_is() {
        for (case, then, now, expected) in [
            ("a learner starts again",    "4 c s - 10.0.0.4:1",  "5 c s - 10.0.0.4:2",  true),
            ("a laptop moves",            "4 c s k 10.0.0.4:1",  "5 c s k 10.9.0.7:1",  true),
            ("a container is made anew",  "1 c s - -",           "1 c t - -",           true),
            ("a machine is replaced",     "2 c s - beta:1",      "7 d t - beta:1",      true),
            ("a node alone is restored",  "1 c s - -",           "1 d s - alpha:1",     true),
            ("a voter is restored alone", "2 c s - beta:1",      "1 d s - -",           true),
            ("an earlier release",        "2",                   "2 c s - beta:1",      true),
            ("another node of it",        "2",                   "21 c s - beta:1",     false),
            ("an address passes on",      "4 c s k 10.0.0.4:1",  "5 c t l 10.0.0.4:1",  false),
            ("copies of one image",       "4 c s k 10.0.0.4:1",  "5 c s l 10.0.0.5:1",  false),
            ("such copies without cards", "4 c s - 10.0.0.4:1",  "5 c s - 10.0.0.5:1",  false),
            ("a copy joins a lone node",  "1 c s - -",           "2 c s - beta:1",      false),
            ("a restore elsewhere",       "1 c s - alpha:1",     "1 d t - beta:1",      false),
            ("the same, alone",           "1 c s - -",           "1 d t - -",           false),
            ("tunnels",                   "4 c s - localhost:1", "5 c t - localhost:1", false),
            ("ports of one gateway",      "4 c s - gate:1",      "5 c t - gate:2",      false),
        ] {
            assert_eq!(machine(now).is(then), expected, "{case}");
        }
    }

    #[test]
    fn clients_of_one_machine_differ_by_their_socket_and_their_certificate() {
        let machine = Arc::new(machine("3 c s - beta:1"));
        let owner = |address: Option<&str>, names: &[String]| {
            let identity = Identity {
                address: address.map(|address| address.parse().unwrap()),
                has_key: false,
                has_cluster_key: false,
                certificate_names: names.into(),
            };
            Owner::new(&identity, &machine)
        };
        let all = [
            owner(None, &[]),
            owner(Some("127.0.0.1"), &[]),
            owner(Some("127.0.0.2"), &[]),
            owner(Some("10.0.0.1"), &[]),
            owner(None, &["a@3".to_owned()]),
        ];
        for one in &all {
            assert_eq!(all.iter().filter(|other| one.is(&other.text)).count(), 1);
        }
        assert_eq!(all[4].text, "cert:a@3");
        assert!(owner(Some("::1"), &[]).is(&all[1].text));
    }
}
