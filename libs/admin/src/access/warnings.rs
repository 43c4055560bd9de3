//! Rules that are valid and do not do what they seem to.
//!
//! They are warnings and no mistakes, because a server that accepted its file must still start after an upgrade.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;

use super::{Access, Ask, Grant, Identity, Mistake, Rule, Via, Who};

/// Characters of wildcards and regular expressions.
const PATTERN_CHARACTERS: &str = "*?%[]{}()|^$+\\…";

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
    /// Returns the places where the file does not do what it seems to, in the order of their lines. With `entrances`,
    /// these include rules that cannot apply on that server.
    pub fn warnings(&self, entrances: Option<&Entrances>) -> Vec<Mistake> {
        if self.is_built_in() {
            return Vec::new();
        }
        let mut all = self.doubts.clone();
        all.extend(self.rule_warnings(entrances));
        if let Some(http) = &self.http {
            let mut more = http.rule_warnings(entrances);
            more.retain(|warning| !all.contains(warning));
            all.extend(more);
        }
        all.sort_by_key(|warning| warning.line);
        all
    }

    /// Returns the warnings about the rules of one protocol.
    fn rule_warnings(&self, entrances: Option<&Entrances>) -> Vec<Mistake> {
        let mut all = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let mut reasons = Vec::from_iter(rule.emptiness());
            reasons.extend(rule.may_not.iter().filter_map(|ban| self.gap(index, ban)));
            reasons.extend(rule.contradiction().or_else(|| self.idle_limit(index)));
            reasons.extend(entrances.iter().flat_map(|it| rule.misfits(it)));
            let line = rule.line;
            all.extend(reasons.into_iter().map(|reason| Mistake { line, reason }));
        }
        all
    }

    /// Returns true if the token lets some HTTP client read or change more than it may without one.
    pub fn rewards_token(&self, has_hmac_key: bool) -> bool {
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
        let reach = |caller: &Identity, ask| {
            let decision = match has_hmac_key {
                true => self.decide_keyed(caller, ask),
                false => self.decide(caller, ask),
            };
            (decision.is_allowed, !decision.is_for_own)
        };
        let mut groups = self.rules.iter().flat_map(|rule| &rule.who);
        (has_hmac_key || groups.any(|who| *who == Who::Key))
            && addresses.into_iter().any(|address| {
                let (with, without) = (client(address, true), client(address, false));
                let mut asks = asks.iter();
                asks.any(|&ask| reach(&with, ask) > reach(&without, ask))
            })
    }

    /// Returns the reason why `ban`, of the rule at `index`, does not stop clients that it seems to stop.
    fn gap(&self, index: usize, ban: &Grant) -> Option<String> {
        let (earlier, rest) = self.rules.split_at(index);
        let (rule, ask) = (rest.first()?, ban.widest());
        // The ban still counts for clients without the key, unless they are let through before it, too.
        let is_opened_later = rest.iter().any(|rule| rule.is_without_key);
        let deciding: Vec<&Rule> = earlier
            .iter()
            .filter(|earlier| earlier.bans_all(ask) || earlier.allows(ask))
            .collect();
        for who in &rule.who {
            if let Some(first) = deciding.iter().find(|earlier| earlier.names(who))
                && !first.bans_all(ask)
                && (first.is_without_key || !is_opened_later)
            {
                return Some(format!(
                    "may_not '{ban}' does not hold for {who}, because the rule on line {} allows it first; move this \
                     rule above that one",
                    first.line
                ));
            }
        }
        let is_all_of_ipv4 = |who: &Who| matches!(who, Who::Network(IpNet::V4(network)) if network.prefix_len() == 0);
        let by_ipv6 = client(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(), false);
        (rule.who.iter().any(is_all_of_ipv4) && self.decide(&by_ipv6, ask).is_allowed).then(|| {
            format!(
                "may_not '{ban}' does not hold for clients that come by IPv6, because 0.0.0.0/0 is IPv4 only; write \
                 anyone"
            )
        })
    }

    /// Returns the reason if the rule at `index` seems to limit its clients to what it allows, and does not.
    fn idle_limit(&self, index: usize) -> Option<String> {
        let rule = self.rules.get(index)?;
        let all = Grant::Write(String::new());
        let is_part = |grant: &&Grant| **grant != all && all.covers(grant.widest());
        if rule.may.contains(&all)
            && let Some(part) = rule.may.iter().find(is_part)
        {
            return Some(format!(
                "'{part}' limits nothing beside 'write', which allows every name; take 'write' out"
            ));
        }
        if rule.who.is_empty() || rule.may.is_empty() || !rule.may_not.is_empty() {
            return None;
        }
        let asks = || rule.may.iter().map(Grant::widest);
        let is_write = |ask| all.covers(ask);
        for (other_index, other) in self.rules.iter().enumerate() {
            // From here on, it matters which rule comes first.
            let is_limit = asks().any(|ask| {
                other.forbids(ask) || is_write(ask) && other.may.contains(&Grant::WriteOwn)
            });
            if is_limit && rule.may_share_clients(other) {
                return None;
            }
            // Below a rule for one protocol, a rule for anyone is there for the other.
            let is_for_the_rest = other_index < index
                && other.via.is_some()
                && rule.via.is_none()
                && rule.who.contains(&Who::Anyone);
            let is_wider = other_index != index
                && !is_for_the_rest
                && (other.is_without_key || !rule.is_without_key)
                && rule.who.iter().all(|who| other.names(who))
                && asks().all(|ask| other.may.iter().any(|grant| grant.covers(ask)));
            let more = other.may.iter().filter(|grant| {
                let (ask, mut so_far) = (grant.widest(), self.rules.iter().take(other_index + 1));
                !rule.allows(ask)
                    && !so_far
                        .any(|earlier| earlier.bans_all(ask) && rule.may_share_clients(earlier))
            });
            let own = rule.may.iter().find(|grant| **grant == Grant::WriteOwn);
            let more = more.min_by_key(|grant| **grant != all);
            if is_wider && let Some(more) = more.or(own.map(|_| &all)) {
                let protocol = match other.via.filter(|_| rule.via.is_none()) {
                    Some(Via::Pyro) => " for Pyro clients",
                    Some(Via::Http) => " for HTTP clients",
                    None => "",
                };
                return Some(format!(
                    "this rule limits nothing{protocol}: the rule on line {} allows its clients the same, and '{more}' \
                     too; above that rule, follow this one by a rule with the same who and may_not = \"{more}\"",
                    other.line
                ));
            }
        }
        None
    }
}

impl Rule {
    /// Returns the reason if the rule matches nothing, because a list is empty.
    fn emptiness(&self) -> Option<String> {
        let reason = if self.who.is_empty() {
            "the rule is for nobody, because who is empty"
        } else if self.may.is_empty() && self.may_not.is_empty() {
            "the rule decides nothing, so later rules do; to shut its clients out, write may_not = [\"read\", \
             \"write\", \"admin\"]"
        } else {
            return None;
        };
        Some(reason.to_owned())
    }

    /// Returns the reason if the rule forbids all of something that it allows.
    fn contradiction(&self) -> Option<String> {
        let mut grants = self
            .may
            .iter()
            .filter(|grant| matches!(grant, Grant::Write(_)));
        let grant = grants.find(|grant| self.bans_all(grant.widest()))?;
        Some(format!(
            "'{grant}' allows nothing, because may_not of the same rule covers it and counts first; move may_not into a \
             rule of its own, with the same who, below this one"
        ))
    }

    /// Returns false if the two rules are for different machines.
    fn may_share_clients(&self, other: &Self) -> bool {
        let mut pairs = self
            .who
            .iter()
            .flat_map(|one| other.who.iter().map(move |it| (one, it)));
        pairs.any(|pair| match pair {
            (Who::Network(one), Who::Network(other)) => one.contains(other) || other.contains(one),
            _ => true,
        })
    }

    /// Returns the parts of the rule that cannot apply on a server.
    fn misfits(&self, entrances: &Entrances) -> Vec<String> {
        let is_for_nobody = self.who.iter().all(|who| entrances.lack(who).is_some());
        // A file may name both kinds of socket, so that it fits every node.
        let is_socket = |who: &Who| matches!(who, Who::Unix | Who::Loopback | Who::Network(_));
        let groups = self.who.iter();
        let groups = groups.filter(|who| is_for_nobody || !is_socket(who));
        let mut reasons: Vec<String> = groups
            .filter_map(|who| {
                let (lack, who) = (entrances.lack(who)?, who.to_string());
                let who = hearth_text::escaped(&who);
                Some(format!("'{who}' matches no client: this server {lack}"))
            })
            .collect();
        if self.is_without_key && !entrances.has_hmac_key {
            reasons.push(
                "without_key changes nothing: this server has no HMAC key (PYRO_HMAC_KEY), so every rule holds for \
                 clients without one"
                    .to_owned(),
            );
        }
        reasons
    }

    /// Returns true if the rule is for all clients of `group`.
    fn names(&self, group: &Who) -> bool {
        self.who.iter().any(|who| match (who, group) {
            (Who::Anyone, _) => true,
            (Who::Network(outer), Who::Network(inner)) => outer.contains(inner),
            (Who::Loopback, Who::Network(inner)) => {
                inner.network().is_loopback() && inner.broadcast().is_loopback()
            }
            _ => who == group,
        })
    }

    /// Returns true if `may` decides every part of a call, if only for free names.
    fn allows(&self, ask: Ask<'_>) -> bool {
        let is_write = matches!(ask, Ask::Write(_) | Ask::WriteAll(_));
        let mut grants = self.may.iter();
        grants.any(|grant| grant.covers(ask) || is_write && *grant == Grant::WriteOwn)
    }

    /// Returns true if `may_not` decides every part of a call.
    fn bans_all(&self, ask: Ask<'_>) -> bool {
        self.may_not.iter().any(|ban| ban.covers(ask))
    }
}

impl Grant {
    /// Returns the call that comprises all calls that this is about.
    fn widest(&self) -> Ask<'_> {
        match self {
            Self::Read => Ask::Read,
            Self::Write(prefix) => Ask::WriteAll(prefix),
            Self::WriteOwn => Ask::WriteAll(""),
            Self::Admin => Ask::Admin,
        }
    }
}

/// Returns the reason why a valid text of `who`, `may` or `may_not` is unlikely to mean what it says.
pub(super) fn doubt_about(text: &str) -> Option<String> {
    let (rest, meaning) = if let Some(prefix) = text.strip_prefix("write:") {
        (prefix, "names that begin with exactly")
    } else if let Some(name) = text.strip_prefix("cert:") {
        (name, "certificates whose name is exactly")
    } else {
        return doubt_about_network(text);
    };
    // The name of a person or a device has spaces.
    let inner = if text.starts_with("cert:") {
        rest.trim_matches(' ').replace(' ', "")
    } else {
        rest.to_owned()
    };
    let is_unseen = |char: char| {
        char.is_whitespace()
            || char.is_control()
            || matches!(
                char,
                '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}'
            )
    };
    let is_several = rest.contains([',', ';'])
        || ["write:", "cert:"].iter().any(|word| rest.contains(word))
        || rest.starts_with("own:");
    let is_plain_prefix = |stem: &str| {
        !stem.trim_matches('.').is_empty()
            && !stem.contains(|char| PATTERN_CHARACTERS.contains(char))
    };
    let advice = if is_several {
        "give each item a string of its own, in a list"
    } else if text.starts_with("write:") && rest.strip_suffix('*').is_some_and(is_plain_prefix) {
        "there are no wildcards, and a prefix needs none, so remove the star"
    } else if rest.contains(|char| PATTERN_CHARACTERS.contains(char)) || rest.ends_with("...") {
        "there are no wildcards or patterns"
    } else if rest != rest.trim() || inner.contains(is_unseen) {
        "spaces and invisible characters count"
    } else if rest.contains(['"', '\'', '<', '>']) {
        "quotes and brackets count"
    } else if text.starts_with("cert:") && rest.contains('=') {
        "write the name alone, without CN="
    } else {
        return None;
    };
    let text = hearth_text::toml_string(text);
    let rest = hearth_text::toml_string(rest);
    Some(format!(
        "{text} is for {meaning} {rest}: {advice}; if it is meant as it stands, write {{ literal = {text} }}"
    ))
}

fn doubt_about_network(text: &str) -> Option<String> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    let network = address.or_else(|_| text.parse::<IpNet>()).ok()?;
    let address = network.addr();
    if address != address.to_canonical() && network.prefix_len() >= 96 {
        let (plain, len) = (address.to_canonical(), network.prefix_len() - 96);
        Some(format!(
            "'{text}' matches no client, because IPv4 clients count by their IPv4 address; write {plain}/{len}"
        ))
    } else if address.is_unspecified() && network.prefix_len() == network.max_prefix_len() {
        Some(format!("'{text}' matches no client; for all, write anyone"))
    } else if network != network.trunc() {
        Some(format!(
            "'{text}' is the whole network {}; write that, or {address} for the one machine",
            network.trunc()
        ))
    } else {
        None
    }
}

fn client(address: IpAddr, has_key: bool) -> Identity {
    Identity {
        address: Some(address),
        has_key,
        has_cluster_key: false,
        certificate_names: Arc::default(),
    }
}

/// Returns the first address behind a network.
fn behind(network: &IpNet) -> IpAddr {
    match network.broadcast() {
        IpAddr::V4(last) => Ipv4Addr::from_bits(last.to_bits().wrapping_add(1)).into(),
        IpAddr::V6(last) => Ipv6Addr::from_bits(last.to_bits().wrapping_add(1)).into(),
    }
}
