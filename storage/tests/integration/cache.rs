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
