//! Checks what nodes say about the health of their cluster against what each node does when it is asked directly.
//!
//! - If a node says "healthy", each of its voters answers for the same cluster and serves a linearizable lookup.
//! - Nodes of one cluster that have applied the same index have the same hash, whatever health says.
//! - Two nodes whose command lines name each other do not both stay healthy in different clusters.
//! - The only voter of a registry does not stay healthy beside a serving cluster of several voters that its
//!   command line names, or that has a voter at its address.
//!
//! The only allowance is [`ALLOWANCE_MS`]. The checker does not know the operator's steps, and excuses none.

use std::collections::BTreeMap;

use serde::Serialize;

/// Milliseconds since a run began.
pub type Millis = u64;

/// The time that nodes have to notice a fault. It also covers the pause between two looks: a voter must have served
/// at most this long before the question or after a healthy answer. The time that the voter's look took comes on top,
/// because on a busy machine it delays the next one.
pub const ALLOWANCE_MS: Millis = 5_000;

/// The answers of one process over one connection.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Look {
    /// The time of the first answer.
    pub at: Millis,
    /// The number of the process; each start of a node has a new one.
    pub process: u64,
    /// The peer address in its command line.
    pub address: String,
    /// The peer addresses of other nodes in its command line.
    pub named: Vec<String>,
    /// Its cluster id.
    pub cluster: String,
    /// Its node id.
    pub id: u64,
    /// Its term.
    pub term: u64,
    /// The leader that it knows.
    pub leader: Option<u64>,
    /// Its applied index, and the hash of its state there.
    pub state: Option<(u64, String)>,
    /// The ids and addresses of the voters that it listed both before and after its answer about health.
    pub voters: BTreeMap<u64, String>,
    /// Its answer about health, if it gave one.
    pub health: Option<Said>,
    /// The time at which it answered a linearizable lookup, if it did.
    pub served: Option<Millis>,
}

/// An answer about health.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Said {
    /// The time of the answer.
    pub at: Millis,
    /// True for "healthy".
    pub healthy: bool,
    /// True if the answer lists an alarm.
    pub has_alarm: bool,
    /// The reason for "not healthy".
    pub reason: String,
}

impl Look {
    /// Returns the time of its answer if that was "healthy".
    pub fn healthy_at(&self) -> Option<Millis> {
        let said = self.health.as_ref()?;
        said.healthy.then_some(said.at)
    }

    fn who(&self) -> String {
        format!(
            "node {} of {:.8} at {}",
            self.id, self.cluster, self.address
        )
    }
}

/// The result of a check: how much was checked, and each contradiction with its time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of answers, pairs or writes that were checked.
    pub count: usize,
    /// The contradictions.
    pub violations: Vec<(Millis, String)>,
}

/// Checks each healthy answer. `looks` are in the order of their times for each process.
pub fn healthy_answers(looks: &[Look]) -> Checked {
    let mut served: BTreeMap<(&str, u64), Vec<(Millis, Millis)>> = BTreeMap::new();
    let mut first = BTreeMap::new();
    for look in looks {
        let times = served.entry((&look.cluster, look.id)).or_default();
        let reach = |time: Millis| ALLOWANCE_MS + time.saturating_sub(look.at);
        times.extend(look.served.map(|time| (time, reach(time))));
        first.entry(look.process).or_insert(look.at);
    }
    let mut checked = Checked::default();
    // One violation per voter, with the number of wrong answers.
    let mut wrong: BTreeMap<(&str, u64), (Millis, &Look, usize)> = BTreeMap::new();
    for look in looks {
        let Some(at) = look.healthy_at() else {
            continue;
        };
        checked.count += 1;
        for &voter in look.voters.keys() {
            let key = (look.cluster.as_str(), voter);
            let mut times = served.get(&key).into_iter().flatten();
            // A process may learn that it is wrong, and end, between its first answer and the lookup.
            let is_new = voter == look.id && at <= first[&look.process] + ALLOWANCE_MS;
            let is_near =
                |&(time, reach): &(Millis, Millis)| look.at <= time + reach && time <= at + reach;
            if !is_new && !times.any(is_near) {
                wrong.entry(key).or_insert((at, look, 0)).2 += 1;
            }
        }
    }
    for ((_, voter), (at, look, count)) in wrong {
        let text = format!(
            "{} says healthy, but no node serves as its voter {voter} ({count} such answers)",
            look.who()
        );
        checked.violations.push((at, text));
    }
    checked.violations.extend(separate_registries(looks));
    checked.violations.sort();
    checked
}

/// A time in which a process gave no other answer than "healthy".
struct Streak<'a> {
    look: &'a Look,
    from: Millis,
    to: Millis,
}

fn streaks(looks: &[Look]) -> Vec<Streak<'_>> {
    let mut open: BTreeMap<u64, Streak<'_>> = BTreeMap::new();
    let mut streaks = Vec::new();
    for look in looks.iter().filter(|look| look.health.is_some()) {
        match look.healthy_at() {
            Some(at) => {
                let (from, to) = (at, at);
                let new = Streak { look, from, to };
                let streak = open.entry(look.process).or_insert(new);
                (streak.look, streak.to) = (look, at);
            }
            None => streaks.extend(open.remove(&look.process)),
        }
    }
    streaks.extend(open.into_values());
    streaks
}

fn separate_registries(looks: &[Look]) -> Vec<(Millis, String)> {
    let streaks = streaks(looks);
    let mut violations = Vec::new();
    for (index, one) in streaks.iter().enumerate() {
        let a = one.look;
        for other in &streaks[index + 1..] {
            let b = other.look;
            let (from, to) = (one.from.max(other.from), one.to.min(other.to));
            let name_each_other = a.named.contains(&b.address) && b.named.contains(&a.address);
            if a.cluster != b.cluster && name_each_other && to > from + ALLOWANCE_MS {
                let (a, b, span) = (a.who(), b.who(), to - from);
                let text = format!("{a} and {b} name each other, and are healthy for {span} ms");
                violations.push((from, text));
            }
        }
        if a.voters.len() > 1 {
            continue;
        }
        let mut beside = looks.iter().filter(|b| {
            let calls = b.voters.values().any(|address| *address == a.address);
            (one.from..=one.to).contains(&b.at)
                && b.cluster != a.cluster
                && b.served.is_some()
                && b.voters.len() > 1
                && b.voters.contains_key(&b.id)
                && (calls || a.named.contains(&b.address))
        });
        if let (Some(first), Some(last)) = (beside.next(), beside.next_back())
            && last.at > first.at + ALLOWANCE_MS
        {
            let (a, b, span) = (a.who(), first.who(), last.at - first.at);
            let text = format!("{a} is a healthy registry of its own for {span} ms beside {b}");
            violations.push((first.at, text));
        }
    }
    violations
}

/// Compares the hashes of different processes at the same index of the same cluster. Reports the first difference
/// in each cluster.
pub fn equal_states(looks: &[Look]) -> Checked {
    let mut seen: BTreeMap<(&str, u64), (&Look, &str)> = BTreeMap::new();
    let mut differences = BTreeMap::new();
    let mut count = 0;
    for look in looks {
        let Some((index, hash)) = &look.state else {
            continue;
        };
        let &mut (other, expected) = seen.entry((&look.cluster, *index)).or_insert((look, hash));
        count += usize::from(other.process != look.process);
        if hash != expected {
            let (a, b) = (other.who(), look.who());
            let text = format!("at index {index}, {a} has the hash {expected}, and {b} has {hash}");
            differences.entry(&look.cluster).or_insert((look.at, text));
        }
    }
    let violations = differences.into_values().collect();
    Checked { count, violations }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one look per second at a healthy, serving node, whose command line names the nodes 1 to 3.
    fn node(id: u64, cluster: &str, voters: &[u64], seconds: std::ops::Range<u64>) -> Vec<Look> {
        let address = |id: u64| format!("host-{id}");
        let look = |second: u64| Look {
            at: second * 1000,
            process: id,
            address: address(id),
            named: (1..=3).filter(|&other| other != id).map(address).collect(),
            cluster: cluster.into(),
            id,
            state: Some((second, format!("hash-{second}"))),
            voters: voters.iter().map(|&id| (id, address(id))).collect(),
            health: Some(Said {
                at: second * 1000,
                healthy: true,
                has_alarm: false,
                reason: String::new(),
            }),
            served: Some(second * 1000),
            ..Look::default()
        };
        seconds.map(look).collect()
    }

    fn changed(mut looks: Vec<Look>, change: impl Fn(&mut Look)) -> Vec<Look> {
        looks.iter_mut().for_each(change);
        looks
    }

    fn ailing(looks: Vec<Look>) -> Vec<Look> {
        changed(looks, |look| look.health = Some(Said::default()))
    }

    fn found(nodes: &[Vec<Look>]) -> String {
        let violations = healthy_answers(&nodes.concat()).violations.into_iter();
        violations.map(|(_, text)| text).collect()
    }

    #[test]
    fn a_sound_cluster_passes_and_is_counted() {
        let looks = [1, 2, 3]
            .map(|id| node(id, "a", &[1, 2, 3], 0..20))
            .concat();
        for (checked, count) in [(healthy_answers(&looks), 60), (equal_states(&looks), 40)] {
            assert_eq!((checked.count, checked.violations), (count, vec![]));
        }
    }

    #[test]
    fn healthy_is_wrong_with_a_voter_that_is_stuck_gone_or_in_another_cluster() {
        let first = node(1, "a", &[1, 2], 0..20);
        let second = ailing(node(2, "a", &[1, 2], 0..20));
        let stuck = changed(second.clone(), |look| look.served = None);
        let foreign = changed(second, |look| look.cluster = "b".into());
        for second in [stuck, Vec::new(), foreign] {
            assert!(found(&[first.clone(), second.clone()]).contains("as its voter 2"));
            assert_eq!(found(&[ailing(first.clone()), second]), "");
        }
    }

    #[test]
    fn healthy_is_wrong_at_a_node_that_does_not_serve_itself() {
        let stuck = |seconds| changed(node(1, "a", &[1], seconds), |look| look.served = None);
        assert_eq!(found(&[stuck(0..1)]), "");
        assert!(found(&[stuck(0..7)]).contains("as its voter 1"));
    }

    #[test]
    fn the_time_that_slow_looks_take_is_not_held_against_a_node() {
        // Node 2 serves at 3 s, in a look that began at 0 s. Node 1 takes 4 s for its answer.
        let second = changed(ailing(node(2, "a", &[1, 2], 0..1)), |look| {
            look.served = Some(3000)
        });
        let asked = |second: u64| {
            changed(node(1, "a", &[1, 2], second..second + 1), |look| {
                look.health.as_mut().unwrap().at += 4000;
            })
        };
        assert_eq!(found(&[asked(11), second.clone()]), "");
        assert!(found(&[asked(12), second]).contains("as its voter 2"));
    }

    #[test]
    fn a_fault_must_be_noticed_within_the_allowance() {
        let second = node(2, "a", &[1, 2], 0..11);
        assert_eq!(found(&[node(1, "a", &[1, 2], 0..16), second.clone()]), "");
        assert!(found(&[node(1, "a", &[1, 2], 0..17), second]).contains("(1 such answers)"));
    }

    #[test]
    fn nodes_that_name_each_other_do_not_stay_healthy_apart() {
        let first = node(1, "a", &[1], 0..20);
        let second = node(2, "b", &[2], 0..20);
        assert!(found(&[first.clone(), second.clone()]).contains("name each other"));
        assert_eq!(found(&[first.clone(), node(2, "b", &[2], 0..6)]), "");
        assert_eq!(found(&[first.clone(), ailing(second.clone())]), "");
        let unrelated = changed(second, |look| look.named.clear());
        assert_eq!(found(&[first, unrelated]), "");
    }

    #[test]
    fn a_node_does_not_stay_healthy_alone_beside_its_cluster() {
        let told = node(1, "b", &[1], 0..20);
        let untold = changed(told.clone(), |look| look.named.clear());
        let calling = ailing(node(2, "a", &[1, 2, 3], 0..20));
        let silent = ailing(node(2, "a", &[2, 3], 0..20));
        assert!(found(&[told, silent.clone()]).contains("of its own"));
        assert!(found(&[untold.clone(), calling]).contains("of its own"));
        assert_eq!(found(&[untold, silent]), "");
    }

    #[test]
    fn hashes_differ_only_between_clusters() {
        let other = |cluster| {
            let looks = node(2, cluster, &[1, 2], 3..4);
            let looks = changed(looks, |look| look.state = Some((3, "other".into())));
            equal_states(&[node(1, "a", &[1, 2], 0..9), looks].concat()).violations
        };
        assert_eq!(other("a").len(), 1);
        assert_eq!(other("b"), []);
    }
}
