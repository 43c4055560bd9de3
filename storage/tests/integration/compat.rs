//! Compatibility with data directories of earlier formats, which must open forever. Each one was written by the
//! version that introduced its format, and is not written again.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::leftovers::{copy, files, open, wait_until_erased};
use hearth_storage::{
    Answer, Command, Entry, Filter, IfTaken, Location, Query, RULES, Registry, Revision,
    RocksOptions, RocksStore, Store, Summary, Tags,
};

fn fixture(format: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/compat/v{format}"))
}

fn tags(texts: &[&str]) -> Tags {
    texts.iter().map(|&text| text.to_owned()).collect()
}

/// Returns the registered entries in order of revision. The first three are in tables, the others in the WAL.
fn entries() -> [(&'static str, Entry); 5] {
    let entry = |uri: &str, tags: Tags, index| Entry {
        uri: uri.to_owned(),
        tags,
        revision: Revision::new(index, 0),
        created: Revision::new(index, 0),
        owner: None,
    };
    [
        ("", entry("PYRO:empty@h:1", tags(&[]), 11)),
        ("\0", entry("PYRO:nul@h:1", tags(&["", "\0"]), 12)),
        (
            "sensor.1",
            entry("pyro:s@h:01", tags(&["sensor", "room 1"]), 13),
        ),
        (
            "日本",
            entry("PYRO:nihon@h:1", tags(&["sensor", "日本"]), 14),
        ),
        (
            "\u{10ffff}",
            entry("PYRO:last@[::1]:1", tags(&["sensor"]), 15),
        ),
    ]
}

fn append(store: &RocksStore, indexes: std::ops::RangeInclusive<u64>) {
    let entries = indexes.map(|index| (index, format!("entry {index}").into_bytes()));
    store.log().append(entries, Box::new(|_| ())).unwrap();
}

fn command(name: &str, uri: &str, texts: &[&str]) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: uri.to_owned(),
        tags: tags(texts),
        if_taken: IfTaken::Replace,
    }
}

/// Returns the commands that filled the directory of format 2, by log entry. The first five log entries are in
/// tables, the others in the WAL.
fn story() -> [(u64, Vec<Command>); 8] {
    let long = format!("PYRO:o@{}:1", "h".repeat(30_000));
    let metadata = Command::SetMetadata {
        name: "sensor.1".to_owned(),
        tags: tags(&["sensor", "room 2"]),
    };
    let removal = Command::RemovePrefix {
        prefixes: vec!["long.".to_owned()],
    };
    let many = |prefix: &str| {
        let name = |number| format!("{prefix}{number}");
        (0..3)
            .map(|number| command(&name(number), &long, &["long"]))
            .collect()
    };
    [
        (10, vec![command("early", "PYRO:early@h:1", &["sensor"])]),
        (
            11,
            vec![
                Command::UseRules { rules: 2 },
                command("sensor.1", "pyro:s@h:01", &["sensor", "room 1"]),
                command("日本", "PYRO:nihon@h:1", &["sensor", "日本"]),
            ],
        ),
        (12, vec![metadata]),
        (13, many("long.")),
        (14, vec![command("early", "PYRO:late@h:1", &["sensor"])]),
        (15, many("long.1")),
        (16, vec![removal, command("long.1", "PYRO:o@h:1", &[])]),
        (17, vec![command("", "PYRO:empty@h:1", &["", "sensor"])]),
    ]
}

/// Returns the entries after these commands, in order of creation.
fn entries_of_story() -> Vec<(String, Entry)> {
    let entry =
        |name: &str, uri: &str, texts: &[&str], revision: (u64, u32), created: (u64, u32)| {
            let entry = Entry {
                uri: uri.to_owned(),
                tags: tags(texts),
                revision: Revision::new(revision.0, revision.1),
                created: Revision::new(created.0, created.1),
                owner: None,
            };
            (name.to_owned(), entry)
        };
    vec![
        entry("early", "PYRO:late@h:1", &["sensor"], (14, 0), (10, 0)),
        entry(
            "sensor.1",
            "pyro:s@h:01",
            &["room 2", "sensor"],
            (12, 0),
            (11, 1),
        ),
        entry(
            "日本",
            "PYRO:nihon@h:1",
            &["sensor", "日本"],
            (11, 2),
            (11, 2),
        ),
        entry("long.1", "PYRO:o@h:1", &[], (16, 1), (16, 1)),
        entry("", "PYRO:empty@h:1", &["", "sensor"], (17, 0), (17, 0)),
    ]
}

fn play(registry: &Registry, story: &[(u64, Vec<Command>)]) {
    for (index, commands) in story {
        let mut change = registry.begin().unwrap();
        for (position, command) in (0..).zip(commands) {
            change
                .apply(Revision::new(*index, position), command)
                .unwrap();
        }
        let index = index.to_be_bytes().to_vec();
        change.put_extra(b"session", index.clone());
        change.put_meta(b"applied", index);
        registry.commit(change).unwrap();
    }
}

fn open_and_keep_hidden(folder: &Path) -> RocksStore {
    let options = RocksOptions {
        erase_pause: Duration::from_secs(3600),
        ..RocksOptions::default()
    };
    RocksStore::open(&Location::Directory(folder.to_owned()), &options).unwrap()
}

/// Wrote the directory of format 2. It has an installed snapshot (generation 2), tables and a WAL, a purged and
/// a truncated log, and every kind of record, including a large removal that is not erased yet. Running it
/// again would replace the bytes of the first version by those of the present one, and the test below would
/// show nothing: a later format gets a generator and a directory of its own.
#[expect(
    dead_code,
    reason = "as an ignored test, it would run among the slow ones"
)]
fn write_format_2() {
    assert_eq!(hearth_storage::format::FOLDER_FORMAT, 2);
    let folder = tempfile::tempdir().unwrap();
    let store = open(folder.path()).unwrap();
    let registry = Registry::new(Arc::new(store.clone()));
    store.log().save_identity(b"cluster, node 1").unwrap();
    append(&store, 1..=16);
    let story = story();
    play(&registry, &story[..5]);
    let snapshot = registry.snapshot().unwrap();
    let header = snapshot.header().clone();
    registry.install(header, snapshot.chunks(50)).unwrap();
    drop(snapshot);
    store.log().purge(10, b"purged to 10").unwrap();
    store.close().unwrap();
    drop((registry, store));

    let store = open_and_keep_hidden(folder.path());
    let registry = Registry::new(Arc::new(store.clone()));
    play(&registry, &story[5..]);
    store.log().truncate_after(Some(14)).unwrap();
    append(&store, 15..=17);
    store.log().save_vote(b"vote of term 3").unwrap();
    assert_eq!(store.hidden_removal_count(), 1);
    let target = fixture(2);
    let _ = fs::remove_dir_all(&target);
    copy(folder.path(), &target);
    // These files hold no data.
    fs::remove_file(target.join("LOCK")).unwrap();
    for file in fs::read_dir(target.join("rocksdb")).unwrap() {
        let file = file.unwrap();
        let name = file.file_name().to_string_lossy().into_owned();
        if ["LOG", "LOCK", "OPTIONS"]
            .iter()
            .any(|kind| name.starts_with(kind))
        {
            fs::remove_file(file.path()).unwrap();
        }
    }
}

#[test]
fn format_2_opens() {
    let folder = tempfile::tempdir().unwrap();
    copy(&fixture(2), folder.path());
    check_format_2(folder.path());
}

/// Since 0.8.0, a kill leaves zeros behind the newest write-ahead log.
#[test]
fn format_2_opens_with_an_extended_log() {
    let folder = tempfile::tempdir().unwrap();
    copy(&fixture(2), folder.path());
    let wal = files(folder.path(), "log").pop().unwrap();
    let wal = fs::File::options().write(true).open(wal).unwrap();
    wal.set_len(1 << 20).unwrap();
    check_format_2(folder.path());
}

fn check_format_2(folder: &Path) {
    // The second round opens what this version made of the directory.
    for _ in 0..2 {
        let store = open(folder).unwrap();
        let registry = Registry::new(Arc::new(store.clone()));
        assert_eq!(registry.rules().unwrap(), 2);
        let expected = entries_of_story();
        check_entries(
            &registry,
            &expected,
            &["sensor", "", "room 2", "日本", "room 1", "long"],
        );
        let view = store.view().unwrap();
        let mut created = Vec::new();
        view.created_since(Revision::end_of(10), &mut |revision, name| {
            created.push((revision, name.to_owned()));
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
        let since = expected
            .iter()
            .filter(|(_, entry)| entry.created.index > 10);
        let since: Vec<_> = since
            .map(|(name, entry)| (entry.created, name.clone()))
            .collect();
        assert_eq!(created, since);
        drop(view);
        check_records(&registry, 17, "b15a22a1b6b731f42169b0808310d61e");
        check_log(&store);
        wait_until_erased(&store);
        check_entries(&registry, &expected, &["long"]);
        store.close().unwrap();
    }
}

fn check_entries(registry: &Registry, expected: &[(String, Entry)], some_tags: &[&str]) {
    let list = |filter| registry.answer(&Query::List(filter)).unwrap();
    assert_eq!(
        list(Filter::All),
        Answer::Entries(expected.iter().cloned().collect())
    );
    for &tag in some_tags {
        let tagged = expected
            .iter()
            .filter(|(_, entry)| entry.tags.contains(tag));
        let tagged = Answer::Entries(tagged.cloned().collect());
        assert_eq!(list(Filter::TagsAll(vec![tag.to_owned()])), tagged);
    }
    let count = Answer::Count(expected.len() as u64);
    assert_eq!(registry.answer(&Query::Count).unwrap(), count);
}

fn check_records(registry: &Registry, index: u64, hash: &str) {
    let index = index.to_be_bytes().to_vec();
    assert_eq!(registry.meta(b"applied").unwrap(), Some(index.clone()));
    assert_eq!(registry.extra(b"session").unwrap(), Some(index));
    assert_eq!(registry.state_hash().unwrap().to_string(), hash);
}

fn check_log(store: &RocksStore) {
    let log = store.log();
    assert_eq!(log.vote().unwrap(), Some(b"vote of term 3".to_vec()));
    assert_eq!(log.identity().unwrap(), Some(b"cluster, node 1".to_vec()));
    assert_eq!(
        log.last_purged().unwrap(),
        Some((10, b"purged to 10".to_vec()))
    );
    let expected: Vec<(u64, Vec<u8>)> = (11..=17)
        .map(|index| (index, format!("entry {index}").into_bytes()))
        .collect();
    assert_eq!(log.read(..).unwrap(), expected);
}

/// The directory was written by the first version. It has an installed snapshot (generation 2), tables and a
/// WAL, a purged and a truncated log, and every kind of record.
#[test]
fn format_1_opens() {
    let folder = tempfile::tempdir().unwrap();
    copy(&fixture(1), folder.path());
    // The second round opens what this version made of the directory.
    for _ in 0..2 {
        let store = open(folder.path()).unwrap();
        let registry = Registry::new(Arc::new(store.clone()));
        assert_eq!(registry.rules().unwrap(), 1);
        let expected = entries().map(|(name, entry)| (name.to_owned(), entry));
        check_entries(
            &registry,
            &expected,
            &["sensor", "", "\0", "room 1", "日本"],
        );
        check_records(&registry, 15, "ac5e5898791429611fb02c9824b2735c");
        check_log(&store);
        store.close().unwrap();
    }
    // From then on the directory has the present format.
    let format = fs::read_to_string(folder.path().join("FORMAT")).unwrap();
    assert_eq!(format, "hearth data folder\nformat 2\n");
}

/// Entries from format 1 are changed and removed like all others, and keep their position in the order.
#[test]
fn entries_of_format_1_change() {
    let folder = tempfile::tempdir().unwrap();
    copy(&fixture(1), folder.path());
    let store = open(folder.path()).unwrap();
    let registry = Registry::new(Arc::new(store.clone()));
    let story = [
        (20, vec![Command::UseRules { rules: RULES }]),
        (21, vec![command("sensor.1", "PYRO:again@h:1", &["sensor"])]),
        (22, vec![command("new", "PYRO:new@h:1", &["sensor"])]),
        (
            23,
            vec![Command::Remove {
                name: "日本".to_owned(),
            }],
        ),
    ];
    play(&registry, &story);
    let filter = Filter::TagsAll(vec!["sensor".to_owned()]);
    let Answer::Entries(found) = registry.answer(&Query::List(filter)).unwrap() else {
        panic!("no list");
    };
    let found: Vec<_> = found.into_iter().collect();
    let names: Vec<_> = found.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["sensor.1", "\u{10ffff}", "new"]);
    let again = &found[0].1;
    assert_eq!(again.created, Revision::new(13, 0));
    assert_eq!(again.revision, Revision::new(21, 0));
    let mut recounted = Summary::default();
    let Answer::Entries(all) = registry.answer(&Query::List(Filter::All)).unwrap() else {
        panic!("no list");
    };
    for (name, entry) in all {
        recounted.add_entry(&name, &entry);
    }
    for (key, value) in registry.extras(b"").unwrap() {
        recounted.add_extra(&key, &value);
    }
    assert_eq!(registry.summary().unwrap(), recounted);
    let findings = store.verify(&mut |_, _| Ok(())).unwrap();
    assert_eq!(findings.problems, Vec::<String>::new());
}
