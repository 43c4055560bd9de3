//! What a member knows of the voters' protections, and the file that keeps it over a restart.
//!
//! ```text
//! {"rules":{"voters":[1,2],"is_missed":true},"tls":{"voters":[],"is_missed":false}}
//! ```
//!
//! Keys are only added. A file that is missing or damaged stands for no knowledge.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use hearth_text::TextFile;
use serde::{Deserialize, Serialize};

use crate::config::Protection;
use crate::service::access::door::Door;
use crate::service::cluster::enforced::Enforced;

/// Maximum length of the file in bytes. It lists at most nine voters for each protection.
const FILE_LEN_MAX: u64 = 4096;

/// The findings about the protections that this node was not given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Knowledge(BTreeMap<Protection, Finding>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Finding {
    /// The voters that had the protection when they last answered.
    voters: BTreeSet<u64>,
    /// True if this node must not serve without it.
    is_missed: bool,
}

/// The answers to one round of requests.
pub(super) struct Round {
    pub(super) voters: BTreeSet<u64>,
    /// The answers by the ids of the voters, this node's own too.
    pub(super) answers: BTreeMap<u64, Enforced>,
    /// True if this node is no founder.
    pub(super) joins: bool,
}

impl Knowledge {
    pub(super) fn read(file: &Path) -> Self {
        let text = TextFile::new(file, FILE_LEN_MAX).read().unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub(super) fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns the knowledge about the `unset` protections after a round, and true if that has decided about each.
    ///
    /// A node that serves misses a protection once half of the voters have it, so one stray voter of three closes nobody. A node
    /// that joins or already misses it does so while any voter has it, so members without it cannot outvote those that they join.
    pub(super) fn after(&self, round: &Round, unset: &[Protection]) -> (Self, bool) {
        let (mut findings, mut is_decided) = (BTreeMap::new(), true);
        for &protection in unset {
            let before = self.0.get(&protection);
            let has_it = |id: &u64| match round.answers.get(id) {
                Some(answer) => answer.has(protection),
                None => before.is_some_and(|finding| finding.voters.contains(id)),
            };
            let voters: BTreeSet<u64> = round.voters.iter().copied().filter(has_it).collect();
            let is_strict = before.map_or(round.joins, |finding| finding.is_missed);
            let is_missed =
                !voters.is_empty() && (is_strict || 2 * voters.len() >= round.voters.len());
            let without = round.answers.keys().filter(|id| !voters.contains(id));
            let is_sure = is_missed || 2 * without.count() > round.voters.len();
            is_decided &= is_sure;
            if is_sure || before.is_some_and(|finding| !finding.is_missed) {
                findings.insert(protection, Finding { voters, is_missed });
            }
        }
        (Self(findings), is_decided)
    }

    /// Returns the door of a node that lacks the `unset` protections. `is_confirmed` is true if a round has decided since its start.
    pub(super) fn door(&self, unset: &[Protection], is_confirmed: bool) -> Door {
        let is_missed = |it: &&Protection| self.0.get(it).is_some_and(|it| it.is_missed);
        let missed: Vec<Protection> = unset.iter().filter(is_missed).copied().collect();
        if !missed.is_empty() {
            Door::Closed(reason(&missed))
        } else if !unset.iter().all(|it| self.0.contains_key(it)) {
            Door::Unknown
        } else if is_confirmed || unset.is_empty() {
            Door::Open
        } else {
            Door::Ajar
        }
    }
}

fn reason(missed: &[Protection]) -> String {
    let list = |part: fn(Protection) -> &'static str| {
        Vec::from_iter(missed.iter().copied().map(part)).join(" and ")
    };
    format!(
        "this node serves only the cluster key, because it lacks the {} of its cluster's voters. Restart it with their {}; to \
         take that protection away from the cluster, write {} in each node's settings",
        list(Protection::name),
        list(|it| it.settings().0),
        list(|it| it.settings().1),
    )
}

#[cfg(test)]
mod tests {
    use hearth_admin::access::Access;

    use super::*;

    const UNSET: &[Protection] = &[Protection::Rules];

    /// Returns a round in which each voter has rules (`r`), has none (`-`) or is silent (`?`).
    fn round(voters: &str, joins: bool) -> Round {
        let answer = |(id, letter)| {
            let access = match letter {
                'r' => "0123456789abcdef".to_owned(),
                '-' => Access::default().digest(),
                _ => return None,
            };
            let enforced = Enforced {
                access,
                ..Enforced::default()
            };
            Some((id, enforced))
        };
        Round {
            voters: (1..=voters.len() as u64).collect(),
            answers: (1..).zip(voters.chars()).filter_map(answer).collect(),
            joins,
        }
    }

    /// Returns the first letter of the door after each round. `restart` stands for a new start with the file.
    fn doors(joins: bool, rounds: &str) -> String {
        let (mut knowledge, mut is_confirmed) = (Knowledge::default(), false);
        let door_after = |voters| {
            if voters == "restart" {
                knowledge = serde_json::from_str(&knowledge.text()).expect("its own text");
                is_confirmed = false;
            } else {
                let (after, is_decided) = knowledge.after(&round(voters, joins), UNSET);
                (knowledge, is_confirmed) = (after, is_confirmed || is_decided);
            }
            format!("{:?}", knowledge.door(UNSET, is_confirmed)).remove(0)
        };
        rounds.split(' ').map(door_after).collect()
    }

    #[test]
    fn a_member_closes_when_half_of_the_voters_have_a_protection_and_opens_when_none_has() {
        assert_eq!(doors(false, "--- r-- rr- -r- -?- ---"), "OOCCCO");
        assert_eq!(doors(false, "--- r-- ?r-"), "OOC");
        assert_eq!(doors(false, "-- r-"), "OC");
        assert_eq!(doors(false, "rr- ??- -"), "CCO", "the others were removed");
    }

    #[test]
    fn a_member_opens_only_on_the_word_of_a_majority() {
        assert_eq!(doors(false, "??- r?- ?--"), "UUO");
        assert_eq!(doors(false, "--- ??-"), "OO");
    }

    #[test]
    fn members_that_join_do_not_outvote_the_one_with_rules() {
        assert_eq!(doors(true, "r-- ?--"), "CC");
        assert_eq!(doors(true, "--- r-- restart r--"), "OOAO");
    }

    #[test]
    fn a_restart_without_the_voters_opens_nothing() {
        assert_eq!(doors(true, "rrr restart ???"), "CCC");
        assert_eq!(doors(true, "--- restart ??? rr?"), "OAAC");
        assert_eq!(doors(true, "--- restart ??? --?"), "OAAO");
    }

    #[test]
    fn the_stored_file_is_understood_and_a_damaged_one_opens_nothing() {
        let compat = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat");
        let stored = Knowledge::read(&compat.join("hearth-protections"));
        let door = stored.door(&Protection::ALL, false);
        let why = door.why_closed().expect("closed");
        assert!(
            why.contains("lacks the access rules and HMAC key of"),
            "{why}"
        );
        assert_eq!(stored.door(&[Protection::Tls], false), Door::Ajar);
        let damaged = Knowledge::read(&compat.join("../../Cargo.toml"));
        assert_eq!(damaged.door(UNSET, false), Door::Unknown);
    }

    #[test]
    fn a_node_without_rules_keeps_the_digest_by_which_0_8_0_recognises_it() {
        assert_eq!(Access::default().digest(), "606abc16677332db");
    }
}
