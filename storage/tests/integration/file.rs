//! Files of other programs hold exactly what the registry holds, whatever is done to it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hearth_storage::store::memory::MemoryStore;
use hearth_storage::{
    Answer, Command, EntryFile, FileChanges, FileStore, Filter, IfTaken, Name, Query, RULES,
    Registry, Revision, SqliteFile, Store, StoreError, Tags, open_dbm,
};
use proptest::prelude::*;
use rusqlite::Connection;

type Open = fn(&Path) -> Box<dyn EntryFile>;
type Content = fn(&Registry) -> Vec<(Name, String, Tags)>;

fn sqlite(folder: &Path) -> Box<dyn EntryFile> {
    Box::new(SqliteFile::open(&folder.join("names.sqlite")).unwrap())
}

/// Opens the file `names` as one of Python's `dbm`; `made_as` is a file to begin with.
fn dbm(folder: &Path, made_as: Option<&str>) -> Box<dyn EntryFile> {
    let file = folder.join("names");
    if let Some(made_as) = made_as
        && !file.exists()
    {
        fs::copy(recorded(made_as), &file).unwrap();
        let mut opened = open_dbm(&file).unwrap();
        let mut removed = Vec::new();
        let visit = &mut |name, _, _| {
            removed.push(name);
            Ok(())
        };
        opened.load(visit).unwrap();
        let changes = FileChanges {
            removed,
            ..FileChanges::default()
        };
        opened.write(&changes).unwrap();
        return opened;
    }
    open_dbm(&file).unwrap()
}

/// Returns the path of a file that a real server wrote.
fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/compat/pyro")
        .join(name)
}

/// Returns a folder with copies of all such files.
fn copies() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for file in fs::read_dir(recorded("")).unwrap() {
        let path = file.unwrap().path();
        fs::copy(&path, folder.path().join(path.file_name().unwrap())).unwrap();
    }
    folder
}

/// Returns all names in their order, with URI and tags.
fn content(registry: &Registry) -> Vec<(Name, String, Tags)> {
    let Answer::Entries(entries) = registry.answer(&Query::List(Filter::All)).unwrap() else {
        panic!("a list is answered with entries");
    };
    let entries = entries.into_iter();
    entries
        .map(|(name, entry)| (name, entry.uri, entry.tags))
        .collect()
}

fn name() -> impl Strategy<Value = String> {
    proptest::string::string_regex("[abé]{0,2}").unwrap()
}

fn command() -> impl Strategy<Value = Command> {
    let tags = || proptest::collection::btree_set("[tü]{0,2}", 0..4);
    // A few long URIs make a removal so large that it is written as a whole.
    let uri = ("[a-z]{3}", prop_oneof![9 => Just(0), 1 => Just(70 << 10)])
        .prop_map(|(object, len)| format!("PYRO:{object}{}@h:1", "x".repeat(len)));
    prop_oneof![
        5 => (name(), uri, tags()).prop_map(|(name, uri, tags)| Command::Register {
            name, uri, tags, if_taken: IfTaken::Replace,
        }),
        2 => (name(), tags()).prop_map(|(name, tags)| Command::SetMetadata { name, tags }),
        2 => name().prop_map(|name| Command::Remove { name }),
        1 => name().prop_map(|prefix| Command::RemovePrefix { prefixes: vec![prefix] }),
    ]
}

/// Returns the content as a `dbm` file keeps it: without tags, in any order.
fn without_tags(registry: &Registry) -> Vec<(Name, String, Tags)> {
    let mut content = content(registry);
    for (_, _, tags) in &mut content {
        tags.clear();
    }
    content.sort_unstable();
    content
}

/// Applies the same batches to a file and to maps, and opens the file again after each batch.
fn follows(open: Open, content: Content, batches: &[Vec<Command>]) {
    let folder = tempfile::tempdir().unwrap();
    let expected = Registry::new(Arc::new(MemoryStore::default()));
    // Each process begins at a low revision again.
    let mut all = [
        vec![vec![Command::UseRules { rules: RULES }]],
        batches.to_vec(),
    ]
    .concat();
    for (index, batch) in (1..).zip(&mut all) {
        let store = Arc::new(FileStore::open(open(folder.path())).unwrap());
        let registry = Registry::new(Arc::clone(&store) as Arc<dyn Store>);
        assert_eq!(content(&registry), content(&expected));
        batch.insert(0, Command::UseRules { rules: RULES });
        for (registry, index) in [(&registry, 1), (&expected, index)] {
            let mut change = registry.begin().unwrap();
            for (position, command) in (0..).zip(&*batch) {
                change
                    .apply(Revision::new(index, position), command)
                    .unwrap();
            }
            registry.commit(change).unwrap();
        }
        assert_eq!(content(&registry), content(&expected));
        store.close().unwrap();
    }
    let store = FileStore::open(open(folder.path())).unwrap();
    assert_eq!(content(&Registry::new(Arc::new(store))), content(&expected));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow"]
    fn a_sqlite_file_follows_the_registry(
        batches in proptest::collection::vec(proptest::collection::vec(command(), 1..12), 1..5),
    ) {
        follows(sqlite, content, &batches);
    }

    #[test]
    #[ignore = "slow"]
    fn dbm_files_follow_the_registry(
        batches in proptest::collection::vec(proptest::collection::vec(command(), 1..12), 1..5),
    ) {
        follows(|folder| dbm(folder, None), without_tags, &batches);
        follows(|folder| dbm(folder, Some("gnu.dbm")), without_tags, &batches);
        follows(|folder| dbm(folder, Some("python313.dbm")), without_tags, &batches);
    }
}

#[test]
fn files_of_real_servers_are_read() {
    let names = [
        ("sensor.2", "PYRO:obj_2@host:4000", &["fast", "indoor"][..]),
        ("sensor.1", "PYRO:obj_1@host:4000", &[]),
        ("naïve 日本 🐍", "pyro:o@h:01", &["été"]),
        ("quote'\"\\ \n", "PYRONAME:sensor.1", &[]),
    ];
    let names = names.map(|(name, uri, tags)| {
        let tags = tags.iter().map(|&tag| tag.to_owned()).collect();
        (name.to_owned(), uri.to_owned(), tags)
    });
    let folder = copies();
    let open = |file: Box<dyn EntryFile>| Registry::new(Arc::new(FileStore::open(file).unwrap()));
    for file in ["pyro4.sqlite", "pyro5.sqlite"] {
        let file = SqliteFile::open(&folder.path().join(file)).unwrap();
        assert_eq!(content(&open(Box::new(file))), names);
    }
    let mut names: Vec<_> = names.map(|(name, uri, _)| (name, uri, Tags::new())).into();
    names.sort_unstable();
    for file in ["dumb", "gnu.dbm", "python313.dbm"] {
        let file = open_dbm(&folder.path().join(file)).unwrap();
        assert_eq!(without_tags(&open(file)), names);
    }
}

#[test]
fn a_file_for_the_other_option_is_refused_and_not_changed() {
    let folder = copies();
    let path = |name: &str| folder.path().join(name);
    let refused = |name: &str, error: StoreError, option: &str| {
        let expected = format!("use -s {option}:{}", path(name).display());
        assert!(error.to_string().ends_with(&expected), "{name}: {error}");
    };
    for name in ["dumb", "gnu.dbm", "python313.dbm"] {
        refused(name, SqliteFile::open(&path(name)).unwrap_err(), "dbm");
    }
    for name in ["pyro4.sqlite", "pyro5.sqlite"] {
        refused(name, open_dbm(&path(name)).err().unwrap(), "sql");
    }
    for file in fs::read_dir(folder.path()).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let before = fs::read(recorded(&name)).unwrap_or_else(|_| panic!("{name} is new"));
        assert_eq!(fs::read(path(&name)).unwrap(), before, "{name}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    for (name, content) in [
        ("ndbm.db", "\0\0\0\0\x01\0\0\0\0\0\0\0\x61\x15\x06\0"),
        ("bsd.db", "\0\x06\x15\x61"),
        ("text", "no database at all"),
        ("half.dir", "'a', (0, 12"),
        ("half.dat", "PYRO:o@h:1"),
        ("short.dir", "'a', (512, 10)"),
        ("short.dat", ""),
    ] {
        fs::write(path(name), content).unwrap();
    }
    for (name, part) in [
        ("ndbm", "nsctl import"),
        ("bsd", "nsctl import"),
        ("text", "not a file of Python's dbm"),
        ("half", "line 1 is damaged"),
        ("short", "shorter"),
        ("no folder/names", "No such file"),
    ] {
        let refused = open_dbm(&path(name)).err().unwrap().to_string();
        assert!(refused.contains(part), "{name}: {refused}");
    }
    let refused = SqliteFile::open(&path("text")).err().unwrap().to_string();
    assert!(refused.contains("not a database"), "{refused}");
}

#[test]
fn a_dumb_file_that_another_program_changed_is_not_written() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("names");
    let mut open = open_dbm(&file).unwrap();
    assert!(matches!(open_dbm(&file), Err(StoreError::Locked { .. })));
    let changes = FileChanges {
        removed: vec!["a".to_owned()],
        ..FileChanges::default()
    };
    open.write(&changes).unwrap();
    fs::write(folder.path().join("names.dir"), "'a', (0, 0)\n").unwrap();
    let refused = open.write(&changes).unwrap_err().to_string();
    assert!(refused.contains("another program"), "{refused}");
}

/// Applies each command in a batch of its own.
fn apply(registry: &Registry, commands: &[Command]) {
    let first = [Command::UseRules { rules: RULES }];
    for (index, command) in (1..).zip(first.iter().chain(commands)) {
        let mut change = registry.begin().unwrap();
        change.apply(Revision::new(index, 0), command).unwrap();
        registry.commit(change).unwrap();
    }
}

fn register(name: &str, tags: &[&str]) -> Command {
    Command::Register {
        name: name.to_owned(),
        uri: "PYRO:new@h:1".to_owned(),
        tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
        if_taken: IfTaken::Replace,
    }
}

fn change_of(name: &str) -> FileChanges<'static> {
    FileChanges {
        removed: vec![name.to_owned()],
        ..FileChanges::default()
    }
}

/// Creates a file with a row for each type of value, in each column. `column` is the type of the columns.
fn odd_rows(file: &Path, column: &str) {
    let values = "(0, 'text'), (1, NULL), (2, 5), (3, 1.5), (4, x'726177'), (5, x'ff'), (6, CAST(x'ff' AS TEXT))";
    let file = Connection::open(file).unwrap();
    file.execute_batch(&format!(
        "PRAGMA foreign_keys = OFF;
         CREATE TABLE pyro_names (id integer PRIMARY KEY, name {column} UNIQUE, uri {column});
         CREATE TABLE pyro_metadata (
             object integer, metadata {column}, FOREIGN KEY(object) REFERENCES pyro_names(id)
         );
         CREATE TABLE odd (kind, value);
         INSERT INTO odd VALUES {values};
         INSERT INTO pyro_names(name, uri) SELECT value, 'PYRO:o@h:1' FROM odd;
         INSERT INTO pyro_names(name, uri) SELECT 'uri ' || kind, value FROM odd;
         INSERT INTO pyro_names(name, uri) SELECT 'tag ' || kind, 'PYRO:o@h:1' FROM odd;
         INSERT INTO pyro_names(name, uri) VALUES ('Pyro.NameServer', 'PYRO:Pyro.NameServer@h:1');
         INSERT INTO pyro_names(name, uri) VALUES (printf('%.3000000c', 'n'), 'PYRO:o@h:1');
         INSERT INTO pyro_metadata SELECT id, value FROM pyro_names JOIN odd ON name = 'tag ' || kind;
         INSERT INTO pyro_metadata SELECT id, 'text' FROM pyro_names;
         WITH RECURSIVE ids(id) AS (SELECT 1 UNION SELECT id + 1 FROM ids WHERE id < 100)
         INSERT INTO pyro_metadata SELECT id, 'orphan' FROM ids WHERE id NOT IN (SELECT id FROM pyro_names);"
    ))
    .unwrap();
}

#[test]
#[ignore = "slow"]
fn no_row_of_a_sqlite_file_makes_a_write_fail() {
    for column in ["nvarchar", ""] {
        let folder = tempfile::tempdir().unwrap();
        odd_rows(&folder.path().join("names.sqlite"), column);
        let open = || Arc::new(FileStore::open(sqlite(folder.path())).unwrap());
        let store = open();
        let registry = Registry::new(Arc::clone(&store) as Arc<dyn Store>);
        let served = content(&registry);
        let tags = |name: &str| {
            let entry = served.iter().find(|(served, ..)| served == name);
            entry.map(|(_, _, tags)| tags.iter().map(String::as_str).collect::<Vec<_>>())
        };
        assert_eq!(tags("tag 1"), Some(vec!["text"]));
        assert_eq!(tags("tag 2"), Some(vec!["5", "text"]));
        assert_eq!(tags("tag 3"), Some(vec!["1.5", "text"]));
        assert_eq!(tags("tag 4"), Some(vec!["raw", "text"]));
        assert_eq!(tags("tag 5"), Some(vec!["text"]));
        assert_eq!(tags("tag 6"), Some(vec!["text"]));
        assert_eq!(tags("uri 4"), Some(vec!["text"]));
        assert_eq!(tags("uri 5"), None);
        assert_eq!(tags("Pyro.NameServer"), None);

        let long = "n".repeat(3_000_000);
        let kinds = (0..7).flat_map(|kind| [format!("uri {kind}"), format!("tag {kind}")]);
        let others = [
            "text",
            "5",
            "1.5",
            "raw",
            "\u{fffd}",
            "",
            "Pyro.NameServer",
            &long,
            "new",
        ];
        let names: Vec<String> = kinds.chain(others.map(str::to_owned)).collect();
        let mut commands = Vec::new();
        for name in &names {
            let (name, tags) = (name.clone(), Tags::from(["b".to_owned()]));
            commands.push(register(&name, &["a"]));
            commands.push(Command::SetMetadata { name, tags });
        }
        for name in ["uri 5", "tag 5", "5"] {
            commands.push(Command::Remove {
                name: name.to_owned(),
            });
            commands.push(register(name, &[]));
        }
        commands.push(Command::RemovePrefix {
            prefixes: vec!["nnn".to_owned()],
        });
        apply(&registry, &commands);
        let mut expected = content(&registry);
        assert_eq!(expected.len(), names.len() - 1);
        store.close().unwrap();
        // Each Pyro server has its own entry for itself.
        expected.retain(|(name, ..)| name != "Pyro.NameServer");
        assert_eq!(content(&Registry::new(open())), expected, "{column:?}");
    }
}

#[test]
fn a_key_that_is_text_in_a_file_of_python_3_13_can_be_removed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("names");
    fs::copy(recorded("python313.dbm"), &path).unwrap();
    let file = Connection::open(&path).unwrap();
    file.execute_batch("INSERT INTO Dict VALUES ('a', 'text'), (x'61', 'blob'), ('b', 'text')")
        .unwrap();
    drop(file);
    let uris = || {
        let registry = Registry::new(Arc::new(FileStore::open(open_dbm(&path).unwrap()).unwrap()));
        let content = content(&registry).into_iter();
        let content = content.filter(|(name, ..)| name == "a" || name == "b");
        content.map(|(_, uri, _)| uri).collect::<Vec<_>>()
    };
    assert_eq!(uris(), ["blob", "text"]);
    let mut file = open_dbm(&path).unwrap();
    file.write(&change_of("a")).unwrap();
    file.write(&change_of("b")).unwrap();
    file.close().unwrap();
    assert!(uris().is_empty());
}

#[test]
fn a_dumb_file_uses_the_room_of_old_values_again() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Arc::new(FileStore::open(dbm(folder.path(), None)).unwrap());
    let commands: Vec<Command> = (0..60)
        .map(|round| Command::Register {
            name: format!("name {}", round % 3),
            uri: format!("PYRO:{}@h:{round}", "o".repeat(600 + round * 370 % 1400)),
            tags: Tags::new(),
            if_taken: IfTaken::Replace,
        })
        .collect();
    let store = open();
    let registry = Registry::new(Arc::clone(&store) as Arc<dyn Store>);
    apply(&registry, &commands);
    let expected = without_tags(&registry);
    store.close().unwrap();
    assert_eq!(without_tags(&Registry::new(open())), expected);
    // Three values of up to four blocks, their successor, and gaps between them.
    let len = fs::metadata(folder.path().join("names.dat")).unwrap().len();
    assert!(len <= 7 * 2048, "{len} bytes");
}

#[test]
fn a_gnu_file_stays_locked_while_it_is_replaced() {
    let folder = copies();
    let path = folder.path().join("gnu.dbm");
    let mut first = open_dbm(&path).unwrap();
    let second = std::thread::spawn(move || open_dbm(&path).err());
    while !second.is_finished() {
        std::thread::sleep(std::time::Duration::from_millis(50));
        first.write(&change_of("a")).unwrap();
    }
    let refused = second.join().unwrap();
    assert!(
        matches!(refused, Some(StoreError::Locked { .. })),
        "{refused:?}"
    );
}
