//! Checks that an operator's steps lose no acknowledged write but those that they must lose.
//!
//! Each write registers a name of its own. The registry of a run is a line of clusters, each restored or recovered
//! from the one before. A write may be missing only if it was acknowledged
//!
//! - after the snapshot was requested, or after the last entry of the survivor's log was, or
//! - by a cluster outside of that line, within [`ALLOWANCE_MS`] of the first write that the process acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::health::{ALLOWANCE_MS, Checked, Millis};

/// An acknowledged write.
#[derive(Debug, Clone, Serialize)]
pub struct Write {
    /// The time of the acknowledgement.
    pub at: Millis,
    /// The number in its name.
    pub number: u64,
    /// The process that acknowledged it.
    pub process: u64,
    /// The cluster id of that process.
    pub cluster: String,
}

/// A cluster that was the registry of the run.
#[derive(Debug, Clone)]
pub struct Era {
    /// Its cluster id.
    pub cluster: String,
    /// The next cluster has all writes that this one acknowledged before this time. `None` for the last one.
    pub kept_until: Option<Millis>,
}

/// A linearizable list of all writes at one node.
#[derive(Debug, Clone)]
pub struct Listed {
    /// The time of the request.
    pub at: Millis,
    /// The node, for messages.
    pub node: String,
    /// Its cluster id.
    pub cluster: String,
    /// The numbers of the writes.
    pub numbers: BTreeSet<u64>,
}

/// The result of [`check`].
#[derive(Debug, Clone, Default)]
pub struct Kept {
    /// The number of writes that had to be in a list, and the losses.
    pub checked: Checked,
    /// The number of writes that a restore or a recovery was allowed to lose.
    pub too_late_count: usize,
    /// The number of writes that a wrong registry acknowledged before it could know.
    pub astray_count: usize,
}

/// Checks all lists. `writes` are in the order of their times for each process.
pub fn check(writes: &[Write], eras: &[Era], lists: &[Listed]) -> Kept {
    let era_of = |cluster: &str| eras.iter().position(|era| era.cluster == cluster);
    let is_late = |write: &Write, era: usize| eras[era].kept_until.is_some_and(|t| write.at >= t);
    let mut kept = Kept::default();
    let mut first = BTreeMap::new();
    let mut knowing: BTreeMap<&str, Vec<&Write>> = BTreeMap::new();
    let mut rightful = Vec::new();
    for write in writes {
        let first = *first.entry(write.process).or_insert(write.at);
        match era_of(&write.cluster) {
            Some(era) => {
                kept.too_late_count += usize::from(is_late(write, era));
                rightful.push((write, era));
            }
            None if write.at <= first + ALLOWANCE_MS => kept.astray_count += 1,
            None => knowing.entry(&write.cluster).or_default().push(write),
        }
    }
    let violations = &mut kept.checked.violations;
    for (cluster, writes) in knowing {
        let text = format!(
            "the wrong registry {cluster:.8} acknowledged {} writes when it had had {ALLOWANCE_MS} ms to know",
            writes.len()
        );
        violations.push((writes[0].at, text));
    }
    let (mut due, mut lost) = (BTreeSet::new(), BTreeSet::new());
    for list in lists {
        let Some(now) = era_of(&list.cluster) else {
            let text = format!("{} lists the wrong registry {:.8}", list.node, list.cluster);
            violations.push((list.at, text));
            continue;
        };
        let mut missing = Vec::new();
        for &(write, era) in &rightful {
            if write.at < list.at && (era == now || era < now && !is_late(write, era)) {
                due.insert(write.number);
                // A loss is reported once, not for each later list.
                if !list.numbers.contains(&write.number) && lost.insert(write.number) {
                    missing.push(write);
                }
            }
        }
        if let Some(write) = missing.first() {
            let (node, count) = (&list.node, missing.len());
            let text = format!(
                "{node} lacks {count} acknowledged writes; the first is number {}, at {} ms",
                write.number, write.at
            );
            violations.push((list.at, text));
        }
    }
    violations.sort();
    kept.checked.count = due.len();
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks writes (cluster, second), whose numbers are their seconds, against a list at second 100. The cluster
    /// "b" has the writes of "a" before second 10, and "c" those of "b" before second 30.
    fn checked(writes: &[(&str, u64)], cluster: &str, listed: &[u64]) -> Kept {
        let write = |&(cluster, second): &(&str, u64)| Write {
            at: second * 1000,
            number: second,
            process: u64::from(cluster.as_bytes()[0]),
            cluster: cluster.into(),
        };
        let eras = [("a", Some(10_000)), ("b", Some(30_000)), ("c", None)];
        let eras = eras.map(|(cluster, kept_until)| Era {
            cluster: cluster.into(),
            kept_until,
        });
        let list = Listed {
            at: 100_000,
            node: "node 1".into(),
            cluster: cluster.into(),
            numbers: listed.iter().copied().collect(),
        };
        check(
            &writes.iter().map(write).collect::<Vec<_>>(),
            &eras,
            &[list],
        )
    }

    fn holds(writes: &[(&str, u64)], cluster: &str, listed: &[u64]) -> bool {
        let kept = checked(writes, cluster, listed);
        kept.checked.violations.is_empty()
    }

    #[test]
    fn only_writes_after_a_snapshot_may_be_lost() {
        let writes = [("a", 9), ("a", 11), ("b", 20), ("b", 31), ("c", 40)];
        let kept = checked(&writes, "c", &[9, 20, 40]);
        assert_eq!(kept.checked.violations, []);
        assert_eq!((kept.checked.count, kept.too_late_count), (3, 2));
        for listed in [[20, 40], [9, 40], [9, 20]] {
            assert!(!holds(&writes, "c", &listed), "{listed:?}");
        }
    }

    #[test]
    fn a_cluster_keeps_its_own_writes_after_a_snapshot() {
        assert!(!holds(&[("a", 11)], "a", &[]));
    }

    #[test]
    fn a_write_after_the_request_need_not_be_listed() {
        assert!(holds(&[("c", 101)], "c", &[]));
    }

    #[test]
    fn a_wrong_registry_is_excused_only_at_first() {
        assert_eq!(checked(&[("x", 50), ("x", 55)], "c", &[]).astray_count, 2);
        assert!(holds(&[("x", 50), ("x", 55)], "c", &[]));
        assert!(!holds(&[("x", 50), ("x", 56)], "c", &[]));
    }

    #[test]
    fn a_list_of_a_wrong_registry_proves_nothing() {
        assert!(!holds(&[], "x", &[]));
    }
}
