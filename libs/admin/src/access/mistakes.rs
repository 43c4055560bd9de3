//! Finds the rules that cannot have the effect that they seem to have, on any server. Each is a mistake in the file.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use super::{Access, Ask, Grant, Identity, Mistake, Rule, Via, Who};

/// Characters of wildcards and regular expressions.
const PATTERN_CHARACTERS: &str = "*?%[]{}()|^$+\\…";

impl Access {
    /// Returns the mistakes that show only when a whole rule is compared with the others.
    pub(super) fn void_rules(&self) -> Vec<Mistake> {
        let mut all = self.void_rules_of_one_protocol();
        if let Some(http) = &self.http {
            let mut more = http.void_rules_of_one_protocol();
            more.retain(|mistake| !all.contains(mistake));
            all.extend(more);
        }
        all
    }

    fn void_rules_of_one_protocol(&self) -> Vec<Mistake> {
        let mut all = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let mut reasons = Vec::from_iter(rule.emptiness());
            reasons.extend(rule.may_not.iter().filter_map(|ban| self.gap(index, ban)));
            reasons.extend(rule.contradiction().or_else(|| self.idle_limit(index)));
            let line = rule.line;
            all.extend(reasons.into_iter().map(|reason| Mistake { line, reason }));
        }
        all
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
        let by_ipv6 = Identity::at(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(), false);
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
            let only_protocol = other.via.filter(|_| rule.via.is_none());
            let more = other.may.iter().filter(|grant| {
                let (ask, mut so_far) = (grant.widest(), self.rules.iter().take(other_index + 1));
                // A rule that lets clients write by the other protocol is not there to keep them from reading.
                !(only_protocol.is_some() && ask == Ask::Read)
                    && !rule.allows(ask)
                    && !so_far
                        .any(|earlier| earlier.bans_all(ask) && rule.may_share_clients(earlier))
            });
            let own = rule.may.iter().find(|grant| **grant == Grant::WriteOwn);
            let more = more.min_by_key(|grant| **grant != all);
            if is_wider && let Some(more) = more.or(own.map(|_| &all)) {
                let (protocol, otherwise) = match only_protocol {
                    Some(Via::Pyro) => (" for Pyro clients", "add via = \"http\" to it"),
                    Some(Via::Http) => (" for HTTP clients", "add via = \"pyro\" to it"),
                    None => ("", "delete it"),
                };
                return Some(format!(
                    "this rule limits nothing{protocol}: the rule on line {} allows its clients the same, and '{more}' \
                     too; above that rule, follow this one by a rule with the same who and may_not = \"{more}\", or \
                     {otherwise} if it is no limit",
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
            "the rule is for nobody, because who is empty; name its clients, or delete it"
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
