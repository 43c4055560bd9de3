//! The cost of answers depends on what they hold, not on the size of the registry. It is counted in comparisons
//! of keys, which every step of RocksDB makes, so that a slow machine changes nothing.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use hearth_storage::{
    Answer, Bounds, Command, Filter, IfTaken, Location, Pattern, Query, RULES, Registry, Revision,
    RocksOptions, RocksStore, Selection,
};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

const NAME_COUNT: u64 = 20_000;

/// Returns the tags of a name: every name has `common`, every second `half`, every thousandth `rare`, ten
/// others `few`.
fn tags(number: u64) -> Vec<String> {
    let mut tags = vec!["common".to_owned()];
    for (tag, every, rest) in [("half", 2, 0), ("rare", 1000, 0), ("few", 2000, 1)] {
        if number % every == rest {
            tags.push(tag.to_owned());
        }
    }
    tags
}

fn filled() -> Registry {
    let store = RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap();
    fill(store)
}

fn fill(store: RocksStore) -> Registry {
    let registry = Registry::new(Arc::new(store));
    for hundred in 0..NAME_COUNT / 100 {
        let mut change = registry.begin().unwrap();
        for number in hundred * 100..hundred * 100 + 100 {
            let command = Command::Register {
                name: format!("group{:03}.object{number:05}", number / 20),
                uri: format!("PYRO:obj_{number}@host:4000"),
                tags: tags(number).into_iter().collect(),
                if_taken: IfTaken::Replace,
            };
            change.apply(Revision::new(number, 0), &command).unwrap();
        }
        registry.commit(change).unwrap();
    }
    registry
}

/// Returns the number of key comparisons that `work` makes on this thread, and its result.
fn comparisons<T>(work: impl FnOnce() -> T) -> (u64, T) {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    let result = work();
    let count = context.metric(PerfMetric::UserKeyComparisonCount);
    set_perf_stats(PerfStatsLevel::Disable);
    (count, result)
}

fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

#[test]
fn lists_cost_what_they_return() {
    let registry = filled();
    // One page of all names touches everything, which shows that the measure works.
    let (cost, (all, _)) = comparisons(|| registry.page("", usize::MAX, usize::MAX).unwrap());
    assert_eq!(all.len() as u64, NAME_COUNT);
    assert!(cost >= NAME_COUNT, "all names cost {cost}");
    // The cache has all entries, and serves the lists that have many of them.
    for filter in [Filter::All, Filter::TagsAll(owned(&["common"]))] {
        let (cost, answer) = comparisons(|| registry.answer(&Query::List(filter)).unwrap());
        assert!(matches!(answer, Answer::Entries(entries) if entries.len() as u64 == NAME_COUNT));
        assert!(cost < 200, "a full list cost {cost}");
    }

    // A seek costs some tens of comparisons, a step a few.
    let seek = 200;
    let step = 10;
    for (filter, found, steps) in [
        (Filter::Prefix(owned(&["group007."])), 20, 20),
        (
            Filter::Prefix(owned(&["group007.", "group9", "group00"])),
            2_200,
            2_200,
        ),
        (Filter::Prefix(owned(&["no such"])), 0, 0),
        (
            Filter::Regex(Pattern::parse("group007[.].*5$").unwrap()),
            2,
            20,
        ),
        (Filter::TagsAll(owned(&["rare"])), 20, 20),
        (Filter::TagsAll(owned(&["no such"])), 0, 0),
        // The rarest tag bounds the work, whatever its position in the filter.
        (Filter::TagsAll(owned(&["common", "half", "rare"])), 20, 60),
        (Filter::TagsAll(owned(&["rare", "common"])), 20, 40),
        (Filter::TagsAll(owned(&["few", "half"])), 0, 20),
        (Filter::TagsAll(owned(&["common", "no such"])), 0, 2),
        (Filter::TagsAny(owned(&["rare", "few", "no such"])), 30, 30),
    ] {
        let query = Query::List(filter.clone());
        let (cost, answer) = comparisons(|| registry.answer(&query).unwrap());
        let Answer::Entries(entries) = answer else {
            panic!("a list was answered with {answer:?}");
        };
        assert_eq!(entries.len(), found, "{filter:?}");
        // Lists by tag and leapfrogging seek once for each name they visit.
        let by_tag = matches!(filter, Filter::TagsAll(_) | Filter::TagsAny(_));
        let seeks = 3 + if by_tag { 2 * steps } else { 0 };
        let limit = seeks * seek + steps * step;
        assert!(cost < limit, "{filter:?} cost {cost}, the limit is {limit}");
        assert!(
            limit < NAME_COUNT * 2,
            "the limit {limit} would allow a full scan"
        );
    }
}

#[test]
fn look_ups_and_counts_cost_the_same_at_any_size() {
    let registry = filled();
    for name in ["group007.object00149", "absent"] {
        let query = Query::Lookup(name.to_owned());
        let (cost, _) = comparisons(|| registry.answer(&query).unwrap());
        assert!(cost < 100, "looking {name} up cost {cost}");
    }
    let (cost, answer) = comparisons(|| registry.answer(&Query::Count).unwrap());
    assert_eq!(answer, Answer::Count(NAME_COUNT));
    assert!(cost < 100, "a count cost {cost}");
}

#[test]
fn removal_by_prefix_costs_what_it_removes() {
    let registry = filled();
    let mut change = registry.begin().unwrap();
    let command = Command::RemovePrefix {
        prefixes: owned(&["group007."]),
    };
    let (cost, _) = comparisons(|| {
        change
            .apply(Revision::new(NAME_COUNT, 0), &command)
            .unwrap()
    });
    assert!(cost < 22 * 200, "removing 20 names cost {cost}");
}

/// Removes all names but the last twenty, at once or one by one.
fn empty(registry: &Registry, at_once: bool) {
    let kept = NAME_COUNT - 20;
    let mut commands = vec![Command::UseRules { rules: RULES }];
    if at_once {
        let prefixes = (0..kept / 20).map(|group| format!("group{group:03}."));
        let prefixes = prefixes.collect();
        commands.push(Command::RemovePrefix { prefixes });
    } else {
        commands.extend((0..kept).map(|number| Command::Remove {
            name: format!("group{:03}.object{number:05}", number / 20),
        }));
    }
    let mut change = registry.begin().unwrap();
    for (index, command) in (NAME_COUNT..).zip(&commands) {
        change.apply(Revision::new(index, 0), command).unwrap();
    }
    registry.commit(change).unwrap();
}

fn filters_of_the_rest() -> [Filter; 4] {
    [
        Filter::All,
        Filter::Prefix(owned(&["group"])),
        Filter::TagsAll(owned(&["common"])),
        Filter::TagsAny(owned(&["common", "half"])),
    ]
}

/// Returns the number of records that `work` steps over on this thread, seen or not, and its result.
fn steps<T>(work: impl FnOnce() -> T) -> (u64, T) {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    let result = work();
    let count = context.metric(PerfMetric::InternalKeySkippedCount)
        + context.metric(PerfMetric::InternalDeleteSkippedCount);
    set_perf_stats(PerfStatsLevel::Disable);
    (count, result)
}

#[test]
#[ignore = "slow"]
fn a_brief_list_gives_up_among_removed_names() {
    // The names are hidden in the one case, and tombstones in the other.
    for at_once in [true, false] {
        let options = RocksOptions {
            erase_pause: Duration::from_secs(3600),
            compacts: false,
            ..RocksOptions::default()
        };
        let folder = tempfile::tempdir().unwrap();
        let location = Location::Directory(folder.path().to_owned());
        let open = || RocksStore::open(&location, &options).unwrap();
        empty(&fill(open()), at_once);
        // Until a restart, scans jump over hidden names.
        let registry = Registry::new(Arc::new(open()));
        let briefly = |filter| registry.list_briefly(filter, Bounds::default()).unwrap();
        let filters = filters_of_the_rest();
        for filter in &filters {
            let (cost, answer) = steps(|| registry.list(filter, Bounds::default()).unwrap());
            assert!(matches!(answer, Answer::Entries(entries) if entries.len() == 20));
            assert!(cost >= NAME_COUNT / 2, "{filter:?} cost {cost}");
            let (cost, answer) = steps(|| briefly(filter));
            assert_eq!(answer, None, "{filter:?}");
            assert!(cost < 1000, "{filter:?} cost {cost}");
        }
        let beside = Filter::Prefix(owned(&["group999."]));
        assert!(matches!(briefly(&beside), Some(Answer::Entries(entries)) if entries.len() == 20));
    }
}

#[test]
#[ignore = "slow"]
fn lists_become_cheap_again_after_many_removals() {
    for (at_once, restarts) in [(true, false), (false, false), (false, true)] {
        let folder = tempfile::tempdir().unwrap();
        let open = |compacts| {
            let options = RocksOptions {
                compacts,
                ..RocksOptions::default()
            };
            RocksStore::open(&Location::Directory(folder.path().to_owned()), &options).unwrap()
        };
        let mut registry = fill(open(!restarts));
        empty(&registry, at_once);
        if restarts {
            drop(registry);
            registry = Registry::new(Arc::new(open(true)));
        }
        let is_cheap = |filter: &Filter| {
            if restarts {
                // The count of the removals is gone, so a scan has to find them.
                registry.list(filter, Bounds::default()).unwrap();
            }
            let answer = registry.list_briefly(filter, Bounds::default()).unwrap();
            matches!(answer, Some(Answer::Entries(entries)) if entries.len() == 20)
        };
        let became_cheap = (0..3000).any(|_| {
            std::thread::sleep(Duration::from_millis(20));
            filters_of_the_rest().iter().all(is_cheap)
        });
        assert!(became_cheap, "at once: {at_once}, restarts: {restarts}");
    }
}

fn register(name: String, tag: &str) -> Command {
    Command::Register {
        name,
        uri: "PYRO:o@h:1".to_owned(),
        tags: [tag.to_owned()].into(),
        if_taken: IfTaken::Replace,
    }
}

fn commit(registry: &Registry, index: u64, command: &Command) {
    let mut change = registry.begin().unwrap();
    change.apply(Revision::new(index, 0), command).unwrap();
    registry.commit(change).unwrap();
}

fn eventually(mut condition: impl FnMut() -> bool) -> bool {
    (0..100_000).any(|_| {
        std::thread::sleep(Duration::from_millis(1));
        condition()
    })
}

#[test]
#[ignore = "slow"]
fn a_scan_that_meets_the_past_makes_the_next_ones_cheap() {
    let registry = filled();
    let list = |filter| drop(registry.list(&filter, Bounds::default()).unwrap());
    let mut indexes = NAME_COUNT..;
    let mut apply = |command| commit(&registry, indexes.next().unwrap(), &command);
    // The second round finds a debt from the first. Neither has enough removals for a compaction by their count.
    for round in 0..2 {
        for number in 0..200 {
            let name = format!("group5.worker.{round}.{number}");
            apply(register(name.clone(), "worker"));
            apply(Command::Remove { name });
            apply(register(format!("job.{number}"), "queued"));
            apply(register(format!("job.{number}"), "done"));
            apply(register(format!("overwritten.{}", number % 20), "same"));
        }
        let scans = [
            Filter::Prefix(owned(&["group5.worker."])),
            Filter::TagsAll(owned(&["worker"])),
            Filter::TagsAny(owned(&["queued", "worker"])),
            Filter::Prefix(owned(&["overwritten."])),
        ];
        assert!(steps(|| list(scans[0].clone())).0 >= 200);
        for scan in scans {
            assert!(
                eventually(|| steps(|| list(scan.clone())).0 <= 40),
                "{scan:?}"
            );
        }
    }
}

#[test]
fn the_records_of_ended_leases_are_compacted_too() {
    let registry = Registry::new(Arc::new(
        RocksStore::open(&Location::Memory, &RocksOptions::default()).unwrap(),
    ));
    for is_put in [true, false] {
        let mut change = registry.begin().unwrap();
        for number in 0..500 {
            let key = format!("test/{number}").into_bytes();
            match is_put {
                true => change.put_extra(&key, vec![1]),
                false => change.remove_extra(&key),
            }
        }
        registry.commit(change).unwrap();
    }
    let cost = || steps(|| registry.extras(b"test/").unwrap()).0;
    assert!(cost() >= 500);
    assert!(eventually(|| cost() == 0));
}

#[test]
#[ignore = "slow"]
fn the_tables_of_many_starts_are_merged() {
    let folder = tempfile::tempdir().unwrap();
    let open = |compacts| {
        let options = RocksOptions {
            compacts,
            ..RocksOptions::default()
        };
        RocksStore::open(&Location::Directory(folder.path().to_owned()), &options).unwrap()
    };
    let table_count = || {
        let dirs = folder.path().read_dir().unwrap().flatten();
        let files = dirs.flat_map(|it| it.path().read_dir()).flatten().flatten();
        files
            .filter(|it| it.path().extension().is_some_and(|it| it == "sst"))
            .count()
    };
    for index in 1..=30 {
        let store = open(false);
        store
            .log()
            .append([(index, vec![1])], Box::new(drop))
            .unwrap();
        store.close().unwrap();
    }
    assert!(table_count() >= 30);
    let store = open(true);
    assert!(eventually(|| table_count() < 5), "{}", table_count());
    assert_eq!(store.log().read(..).unwrap().len(), 30);
}

#[test]
fn pages_without_a_total_cost_what_they_return() {
    let registry = filled();
    let by_prefix = Selection {
        prefix: "group".to_owned(),
        ..Selection::default()
    };
    let by_tag = Selection {
        tags_all: owned(&["common"]),
        ..Selection::default()
    };
    for selection in [by_prefix, by_tag] {
        for after in [None, Some("group500")] {
            let counted = registry
                .find(&selection, after, 100, Bounds::default())
                .unwrap()
                .unwrap();
            let (cost, page) =
                steps(|| registry.find_without_total(&selection, after, 100, Bounds::default()));
            let page = page.unwrap().unwrap();
            assert!(cost <= 110, "{selection:?} cost {cost}");
            assert_eq!((page.total, page.total_is_exact), (100, false));
            assert_eq!((page.entries, page.next), (counted.entries, counted.next));
        }
    }
}
