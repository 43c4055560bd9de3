//! Compares what the members enforce: access rules, client TLS, cluster keys and the HMAC key.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_admin::access::Access;
use hearth_admin::proof::fingerprint;
use hearth_raft::MemberInfo;
use hearth_tls::Mode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::messages::Request;
use crate::config::{Protection, Tls};
use crate::service::Service;
use crate::service::watch::timeline::rfc3339;

/// Time between two comparisons for the metric and the log.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of members that one list in a message names.
const NAMED_COUNT_MAX: usize = 12;

/// The security settings that a node has in force
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(in crate::service) struct Enforced {
    /// A digest of its access rules
    pub(in crate::service) access: String,
    /// `off`, `optional` or `required`, followed by ` with client certificates` if it demands them
    pub(in crate::service) client_tls: String,
    /// Fingerprints of its cluster keys, the one that it uses first. Empty unless the caller has proved a key
    pub(in crate::service) keys: Vec<String>,
    /// The fingerprint of its HMAC key, or an empty text if it has none. Absent unless the caller has proved a cluster key
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::service) hmac_key: Option<String>,
    /// The time at which the first of its certificates expires, or a CA above them. Absent without TLS
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = DateTime)]
    pub(in crate::service) certificate_expires: Option<String>,
}

impl Enforced {
    /// Returns true if the node keeps clients out by this protection.
    pub(super) fn has(&self, protection: Protection) -> bool {
        match protection {
            Protection::Rules => self.access != Access::default().digest(),
            Protection::HmacKey => self.hmac_key.as_ref().is_some_and(|it| !it.is_empty()),
            Protection::Tls => self.client_tls.starts_with("required"),
            Protection::ClientCertificates => {
                self.client_tls == "required with client certificates"
            }
        }
    }
}

/// The members that have answered, each with its security settings.
pub(in crate::service) type EnforcedByMember = Vec<(MemberInfo, Enforced)>;

/// A setting in which the members differ.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::service) struct Difference {
    /// The label of the metric.
    setting: &'static str,
    /// The members outside the largest group; all of them if two groups are the largest.
    members: Vec<MemberInfo>,
    pub(in crate::service) alarm: String,
}

impl Service {
    pub(super) fn enforced(&self) -> Enforced {
        let clients = &self.config.clients;
        let mut client_tls = match clients.tls.as_ref().map(|tls| tls.mode()) {
            None => "off",
            Some(Mode::Optional) => "optional",
            Some(Mode::Required) => "required",
        }
        .to_owned();
        if clients
            .tls
            .as_ref()
            .is_some_and(|tls| tls.demands_certificate())
        {
            client_tls += " with client certificates";
        }
        let cluster_id = self.replica.cluster_id().unwrap_or_default();
        let listed = self.config.cluster_keys.listed();
        let mut keys: Vec<String> = listed
            .iter()
            .map(|key| fingerprint(key, &cluster_id))
            .collect();
        // Only the first key has a role. Sort the others, so that their order in the file makes no difference.
        keys.get_mut(1..).unwrap_or_default().sort();
        let hmac_key = clients
            .hmac_key
            .as_ref()
            .map(|key| fingerprint(key, &cluster_id));
        let expiry = self.certificates().iter().filter_map(Tls::expiry).min();
        Enforced {
            access: clients.access.with(Access::digest),
            client_tls,
            keys,
            hmac_key: Some(hmac_key.unwrap_or_default()),
            certificate_expires: expiry.map(rfc3339),
        }
    }

    /// Asks all members what they enforce.
    pub(in crate::service) async fn enforced_by_member(
        &self,
        timeout: Duration,
    ) -> EnforcedByMember {
        self.ask_each(|_| true, &Request::Enforced, timeout).await
    }

    /// Keeps the metric of differing members up to date while this node votes, and logs each new difference.
    pub(crate) async fn compare_members(&self) -> ! {
        let mut previous = Vec::new();
        loop {
            tokio::time::sleep(COMPARE_INTERVAL).await;
            let current = if self.votes() {
                differences(&self.enforced_by_member(COMPARE_INTERVAL).await)
            } else {
                Vec::new()
            };
            for difference in &current {
                if !previous.contains(difference) {
                    tracing::warn!("{}", difference.alarm);
                }
            }
            let series = current.iter().flat_map(|difference| {
                difference.members.iter().map(|member| {
                    let host = hearth_net::host_of(&member.peer_addr);
                    (difference.setting, hearth_text::escaped(host))
                })
            });
            *self.metrics.differing.lock() = series.collect();
            previous = current;
        }
    }
}

/// The members that have the same value of a setting.
struct Group<'a> {
    value: String,
    members: Vec<&'a MemberInfo>,
}

/// Returns the settings in which members differ.
pub(in crate::service) fn differences(all: &EnforcedByMember) -> Vec<Difference> {
    const COPY: &str = "Give each host the same file; `nsctl cluster verify DIR` prints the steps";
    const RESTART: &str =
        "Restart each node with the same settings; `nsctl cluster verify DIR` prints the steps";
    let rules = groups(all, |it| Some(it.access.clone()));
    let tls = groups(all, |it| Some(it.client_tls.clone()));
    let keys = groups(all, |it| Some(it.keys.join(",")));
    let hmac_keys = groups(all, |it| it.hmac_key.clone());
    let mut found = Vec::new();
    for (setting, subject, groups, advice) in [
        ("access", "the access rules differ", rules, COPY),
        ("client_tls", "client TLS differs", tls, RESTART),
        ("cluster_keys", "the cluster keys differ", keys, COPY),
        ("hmac_key", "the HMAC key differs", hmac_keys, RESTART),
    ] {
        let [.., second_largest, largest] = groups.as_slice() else {
            continue;
        };
        // The largest group is taken to be right, and is only counted. In a tie, all members are named.
        let is_tie = second_largest.members.len() == largest.members.len();
        let named_count = if is_tie {
            groups.len()
        } else {
            groups.len() - 1
        };
        let named_groups = &groups[..named_count];
        let describe = |who: String, value: &str| match setting {
            "client_tls" => format!("{who} with TLS {value}"),
            "hmac_key" if value.is_empty() => format!("{who} without one"),
            _ => who,
        };
        let mut sides: Vec<String> = named_groups
            .iter()
            .map(|group| describe(labels(&group.members), &group.value))
            .collect();
        if !is_tie {
            let who = format!("the other {} members", largest.members.len());
            sides.push(describe(who, &largest.value));
        }
        found.push(Difference {
            setting,
            members: named_groups
                .iter()
                .flat_map(|group| &group.members)
                .copied()
                .cloned()
                .collect(),
            alarm: format!("{subject} between {}. {advice}", sides.join(" and ")),
        });
    }
    found
}

/// Groups the members by a value, the largest group last, and leaves out those that report none. Groups of one size are
/// sorted by id and not by value, so that an alarm reveals nothing about the fingerprints of keys.
fn groups(all: &EnforcedByMember, value_of: fn(&Enforced) -> Option<String>) -> Vec<Group<'_>> {
    let mut members_by_value = BTreeMap::<_, Vec<_>>::new();
    for (member, enforced) in all {
        if let Some(value) = value_of(enforced) {
            members_by_value.entry(value).or_default().push(member);
        }
    }
    let mut groups: Vec<Group<'_>> = members_by_value
        .into_iter()
        .map(|(value, members)| Group { value, members })
        .collect();
    groups.sort_by_key(|group| {
        let first_id = group.members.first().map(|member| member.id);
        (group.members.len(), first_id)
    });
    groups
}

/// Names a member in a message: `node 3 (gamma)`. A single node has no peer address.
pub(in crate::service) fn label(member: &MemberInfo) -> String {
    match hearth_net::host_of(&member.peer_addr) {
        "" => format!("node {}", member.id),
        host => format!("node {} ({host})", member.id),
    }
}

/// Names several members in a message.
pub(in crate::service) fn labels(members: &[&MemberInfo]) -> String {
    let mut named: Vec<_> = members
        .iter()
        .take(NAMED_COUNT_MAX)
        .map(|it| label(it))
        .collect();
    if members.len() > NAMED_COUNT_MAX {
        named.push(format!("{} more", members.len() - NAMED_COUNT_MAX));
    }
    named.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first sentence of each alarm about members with these rules, TLS modes and keys.
    fn alarms(settings: &[[&str; 3]]) -> Vec<String> {
        let member = |(id, [access, tls, keys]): (u64, &[&str; 3])| {
            let info = MemberInfo {
                id,
                peer_addr: format!("h{id}:1"),
                voter: id < 4,
                promotes_itself: false,
            };
            let keys = keys.split(' ').map(str::to_owned).collect();
            (
                info,
                Enforced {
                    access: (*access).into(),
                    client_tls: (*tls).into(),
                    keys,
                    ..Enforced::default()
                },
            )
        };
        let found = differences(&(1..).zip(settings).map(member).collect());
        found
            .iter()
            .filter_map(|difference| difference.alarm.split_once(". "))
            .map(|(first_sentence, _)| first_sentence.to_owned())
            .collect()
    }

    #[test]
    fn a_difference_names_the_minority_or_in_a_tie_all_members() {
        let usual = ["a", "off", "old new"];
        let strict = ["b", "off", "old new"];
        assert!(alarms(&[usual; 4]).is_empty());
        assert_eq!(
            alarms(&[usual, strict, usual, strict]),
            [
                "the access rules differ between node 1 (h1), node 3 (h3) and node 2 (h2), node 4 (h4)"
            ]
        );
        assert_eq!(
            alarms(&[
                ["a", "required", "old new"],
                usual,
                usual,
                ["a", "off", "new old"]
            ]),
            [
                "client TLS differs between node 1 (h1) with TLS required and the other 3 members with TLS off",
                "the cluster keys differ between node 4 (h4) and the other 3 members",
            ]
        );
    }

    #[test]
    fn a_digest_depends_on_each_part_of_a_rule_and_not_on_the_layout() {
        let digest = |text: &str| {
            Access::parse(&format!("[[rule]]\n{text}"))
                .map(|it| it.digest())
                .expect("valid")
        };
        let rule = "who = 'anyone'\nmay = ['read', 'write']\n";
        assert_eq!(digest(rule), "a0ddb0842619600c");
        assert_eq!(
            digest("# all\n\nmay = ['write', 'read']\r\nwho = ['anyone']"),
            digest(rule)
        );
        let more = [
            "",
            "via = 'http'",
            "via = 'pyro'",
            "may_not = 'admin'",
            "without_key = true",
        ];
        let changed = [
            rule.replace("anyone", "unix"),
            rule.replace("write", "write:a"),
        ];
        let all = more
            .map(|line| format!("{rule}{line}"))
            .into_iter()
            .chain(changed);
        assert_eq!(
            std::collections::BTreeSet::from_iter(all.map(|it| digest(&it))).len(),
            7
        );
    }
}
