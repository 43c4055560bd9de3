//! Compares access rules with the settings of one server.
//!
//! A rule that lets in clients which it seems to keep out is a mistake there. One that gives a right to clients which cannot come
//! opens nothing, and is only a warning, because one file serves nodes with different settings.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::{Access, Ask, Grant, Identity, Mistake, Rule, Who};

/// The ways in which the settings of a server let clients come and prove who they are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entrances {
    /// True if clients come by a unix socket.
    pub has_unix_socket: bool,
    /// True if clients come by TCP, to the name server or to its HTTP server.
    pub has_tcp: bool,
    /// True if the server has an HMAC key.
    pub has_hmac_key: bool,
    /// True if its settings say that it has none on purpose.
    pub is_hmac_key_off: bool,
    /// True if its HTTP server has a token.
    pub has_token: bool,
    /// True if it asks clients for certificates.
    pub has_client_ca: bool,
    /// True if it has a cluster key.
    pub has_cluster_key: bool,
}

impl Entrances {
    /// Returns what the server lacks if no client can be `who`.
    fn lack(&self, who: &Who) -> Option<&'static str> {
        let (is_there, lack) = match who {
            Who::Anyone => return None,
            Who::Unix => (self.has_unix_socket, "has no unix socket (-u)"),
            Who::Loopback | Who::Network(_) => (self.has_tcp, "has a unix socket only"),
            Who::Key => (
                self.has_hmac_key || self.has_token,
                "has neither an HMAC key (PYRO_HMAC_KEY) nor a token (--http-token-file)",
            ),
            Who::ClusterKey => (
                self.has_cluster_key,
                "has no cluster key (--cluster-key-file)",
            ),
            Who::Certificate(_) => (
                self.has_client_ca,
                "does not ask clients for certificates (--tls-client-ca)",
            ),
        };
        (!is_there).then_some(lack)
    }
}

impl Access {
    /// Returns the reasons why a server with these entrances must refuse the rules.
    pub fn mistakes_on(&self, entrances: &Entrances) -> Vec<String> {
        let of_rules = self.about_each_rule(|rule| rule.open_doors(entrances));
        let mut all: Vec<String> = of_rules.iter().map(ToString::to_string).collect();
        if !self.is_built_in() && self.for_http().bypasses_token(entrances) {
            all.push(
                "the token (--http-token-file) protects nothing, because HTTP clients may change as much without it; \
                 give the rights that need it to who = \"key\" alone, or take the token away"
                    .to_owned(),
            );
        }
        all
    }

    /// Returns the groups of clients that cannot come to a server with these entrances, in the order of their lines.
    pub fn warnings_on(&self, entrances: &Entrances) -> Vec<Mistake> {
        self.about_each_rule(|rule| rule.absent_groups(entrances))
    }

    /// Collects the reasons that `find` gives about the rules of the file, whatever their protocol.
    fn about_each_rule(&self, find: impl Fn(&Rule) -> Vec<String>) -> Vec<Mistake> {
        let only_http = self.for_http().rules.iter();
        let only_http = only_http.filter(|rule| !self.rules.contains(rule));
        let mut all = Vec::new();
        for rule in self.rules.iter().chain(only_http) {
            if let Some(line) = rule.line() {
                let reasons = find(rule).into_iter();
                all.extend(reasons.map(|reason| Mistake { line, reason }));
            }
        }
        all.sort_by_key(|it| it.line);
        all
    }

    /// Returns true if the server has a token, clients can change names without it, and none gets more by it.
    fn bypasses_token(&self, entrances: &Entrances) -> bool {
        // Each group of clients or names that the rules tell apart begins at the start or behind the end of one that
        // they name.
        let mut addresses = vec![
            Ipv4Addr::UNSPECIFIED.into(),
            Ipv4Addr::LOCALHOST.into(),
            Ipv6Addr::UNSPECIFIED.into(),
            Ipv6Addr::LOCALHOST.into(),
        ];
        let mut asks = vec![Ask::Read, Ask::Write("")];
        for rule in &self.rules {
            for who in &rule.who {
                if let Who::Network(network) = who {
                    addresses.extend([network.network(), behind(network)]);
                }
            }
            for grant in rule.may.iter().chain(&rule.may_not) {
                if let Grant::Write(prefix) = grant {
                    asks.push(Ask::Write(prefix));
                }
            }
        }
        let reach = |address, has_token, ask| {
            let caller = Identity::at(address, has_token);
            let decision = match entrances.has_hmac_key {
                true => self.decide_keyed(&caller, ask),
                false => self.decide(&caller, ask),
            };
            (decision.is_allowed, !decision.is_for_own)
        };
        let calls = || {
            let addresses = addresses.iter();
            addresses.flat_map(|&address| asks.iter().map(move |&ask| (address, ask)))
        };
        let mut groups = self.rules.iter().flat_map(|rule| &rule.who);
        let may_count = entrances.has_hmac_key || groups.any(|who| *who == Who::Key);
        let is_rewarded = |(address, ask)| reach(address, true, ask) > reach(address, false, ask);
        entrances.has_token
            && !(may_count && calls().any(is_rewarded))
            && calls().any(|(address, ask)| ask != Ask::Read && reach(address, false, ask).0)
    }
}

impl Rule {
    /// Returns the reasons why the rule lets in clients that it seems to keep out.
    fn open_doors(&self, entrances: &Entrances) -> Vec<String> {
        let mut reasons = Vec::new();
        // These clients still come, but the server cannot recognise them.
        let is_proof = |who: &&Who| matches!(who, Who::Key | Who::Certificate(_));
        for who in self.who.iter().filter(is_proof) {
            if let Some(lack) = entrances.lack(who).filter(|_| !self.may_not.is_empty()) {
                let who = who.to_string();
                let who = hearth_text::escaped(&who);
                reasons.push(format!(
                    "may_not stops no client as '{who}': this server {lack}; give it that setting, or name the clients \
                     by their addresses"
                ));
            }
        }
        if self.is_without_key && !entrances.has_hmac_key && !entrances.is_hmac_key_off {
            reasons.push(
                "without_key changes nothing: this server has no HMAC key, so every rule holds for clients without one; \
                 give it the key (PYRO_HMAC_KEY), or take without_key out"
                    .to_owned(),
            );
        }
        reasons
    }

    fn absent_groups(&self, entrances: &Entrances) -> Vec<String> {
        let is_for_nobody = self.who.iter().all(|who| entrances.lack(who).is_some());
        // A file may name both kinds of socket, so that it fits every node.
        let is_socket = |who: &Who| matches!(who, Who::Unix | Who::Loopback | Who::Network(_));
        let groups = self.who.iter();
        let groups = groups.filter(|who| is_for_nobody || !is_socket(who));
        groups
            .filter_map(|who| {
                let (lack, who) = (entrances.lack(who)?, who.to_string());
                let who = hearth_text::escaped(&who);
                Some(format!("'{who}' matches no client: this server {lack}"))
            })
            .collect()
    }
}

/// Returns the first address behind a network.
fn behind(network: &IpNet) -> IpAddr {
    match network.broadcast() {
        IpAddr::V4(last) => Ipv4Addr::from_bits(last.to_bits().wrapping_add(1)).into(),
        IpAddr::V6(last) => Ipv6Addr::from_bits(last.to_bits().wrapping_add(1)).into(),
    }
}
