//! Verification: reads everything in a data directory.

use std::ops::ControlFlow;
use std::path::Path;

use hearth_storage::{Entry, FolderCopy, LeaseId, Registry, RocksStore, StoreError};

use super::alone::{last_membership, log_end};
use super::{OfflineError, counted, describe_end, index};
use crate::codec::{self, OwnerRecord};
use crate::store::snapshot::Position;

/// The contents of a data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verified {
    /// The findings, as lines.
    pub lines: Vec<String>,
    /// The problems found, as sentences.
    pub problems: Vec<String>,
}

/// Returns the peer addresses of the members besides the node of `data_dir`. Changes nothing.
///
/// # Errors
/// [`StoreError`], also while a node runs there.
pub fn other_members(data_dir: &Path) -> Result<Vec<String>, StoreError> {
    let copy = FolderCopy::of(data_dir)?;
    let store = copy.open()?;
    let log = store.log();
    let Some(record) = log.identity()? else {
        return Ok(Vec::new());
    };
    let own_id = codec::decode_owner(&record)?
        .identity()
        .map(|it| it.node_id);
    let position = Position::read(|key| hearth_storage::Store::meta(&store, key))?;
    let membership = last_membership(&log, &position)?;
    let others = membership.nodes().filter(|(id, _)| Some(**id) != own_id);
    Ok(others.map(|(_, member)| member.peer_addr.clone()).collect())
}

/// Reads everything in `data_dir` with its checksums, and compares what must fit together. Changes nothing.
///
/// # Errors
/// [`OfflineError`] when it cannot even be looked at. That it does not open is a problem in [`Verified`].
pub fn verify(data_dir: &Path) -> Result<Verified, OfflineError> {
    let copy = FolderCopy::of(data_dir)?;
    let mut verified = Verified::default();
    let opened = copy.open_remains(&mut |reason| verified.problems.push(reason.to_owned()));
    match opened {
        Ok(store) => verify_store(&store, &copy, &mut verified)?,
        Err(error) => verified.problems.push(copy.tell(&error)),
    }
    Ok(verified)
}

fn verify_store(
    store: &RocksStore,
    copy: &FolderCopy,
    verified: &mut Verified,
) -> Result<(), OfflineError> {
    let findings = store.verify(&mut |index, payload| {
        let entry = codec::decode_log_entry(index, payload);
        entry.map(drop).map_err(|error| error.to_string())
    })?;
    let lines = &mut verified.lines;
    let mut problem = |error: StoreError| verified.problems.push(copy.tell(&error));
    let log = store.log();
    let last = findings.log.map(|(_, last)| last).or(findings.purged);
    // The first entry is the founders' membership. All later ones are from an elected leader.
    let had_leader = last.is_some_and(|last| last > 0);
    match log.identity() {
        Ok(Some(bytes)) => match codec::decode_owner(&bytes) {
            Ok(record) => lines.push(whose(&record, had_leader)),
            Err(error) => problem(error.into()),
        },
        Ok(None) => lines.push("belongs to no node yet".to_owned()),
        Err(error) => problem(error),
    }
    match log.vote() {
        Ok(Some(bytes)) => {
            if let Err(error) = codec::decode_vote(&bytes) {
                problem(error.into());
            }
        }
        Ok(None) => {}
        Err(error) => problem(error),
    }
    let summary = findings.summary;
    lines.push(format!(
        "{} with {}, {} beside them, state hash {}",
        counted(summary.entry_count, "name"),
        counted(findings.tag_count, "tag"),
        counted(summary.extra_count, "record"),
        summary.hash
    ));
    let registry = Registry::new(std::sync::Arc::new(store.clone()));
    // Records that cannot be read are among the findings.
    if findings.problems.is_empty() {
        match registry.verify_leases() {
            Ok((0, _)) => {}
            Ok((count, name_count)) => {
                let (leases, names) = (counted(count, "lease"), counted(name_count, "name"));
                lines.push(format!("{leases} with {names}"));
            }
            Err(error) => problem(error),
        }
        match registry.health_marks() {
            Ok(marks) if marks.is_empty() => {}
            Ok(marks) => lines.push(counted(marks.len(), "health mark")),
            Err(error) => problem(error),
        }
    }
    match findings.log {
        Some((first, last)) => lines.push(format!("log entries {first} to {last}")),
        None => lines.push("no log entries".to_owned()),
    }
    match Position::read(|key| hearth_storage::Store::meta(store, key)) {
        Ok(position) => {
            // An entry that cannot be read is among the findings.
            if let Ok(end) = log_end(&log)
                && let Some(end) = end.max(position.last_applied)
            {
                lines.push(format!("last entry: {}", describe_end(end)));
            }
            let applied = index(position.last_applied);
            lines.push(format!("applied up to entry {applied}"));
            let was_installed = position.last_applied == position.installed;
            if last.unwrap_or(0) < applied && !was_installed {
                verified.problems.push(format!(
                    "the log ends at {}, but the state has applied {applied}",
                    last.unwrap_or(0)
                ));
            }
        }
        Err(error) => problem(error),
    }
    let told = findings.problems.iter().map(|problem| copy.tell(problem));
    verified.problems.extend(told);
    Ok(())
}

fn whose(record: &OwnerRecord, had_leader: bool) -> String {
    let (identity, more) = match record {
        OwnerRecord::Blank { .. } => return "belongs to no node yet".to_owned(),
        OwnerRecord::Founder { identity, .. } if !had_leader => {
            (identity, " (bootstrapping)".to_owned())
        }
        OwnerRecord::Founder { identity, .. } | OwnerRecord::Member(identity) => {
            (identity, String::new())
        }
        OwnerRecord::Removed { identity, reason } => (identity, format!(" ({reason})")),
    };
    format!(
        "belongs to node {} of the cluster {:?}, {:032x}{more}",
        identity.node_id, identity.cluster_name, identity.cluster_id
    )
}

/// Takes a name, its entry and its lease.
type Found<'a> = dyn FnMut(&str, &Entry, Option<LeaseId>) -> Result<(), OfflineError> + 'a;

/// Hands each name that can be read to `found`, also of a data directory that does not start. `damaged` hears of
/// everything that cannot. Changes nothing.
///
/// # Errors
/// [`OfflineError`] when nothing can be read, or what `found` returns.
pub fn dump(
    data_dir: &Path,
    found: &mut Found<'_>,
    damaged: &mut dyn FnMut(&str),
) -> Result<(), OfflineError> {
    let copy = FolderCopy::of(data_dir)?;
    let store = copy
        .open_remains(damaged)
        .map_err(|error| OfflineError::Refused(copy.tell(&error)))?;
    let registry = Registry::new(std::sync::Arc::new(store.clone()));
    let leases = store.read_links(&mut |reason| damaged(&copy.tell(&reason)));
    let mut result = Ok(());
    let mut count = 0;
    store.read_entries(
        &mut |name, entry| {
            count += 1;
            result = found(name, &entry, leases.get(name).copied());
            match result {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        },
        &mut |reason| damaged(&copy.tell(&reason)),
    );
    result?;
    if let Ok(summary) = registry.summary()
        && summary.entry_count != count
    {
        damaged(&format!(
            "{count} names were read, expected {}",
            summary.entry_count
        ));
    }
    Ok(())
}
