//! Lists of entries within bounds: their length, the cost of their pattern, whether a client still waits for them,
//! and whose entries they are.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fmt;
use std::ops::ControlFlow;

use crate::entries::Entries;
use crate::error::StoreError;
use crate::model::{Name, Revision};
use crate::pattern::{Pattern, Search, Steps};
use crate::query::{Filter, ListRefusal};
use crate::removal::{covering, minimal_prefixes};
use crate::store::{EntryCursor, NameCursor, StoredEntry, View};

/// Number of names that are visited between two checks of [`Bounds::is_given_up`].
pub(crate) const TURN_NAME_COUNT: u32 = 256;

/// Approximate bytes that a serializer adds to each text.
const TEXT_OVERHEAD: usize = 4;

/// Number of matching names in a row for which [`matching`] looks for prefixes.
const RUN_COUNT_MIN: usize = 1000;

/// Limits of a list.
pub struct Bounds<'a> {
    /// Maximum number of bytes of names, URIs and tags, approximately as they are sent. A list that exceeds it
    /// is refused at once, so it is never in memory as a whole.
    pub len_max: usize,
    /// Budget of steps for the pattern.
    pub steps: Steps,
    /// Returns true once no client waits for the list any more.
    pub is_given_up: &'a dyn Fn() -> bool,
    /// If given, [`crate::Registry::list`] leaves out the entries that do not have this owner.
    pub owner: Option<&'a str>,
}

impl Default for Bounds<'_> {
    /// No limit on the length, and the default budget of steps of one call.
    fn default() -> Self {
        Self {
            len_max: usize::MAX,
            steps: Steps::default(),
            is_given_up: &|| false,
            owner: None,
        }
    }
}

impl fmt::Debug for Bounds<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bounds")
            .field("len_max", &self.len_max)
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

/// Returns the entries that `filter` selects, in the order of their creation.
pub(crate) fn entries(
    view: &dyn View,
    filter: &Filter,
    bounds: Bounds<'_>,
) -> Result<Result<Entries, ListRefusal>, StoreError> {
    let mut list = List::new(bounds);
    match filter {
        Filter::All => list.take_prefix(view, "")?,
        Filter::Prefix(prefixes) => {
            for prefix in minimal_prefixes(prefixes) {
                list.take_prefix(view, prefix)?;
            }
        }
        Filter::Regex(pattern) => {
            let mut search = list.search(pattern);
            view.entries_in_any_order(pattern.literal_prefix(), &mut |name, entry| {
                list.visit(|list| {
                    // First, so that the cost of the pattern tells nothing about the names of others.
                    if list.omits(&entry)? {
                        return Ok(());
                    }
                    match search.matches(name) {
                        Ok(true) => list.take(name, &entry),
                        Ok(false) => Ok(()),
                        Err(error) => {
                            list.refusal = Some(error.into());
                            Ok(())
                        }
                    }
                })
            })?;
        }
        Filter::TagsAll(tags) if tags.is_empty() => list.take_prefix(view, "")?,
        Filter::TagsAll(tags) | Filter::TagsAny(tags) => {
            let tags = &distinct(tags)[..];
            let needed = if matches!(filter, Filter::TagsAll(_)) {
                tags.len()
            } else {
                1
            };
            let is_wanted =
                |entry: StoredEntry<'_>| entry.count_among(tags).map(|count| count >= needed);
            let cursor = &mut *view.cursor();
            if view.is_common(&|entry| is_wanted(entry).unwrap_or(false)) {
                view.entries_in_any_order("", &mut |name, entry| {
                    list.visit(|list| match is_wanted(entry)? && !list.omits(&entry)? {
                        true => list.take(name, &entry),
                        false => Ok(()),
                    })
                })?;
            } else if needed == tags.len() {
                for_each_with_all(view, tags, |name| list.take_tagged(cursor, name))?;
            } else {
                for_each_with_any(view, tags, |name| list.take_tagged(cursor, name))?;
            }
        }
    }
    Ok(list.finish())
}

/// Implements [`crate::Registry::page`].
pub(crate) fn page(
    view: &dyn View,
    from: &str,
    count_max: usize,
    len_max: usize,
) -> Result<(Entries, Option<Name>), StoreError> {
    let mut found = Entries::default();
    let mut next = None;
    let mut len = 0;
    view.entries("", from, &mut |name, entry| {
        if !found.is_empty() && (found.len() >= count_max || len >= len_max) {
            next = Some(name.to_owned());
            return Ok(ControlFlow::Break(()));
        }
        len += found.push_stored(name, &entry)?.len;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, next))
}

/// Implements [`crate::Registry::matching`].
pub(crate) fn matching(
    view: &dyn View,
    pattern: &Pattern,
    since: Option<Revision>,
    prefixes: &mut Vec<String>,
    bounds: Bounds<'_>,
) -> Result<Result<Vec<Name>, ListRefusal>, StoreError> {
    let mut list = List::new(bounds);
    let mut search = list.search(pattern);
    let mut names = Vec::new();
    let prefix = pattern.literal_prefix();
    // The last name that did not match, and the position in `names` of those behind it.
    let (mut before, mut start) = (None::<Name>, 0);
    let mut visit = |name: &str| {
        list.visit(|list| {
            match search.matches(name) {
                Ok(true) => {
                    names.push(name.to_owned());
                    return list.take_name(name);
                }
                Ok(false) if since.is_some() => {
                    if covering(prefixes, name.as_bytes()).is_some() {
                        prefixes.retain(|prefix| !name.starts_with(prefix.as_str()));
                    }
                }
                Ok(false) => {
                    cover(
                        &names[start..],
                        [before.as_deref(), Some(name)],
                        prefix,
                        prefixes,
                    );
                    name.clone_into(before.get_or_insert_default());
                    start = names.len();
                }
                Err(error) => list.refusal = Some(error.into()),
            }
            Ok(())
        })
    };
    match since {
        None => {
            view.entries(prefix, "", &mut |name, _| visit(name))?;
            cover(&names[start..], [before.as_deref(), None], prefix, prefixes);
        }
        Some(since) => view.created_since(since, &mut |_, name| {
            if name.starts_with(prefix) {
                visit(name)
            } else {
                Ok(ControlFlow::Continue(()))
            }
        })?,
    }
    Ok(match list.refusal {
        Some(refusal) => Err(refusal),
        None => Ok(names),
    })
}

/// Appends the shortest prefixes that begin with `stem`, cover names of a long `run`, and cover neither of its neighbours.
fn cover(run: &[Name], neighbours: [Option<&str>; 2], stem: &str, prefixes: &mut Vec<String>) {
    if run.len() < RUN_COUNT_MIN {
        return;
    }
    for name in run {
        if prefixes
            .last()
            .is_some_and(|last| name.starts_with(last.as_str()))
        {
            continue;
        }
        let shared_len = |other: &str| {
            name.bytes()
                .zip(other.bytes())
                .take_while(|(one, two)| one == two)
                .count()
        };
        let lens = neighbours
            .iter()
            .flatten()
            .map(|other| shared_len(other) + 1);
        let len = lens.fold(stem.len(), usize::max);
        if len <= name.len() {
            prefixes.push(name[..name.ceil_char_boundary(len)].to_owned());
        }
    }
}

/// A list under construction.
struct List<'a> {
    bounds: Bounds<'a>,
    found: Entries,
    /// Number of names taken.
    count: usize,
    /// Approximate bytes of the names and entries taken.
    len: usize,
    visited_count: u32,
    refusal: Option<ListRefusal>,
}

impl<'a> List<'a> {
    fn new(bounds: Bounds<'a>) -> Self {
        Self {
            bounds,
            found: Entries::default(),
            count: 0,
            len: 0,
            visited_count: 0,
            refusal: None,
        }
    }

    /// Begins a search with `pattern` within the list's budget of steps.
    fn search<'p>(&self, pattern: &'p Pattern) -> Search<'p> {
        pattern.search(self.bounds.steps.clone())
    }

    /// Looks at one name. Returns `Break` once the list is refused.
    fn visit(
        &mut self,
        look: impl FnOnce(&mut Self) -> Result<(), StoreError>,
    ) -> Result<ControlFlow<()>, StoreError> {
        self.visited_count += 1;
        if self.visited_count.is_multiple_of(TURN_NAME_COUNT) && (self.bounds.is_given_up)() {
            self.refusal = Some(ListRefusal::GivenUp);
        }
        if self.refusal.is_none() {
            look(self)?;
        }
        Ok(match self.refusal {
            None => ControlFlow::Continue(()),
            Some(_) => ControlFlow::Break(()),
        })
    }

    /// Counts a name.
    fn take_name(&mut self, name: &str) -> Result<(), StoreError> {
        self.count += 1;
        self.grow(text_len(name));
        Ok(())
    }

    fn grow(&mut self, len: usize) {
        self.len = self.len.saturating_add(len);
        let len_max = self.bounds.len_max;
        if self.len > len_max {
            // The list is refused, so the entries found so far are of no use any more.
            self.found = Entries::default();
            let count = self.count;
            self.refusal = Some(ListRefusal::TooLong { len_max, count });
        }
    }

    /// Returns true if the list is that of another owner.
    fn omits(&self, entry: &StoredEntry<'_>) -> Result<bool, StoreError> {
        let owner = self.bounds.owner;
        Ok(owner.is_some() && entry.read()?.owner.as_deref() != owner)
    }

    fn take(&mut self, name: &str, entry: &StoredEntry<'_>) -> Result<(), StoreError> {
        let texts = self.found.push_stored(name, entry)?;
        self.count += 1;
        self.grow(texts.len + texts.count * TEXT_OVERHEAD);
        Ok(())
    }

    fn take_prefix(&mut self, view: &dyn View, prefix: &str) -> Result<(), StoreError> {
        if self.refusal.is_some() {
            return Ok(());
        }
        view.entries_in_any_order(prefix, &mut |name, entry| {
            self.visit(|list| {
                if list.omits(&entry)? {
                    return Ok(());
                }
                list.take(name, &entry)
            })
        })
    }

    /// Adds the entry of a name from the tag index.
    fn take_tagged(
        &mut self,
        cursor: &mut dyn EntryCursor,
        name: &str,
    ) -> Result<ControlFlow<()>, StoreError> {
        self.visit(|list| {
            let Some(entry) = cursor.entry(name)? else {
                return Err(StoreError::corrupt(
                    "the index by tag",
                    format!("it has {name:?}, which has no entry"),
                ));
            };
            if list.omits(&entry)? {
                return Ok(());
            }
            list.take(name, &entry)
        })
    }

    fn finish(mut self) -> Result<Entries, ListRefusal> {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        // Any order that is the same on every node would do. This is the order of Pyro's memory store.
        self.found.sort();
        Ok(self.found)
    }
}

fn text_len(text: &str) -> usize {
    text.len() + TEXT_OVERHEAD
}

pub(crate) fn distinct(tags: &[String]) -> Vec<&str> {
    let set: BTreeSet<&str> = tags.iter().map(String::as_str).collect();
    set.into_iter().collect()
}

/// Calls `visit` with each name that has all of `tags`, until it returns `Break`. The cursors leapfrog: each
/// one seeks to the name at which another one stands, so that the rarest tag bounds the work.
fn for_each_with_all(
    view: &dyn View,
    tags: &[&str],
    mut visit: impl FnMut(&str) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let mut cursors = Vec::with_capacity(tags.len());
    for tag in tags {
        cursors.push(view.tagged(tag)?);
    }
    let Some((first, others)) = cursors.split_first_mut() else {
        return Ok(());
    };
    let mut candidate = first.next()?;
    while let Some(name) = candidate {
        candidate = match first_missing(others, &name)? {
            Missing::Nowhere => {
                if visit(&name)?.is_break() {
                    return Ok(());
                }
                first.next()?
            }
            Missing::Next(later) => first.seek(&later)?,
            Missing::End => None,
        };
    }
    Ok(())
}

/// Calls `visit` with each name that has one of `tags`, in order, until it returns `Break`.
fn for_each_with_any(
    view: &dyn View,
    tags: &[&str],
    mut visit: impl FnMut(&str) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let (mut cursors, mut lowest) = (Vec::new(), BinaryHeap::new());
    for tag in tags {
        let mut cursor = view.tagged(tag)?;
        if let Some(name) = cursor.next()? {
            lowest.push(Reverse((name, cursors.len())));
            cursors.push(cursor);
        }
    }
    while let Some(Reverse((name, at))) = lowest.pop() {
        let comes_again = lowest
            .peek()
            .is_some_and(|Reverse((next, _))| *next == name);
        if !comes_again && visit(&name)?.is_break() {
            break;
        }
        lowest.extend(cursors[at].next()?.map(|next| Reverse((next, at))));
    }
    Ok(())
}

/// The result of a search for a name in several cursors.
pub(crate) enum Missing {
    /// All cursors have the name.
    Nowhere,
    /// One of the cursors does not have the name; this is the next name that it has.
    Next(Name),
    /// One of the cursors has no more names.
    End,
}

/// Seeks `name` in `cursors`, up to the first one that does not have it.
pub(crate) fn first_missing(
    cursors: &mut [Box<dyn NameCursor + '_>],
    name: &str,
) -> Result<Missing, StoreError> {
    for cursor in cursors {
        match cursor.seek(name)? {
            None => return Ok(Missing::End),
            Some(found) if found != name => return Ok(Missing::Next(found)),
            Some(_) => {}
        }
    }
    Ok(Missing::Nowhere)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::{Answer, Command, IfTaken, Location, Registry, RocksOptions, RocksStore};

    /// A registry of `name.0`, `name.1`, …, each with the tag `t`.
    fn registry(count: u64) -> Registry {
        let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
        let registry = Registry::new(Arc::new(store));
        let mut change = registry.begin().unwrap();
        for number in 0..count {
            let command = Command::Register {
                name: format!("name.{number}"),
                uri: "PYRO:o@h:1".to_owned(),
                tags: ["t".to_owned()].into(),
                if_taken: IfTaken::Replace,
            };
            change
                .apply(Revision::new(number + 1, 0), &command)
                .unwrap();
        }
        registry.commit(change).unwrap();
        registry
    }

    fn filters() -> Vec<Filter> {
        vec![
            Filter::All,
            Filter::Prefix(vec!["name.".to_owned(), "x".to_owned()]),
            Filter::Regex(Pattern::parse("name.*[0-9]").unwrap()),
            Filter::TagsAll(vec!["t".to_owned()]),
            Filter::TagsAny(vec!["t".to_owned(), "u".to_owned()]),
        ]
    }

    #[test]
    fn a_list_ends_at_its_bound_of_bytes() {
        let registry = registry(1000);
        for filter in filters() {
            let list = |len_max| {
                let bounds = Bounds {
                    len_max,
                    ..Bounds::default()
                };
                registry.list(&filter, bounds).unwrap()
            };
            let Answer::Entries(entries) = list(40_000) else {
                panic!("{filter:?}");
            };
            assert_eq!(entries.len(), 1000, "{filter:?}");
            let mut bound = 10_000;
            while let Answer::Refused(refusal) = list(bound) {
                let ListRefusal::TooLong { len_max, count } = refusal else {
                    panic!("{filter:?}: {refusal}");
                };
                assert_eq!(len_max, bound);
                assert!((100..=1000).contains(&count), "{filter:?}: {count}");
                bound += 1000;
            }
            assert!(bound > 10_000, "{filter:?}");
        }
    }

    #[test]
    fn a_list_can_be_that_of_one_owner() {
        let registry = registry(9);
        let mut change = registry.begin().unwrap();
        for (number, owner) in [(3, "a"), (5, "b"), (7, "a")] {
            let command = Command::RegisterOwn {
                name: format!("name.new {number}"),
                uri: "PYRO:o@h:1".to_owned(),
                tags: ["t".to_owned()].into(),
                if_taken: IfTaken::Replace,
                owner: owner.to_owned(),
            };
            let revision = Revision::new(10 + number, 0);
            change.apply(revision, &command).unwrap();
        }
        registry.commit(change).unwrap();
        for filter in filters() {
            let bounds = Bounds {
                owner: Some("a"),
                ..Bounds::default()
            };
            let Answer::Entries(entries) = registry.list(&filter, bounds).unwrap() else {
                panic!("{filter:?}");
            };
            let names: Vec<Name> = entries.into_iter().map(|(name, _)| name).collect();
            assert_eq!(names, ["name.new 3", "name.new 7"], "{filter:?}");
        }
    }

    #[test]
    fn pages_hold_every_entry_once() {
        let registry = registry(1000);
        let page = |from: &str, count_max, len_max| {
            let (entries, next) = registry.page(from, count_max, len_max).unwrap();
            let names: Vec<Name> = entries.into_iter().map(|(name, _)| name).collect();
            (names, next)
        };
        let (all, next) = page("", 1000, usize::MAX);
        assert!(all.len() == 1000 && all.is_sorted() && next.is_none());
        for (count_max, len_max) in [(300, usize::MAX), (usize::MAX, 5000), (0, 0)] {
            let (mut names, mut next) = page("", count_max, len_max);
            assert!(names.len() <= 300);
            while let Some(from) = next {
                let more = page(&from, count_max, len_max);
                names.extend(more.0);
                next = more.1;
            }
            assert_eq!(names, all, "{count_max} {len_max}");
        }
        assert_eq!(page("z", 10, 10), (Vec::new(), None));
    }

    #[test]
    fn a_list_that_nobody_waits_for_ends_soon() {
        let registry = registry(2000);
        for filter in filters() {
            let looks = Cell::new(0);
            let is_given_up = || {
                looks.set(looks.get() + 1);
                looks.get() > 2
            };
            let bounds = Bounds {
                is_given_up: &is_given_up,
                ..Bounds::default()
            };
            let answer = registry.list(&filter, bounds).unwrap();
            assert_eq!(answer, Answer::Refused(ListRefusal::GivenUp), "{filter:?}");
            assert_eq!(looks.get(), 3, "{filter:?}");
        }
    }

    #[test]
    fn all_names_of_a_list_share_its_steps() {
        let registry = registry(1000);
        let pattern = Pattern::parse(r"name\.(\d*)*\1(?=x)").unwrap();
        let bounds = || Bounds {
            steps: Steps::new(100_000),
            ..Bounds::default()
        };
        let filter = Filter::Regex(pattern.clone());
        let answer = registry.list(&filter, bounds()).unwrap();
        assert!(
            matches!(&answer, Answer::Refused(ListRefusal::Pattern(error)) if error.to_string().contains("100000 steps")),
            "{answer:?}"
        );
        let of_nobody_here = Bounds {
            owner: Some("a"),
            ..bounds()
        };
        let answer = registry.list(&filter, of_nobody_here).unwrap();
        assert_eq!(answer, Answer::Entries(Entries::default()));
        let matching = registry
            .matching(&pattern, None, &mut Vec::new(), bounds())
            .unwrap();
        assert!(
            matches!(matching, Err(ListRefusal::Pattern(_))),
            "{matching:?}"
        );
    }

    #[test]
    fn what_a_pattern_matches_is_found_again_for_what_came_since() {
        let registry = registry(300);
        let pattern = Pattern::parse("name.*7$").unwrap();
        let matching = |since| {
            registry
                .matching(&pattern, since, &mut Vec::new(), Bounds::default())
                .unwrap()
                .unwrap()
        };
        assert_eq!(matching(None).len(), 30);
        let bounds = Bounds {
            len_max: 100,
            ..Bounds::default()
        };
        let too_long = registry
            .matching(&pattern, None, &mut Vec::new(), bounds)
            .unwrap();
        assert!(
            matches!(too_long, Err(ListRefusal::TooLong { .. })),
            "{too_long:?}"
        );
    }
}
