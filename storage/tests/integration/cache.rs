//! Lookups, which a cache answers, agree with the database, whatever has changed it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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
        let is_done = AtomicBool::new(false);
        let read = || {
            let names = (0..200).cycle().map(|number| format!("name.{number}"));
            for name in names.take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let before = store.view().unwrap().entry(&name).unwrap().unwrap();
                let entry = store.entry(&name).unwrap().unwrap();
                assert!(entry.revision >= before.revision, "{name}");
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(read);
            scope.spawn(read);
            (3..60).for_each(|index| register(&registry, index, 200));
            is_done.store(true, Ordering::Relaxed);
        });
        assert_eq!(found_count(&store), 200);
    }
}
