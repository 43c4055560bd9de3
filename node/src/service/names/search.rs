//! Pages of the names that a [`Search`] finds.
//!
//! Tags and the regular expression go to the store, which has an index. For words and for a [`Sieve`], one call examines a bounded part of the
//! names that the store selects, and tells where the next call continues.

use hearth_search::Search;
use hearth_storage::{FoundPage, Selection};

use crate::service::ServiceError;

/// Maximum number of names that one scan examines.
const SCAN_COUNT_MAX: usize = 30_000;

/// Reads up to a number of names of a selection, after a name.
pub(in crate::service) type Find<'a> =
    dyn Fn(&Selection, Option<&str>, usize) -> Result<FoundPage, ServiceError> + 'a;

/// A further condition on a name and its URI.
pub(in crate::service) type Sieve<'a> = dyn Fn(&str, &str) -> bool + 'a;

/// Returns the page without names, of a registry that has `registered` of them.
pub(in crate::service) const fn nothing(registered: u64) -> FoundPage {
    FoundPage {
        entries: Vec::new(),
        next: None,
        total: 0,
        total_is_exact: true,
        registered,
    }
}

/// Returns up to `count_max` names after `after` that satisfy `selection`, `search` and `sieve`. The caller has moved the
/// regular expression of the search into the selection.
pub(in crate::service) fn page(
    find: &Find<'_>,
    mut selection: Selection,
    mut search: Search,
    sieve: Option<&Sieve<'_>>,
    after: Option<&str>,
    count_max: usize,
    skips_total: bool,
) -> Result<FoundPage, ServiceError> {
    if has_unknown_tags(find, &search)? {
        search.ignore_case_of_tags();
    }
    selection.tags_all.append(&mut search.tags_all);
    selection.tags_any.append(&mut search.tags_any);
    if !search.needs_scan() && sieve.is_none() {
        return find(&selection, after, count_max);
    }
    let scan = |after, count| {
        let mut page = find(&selection, after, count)?;
        let entries = &mut page.entries;
        entries.retain(|(name, entry)| {
            sieve.is_none_or(|passes| passes(name, &entry.uri))
                && search.matches(name, &entry.uri, &entry.tags)
        });
        Ok::<_, ServiceError>(page)
    };
    // Without a total, the scan is only as long as the page needs.
    let mut count = if skips_total {
        count_max
    } else {
        SCAN_COUNT_MAX
    };
    let mut page = scan(after, count)?;
    while count < SCAN_COUNT_MAX && page.next.is_some() && 2 * page.entries.len() < count_max {
        let factor = count_max
            .checked_div(page.entries.len())
            .unwrap_or(SCAN_COUNT_MAX);
        count = SCAN_COUNT_MAX.min(count * factor.max(4));
        page = scan(after, count)?;
    }
    let has_few_candidates =
        !skips_total && page.total_is_exact && page.total <= SCAN_COUNT_MAX as u64;
    let found_count = page.entries.len() as u64;
    (page.total, page.total_is_exact) = match after {
        None => (found_count, page.next.is_none()),
        Some(_) if has_few_candidates => {
            let all = scan(None, SCAN_COUNT_MAX)?;
            let count = found_count.max(all.entries.len() as u64);
            (count, all.next.is_none())
        }
        Some(_) => (found_count, false),
    };
    if page.entries.len() > count_max {
        page.entries.truncate(count_max);
        page.next = page.entries.last().map(|(name, _)| name.clone());
    }
    Ok(page)
}

/// Returns true if the search has tags, and no name has them as they are spelled.
fn has_unknown_tags(find: &Find<'_>, search: &Search) -> Result<bool, ServiceError> {
    if search.tags_all.is_empty() && search.tags_any.is_empty() {
        return Ok(false);
    }
    let tagged = Selection {
        tags_all: search.tags_all.clone(),
        tags_any: search.tags_any.clone(),
        ..Selection::default()
    };
    let first = find(&tagged, None, 1)?;
    Ok(first.entries.is_empty() && first.next.is_none())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hearth_storage::{
        Bounds, Command, IfTaken, Location, Registry, Revision, RocksOptions, RocksStore,
    };

    use super::*;

    const COUNT: u64 = SCAN_COUNT_MAX as u64 * 2 + 500;

    fn registry() -> Registry {
        let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).expect("opens");
        let registry = Registry::new(Arc::new(store));
        let mut change = registry.begin().expect("begins");
        for number in 0..COUNT {
            let command = Command::Register {
                name: format!("name.{number:05}"),
                uri: format!("PYRO:o@host{}:1", number % 30_000),
                tags: (number % 20_000 == 7)
                    .then(|| "Rare".to_owned())
                    .into_iter()
                    .collect(),
                if_taken: IfTaken::Replace,
            };
            let revision = Revision::new(number + 1, 0);
            change.apply(revision, &command).expect("applies");
        }
        registry.commit(change).expect("commits");
        registry
    }

    #[test]
    #[ignore = "slow"]
    fn without_a_total_a_search_reads_little_more_than_it_passes() {
        let (registry, read_count) = (registry(), std::cell::Cell::new(0));
        let find = |selection: &Selection, after: Option<&str>, count_max| {
            let page =
                registry.find_without_total(selection, after, count_max, Bounds::default())??;
            read_count.set(read_count.get() + page.entries.len());
            Ok(page)
        };
        let search = Search::parse("NAME").expect("valid");
        let found = page(
            &find,
            Selection::default(),
            search,
            None,
            Some("name.1"),
            100,
            true,
        )
        .expect("a page");
        assert_eq!((found.entries.len(), read_count.get()), (100, 100));
        assert_eq!(found.next.as_deref(), Some("name.10099"));
        let search = Search::parse("rare").expect("valid");
        let found = page(
            &find,
            Selection::default(),
            search,
            None,
            Some("name.1"),
            100,
            true,
        )
        .expect("a page");
        assert_eq!(found.entries[0].0, "name.20007");
    }

    #[test]
    #[ignore = "slow"]
    fn finds_each_name_once_in_bounded_calls() {
        let registry = registry();
        let find = |selection: &Selection, after: Option<&str>, count_max| {
            Ok(registry.find(selection, after, count_max, Bounds::default())??)
        };
        let rare = [7, 20_007, 40_007, 60_007];
        for (line, count_max, expected, call_count, is_exact) in [
            ("NAME.60499", 5, &[60_499][..], 3, false),
            // The last name of one scan, and the first one of the next.
            ("HOST29999", 5, &[29_999, 59_999], 3, false),
            ("host0:", 5, &[0, 30_000, 60_000], 3, false),
            ("rare", 1, &rare, 3 + 1, false),
            ("#rare", 5, &rare, 3, false),
            ("#Rare", 5, &rare, 1, true),
            ("#Rare HOST", 3, &rare, 2, true),
        ] {
            let (mut numbers, mut after, mut calls) = (Vec::new(), None::<String>, 0);
            loop {
                let search = Search::parse(line).expect(line);
                let all = Selection::default();
                let page =
                    page(&find, all, search, None, after.as_deref(), count_max, false).expect(line);
                calls += 1;
                assert!(page.entries.len() <= count_max, "{line}");
                assert_eq!(page.total_is_exact, is_exact, "{line}");
                let total = expected.len() as u64;
                assert!(page.total == total || !is_exact && page.total < total);
                numbers.extend(page.entries.iter().map(|(_, it)| it.revision.index - 1));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!((&*numbers, calls), (expected, call_count), "{line}");
        }
    }
}
