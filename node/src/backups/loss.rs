//! The alarm about a registry that has begun without the names in the newest snapshot: a disk was replaced or is not
//! mounted, or the names were in memory.
//!
//! A note in the directory keeps the alarm over restarts, and removing it is how an operator accepts the loss. The note is
//! one line: the cluster id of the running registry, a space, and that of the registry whose names are missing.

use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use super::folder::open_private;
use super::retention::Saved;
use crate::service::counted;

/// A registry counts as new if it begins with less than one in this many names of its predecessor. In a cluster, clients
/// of other nodes may register some names before this node counts them.
const NEW_ONE_IN: u64 = 10;

/// Names that the running registry lacks. Its text is the alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Loss {
    /// The last snapshot that has them.
    pub(super) snapshot: Saved,
    note: PathBuf,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this registry began without the {} in {}, which is of an earlier one, and saves no snapshot while it \
             is empty; start the node on its old storage (-s), or restore that file (hearthd restore); if the names are \
             not needed, remove {}",
            counted(self.snapshot.name_count, "name"),
            self.snapshot.path.display(),
            self.note.display()
        )
    }
}

/// Finds a loss, and notices its end.
#[derive(Debug)]
pub(super) struct LossWatch {
    note: PathBuf,
    /// The cluster id of the running registry.
    registry: String,
    first_name_count: u64,
    /// True if the cluster id is new at each start, so that the note of an earlier start is this registry's.
    is_new_each_start: bool,
    state: State,
}

#[derive(Debug)]
enum State {
    /// No snapshot was seen yet. Their disk may still be mounted.
    Unknown,
    /// The names of this registry are missing. `is_noted` is false while the note cannot be written.
    Missing { registry: String, is_noted: bool },
    /// Nothing is missing, or no longer.
    Settled,
}

impl LossWatch {
    pub(super) fn new(
        note: PathBuf,
        registry: String,
        first_name_count: u64,
        is_new_each_start: bool,
    ) -> Self {
        Self {
            note,
            registry,
            first_name_count,
            is_new_each_start,
            state: State::Unknown,
        }
    }

    /// Returns the loss that `saved`, the oldest first, shows to a registry that has `name_count` names now. A loss ends
    /// for good when the registry has as many names again, and when the note or the snapshots are removed.
    pub(super) fn look(&mut self, saved: &[Saved], name_count: u64) -> Option<Loss> {
        if let State::Unknown = self.state {
            self.state = self.judge(saved.last()?);
        }
        let State::Missing { registry, is_noted } = &mut self.state else {
            return None;
        };
        let is_accepted = *is_noted && matches!(self.note.try_exists(), Ok(false));
        let mut theirs = saved.iter().filter(|it| it.registry == *registry);
        let last = theirs.next_back();
        let Some(snapshot) = last.filter(|last| !is_accepted && name_count < last.name_count)
        else {
            self.state = self.settle();
            return None;
        };
        if !*is_noted {
            let file = open_private(fs::File::options().create(true).truncate(true), &self.note);
            let write = |mut file: fs::File| -> io::Result<()> {
                writeln!(file, "{} {registry}", self.registry)?;
                file.sync_all()
            };
            *is_noted = file.and_then(write).is_ok();
        }
        Some(Loss {
            snapshot: snapshot.clone(),
            note: self.note.clone(),
        })
    }

    fn judge(&self, newest: &Saved) -> State {
        let note = fs::read_to_string(&self.note).unwrap_or_default();
        let noted = note.trim_end().split_once(' ');
        let is_new = newest.registry != self.registry
            && self.first_name_count.saturating_mul(NEW_ONE_IN) < newest.name_count;
        let registry = match noted {
            Some((writer, missed)) if self.is_new_each_start || writer == self.registry => missed,
            _ if is_new => &newest.registry,
            _ => return self.settle(),
        };
        State::Missing {
            registry: registry.to_owned(),
            is_noted: false,
        }
    }

    fn settle(&self) -> State {
        // Mostly there is none.
        let _ = hearth_platform::remove_file(&self.note);
        State::Settled
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::retention::tests::snapshots;
    use super::*;

    fn start(dir: &Path, registry: &str, name_count: u64, is_new_each_start: bool) -> LossWatch {
        LossWatch::new(
            dir.join("note"),
            registry.to_owned(),
            name_count,
            is_new_each_start,
        )
    }

    /// Returns the number of names in the snapshot of the alarm.
    fn missing(watch: &mut LossWatch, saved: &str, name_count: u64) -> Option<u64> {
        let loss = watch.look(&snapshots(saved), name_count);
        loss.map(|loss| loss.snapshot.name_count)
    }

    #[test]
    fn only_a_registry_that_begins_without_the_names_has_lost_them() {
        for (saved, name_count, expected) in [
            ("a48 a50", 0, Some(50)),
            ("a50", 2, Some(50)),
            // It was restored, also from an older file, or has its names in a file of Pyro.
            ("a50", 50, None),
            ("a20 a50", 20, None),
            // Clients have removed the names.
            ("a50 a0", 0, None),
            ("z50", 0, None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let mut watch = start(dir.path(), "z", name_count, false);
            assert_eq!(missing(&mut watch, "", name_count), None);
            assert_eq!(missing(&mut watch, saved, name_count), expected, "{saved}");
        }
    }

    #[test]
    fn a_loss_outlasts_restarts_but_not_a_restore() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert_eq!(missing(&mut start(dir, "b", 0, false), "a50", 0), Some(50));
        assert_eq!(
            missing(&mut start(dir, "b", 9, false), "a50 b9", 9),
            Some(50)
        );
        assert_eq!(
            missing(&mut start(dir, "c", 0, true), "a50 b9", 0),
            Some(50)
        );
        assert_eq!(missing(&mut start(dir, "d", 40, false), "a50 b9", 40), None);
        assert!(!dir.join("note").exists());
    }

    #[test]
    fn a_loss_ends_for_good_in_three_ways() {
        for (saved, name_count, removes_note) in
            [("a50", 50, false), ("", 0, false), ("a50", 0, true)]
        {
            let dir = tempfile::tempdir().unwrap();
            let note = dir.path().join("note");
            let mut watch = start(dir.path(), "b", 0, false);
            assert_eq!(missing(&mut watch, "a50", 49), Some(50));
            if removes_note {
                fs::remove_file(&note).unwrap();
            }
            assert_eq!(missing(&mut watch, saved, name_count), None);
            assert_eq!(missing(&mut watch, "a50", 0), None);
            assert!(!note.exists());
        }
    }
}
