//! Watches: all watchers get the same changes, each once and in order, and these are the changes that were made.
//!
//! Each writer has a family of names for itself, and leaves it after a write with an unknown outcome. Each of its
//! URIs and tags is new. So the changes of a family are known in advance, and no two are alike. A watcher may
//! miss only the changes that a `reset` skips, and may get a `reset` only from a node that lacks them.

use std::collections::BTreeMap;
use std::fmt;

use hearth_cli::Change;
use hearth_storage::EventId;

use super::{Verdict, Violation};
use crate::history::{Action, Answer, Entry, Operation, Outcome};

/// The kind of one stream. Its text is the revision `since`, and its answer the items that the watcher took.
pub const WATCH: &str = "watch";

/// The kind of a call of `events` that found the changes after a revision, its text, at a node that had just
/// skipped them with a `reset`.
pub const NEEDLESS_RESET: &str = "events despite a reset";

/// The figures of a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Found {
    /// Watchers.
    pub watchers: usize,
    /// Changes of acknowledged writes that were delivered.
    pub delivered: u64,
    /// Changes of acknowledged writes that resets may have hidden from all watchers.
    pub skipped: u64,
    /// Streams that delivered changes, at another node than the stream before.
    pub moves: u64,
    /// Resets.
    pub resets: usize,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} watchers got {} acknowledged changes alike, and resumed {} times at another node; {} resets hid {} \
             changes from all of them",
            self.watchers, self.delivered, self.moves, self.resets, self.skipped
        )
    }
}

/// The items of one watcher.
#[derive(Debug, Default)]
struct Watcher<'a> {
    /// The changes, each with its stream.
    changes: BTreeMap<EventId, (&'a Change, &'a Operation)>,
    /// The positions before and after each reset.
    gaps: Vec<(EventId, EventId)>,
    /// The revision of the last item.
    position: EventId,
    /// The last stream with items.
    stream: Option<&'a Operation>,
}

/// The changes that any watcher got, each with a stream that had it.
type Delivered<'a> = BTreeMap<EventId, (&'a Change, &'a Operation)>;

/// The content of a change: its event, name, URI and tags.
type Content<'a> = (&'a str, &'a str, &'a str, Vec<&'a String>);

/// Checks all watchers. The verdict is undecided unless two watchers got changes, one of them from two nodes, and
/// resets hid less than was delivered.
pub fn check(history: &[Operation]) -> (Verdict, Found) {
    let mut found = Found::default();
    let verdict = match check_all(history, &mut found) {
        Err(violation) => Verdict::Violated(violation),
        Ok(()) if found.watchers < 2 || found.moves == 0 || found.delivered <= found.skipped => {
            Verdict::Undecided(format!("too little happened: {found}"))
        }
        Ok(()) => Verdict::Holds,
    };
    (verdict, found)
}

fn check_all(history: &[Operation], found: &mut Found) -> Result<(), Violation> {
    let watchers = watchers(history, found)?;
    let mut all = Delivered::new();
    for (&id, &(change, stream)) in watchers.values().flat_map(|one| &one.changes) {
        let &mut (other, other_stream) = all.entry(id).or_insert((change, stream));
        if other != change {
            let reason = format!("revision {id} is {change:?} here, and {other:?} for another");
            return Err(of_client(stream, reason, Some(other_stream)));
        }
    }
    let writes = match_writes(history, &all, &watchers, found)?;
    check_order(&writes)?;
    // Watchers stop at different changes, all of which come after the last acknowledged write.
    let last = writes.iter().rfind(|(_, write)| write.answer().is_some());
    let end = last.map(|(&id, _)| id).unwrap_or_default();
    for (client, watcher) in &watchers {
        for (&id, &(change, stream)) in all.range(..=end.max(watcher.position)) {
            let is_skipped = |&(from, to): &(EventId, EventId)| from < id && id <= to;
            if !watcher.changes.contains_key(&id) && !watcher.gaps.iter().any(is_skipped) {
                let next = watcher.changes.range(id..).next().map(|(_, it)| it.1);
                let evidence = next.into_iter().chain([stream]);
                let reason = format!("it missed {change:?}");
                return Err(Violation::new(format!("client {client}"), reason, evidence));
            }
        }
    }
    Ok(())
}

/// Collects the items of each watcher, and checks that their revisions grow.
fn watchers<'a>(
    history: &'a [Operation],
    found: &mut Found,
) -> Result<BTreeMap<u32, Watcher<'a>>, Violation> {
    let mut watchers: BTreeMap<u32, Watcher<'_>> = BTreeMap::new();
    for stream in history {
        if let Some(since) = stream.action.text_of(NEEDLESS_RESET) {
            let reason = format!("it got a reset from a node that has the changes after {since}");
            let before = watchers.get(&stream.client).and_then(|one| one.stream);
            return Err(of_client(stream, reason, before));
        }
        let Some(Answer::Changes(items)) = stream.answer() else {
            continue;
        };
        let watcher = watchers.entry(stream.client).or_default();
        for item in items {
            let id = item.revision.parse().ok();
            let Some(id) = id.filter(|id| *id > watcher.position) else {
                let reason = format!("it got {item:?} after revision {}", watcher.position);
                return Err(of_client(stream, reason, watcher.stream));
            };
            if item.is_reset() {
                watcher.gaps.push((watcher.position, id));
                found.resets += 1;
            } else {
                watcher.changes.insert(id, (item, stream));
            }
            watcher.position = id;
        }
        if items.iter().any(|item| !item.is_reset()) {
            let before = watcher.stream.replace(stream);
            found.moves += u64::from(before.is_some_and(|it| it.node != stream.node));
        }
    }
    found.watchers = watchers.len();
    Ok(watchers)
}

/// Returns the write that caused each change of a family. Checks that there is one, and that the changes of
/// acknowledged writes were delivered.
fn match_writes<'a>(
    history: &'a [Operation],
    all: &Delivered<'a>,
    watchers: &BTreeMap<u32, Watcher<'a>>,
    found: &mut Found,
) -> Result<BTreeMap<EventId, &'a Operation>, Violation> {
    let mut ids: BTreeMap<Content<'a>, EventId> = BTreeMap::new();
    for (&id, &(change, stream)) in all.iter().filter(|(_, it)| is_of_family(&it.0.name)) {
        let tags = change.metadata.iter().collect();
        let content = (&*change.event, &*change.name, &*change.uri, tags);
        if let Some(first) = ids.insert(content, id) {
            let reason = format!("{change:?} repeats revision {first}");
            return Err(of_client(stream, reason, None));
        }
    }
    let mut writes = BTreeMap::new();
    for expected in expected(history).into_values() {
        let ids = expected.iter().map(|(content, _)| ids.remove(content));
        let ids: Vec<Option<EventId>> = ids.collect();
        let acknowledged = |at: usize| ids[at].filter(|_| expected[at].1.answer().is_some());
        for (at, (content, write)) in expected.iter().enumerate() {
            if let Some(id) = ids[at] {
                writes.insert(id, *write);
                found.delivered += u64::from(write.answer().is_some());
            } else if write.answer().is_some() {
                // The change lies between its writer's acknowledged changes before and after it.
                let after = (0..at).rev().find_map(acknowledged).unwrap_or_default();
                let before = (at..ids.len()).find_map(acknowledged);
                let may_hide = |&(from, to): &(EventId, EventId)| {
                    after < to && before.is_none_or(|before| from < before)
                };
                if !watchers.values().all(|one| one.gaps.iter().any(may_hide)) {
                    return Err(of_client(
                        write,
                        format!("no watcher got {content:?}"),
                        None,
                    ));
                }
                found.skipped += 1;
            }
        }
    }
    match ids.values().find_map(|id| all.get(id)) {
        Some(&(change, stream)) => {
            Err(of_client(stream, format!("no write made {change:?}"), None))
        }
        None => Ok(writes),
    }
}

/// Returns the changes that the writes of each writer must cause, or may cause if the outcome is unknown.
fn expected(history: &[Operation]) -> BTreeMap<u32, Vec<(Content<'_>, &Operation)>> {
    let mut names: BTreeMap<&str, Content<'_>> = BTreeMap::new();
    let mut expected: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    for write in history {
        let subject = write.action.subject().map_or("", |it| it.text());
        if !is_of_family(subject) || matches!(write.outcome, Outcome::Failed(_)) {
            continue;
        }
        let mut changes = Vec::new();
        match &write.action {
            Action::Register { entry, .. } => {
                let Entry { uri, tags } = entry;
                let content = ("register", subject, &**uri, tags.iter().collect());
                names.insert(subject, content);
                changes.extend(names.get(subject).cloned());
            }
            Action::SetMetadata { tags, .. } => {
                if let Some(content) = names.get_mut(subject) {
                    (content.0, content.3) = ("metadata", tags.iter().collect());
                    changes.push(content.clone());
                }
            }
            // No name is the prefix of another.
            Action::Remove { .. } | Action::RemovePrefix { .. } => {
                let removed = names.range(subject..).map(|(_, content)| content);
                let removed = removed.take_while(|content| content.1.starts_with(subject));
                changes.extend(removed.map(|it| ("remove", it.1, it.2, it.3.clone())));
                for content in &changes {
                    names.remove(content.1);
                }
            }
            _ => {}
        }
        let changes = changes.into_iter().map(|content| (content, write));
        expected.entry(write.client).or_default().extend(changes);
    }
    expected
}

/// Checks that no change comes after that of a write which was called after its own had ended.
fn check_order(writes: &BTreeMap<EventId, &Operation>) -> Result<(), Violation> {
    let mut latest: Option<&Operation> = None;
    for (id, &write) in writes {
        if latest.is_some_and(|it| write.end_of_effect().is_some_and(|end| end < it.call)) {
            let reason = format!("its change {id} comes after that of a later write");
            return Err(of_client(write, reason, latest));
        }
        latest = latest.filter(|it| it.call > write.call).or(Some(write));
    }
    Ok(())
}

/// Returns true for the names and prefixes of writers, which have two dots.
fn is_of_family(name: &str) -> bool {
    name.matches('.').count() == 2
}

fn of_client(operation: &Operation, reason: String, other: Option<&Operation>) -> Violation {
    let evidence = other.into_iter().chain([operation]);
    Violation::new(format!("client {}", operation.client), reason, evidence)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::{assert_violated, at, entry, failed, ok, unknown};

    fn register(name: &str, uri: &str) -> Action {
        Action::Register {
            name: name.into(),
            entry: entry(uri, &[]),
            safe: false,
        }
    }

    fn change(revision: &str, event: &str, name: &str, uri: &str, tags: &[&str]) -> Change {
        Change {
            revision: revision.into(),
            event: event.into(),
            name: name.into(),
            uri: uri.into(),
            metadata: tags.iter().map(|&tag| tag.into()).collect(),
        }
    }

    fn reset(revision: &str) -> Change {
        change(revision, "reset", "", "", &[])
    }

    fn writes() -> Vec<Operation> {
        let (name, tags) = ("w.1.a".to_owned(), ["t".to_owned()].into());
        let (prefix, by_regex) = ("w.1.".to_owned(), false);
        vec![
            at(0, register("w.1.a", "u1"), Answer::Done),
            at(10, register("w.1.b", "u2"), Answer::Done),
            at(20, Action::SetMetadata { name, tags }, Answer::Done),
            at(
                30,
                Action::RemovePrefix { prefix, by_regex },
                Answer::Removed(2),
            ),
        ]
    }

    fn changes() -> Vec<Change> {
        vec![
            change("8.0", "register", "w.1.a", "u1", &[]),
            change("9.0", "register", "w.1.b", "u2", &[]),
            change("10.0", "metadata", "w.1.a", "u1", &["t"]),
            change("11.0:0", "remove", "w.1.a", "u1", &["t"]),
            change("11.0", "remove", "w.1.b", "u2", &[]),
        ]
    }

    fn edited(edit: impl FnOnce(&mut Vec<Change>)) -> Vec<Change> {
        let mut changes = changes();
        edit(&mut changes);
        changes
    }

    /// Returns the verdict on two watchers that take each item from another node.
    fn verdict(mut history: Vec<Operation>, first: &[Change], second: &[Change]) -> Verdict {
        for (client, items) in [(7, first), (8, second)] {
            history.extend((1..).zip(items).map(|(node, item)| {
                let items = Answer::Changes(vec![item.clone()]);
                let stream = ok(client, 0, 1, Action::other(WATCH, ""), items);
                Operation { node, ..stream }
            }));
        }
        check(&history).0
    }

    fn of_one(edit: impl FnOnce(&mut Vec<Change>)) -> Verdict {
        verdict(writes(), &changes(), &edited(edit))
    }

    fn of_both(edit: impl FnOnce(&mut Vec<Change>)) -> Verdict {
        let items = edited(edit);
        verdict(writes(), &items, &items)
    }

    #[test]
    fn a_history_without_changes_or_a_second_watcher_is_refused() {
        let only_resets = of_both(|it| *it = vec![reset("9.0"), reset("11.0")]);
        let idle = [
            check(&[]).0,
            check(&writes()).0,
            verdict(writes(), &changes(), &[]),
            only_resets,
        ];
        for verdict in idle {
            assert!(matches!(verdict, Verdict::Undecided(_)), "{verdict:?}");
        }
    }

    #[test]
    fn each_watcher_gets_each_change_once_and_in_order() {
        assert_eq!(of_one(|_| {}), Verdict::Holds);
        assert_violated(
            of_one(|it| it.insert(1, it[0].clone())),
            "after revision 8.0",
        );
        assert_violated(of_one(|it| it.swap(1, 2)), "after revision 10.0");
        assert_violated(of_one(|it| drop(it.remove(3))), "missed");
        assert_violated(of_one(|it| it.truncate(4)), "missed");
        assert_violated(of_one(|it| it[1].uri.push('x')), "for another");
    }

    #[test]
    fn watchers_that_agree_must_also_agree_with_the_writes() {
        assert_violated(of_both(|it| drop(it.remove(2))), "no watcher got");
        let again = change("12.0", "register", "w.1.a", "u1", &[]);
        assert_violated(of_both(|it| it.push(again)), "repeats revision 8.0");
        let swapped = of_both(|it| {
            it.swap(0, 1);
            (it[0].revision, it[1].revision) = ("8.0".into(), "9.0".into());
        });
        assert_violated(swapped, "after that of a later write");
    }

    #[test]
    fn a_write_without_an_answer_may_appear_and_a_failed_one_may_not() {
        let with = edited(|it| it.push(change("12.0", "register", "w.1.c", "u3", &[])));
        let and = |last| [writes(), vec![last]].concat();
        let lost = and(unknown(1, 0, 1, register("w.1.c", "u3")));
        assert_eq!(verdict(lost.clone(), &with, &changes()), Verdict::Holds);
        assert_eq!(verdict(lost, &changes(), &changes()), Verdict::Holds);
        let refused = and(failed(1, 0, 1, register("w.1.c", "u3")));
        assert_violated(verdict(refused, &with, &with), "no write made");
    }

    #[test]
    fn a_reset_excuses_only_what_it_skips() {
        assert_eq!(of_one(|it| it[1] = reset("9.0")), Verdict::Holds);
        assert_eq!(of_both(|it| it[1] = reset("9.0")), Verdict::Holds);
        let and_more = |it: &mut Vec<Change>| {
            it[1] = reset("9.0");
            it.remove(3);
        };
        assert_violated(of_one(and_more), "missed");
        assert_violated(of_both(and_more), "no watcher got");
        let needless = at(0, Action::other(NEEDLESS_RESET, "8.0"), Answer::Done);
        assert_violated(check(&[needless]).0, "has the changes after 8.0");
    }
}
