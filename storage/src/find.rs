//! Pages of a selection of names, for people who look through a registry of any size.
//!
//! Unlike a [list](crate::list), a page has a bounded cost, whatever the selection. A selection of few names among a
//! million is therefore found in several calls, some of which may find nothing. Selections by tag go through the index
//! by tag, and those with a prefix look at the names with that prefix only.

use std::ops::ControlFlow;

use crate::error::StoreError;
use crate::list::{Bounds, Missing, TURN_NAME_COUNT, distinct, first_missing};
use crate::model::{Entry, Name};
use crate::pattern::{Pattern, Search};
use crate::query::ListRefusal;
use crate::removal::has_prefix;
use crate::store::{NameCursor, StoredEntry, View};

/// Maximum number of steps of a call. A step is one name of a scan.
const STEP_COUNT_MAX: u32 = 30_000;

/// Steps that a seek in an index, or the read of one entry, counts as.
const SEEK_STEP_COUNT: u32 = 8;

/// A selection of names for pages. Every condition must hold; without conditions, all names are selected.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The beginning of the name.
    pub prefix: String,
    /// A part of the name.
    pub contains: String,
    /// A pattern that matches at the start of the name.
    pub pattern: Option<Pattern>,
    /// Tags that the name must all have.
    pub tags_all: Vec<String>,
    /// Tags of which the name must have one, if there are any.
    pub tags_any: Vec<String>,
}

/// A page of a selection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundPage {
    /// The entries, in the order of names.
    pub entries: Vec<(Name, Entry)>,
    /// The name after which the next page begins; `None` after the last page. It may be given although `entries` is
    /// short or empty.
    pub next: Option<Name>,
    /// Number of names that the selection selects in the whole registry, or at least this many.
    pub total: u64,
    /// True if `total` is exact.
    pub total_is_exact: bool,
    /// Number of all names in the registry.
    pub registered: u64,
}

/// Implements [`crate::Registry::find`], and [`crate::Registry::find_without_total`].
pub(crate) fn page(
    view: &dyn View,
    selection: &Selection,
    after: Option<&str>,
    count_max: usize,
    bounds: Bounds<'_>,
    wants_total: bool,
) -> Result<Result<FoundPage, ListRefusal>, StoreError> {
    let mut page = FoundPage {
        registered: view.summary()?.entry_count,
        ..FoundPage::default()
    };
    let Some(range) = selection.range() else {
        page.total_is_exact = true;
        return Ok(Ok(page));
    };
    let selects_all = selection.is_empty() && bounds.owner.is_none();
    let mut walk = Walk::new(view, selection, range, &bounds);
    // The first page also counts the names behind it.
    let counts = wants_total && after.is_none() && !selects_all;
    let (mut found_count, mut len, mut is_full) = (0, 0, false);
    let from = after.map_or_else(Name::new, |after| format!("{after}\0"));
    let is_done = walk.run(&from, &mut |name, found| {
        is_full |=
            !page.entries.is_empty() && (page.entries.len() >= count_max || len >= bounds.len_max);
        if is_full && !counts {
            return Ok(ControlFlow::Break(()));
        }
        found_count += 1;
        if is_full {
            return Ok(ControlFlow::Continue(()));
        }
        let entry = found.entry(view, name)?;
        let tags_len: usize = entry.tags.iter().map(String::len).sum();
        len += name.len() + entry.uri.len() + tags_len;
        page.entries.push((name.to_owned(), entry));
        Ok(ControlFlow::Continue(()))
    })?;
    // A pattern that is too expensive behind a full page only keeps the total from being exact.
    let is_final = |refusal: &ListRefusal| !is_full || *refusal == ListRefusal::GivenUp;
    if let Some(refusal) = walk.refusal.take().filter(is_final) {
        return Ok(Err(refusal));
    }
    if is_full {
        page.next = page.entries.last().map(|(name, _)| name.clone());
    } else if !is_done {
        page.next = Some(std::mem::take(&mut walk.last));
    }
    (page.total, page.total_is_exact) = if selects_all {
        (page.registered, true)
    } else if counts || !wants_total {
        (found_count, is_done && after.is_none())
    } else {
        let (total, is_exact) = walk.count()?;
        (total.max(found_count), is_exact)
    };
    match walk.refusal {
        Some(refusal @ ListRefusal::GivenUp) => Ok(Err(refusal)),
        _ => Ok(Ok(page)),
    }
}

impl Selection {
    /// Returns true if all names are selected.
    fn is_empty(&self) -> bool {
        self.prefix.is_empty()
            && self.contains.is_empty()
            && self.pattern.is_none()
            && self.tags_all.is_empty()
            && self.tags_any.is_empty()
    }

    /// Returns the longest prefix that all selected names have; `None` if no name can be selected.
    fn range(&self) -> Option<&str> {
        let prefix = self.prefix.as_str();
        let literal = self.pattern.as_ref().map_or("", Pattern::literal_prefix);
        if literal.starts_with(prefix) {
            Some(literal)
        } else {
            prefix.starts_with(literal).then_some(prefix)
        }
    }
}

/// The place where a name was found.
#[derive(Clone, Copy)]
enum Found<'a> {
    Scan(StoredEntry<'a>),
    TagIndex,
}

impl Found<'_> {
    fn entry(self, view: &dyn View, name: &str) -> Result<Entry, StoreError> {
        match self {
            Self::Scan(entry) => entry.read(),
            Self::TagIndex => view.entry(name)?.ok_or_else(|| {
                let reason = format!("it has {name:?}, which has no entry");
                StoreError::corrupt("the index by tag", reason)
            }),
        }
    }
}

/// A callback for each selected name. If it returns `Break`, the name counts as not visited.
type Visitor<'a> = dyn FnMut(&str, Found<'_>) -> Result<ControlFlow<()>, StoreError> + 'a;

/// A bounded walk through the names of a selection.
struct Walk<'a> {
    view: &'a dyn View,
    selection: &'a Selection,
    /// Prefix of all names that can be selected.
    range: &'a str,
    search: Option<Search<'a>>,
    is_given_up: &'a dyn Fn() -> bool,
    owner: Option<&'a str>,
    steps_left: u32,
    visited_count: u32,
    /// The last name that was examined.
    last: Name,
    refusal: Option<ListRefusal>,
}

impl<'a> Walk<'a> {
    fn new(
        view: &'a dyn View,
        selection: &'a Selection,
        range: &'a str,
        bounds: &Bounds<'a>,
    ) -> Self {
        let pattern = selection.pattern.as_ref();
        Self {
            view,
            selection,
            range,
            search: pattern.map(|pattern| pattern.search(bounds.steps.clone())),
            is_given_up: bounds.is_given_up,
            owner: bounds.owner,
            steps_left: STEP_COUNT_MAX,
            visited_count: 0,
            last: Name::new(),
            refusal: None,
        }
    }

    /// Counts the selected names of the whole registry with the steps that the page has left. Also returns true if the
    /// number is exact.
    fn count(&mut self) -> Result<(u64, bool), StoreError> {
        let mut count = 0;
        let is_done = self.run("", &mut |_, _| {
            count += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((count, is_done))
    }

    /// Visits the selected names that are not below `from`, in order. Returns true if there are no more of them.
    fn run(&mut self, from: &str, visit: &mut Visitor<'_>) -> Result<bool, StoreError> {
        let Selection {
            tags_all, tags_any, ..
        } = self.selection;
        let from = from.max(self.range);
        if !from.starts_with(self.range) {
            return Ok(true);
        }
        match (distinct(tags_all).as_slice(), distinct(tags_any).as_slice()) {
            ([], []) => self.all_names(from, visit),
            ([], tags) => self.with_any(tags, from, visit),
            (tags, _) => self.with_all(tags, from, visit),
        }
    }

    fn all_names(&mut self, from: &str, visit: &mut Visitor<'_>) -> Result<bool, StoreError> {
        let (view, range) = (self.view, self.range);
        let mut is_done = true;
        view.entries(range, from, &mut |name, entry| {
            let flow = self.examine(name, Found::Scan(entry), visit)?;
            is_done = flow.is_continue();
            Ok(flow)
        })?;
        Ok(is_done)
    }

    /// Visits the names that have one of `tags`: each cursor stands at its next name, and the lowest one is next.
    fn with_any(
        &mut self,
        tags: &[&str],
        from: &str,
        visit: &mut Visitor<'_>,
    ) -> Result<bool, StoreError> {
        let view = self.view;
        let mut cursors = Vec::with_capacity(tags.len());
        for tag in tags {
            let mut cursor = view.tagged(tag)?;
            let next = cursor.seek(from)?;
            cursors.push((cursor, next));
        }
        while let Some(name) = cursors
            .iter()
            .filter_map(|(_, next)| next.as_ref())
            .min()
            .cloned()
        {
            if !has_prefix(&name, self.range) {
                return Ok(true);
            }
            if self.examine(&name, Found::TagIndex, visit)?.is_break() {
                return Ok(false);
            }
            self.spend(cursors.len());
            for (cursor, next) in &mut cursors {
                if next.as_ref() == Some(&name) {
                    *next = cursor.next()?;
                }
            }
        }
        Ok(true)
    }

    /// Visits the names that have all of `tags`. The cursors leapfrog, as in a list.
    fn with_all(
        &mut self,
        tags: &[&str],
        from: &str,
        visit: &mut Visitor<'_>,
    ) -> Result<bool, StoreError> {
        let view = self.view;
        let mut cursors: Vec<Box<dyn NameCursor + '_>> = Vec::with_capacity(tags.len());
        for tag in tags {
            cursors.push(view.tagged(tag)?);
        }
        let Some((first, others)) = cursors.split_first_mut() else {
            return Ok(true);
        };
        let mut candidate = first.seek(from)?;
        while let Some(name) = candidate {
            if !has_prefix(&name, self.range) {
                return Ok(true);
            }
            self.spend(others.len() * SEEK_STEP_COUNT as usize);
            candidate = match first_missing(others, &name)? {
                Missing::Nowhere => {
                    if self.examine(&name, Found::TagIndex, visit)?.is_break() {
                        return Ok(false);
                    }
                    first.next()?
                }
                Missing::Next(later) => {
                    if self.pass(&name).is_break() {
                        return Ok(false);
                    }
                    first.seek(&later)?
                }
                Missing::End => None,
            };
        }
        Ok(true)
    }

    fn spend(&mut self, step_count: usize) {
        let count = u32::try_from(step_count).unwrap_or(u32::MAX);
        self.steps_left = self.steps_left.saturating_sub(count);
    }

    /// Begins to examine a name. Returns `Break` if this call may examine no more names. The first one is always
    /// examined, so that the next call begins further on.
    fn begin_name(&mut self) -> ControlFlow<()> {
        self.visited_count = self.visited_count.wrapping_add(1);
        if self.visited_count.is_multiple_of(TURN_NAME_COUNT) && (self.is_given_up)() {
            self.refusal = Some(ListRefusal::GivenUp);
        }
        if self.refusal.is_some() || self.steps_left == 0 && !self.last.is_empty() {
            return ControlFlow::Break(());
        }
        self.spend(1);
        ControlFlow::Continue(())
    }

    /// Passes a name that is not selected.
    fn pass(&mut self, name: &str) -> ControlFlow<()> {
        let flow = self.begin_name();
        if flow.is_continue() {
            self.set_last(name);
        }
        flow
    }

    fn set_last(&mut self, name: &str) {
        self.last.clear();
        self.last.push_str(name);
    }

    /// Visits a name if it is selected. Returns `Break` at the end of the walk; the name is then not examined.
    fn examine(
        &mut self,
        name: &str,
        found: Found<'_>,
        visit: &mut Visitor<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        if self.begin_name().is_break() {
            return Ok(ControlFlow::Break(()));
        }
        let is_selected = self.selects(name, found)?;
        if self.refusal.is_some() || is_selected && visit(name, found)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        self.set_last(name);
        Ok(ControlFlow::Continue(()))
    }

    /// Returns true if the selection selects a name that the walk has found.
    fn selects(&mut self, name: &str, found: Found<'_>) -> Result<bool, StoreError> {
        let Selection {
            prefix,
            contains,
            tags_all,
            tags_any,
            ..
        } = self.selection;
        if !has_prefix(name, prefix) || !contains.is_empty() && !name.contains(contains.as_str()) {
            return Ok(false);
        }
        let has_more_tags = !tags_all.is_empty() && !tags_any.is_empty();
        if self.owner.is_some() || has_more_tags {
            self.spend(SEEK_STEP_COUNT as usize);
            let entry = found.entry(self.view, name)?;
            let is_foreign = self.owner.is_some() && entry.owner.as_deref() != self.owner;
            // First, so that the cost of the pattern tells nothing about the names of others.
            if is_foreign || has_more_tags && !tags_any.iter().any(|tag| entry.tags.contains(tag)) {
                return Ok(false);
            }
        }
        match self.search.as_mut().map(|search| search.matches(name)) {
            None => Ok(true),
            Some(Ok(matches)) => Ok(matches),
            Some(Err(error)) => {
                self.refusal = Some(error.into());
                Ok(false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Command, IfTaken, Location, Registry, Revision, RocksOptions, RocksStore, Steps};

    fn owned(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|&text| text.to_owned()).collect()
    }

    /// Returns the tags of a name: `all`, `even` or `odd`, and for one of a thousand `rare`.
    fn tags(number: u64) -> Vec<String> {
        let parity = if number.is_multiple_of(2) {
            "even"
        } else {
            "odd"
        };
        let mut tags = owned(&["all", parity]);
        if number % 1000 == 7 {
            tags.push("rare".to_owned());
        }
        tags
    }

    fn registry(count: u64) -> Registry {
        let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
        let registry = Registry::new(Arc::new(store));
        for thousand in 0..count.div_ceil(1000) {
            let mut change = registry.begin().unwrap();
            for number in thousand * 1000..count.min(thousand * 1000 + 1000) {
                let command = Command::Register {
                    name: format!("name.{number:06}"),
                    uri: "PYRO:o@h:1".to_owned(),
                    tags: tags(number).into_iter().collect(),
                    if_taken: IfTaken::Replace,
                };
                let revision = Revision::new(number + 1, 0);
                change.apply(revision, &command).unwrap();
            }
            registry.commit(change).unwrap();
        }
        registry
    }

    fn find(
        registry: &Registry,
        selection: &Selection,
        after: Option<&str>,
        count_max: usize,
    ) -> FoundPage {
        let found = registry.find(selection, after, count_max, Bounds::default());
        found.unwrap().unwrap()
    }

    /// Follows the pages to the end. Returns the numbers of the names, and the number of pages.
    fn all(registry: &Registry, selection: &Selection, count_max: usize) -> (Vec<u64>, usize) {
        let (mut numbers, mut page_count) = (Vec::new(), 0);
        let mut after: Option<Name> = None;
        loop {
            let page = find(registry, selection, after.as_deref(), count_max);
            assert!(page.entries.len() <= count_max);
            page_count += 1;
            for (name, entry) in page.entries {
                let number = name[5..].parse().unwrap();
                assert_eq!(entry.revision.index, number + 1);
                numbers.push(number);
            }
            let Some(next) = page.next else {
                return (numbers, page_count);
            };
            assert!(after.is_none_or(|after| after < next), "no progress");
            after = Some(next);
        }
    }

    /// A selection, and the numbers of the names that it selects.
    type Case = (Selection, fn(u64) -> bool);

    fn selections() -> [Case; 7] {
        let default = Selection::default;
        [
            (default(), |_| true),
            (
                Selection {
                    prefix: "name.0001".to_owned(),
                    ..default()
                },
                |number| number / 100 == 1,
            ),
            (
                Selection {
                    contains: "99".to_owned(),
                    ..default()
                },
                |number| number.to_string().contains("99"),
            ),
            (
                Selection {
                    prefix: "name.00".to_owned(),
                    pattern: Some(Pattern::parse("name.000.*7$").unwrap()),
                    tags_any: owned(&["odd", "rare"]),
                    ..default()
                },
                |number| number < 1000 && number % 10 == 7,
            ),
            (
                Selection {
                    tags_all: owned(&["rare", "all", "odd"]),
                    ..default()
                },
                |number| number % 1000 == 7,
            ),
            (
                Selection {
                    contains: "1".to_owned(),
                    tags_all: owned(&["odd"]),
                    tags_any: owned(&["rare", "even"]),
                    ..default()
                },
                |number| number % 1000 == 7 && number.to_string().contains('1'),
            ),
            (
                Selection {
                    prefix: "x".to_owned(),
                    pattern: Some(Pattern::parse("name").unwrap()),
                    ..default()
                },
                |_| false,
            ),
        ]
    }

    #[test]
    fn pages_hold_each_selected_name_once_and_in_order() {
        let registry = registry(3000);
        for (selection, selects) in selections() {
            let expected: Vec<u64> = (0..3000).filter(|&number| selects(number)).collect();
            for count_max in [1, 7, 5000] {
                let (numbers, page_count) = all(&registry, &selection, count_max);
                assert_eq!(numbers, expected, "{selection:?}");
                assert!(page_count <= expected.len() / count_max + 1);
            }
            for after in [None, Some("name.0005"), Some("z")] {
                let page = find(&registry, &selection, after, 3);
                let total = (page.total, page.total_is_exact);
                assert_eq!(total, (expected.len() as u64, true), "{selection:?}");
            }
        }
    }

    #[test]
    #[ignore = "slow"]
    fn a_rare_name_among_many_is_found_in_several_bounded_calls() {
        let count = u64::from(STEP_COUNT_MAX) * 5 / 2;
        let registry = registry(count);
        let last = count - 1;
        let selection = Selection {
            contains: last.to_string(),
            ..Selection::default()
        };
        let first = find(&registry, &selection, None, 10);
        assert!(first.entries.is_empty() && first.next.is_some());
        assert_eq!((first.total, first.total_is_exact), (0, false));
        assert_eq!(all(&registry, &selection, 10), (vec![last], 3));
        // By tag it takes one.
        let selection = Selection {
            tags_all: owned(&["rare"]),
            ..Selection::default()
        };
        let page = find(&registry, &selection, Some("name.000007"), 1000);
        assert_eq!(page.entries.len() as u64 + 1, page.total);
        assert!(page.total_is_exact && page.next.is_none());
    }

    #[test]
    fn bounds_hold_for_pages() {
        let registry = registry(1000);
        let bounds = || Bounds {
            len_max: 200,
            ..Bounds::default()
        };
        let all = Selection::default();
        let page = registry.find(&all, None, 1000, bounds()).unwrap().unwrap();
        assert!((2..20).contains(&page.entries.len()));
        assert!(page.next.is_some());
        assert_eq!(page.total, 1000);
        let of_nobody = Bounds {
            owner: Some("a"),
            ..bounds()
        };
        let page = registry.find(&all, None, 10, of_nobody).unwrap().unwrap();
        assert_eq!((page.total, page.total_is_exact), (0, true));
        let given_up = Bounds {
            is_given_up: &|| true,
            ..bounds()
        };
        let selection = Selection {
            contains: "x".to_owned(),
            ..Selection::default()
        };
        let refused = registry.find(&selection, None, 10, given_up).unwrap();
        assert_eq!(refused, Err(ListRefusal::GivenUp));
        let selection = Selection {
            pattern: Some(Pattern::parse(r"name\.(\d*)*\1(?=x)").unwrap()),
            ..Selection::default()
        };
        let expensive = Bounds {
            steps: Steps::new(100_000),
            ..bounds()
        };
        let refused = registry.find(&selection, None, 10, expensive).unwrap();
        assert!(matches!(refused, Err(ListRefusal::Pattern(_))));
    }
}
