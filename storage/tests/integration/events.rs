//! The history of changes in RocksDB: each change once and in order, within its bounds, over restarts and installs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::sync::Arc;

use hearth_storage::removed::{REMOVED_COUNT_MAX, Removed};
use hearth_storage::{
    Command, Event, EventId, Events, History, IfTaken, Location, RULES, Registry, Reply, Revision,
    RocksOptions, RocksStore, Tags,
};

fn options() -> RocksOptions {
    RocksOptions {
        keeps_events: true,
        ..RocksOptions::default()
    }
}

/// A registry to which commands are applied in log order.
struct Log {
    registry: Registry,
    store: RocksStore,
    index: u64,
}

impl Log {
    fn open(location: &Location, options: &RocksOptions, index: u64) -> Self {
        let store = RocksStore::open(location, options).unwrap();
        let registry = Registry::new(Arc::new(store.clone()));
        if let Some(history) = registry.history() {
            history.begin(Revision::end_of(index)).unwrap();
        }
        Self {
            registry,
            store,
            index,
        }
    }

    fn in_memory() -> Self {
        let mut log = Self::open(&Location::Memory, &options(), 0);
        log.apply([Command::UseRules { rules: RULES }]);
        log
    }

    /// Applies the commands of one log entry in one batch.
    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<Reply> {
        self.index += 1;
        let mut change = self.registry.begin().unwrap();
        let mut replies = Vec::new();
        for (position, command) in (0..).zip(commands) {
            let revision = Revision::new(self.index, position);
            replies.push(change.apply(revision, &command).unwrap());
        }
        self.registry.commit(change).unwrap();
        replies
    }

    fn history(&self) -> &dyn History {
        self.registry.history().unwrap()
    }

    fn events(&self, after: &str) -> Events {
        let after = after.parse().unwrap();
        self.history()
            .events(after, usize::MAX, usize::MAX)
            .unwrap()
    }

    /// Returns the next events, one text for each.
    fn told(&self, after: &str) -> Vec<String> {
        match self.events(after) {
            Events::Next { events, .. } => events.iter().map(tell).collect(),
            Events::Reset { from } => vec![format!("reset {from}")],
        }
    }
}

fn tell(event: &Event) -> String {
    let tags: Vec<_> = event.tags.iter().map(String::as_str).collect();
    let kind = event.kind.as_str();
    format!(
        "{} {kind} {} {} {}",
        event.id,
        event.name,
        event.uri,
        tags.join("+")
    )
}

fn tags(texts: &[&str]) -> Tags {
    texts.iter().map(|&text| text.to_owned()).collect()
}

fn register(name: &str, uri: &str, of_tags: &[&str]) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: uri.to_owned(),
        tags: tags(of_tags),
        if_taken: IfTaken::Replace,
    }
}

fn remove(name: &str) -> Command {
    Command::Remove {
        name: name.to_owned(),
    }
}

fn on_disk(path: &Path) -> Location {
    Location::Directory(path.join("data"))
}

#[test]
fn every_command_gives_the_events_of_its_effect() {
    let mut log = Log::in_memory();
    // The same name changes several times in one batch, and ends as it began.
    log.apply([
        register("a", "u1", &["t"]),
        register("a", "u1", &["t"]),
        Command::SetMetadata {
            name: "a".to_owned(),
            tags: tags(&["x", "y"]),
        },
        remove("a"),
        remove("a"),
    ]);
    assert_eq!(
        log.told("0.0"),
        [
            "2.0 register a u1 t",
            "2.1 register a u1 t",
            "2.2 metadata a u1 x+y",
            "2.3 remove a u1 x+y",
        ]
    );
    log.apply([
        register("b", "u2", &[]),
        register("c", "u3", &[]),
        register("d", "u4", &[]),
        Command::Register {
            name: "b".to_owned(),
            uri: "refused".to_owned(),
            tags: Tags::new(),
            if_taken: IfTaken::Refuse,
        },
        Command::SetMetadata {
            name: "nobody".to_owned(),
            tags: Tags::new(),
        },
        Command::RemoveIf {
            name: "b".to_owned(),
            uri: "other".to_owned(),
        },
        Command::RemoveIfUnchanged {
            name: "b".to_owned(),
            revision: Revision::new(3, 0),
        },
        Command::RegisterOwn {
            name: "e".to_owned(),
            uri: "u5".to_owned(),
            tags: Tags::new(),
            if_taken: IfTaken::Refuse,
            owner: "me".to_owned(),
        },
        Command::RemoveOwn {
            names: vec!["c".to_owned(), "e".to_owned()],
            owner: "me".to_owned(),
        },
        register("f", "u6", &[]),
        Command::RemovePrefix {
            prefixes: vec!["d".to_owned(), "f".to_owned(), "c".to_owned()],
        },
    ]);
    assert_eq!(
        log.told("2.3"),
        [
            "3.0 register b u2 ",
            "3.1 register c u3 ",
            "3.2 register d u4 ",
            "3.6 remove b u2 ",
            "3.7 register e u5 ",
            "3.8 remove e u5 ",
            "3.9 register f u6 ",
            "3.10:0 remove c u3 ",
            "3.10:1 remove d u4 ",
            "3.10 remove f u6 ",
        ]
    );
    assert_eq!(log.told("3.10:0").len(), 2);
    assert_eq!(log.history().latest().to_string(), "3.10");
    assert!(log.told("3.10").is_empty());
}

#[test]
fn readers_list_anew_after_a_large_removal() {
    let mut log = Log::in_memory();
    let names = |count| (0..count).map(|number| register(&format!("n{number:04}"), "u", &[]));
    let remove_all = || Command::RemovePrefix {
        prefixes: vec![String::new()],
    };
    log.apply(names(1000));
    log.apply([remove_all()]);
    assert_eq!(log.told("2.999").len(), 1000);
    log.apply(names(1001));
    log.apply([remove_all()]);
    log.apply([register("new", "u", &[])]);
    assert_eq!(log.told("3.0:0").len(), 999 + 1001);
    assert_eq!(log.told("4.1000"), ["reset 6.0"]);
    assert_eq!(log.told("5.0"), ["6.0 register new u "]);
}

#[test]
fn the_history_survives_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let location = on_disk(folder.path());
    let mut index = 0;
    for round in 0..4 {
        let mut log = Log::open(&location, &options(), index);
        for _ in 0..3 {
            log.apply([register("a", &format!("u{}", log.index), &[])]);
        }
        // A batch without events is the last one of every second round.
        if round % 2 == 1 {
            log.apply([remove("nobody")]);
            let mut change = log.registry.begin().unwrap();
            change.put_extra(b"session", vec![round]);
            log.registry.commit(change).unwrap();
        }
        index = log.index;
        // Without an orderly end, too.
        if round > 1 {
            log.store.close().unwrap();
        }
    }
    let log = Log::open(&location, &options(), index);
    assert_eq!(log.told("0.0").len(), 12);
    assert_eq!(log.history().latest().to_string(), "13.0");
    let findings = log.store.verify(&mut |_, _| Ok(())).unwrap();
    assert_eq!(findings.problems, Vec::<String>::new());
}

#[test]
fn a_history_with_a_hole_begins_anew() {
    let folder = tempfile::tempdir().unwrap();
    let location = on_disk(folder.path());
    let mut log = Log::open(&location, &options(), 0);
    log.apply([register("a", "u", &[])]);
    drop(log);
    let mut log = Log::open(&location, &RocksOptions::default(), 1);
    assert!(log.registry.history().is_none());
    log.apply([register("b", "u", &[])]);
    drop(log);
    let mut log = Log::open(&location, &options(), 2);
    let from = EventId::after_all_of(Revision::end_of(2));
    assert_eq!(log.history().latest(), from);
    assert_eq!(log.events("0.0"), Events::Reset { from });
    assert_eq!(log.events("1.0"), Events::Reset { from });
    log.apply([register("c", "u", &[])]);
    assert_eq!(log.told(&from.to_string()), ["3.0 register c u "]);
    let from = log.history().latest();
    assert_eq!(log.events("1.0"), Events::Reset { from });
}

#[test]
#[ignore = "slow"]
fn old_events_go_and_the_latest_stay() {
    let folder = tempfile::tempdir().unwrap();
    let location = on_disk(folder.path());
    for (count_min, len_max, least) in [(80, u64::MAX, 80), (u64::MAX, 8000, 70)] {
        let options = RocksOptions {
            event_count_min: count_min,
            event_len_max: len_max,
            ..options()
        };
        let _ = std::fs::remove_dir_all(folder.path().join("data"));
        let mut log = Log::open(&location, &options, 0);
        let mut most = 0;
        for index in 1..=1000_u64 {
            if index.is_multiple_of(300) {
                drop(log);
                log = Log::open(&location, &options, index - 1);
            }
            // About 100 bytes.
            log.apply([register("name", &"u".repeat(67), &[])]);
            let Events::Reset { from } = log.events("0.0") else {
                assert!(index <= 100, "everything is kept at {index}");
                continue;
            };
            assert_eq!(from, log.history().latest());
            let can_continue = |&index: &u64| {
                let after = EventId::after_all_of(Revision::new(index, 0));
                let events = log.history().events(after, 0, 0).unwrap();
                matches!(events, Events::Next { .. })
            };
            // The last one that can continue has seen the last event that is gone.
            let kept = (1..=index).rev().take_while(can_continue).count() - 1;
            assert!(kept >= least, "{kept} at {index}");
            most = most.max(kept);
        }
        assert!(most <= 100, "{most}");
    }
}

#[test]
fn an_install_ends_the_history() {
    let mut source = Log::in_memory();
    source.apply([register("a", "u", &[])]);
    let snapshot = source.registry.snapshot().unwrap();
    let mut log = Log::in_memory();
    log.apply([register("b", "u", &[])]);
    let (header, chunks) = (snapshot.header().clone(), snapshot.chunks(1000));
    log.registry.install(header, chunks).unwrap();
    // Nobody misses a change while the history has not begun again.
    assert!(log.told("1.0").is_empty());
    log.index = 7;
    log.history().begin(Revision::end_of(7)).unwrap();
    let from = log.history().latest();
    assert_eq!(log.events("2.0"), Events::Reset { from });
    log.apply([remove("a")]);
    assert_eq!(log.told(&from.to_string()), ["8.0 remove a u "]);
}

#[test]
fn a_removal_of_any_size_is_in_the_history_of_its_names() {
    let mut log = Log::in_memory();
    let mut remove_many = |prefix: &str, count: usize| {
        let new = |number| register(&format!("{prefix}{number}"), "u", &["t"]);
        log.apply((1..count).map(new));
        // One name is not in the store yet.
        let prefixes = vec![prefix.to_owned()];
        log.apply([new(0), Command::RemovePrefix { prefixes }]);
        Revision::new(log.index, 1)
    };
    let recorded = remove_many("a", REMOVED_COUNT_MAX);
    let too_large = remove_many("b", REMOVED_COUNT_MAX + 1);
    remove_many("c", REMOVED_COUNT_MAX + 1);
    let removed = |revision| log.history().removed(revision..=revision, "").unwrap();
    assert!(matches!(removed(recorded), Removed::Names(all) if all.len() == REMOVED_COUNT_MAX));
    assert_eq!(removed(too_large), Removed::NotRecorded(too_large));
    assert_eq!(removed(Revision::new(recorded.index, 0)), Removed::Nothing);
    for (name, id) in [("a0", "3.1"), ("a7", "3.1"), ("b7", "0.0:0"), ("c7", "7.1")] {
        for (count_max, count) in [(1, 1), (9, 2)] {
            let events = log.history().events_of(name, count_max, 999).unwrap();
            assert_eq!(tell(&events[0]), format!("{id} remove {name} u t"));
            assert_eq!(events.len(), count);
        }
    }
}
