//! Access rules: who may read, change and administer a name server.
//!
//! Rules come from a TOML file, in the order of their strength:
//!
//! ```toml
//! [[rule]]
//! who = ["unix", "loopback"]
//! may = ["read", "write", "admin"]
//!
//! [[rule]]                       # the telescope registers its own names, and nobody else's
//! who = "10.1.7.0/24"
//! may = ["read", "write:telescope."]
//!
//! [[rule]]
//! who = "anyone"
//! may = "read"
//! ```
//!
//! | `who` | callers |
//! |---|---|
//! | `anyone` | all |
//! | `unix` | those on the unix socket |
//! | `loopback` | those that connect to localhost on the server's own machine |
//! | `10.1.7.12`, `10.1.0.0/16`, `fd00::/8` | those from this address or network |
//! | `key` | those that sign their messages with the HMAC key |
//! | `cluster-key` | those that have proved the cluster key on their connection ([`crate::proof`]) |
//! | `cert:NAME` | those whose TLS certificate has this name |
//!
//! | `may`, `may_not` | calls |
//! |---|---|
//! | `read` | lookups, lists and counts, and the status of the cluster |
//! | `write` | registrations, removals and new metadata |
//! | `write:PREFIX` | the same for names that start with `PREFIX` |
//! | `write:own` | registrations of new names, and changes of those that the same caller registered by this right |
//! | `admin` | changes of the cluster, and snapshots |
//!
//! The first rule that matches the caller and the call decides: its `may_not` forbids, its `may` allows. A call that no
//! rule matches is denied. Without a file, [`Access::default`] applies, or [`Access::with_cluster_key`].
//!
//! A rule with `via = "pyro"` or `via = "http"` holds only for callers that use this protocol. An [`Access`] decides
//! about Pyro calls, and [`Access::for_http`] about HTTP requests.
//!
//! On a server with an HMAC key, a caller that has neither the key nor a certificate gets only what rules with
//! `without_key = true` allow ([`Access::decide_keyed`]).
//!
//! A rule that cannot have its effect is a mistake in the file. [`Access::mistakes_on`] finds those that depend on the
//! settings of a server.
//!
//! The rules do not know who registered a name. They answer that a call is allowed for the caller's own names, and the
//! registry keeps an owner with each name that was registered by such a right.

mod entrances;
mod file;
mod mistakes;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ipnet::IpNet;
use sha2::{Digest, Sha256};

pub use entrances::Entrances;
pub use file::{FILE_LEN_MAX, Mistake};

/// The access rules of a name server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    rules: Vec<Rule>,
    /// The rules for HTTP, if they differ.
    http: Option<Box<Access>>,
}

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The line of the file on which the rule begins, from 1; 0 for a built-in rule.
    line: usize,
    who: Vec<Who>,
    may: Vec<Grant>,
    may_not: Vec<Grant>,
    /// True if `may` also holds for callers without proof on a server with an HMAC key.
    is_without_key: bool,
    /// The only protocol that the rule holds for.
    via: Option<Via>,
}

/// The protocol of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Via {
    Pyro,
    Http,
}

/// A group of callers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Who {
    /// All callers.
    Anyone,
    /// Callers on the unix socket.
    Unix,
    /// Callers that connect to localhost on the server's own machine. One that connects to the machine's address in the
    /// network comes from that address.
    Loopback,
    /// Callers from a network, or from one address.
    Network(IpNet),
    /// Callers that sign their messages with the HMAC key.
    Key,
    /// Callers that have proved the cluster key.
    ClusterKey,
    /// Callers whose certificate has this name: the common name of its subject, or an alternative name.
    Certificate(String),
}

/// The calls that a rule allows or forbids.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Grant {
    Read,
    /// Changes of names that start with this prefix.
    Write(String),
    /// Changes of names that are free or belong to the caller.
    WriteOwn,
    Admin,
}

/// A caller, as the server recognises it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The address; `None` for the unix socket.
    pub address: Option<IpAddr>,
    /// True if the caller signs its messages with the server's HMAC key.
    pub has_key: bool,
    /// True if the caller has proved the cluster key.
    pub has_cluster_key: bool,
    /// The names in the certificate that the caller has shown; empty without one.
    pub certificate_names: Arc<[String]>,
}

impl Identity {
    /// Returns a caller at `address` that has no other proof than perhaps the HMAC key.
    fn at(address: IpAddr, has_key: bool) -> Self {
        Self {
            address: Some(address),
            has_key,
            has_cluster_key: false,
            certificate_names: Arc::default(),
        }
    }

    /// Returns true if the caller has what a server with an HMAC key demands: the key, or a certificate.
    pub fn has_proof(&self) -> bool {
        self.has_key || !self.certificate_names.is_empty()
    }

    /// Returns the text that stands for the caller as the owner of names: the first name in its certificate, or else
    /// its address. `node` is the id of the server's node, because `localhost` is another machine on each node.
    pub fn owner(&self, node: u64) -> String {
        let mut names = self.certificate_names.iter();
        if let Some(name) = names.find(|name| !name.is_empty()) {
            return format!("cert:{name}");
        }
        match self.address.map(|address| address.to_canonical()) {
            None => format!("unix@{node}"),
            Some(address) if !address.is_loopback() => address.to_string(),
            // Programs of one machine come from either address.
            Some(IpAddr::V6(_)) => format!("{}@{node}", Ipv4Addr::LOCALHOST),
            Some(address) => format!("{address}@{node}"),
        }
    }
}

/// A call that requires a right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask<'a> {
    /// A lookup, a list, a count, or the status of the cluster.
    Read,
    /// A change of one name.
    Write(&'a str),
    /// A removal of all names that start with a prefix.
    WriteAll(&'a str),
    /// A change of the cluster, or a snapshot.
    Admin,
}

/// The decision about a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision<'a> {
    /// True if the call is allowed.
    pub is_allowed: bool,
    /// True if it is allowed only for names that are free or belong to the caller.
    pub is_for_own: bool,
    /// The rule that decided, and the group by which it matches the caller. `None` if no rule matches.
    pub by: Option<(&'a Rule, &'a Who)>,
}

impl Access {
    /// Reads the text of an access file.
    ///
    /// # Errors
    /// All mistakes, in the order of their lines.
    pub fn parse(text: &str) -> Result<Self, Vec<Mistake>> {
        file::parse(text)
    }

    /// Returns the rules of a node that has a cluster key and no file: everybody may read and write, and only those that
    /// prove that key administer.
    pub fn with_cluster_key() -> Self {
        Self::built_in(&[Who::ClusterKey])
    }

    fn built_in(administrators: &[Who]) -> Self {
        let rule = |who: &[Who], may: &[Grant]| Rule {
            line: 0,
            who: who.to_vec(),
            may: may.to_vec(),
            may_not: Vec::new(),
            is_without_key: false,
            via: None,
        };
        Self::new(vec![
            rule(&[Who::Anyone], &[Grant::Read, Grant::Write(String::new())]),
            rule(administrators, &[Grant::Admin]),
        ])
    }

    /// Returns 16 hexadecimal digits that identify these rules, whatever the comments and the layout of their file.
    /// Nodes of different releases compare them, so the same rules must keep their digest.
    pub fn digest(&self) -> String {
        let mut hash = Sha256::new();
        for rules in [&self.rules, &self.for_http().rules] {
            for rule in rules {
                let grant = |grant: &Grant| match grant {
                    Grant::Write(prefix) => format!("prefix:{prefix}"),
                    other => other.to_string(),
                };
                let lists: [BTreeSet<String>; 3] = [
                    rule.who.iter().map(Who::to_string).collect(),
                    rule.may.iter().map(grant).collect(),
                    rule.may_not.iter().map(grant).collect(),
                ];
                for list in lists {
                    list.iter()
                        .for_each(|it| hash.update(format!("{}:{it}", it.len())));
                    hash.update(",");
                }
                hash.update([u8::from(rule.is_without_key)]);
            }
            hash.update(";");
        }
        hash.finalize()
            .iter()
            .take(8)
            .map(|byte| format!("{byte:02x}"))
            .collect()
    }

    /// Sorts the rules of a file by their protocol.
    fn new(rules: Vec<Rule>) -> Self {
        let without = |other| {
            let kept = rules.iter().filter(|rule| rule.via != Some(other));
            kept.cloned().collect()
        };
        let http = rules.iter().any(|rule| rule.via.is_some()).then(|| Self {
            rules: without(Via::Pyro),
            http: None,
        });
        Self {
            rules: without(Via::Http),
            http: http.map(Box::new),
        }
    }

    /// Returns the rules that hold for HTTP clients.
    pub fn for_http(&self) -> &Self {
        self.http.as_deref().unwrap_or(self)
    }

    /// Returns true if a rule depends on who registered a name.
    pub fn needs_owners(&self) -> bool {
        let mut rules = self.rules.iter().chain(&self.for_http().rules);
        rules.any(|rule| rule.may.contains(&Grant::WriteOwn))
    }

    /// Returns names that start with `prefix`. A caller that may change any such name may change one of these.
    pub fn samples<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let grants = self.rules.iter().flat_map(|rule| &rule.may);
        let narrower = grants.filter_map(move |grant| match grant {
            Grant::Write(granted) if granted.starts_with(prefix) => Some(granted.as_str()),
            _ => None,
        });
        narrower.chain([prefix])
    }

    /// Decides whether `caller` may make a call.
    pub fn decide(&self, caller: &Identity, ask: Ask<'_>) -> Decision<'_> {
        self.decide_by(|_| true, caller, ask)
    }

    /// Decides whether `caller` may make a call on a server with an HMAC key. A caller without
    /// [proof](Identity::has_proof) needs a rule with `without_key`, and all other rules restrict it still.
    pub fn decide_keyed(&self, caller: &Identity, ask: Ask<'_>) -> Decision<'_> {
        let by_all = self.decide(caller, ask);
        if caller.has_proof() || !by_all.is_allowed {
            return by_all;
        }
        let may_count = |rule: &Rule| rule.is_without_key || rule.forbids(ask);
        let mut decision = self.decide_by(may_count, caller, ask);
        decision.is_for_own |= decision.is_allowed && by_all.is_for_own;
        decision
    }

    /// Returns true if a rule above the one that made `decision` forbids the call to some address. A caller whose address is
    /// unknown may have that one.
    pub fn forbids_an_address_before(&self, decision: &Decision<'_>, ask: Ask<'_>) -> bool {
        let has_decided = |rule: &Rule| decision.by.is_some_and(|(by, _)| std::ptr::eq(by, rule));
        let is_address = |who: &Who| matches!(who, Who::Loopback | Who::Network(_));
        let mut above = self.rules.iter().take_while(|rule| !has_decided(rule));
        above.any(|rule| rule.forbids(ask) && rule.who.iter().any(is_address))
    }

    /// Returns true for the rules that apply without a file.
    pub fn is_built_in(&self) -> bool {
        self.rules.first().is_some_and(|rule| rule.line().is_none())
    }

    /// Returns true if a server with an HMAC key has a reason to listen to `caller`, which has no
    /// [proof](Identity::has_proof): a rule with `without_key` names it, or will once it has proved the cluster key.
    pub fn admits_without_key(&self, caller: &Identity) -> bool {
        let open = self.rules.iter();
        let open = open.filter(|rule| rule.is_without_key && !rule.may.is_empty());
        open.flat_map(|rule| &rule.who)
            .any(|who| *who == Who::ClusterKey || who.includes(caller))
    }

    /// Returns true if a rule about names is for `key` or for a certificate.
    pub fn asks_for_proof(&self) -> bool {
        let rules = self.rules.iter().filter(|rule| rule.may != [Grant::Admin]);
        let mut groups = rules.flat_map(|rule| &rule.who);
        groups.any(|who| matches!(who, Who::Key | Who::Certificate(_)))
    }

    /// Returns true if any rule has `without_key`.
    pub fn has_rule_without_key(&self) -> bool {
        self.rules.iter().any(|rule| rule.is_without_key)
    }

    fn decide_by(
        &self,
        counts: impl Fn(&Rule) -> bool,
        caller: &Identity,
        ask: Ask<'_>,
    ) -> Decision<'_> {
        let is_write = matches!(ask, Ask::Write(_) | Ask::WriteAll(_));
        for rule in self.rules.iter().filter(|rule| counts(rule)) {
            let Some(who) = rule.who.iter().find(|who| who.includes(caller)) else {
                continue;
            };
            let is_forbidden = rule.forbids(ask);
            let is_covered = rule.may.iter().any(|grant| grant.covers(ask));
            let is_for_own = !is_covered && is_write && rule.may.contains(&Grant::WriteOwn);
            if is_forbidden || is_covered || is_for_own {
                return Decision {
                    is_allowed: !is_forbidden,
                    is_for_own: is_for_own && !is_forbidden,
                    by: Some((rule, who)),
                };
            }
        }
        Decision {
            is_allowed: false,
            is_for_own: false,
            by: None,
        }
    }
}

impl Default for Access {
    /// Returns the rules of a server without a file and without a cluster key: everybody may read and write, as with Pyro;
    /// administrators are the callers at localhost or on the unix socket and those that prove a key.
    ///
    /// Their digest stands for "no file" between nodes, whatever keys these have.
    fn default() -> Self {
        Self::built_in(&[Who::Unix, Who::Loopback, Who::Key, Who::ClusterKey])
    }
}

impl Rule {
    /// Returns the line of the file on which the rule begins, from 1; `None` for a built-in rule.
    pub fn line(&self) -> Option<usize> {
        (self.line > 0).then_some(self.line)
    }

    fn forbids(&self, ask: Ask<'_>) -> bool {
        self.may_not.iter().any(|grant| grant.touches(ask))
    }
}

impl Who {
    fn includes(&self, caller: &Identity) -> bool {
        // A dual-stack socket reports IPv4 addresses as IPv4-mapped IPv6 addresses.
        let address = caller.address.map(|address| address.to_canonical());
        match self {
            Self::Anyone => true,
            Self::Unix => address.is_none(),
            Self::Loopback => address.is_some_and(|address| address.is_loopback()),
            Self::Network(network) => address.is_some_and(|address| network.contains(&address)),
            Self::Key => caller.has_key,
            Self::ClusterKey => caller.has_cluster_key,
            Self::Certificate(name) => caller.certificate_names.contains(name),
        }
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anyone => f.write_str("anyone"),
            Self::Unix => f.write_str("unix"),
            Self::Loopback => f.write_str("loopback"),
            Self::Network(network) if network.prefix_len() == network.max_prefix_len() => {
                network.addr().fmt(f)
            }
            Self::Network(network) => network.fmt(f),
            Self::Key => f.write_str("key"),
            Self::ClusterKey => f.write_str("cluster-key"),
            Self::Certificate(name) => write!(f, "cert:{name}"),
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read => f.write_str("read"),
            Self::Write(prefix) if prefix.is_empty() => f.write_str("write"),
            Self::Write(prefix) => write!(f, "write:{}", hearth_text::escaped(prefix)),
            Self::WriteOwn => f.write_str("write:own"),
            Self::Admin => f.write_str("admin"),
        }
    }
}

impl Grant {
    /// Returns true if this grant allows the whole call.
    fn covers(&self, ask: Ask<'_>) -> bool {
        match (self, ask) {
            (Self::Read, Ask::Read) | (Self::Admin, Ask::Admin) => true,
            (Self::Write(prefix), Ask::Write(name) | Ask::WriteAll(name)) => {
                name.starts_with(prefix)
            }
            _ => false,
        }
    }

    /// Returns true if this grant is about any part of the call.
    fn touches(&self, ask: Ask<'_>) -> bool {
        match (self, ask) {
            (Self::Write(prefix), Ask::WriteAll(all)) => {
                all.starts_with(prefix) || prefix.starts_with(all)
            }
            _ => self.covers(ask),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> Identity {
        Identity::at(address.parse().unwrap(), false)
    }

    fn unix() -> Identity {
        Identity {
            address: None,
            ..from("10.0.0.1")
        }
    }

    fn may(access: &Access, caller: &Identity, ask: Ask<'_>) -> bool {
        access.decide(caller, ask).is_allowed
    }

    #[test]
    fn without_a_file_everybody_reads_and_writes_and_keys_administer() {
        let access = Access::default();
        let signed = Identity {
            has_key: true,
            ..from("10.0.0.1")
        };
        let proved = Identity {
            has_cluster_key: true,
            ..from("10.0.0.1")
        };
        for caller in [
            from("10.0.0.1"),
            from("::1"),
            unix(),
            signed.clone(),
            proved.clone(),
        ] {
            for ask in [Ask::Read, Ask::Write("x"), Ask::WriteAll("")] {
                assert!(may(&access, &caller, ask), "{caller:?} {ask:?}");
            }
        }
        for caller in [
            unix(),
            signed,
            proved,
            from("127.8.9.10"),
            from("::1"),
            from("::ffff:127.0.0.1"),
        ] {
            assert!(may(&access, &caller, Ask::Admin), "{caller:?}");
        }
        for address in [
            "10.0.0.1",
            "128.0.0.1",
            "::2",
            "::ffff:10.0.0.1",
            "::127.0.0.1",
        ] {
            assert!(!may(&access, &from(address), Ask::Admin), "{address}");
        }
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let access = Access::parse(
            r#"
            [[rule]]
            who = "10.1.7.0/24"
            may = ["read", "write:telescope."]

            [[rule]]
            who = "10.1.0.0/16"
            may_not = "write:telescope."

            [[rule]]
            who = "10.0.0.0/8"
            may = ["read", "write"]
            "#,
        )
        .unwrap();
        let (telescope, lab, other) = (from("10.1.7.3"), from("::ffff:10.1.8.1"), from("10.2.0.1"));
        for (caller, ask, expected, line) in [
            (&telescope, Ask::Write("telescope.dome"), true, Some(2)),
            (&telescope, Ask::WriteAll("telescope."), true, Some(2)),
            // The second rule forbids what the first one allows only in part.
            (&telescope, Ask::WriteAll("tele"), false, Some(6)),
            (&telescope, Ask::Write("lamp"), true, Some(10)),
            (&lab, Ask::Write("telescope.dome"), false, Some(6)),
            (&lab, Ask::Write("telescop"), true, Some(10)),
            (&lab, Ask::WriteAll(""), false, Some(6)),
            (&lab, Ask::Read, true, Some(10)),
            (&other, Ask::Write("telescope.dome"), true, Some(10)),
            (&other, Ask::Admin, false, None),
            (&from("192.168.0.1"), Ask::Read, false, None),
            (&unix(), Ask::Read, false, None),
        ] {
            let decision = access.decide(caller, ask);
            let decided_by = decision.by.and_then(|(rule, _)| rule.line());
            assert_eq!(
                (decision.is_allowed, decided_by),
                (expected, line),
                "{caller:?} {ask:?}"
            );
        }
    }

    #[test]
    fn own_names_are_allowed_where_not_all_are() {
        let access = Access::parse(
            r#"
            [[rule]]
            who = "10.0.0.0/8"
            may = ["write:lab.", "write:own"]
            may_not = "write:telescope."

            [[rule]]
            who = "10.0.0.0/8"
            may = ["read", "write"]
            "#,
        )
        .unwrap();
        assert!(access.needs_owners() && !Access::default().needs_owners());
        for (ask, is_allowed, is_for_own) in [
            (Ask::Write("lab.lamp"), true, false),
            (Ask::WriteAll("lab."), true, false),
            (Ask::Write("lamp"), true, true),
            (Ask::WriteAll("la"), true, true),
            (Ask::Write("telescope.dome"), false, false),
            (Ask::WriteAll(""), false, false),
            (Ask::Read, true, false),
            (Ask::Admin, false, false),
        ] {
            let decision = access.decide(&from("10.0.0.1"), ask);
            let found = (decision.is_allowed, decision.is_for_own);
            assert_eq!(found, (is_allowed, is_for_own), "{ask:?}");
        }
    }

    #[test]
    fn a_caller_without_proof_gets_what_is_opened_and_never_more_than_one_with_it() {
        let access = Access::parse(
            r#"
            [[rule]]
            who = "10.1.0.0/16"
            may = ["read", "write:own", "admin"]
            may_not = "write:telescope."

            [[rule]]
            who = "10.0.0.0/8"
            may = "write"
            without_key = true
            "#,
        )
        .unwrap();
        let (lab, other) = (from("10.1.0.1"), from("10.2.0.1"));
        let certified = Identity {
            certificate_names: ["dome".to_owned()].into(),
            ..lab.clone()
        };
        for (caller, ask, expected) in [
            (&lab, Ask::Read, (false, false)),
            (&lab, Ask::Admin, (false, false)),
            (&lab, Ask::Write("telescope.dome"), (false, false)),
            (&lab, Ask::Write("lamp"), (true, true)),
            (&other, Ask::Write("telescope.dome"), (true, false)),
            (&certified, Ask::Read, (true, false)),
        ] {
            let decision = access.decide_keyed(caller, ask);
            let found = (decision.is_allowed, decision.is_for_own);
            assert_eq!(found, expected, "{caller:?} {ask:?}");
        }
        assert!(access.admits_without_key(&other) && !access.admits_without_key(&unix()));
        assert!(!Access::default().admits_without_key(&unix()));
    }

    #[test]
    fn an_owner_is_the_same_wherever_it_connects_and_no_other_is() {
        for (address, owner) in [
            ("10.0.0.1", "10.0.0.1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("fd00::1", "fd00::1"),
            ("127.0.0.1", "127.0.0.1@3"),
            ("::1", "127.0.0.1@3"),
        ] {
            assert_eq!(from(address).owner(3), owner);
        }
        assert_eq!(unix().owner(3), "unix@3");
        let certified = Identity {
            certificate_names: ["", "dome", "dome.lab"].map(str::to_owned).into(),
            ..unix()
        };
        assert_eq!(certified.owner(3), "cert:dome");
    }
}
