//! The choice of the snapshots that stay.
//!
//! A directory outlives its registry: a restore, a recovery and a new store each begin another one, and so does every
//! start with `memory`, `sql:` or `dbm:`. The snapshots of a successor must not push out the last backup of a predecessor,
//! and a server that is restarted every day must not fill the disk.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::SystemTime;

/// A complete snapshot in the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Saved {
    pub(super) time: SystemTime,
    pub(super) path: PathBuf,
    /// The cluster id of the registry that it is of.
    pub(super) registry: String,
    pub(super) name_count: u64,
}

/// Returns the snapshots that may be removed. `saved` has the oldest first, and `own` is the running registry. These stay:
///
/// - the newest `keep_count`;
/// - the last one with names of each of the latest `keep_count` other registries;
/// - the one with the most names among those of other registries, which any number of poor successors would displace;
/// - all of `missed`, the registry whose names the running one lacks.
pub(super) fn surplus<'a>(
    saved: &'a [Saved],
    own: &str,
    missed: Option<&str>,
    keep_count: usize,
) -> Vec<&'a Saved> {
    let others = saved
        .iter()
        .filter(|it| it.registry != own && it.name_count > 0);
    let mut seen = BTreeSet::new();
    let lasts = others.clone().rev().filter(|it| seen.insert(&it.registry));
    let fullest = others.max_by_key(|it| it.name_count);
    let kept: Vec<&Saved> = lasts.take(keep_count).chain(fullest).collect();
    let old = saved.iter().take(saved.len().saturating_sub(keep_count));
    old.filter(|it| !kept.contains(it) && Some(it.registry.as_str()) != missed)
        .collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns snapshots that are written as `a50`: a letter for the registry, and the number of names.
    pub(in crate::backups) fn snapshots(text: &str) -> Vec<Saved> {
        let saved = |(index, word): (usize, &str)| Saved {
            time: SystemTime::UNIX_EPOCH,
            path: format!("file{index}").into(),
            registry: word[..1].to_owned(),
            name_count: word[1..].parse().unwrap(),
        };
        text.split_whitespace().enumerate().map(saved).collect()
    }

    #[test]
    fn the_last_backups_of_other_registries_stay_and_their_number_is_bounded() {
        for (before, missed, after) in [
            ("z1 z2 z3 z0", None, "z3 z0"),
            ("a48 a50 z0 z0 z0", None, "a50 z0 z0"),
            ("a50 a3 a0 z1 z1", None, "a50 a3 z1 z1"),
            ("a48 a50 z1 z1 z1", Some("a"), "a48 a50 z1 z1"),
            ("a50 b0 c1 d2 e3 f0 z4 z5", None, "a50 d2 e3 z4 z5"),
            ("a9 b9 c9 d9 e9", None, "d9 e9"),
        ] {
            let saved = snapshots(before);
            let surplus = surplus(&saved, "z", missed, 2);
            let left = saved.iter().filter(|it| !surplus.contains(it));
            let left: Vec<_> = left
                .map(|it| format!("{}{}", it.registry, it.name_count))
                .collect();
            assert_eq!(left.join(" "), after, "{before}");
        }
    }
}
