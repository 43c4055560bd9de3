//! Lookups, which a cache answers, agree with the database, whatever has changed it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use crate::leftovers::wait_until_erased;
use hearth_storage::{
    Command, IfTaken, Location, RULES, Registry, Revision, RocksOptions, RocksStore, Store,
};

/// More than are removed one by one.
const NAME_COUNT: u32 = 1500;

fn open(block_cache_len: usize) -> (RocksStore, Registry) {
    let options = RocksOptions {
        block_cache_len,
        ..RocksOptions::default()
    };
    let store = RocksStore::open(&Location::Memory, &options).unwrap();
    let registry = Registry::new(Arc::new(store.clone()));
    apply(&registry, 1, [Command::UseRules { rules: RULES }]);
    (store, registry)
}

fn apply(registry: &Registry, index: u64, commands: impl IntoIterator<Item = Command>) {
    let mut change = registry.begin().unwrap();
    for (position, command) in (0..).zip(commands) {
        let revision = Revision::new(index, position);
        change.apply(revision, &command).unwrap();
    }
    registry.commit(change).unwrap();
}

fn register(registry: &Registry, index: u64, count: u32) {
    let commands = (0..count).map(|number| Command::Register {
        name: format!("name.{number}"),
        uri: format!("PYRO:o@h:{index}"),
        tags: [].into(),
        if_taken: IfTaken::Replace,
    });
    apply(registry, index, commands);
}

/// Returns the number of names that are found, after comparing each with the database.
fn found_count(store: &RocksStore) -> usize {
    let view = store.view().unwrap();
    let found = (0..NAME_COUNT).filter_map(|number| {
        let name = format!("name.{number}");
        let entry = store.entry(&name).unwrap();
        assert_eq!(entry, view.entry(&name).unwrap(), "{name}");
        entry
    });
    found.count()
}

#[test]
fn a_large_removal_and_a_snapshot_leave_no_old_entry() {
    let (store, registry) = open(8 << 20);
    register(&registry, 2, 10);
    let early = registry.snapshot().unwrap();
    register(&registry, 3, NAME_COUNT);
    assert_eq!(found_count(&store), 1500);
    let prefixes = vec!["name.".to_owned()];
    apply(&registry, 4, [Command::RemovePrefix { prefixes }]);
    register(&registry, 5, 20);
    assert_eq!(found_count(&store), 20);
    wait_until_erased(&store);
    assert_eq!(found_count(&store), 20);
    let chunks = early.chunks(1 << 20);
    registry.install(early.header().clone(), chunks).unwrap();
    assert_eq!(found_count(&store), 10);
}

#[test]
fn a_lookup_is_never_older_than_a_view_before_it() {
    // The small cache drops entries all the time, so that readers put them back beside the writer.
    for cache_len in [100 << 10, 8 << 20] {
        let (store, registry) = open(cache_len);
        register(&registry, 2, 200);
        let read = || {
            for name in (0..2000).map(|number| format!("name.{}", number % 200)) {
                let before = store.view().unwrap().entry(&name).unwrap().unwrap();
                let entry = store.entry(&name).unwrap().unwrap();
                assert!(entry.revision >= before.revision, "{name}");
            }
        };
        std::thread::scope(|scope| {
            let readers = [scope.spawn(read), scope.spawn(read)];
            for index in (3..).take_while(|_| !readers.iter().all(|reader| reader.is_finished())) {
                register(&registry, index, 200);
            }
        });
        assert_eq!(found_count(&store), 200);
    }
}

#[test]
fn lookups_after_a_restart_fill_the_cache_with_what_is_visible() {
    let folder = tempfile::tempdir().unwrap();
    let location = Location::Directory(folder.path().to_owned());
    let options = RocksOptions {
        erase_pause: Duration::from_secs(3600),
        ..RocksOptions::default()
    };
    let store = RocksStore::open(&location, &options).unwrap();
    let registry = Registry::new(Arc::new(store.clone()));
    apply(&registry, 1, [Command::UseRules { rules: RULES }]);
    register(&registry, 2, 5000);
    // These 1,111 names come before most others, and stay on the disk.
    let prefixes = vec!["name.1".to_owned()];
    apply(&registry, 3, [Command::RemovePrefix { prefixes }]);
    store.close().unwrap();
    drop((registry, store));

    let store = RocksStore::open(&location, &options).unwrap();
    let cache_len = || store.log().engine_stats().unwrap().cache_len;
    let before = cache_len();
    for number in 900..1000 {
        assert!(store.entry(&format!("name.{number}")).unwrap().is_some());
    }
    assert!(cache_len() - before > 3500 * 64, "{}", cache_len() - before);
    assert_eq!(found_count(&store), 889);
}

#[test]
fn a_scan_in_any_order_has_each_entry_of_its_view_once() {
    use crate::removal::{Log, register, remove_prefix};
    use std::ops::ControlFlow;

    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let mut log = Log::new(Arc::new(store.clone()));
    log.fill("a", 1500);
    log.fill("b", 1500);
    log.fill("gone", 1001);
    // This empties the cache, so that the first scan fills it.
    log.apply([remove_prefix(&["gone"])]);
    for (prefix, writes_at, is_from_cache) in [
        ("", None, false),
        ("", None, true),
        ("a", None, true),
        ("", Some(700), true),
        ("b", Some(1), true),
    ] {
        let (view, mut expected, mut found) = (store.view().unwrap(), Vec::new(), Vec::new());
        view.entries(prefix, "", &mut |name, entry| {
            expected.push((name.to_owned(), entry.read()?));
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
        view.entries_in_any_order(prefix, &mut |name, entry| {
            found.push((name.to_owned(), entry.read()?));
            if Some(found.len()) == writes_at {
                log.fill("b", 1500);
                log.apply([register(format!("b.new{}", found.len()))]);
            }
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
        // The cache takes a prefix by a random sample.
        if prefix.is_empty() {
            assert_eq!(found != expected, is_from_cache, "{writes_at:?}");
        }
        found.sort_by(|one, other| one.0.cmp(&other.0));
        assert_eq!(found, expected, "{prefix} {writes_at:?}");
    }
}

#[test]
fn a_query_for_tags_finds_the_same_by_a_scan_as_by_the_index() {
    use crate::removal::Log;
    use hearth_storage::Filter;
    use hearth_storage::store::memory::MemoryStore;

    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    let mut logs = [
        Log::new(Arc::new(store)),
        Log::new(Arc::new(MemoryStore::default())),
    ];
    for log in &mut logs {
        log.apply((0..2000).map(|number| {
            Command::Register {
                name: format!("n{}", number * 7 % 2000),
                uri: "PYRO:o@h:1".to_owned(),
                tags: [1, 2, 3, 20, 25]
                    .iter()
                    .filter(|it| number % *it == 0)
                    .map(i32::to_string)
                    .collect(),
                if_taken: IfTaken::Replace,
            }
        }));
    }
    for tags in [
        &["1"][..],
        &["1", "2"],
        &["2", "3", "2"],
        &["20"],
        &["20", "25"],
        &["1", "none"],
        &[],
    ] {
        let tags = Vec::from_iter(tags.iter().map(|&tag| tag.to_owned()));
        for filter in [Filter::TagsAll(tags.clone()), Filter::TagsAny(tags)] {
            assert_eq!(
                logs[0].names(filter.clone()),
                logs[1].names(filter.clone()),
                "{filter:?}"
            );
        }
    }
}
