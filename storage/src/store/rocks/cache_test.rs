use std::iter;

use super::*;
use crate::model::Revision;

fn entry(index: u64) -> Entry {
    Entry {
        uri: format!("PYRO:object{index}@host:1"),
        tags: ["a", "b"].map(str::to_owned).into(),
        revision: Revision::new(index, 1),
        created: Revision::new(1, 0),
        owner: index.is_multiple_of(2).then(|| "owner".to_owned()),
    }
}

/// Returns what the cache holds for `name`.
fn held(cache: &EntryCache, name: &str) -> Option<Entry> {
    cache
        .get_or_read(name, || Ok::<_, ()>(None), |_| Ahead::default())
        .unwrap()
}

/// Looks `name` up in a database that has `entry`.
fn read(cache: &EntryCache, name: &str, entry: &Entry) {
    let found = cache.get_or_read(
        name,
        || Ok::<_, ()>(Some(entry.clone())),
        |_| Ahead::default(),
    );
    assert_eq!(found, Ok(Some(entry.clone())));
}

fn write(cache: &EntryCache, name: &str, entry: Option<&Entry>) {
    let written = cache.write(iter::once((name, entry)), || Ok::<_, ()>(()));
    written.unwrap();
}

#[test]
fn it_holds_what_was_read_or_written_last() {
    let cache = EntryCache::new(1 << 20);
    read(&cache, "name", &entry(1));
    assert_eq!(held(&cache, "name"), Some(entry(1)));
    write(&cache, "name", Some(&entry(2)));
    assert_eq!(held(&cache, "name"), Some(entry(2)));
    write(&cache, "name", None);
    assert_eq!(held(&cache, "name"), None);
}

#[test]
fn an_entry_that_is_too_large_to_be_kept_still_replaces_the_old_one() {
    let cache = EntryCache::new(64 << 20);
    write(&cache, "name", Some(&entry(1)));
    let mut large = entry(2);
    large.uri = "x".repeat(RECORD_LEN_MAX);
    write(&cache, "name", Some(&large));
    assert_eq!(held(&cache, "name"), None);
}

#[test]
fn a_read_that_a_write_overtook_is_not_kept() {
    let cache = EntryCache::new(1 << 20);
    let overtaken_by = |write: &dyn Fn()| {
        let found = cache.get_or_read(
            "name",
            || {
                write();
                Ok::<_, ()>(Some(entry(1)))
            },
            |_| Ahead::default(),
        );
        assert_eq!(found, Ok(Some(entry(1))));
        held(&cache, "name")
    };
    assert_eq!(overtaken_by(&|| write(&cache, "name", None)), None);
    assert_eq!(overtaken_by(&|| cache.write_any(|| ())), None);
    let newer = overtaken_by(&|| write(&cache, "name", Some(&entry(2))));
    assert_eq!(newer, Some(entry(2)));
}

#[test]
fn during_a_write_only_the_database_answers() {
    let cache = EntryCache::new(1 << 20);
    let reads = || {
        assert_eq!(held(&cache, "name"), None);
        read(&cache, "name", &entry(1));
        assert_eq!(held(&cache, "name"), None);
    };
    write(&cache, "name", Some(&entry(1)));
    cache.write_any(reads);
    write(&cache, "name", Some(&entry(1)));
    let failed = cache.write(iter::once(("name", Some(&entry(2)))), || {
        reads();
        Err("the disk has failed")
    });
    assert!(failed.is_err());
    assert_eq!(held(&cache, "name"), None);
}

#[test]
fn it_stays_within_its_limit_and_keeps_what_is_used() {
    for len_max in [0, 1000, 100_000, 1 << 20] {
        let cache = EntryCache::new(len_max);
        write(&cache, "used", Some(&entry(1)));
        for index in 0..20_000 {
            write(&cache, &format!("name.{index}"), Some(&entry(index)));
            let is_held = held(&cache, "used").is_some();
            assert!(is_held || len_max < 1 << 20, "lost after {index} writes");
        }
        assert!(cache.len() <= len_max, "{} of {len_max}", cache.len());
        assert!(cache.len() >= len_max / 2 || len_max < 1 << 20);
    }
}

/// Looks up a name that is not held, in a database of `count` other names. Runs `meanwhile` during a scan, and returns
/// true if there was one.
fn miss(cache: &EntryCache, count: u64, meanwhile: impl FnOnce()) -> bool {
    let mut has_scanned = false;
    let scan = |from: &str| {
        has_scanned = true;
        meanwhile();
        let indexes = from.parse().unwrap_or(0)..count;
        let mut entries = indexes.map(|index| (format!("{index:06}"), entry(index)));
        Ahead {
            entries: entries.by_ref().take(64).collect(),
            next: entries.next().map(|(name, _)| name),
        }
    };
    write(cache, "missed", None);
    let found = cache.get_or_read("missed", || Ok::<_, ()>(Some(entry(1))), scan);
    assert_eq!(found, Ok(Some(entry(1))));
    has_scanned
}

#[test]
fn misses_read_ahead_to_the_end_and_again_after_the_cache_was_emptied() {
    let cache = EntryCache::new(8 << 20);
    for _ in 0..2 {
        assert!(miss(&cache, 1000, || write(&cache, "000000", None)));
        assert_eq!(held(&cache, "000000"), None);
        let scans = (0..100).filter(|_| miss(&cache, 1000, || ()));
        assert_eq!(scans.count(), 16);
        for index in 0..1000 {
            assert_eq!(held(&cache, &format!("{index:06}")), Some(entry(index)));
        }
        cache.write_any(|| ());
    }
}

#[test]
fn a_full_cache_does_not_read_ahead() {
    let cache = EntryCache::new(1 << 20);
    let scans = (0..1000).filter(|_| miss(&cache, 999_999, || ()));
    assert!((10..200).contains(&scans.count()));
}
