//! The files of `pyro4-ns -s sql:FILE` and `pyro5-ns -s sql:FILE`, served by hearthd and by the real servers in turn.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::support::client::{Client, Entry};
use crate::support::original::{self, FAMILIES, Original};
use crate::support::{Server, hearthd, hearthd_by, python, start_node};
use hearth_wire::{Family, Value};
use rusqlite::Connection;

type Names = BTreeMap<String, Entry>;

fn entry(uri: &str, tags: &[&str]) -> Entry {
    Entry {
        uri: uri.to_owned(),
        tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
    }
}

/// Returns names with all that makes a file hard to read.
fn names() -> Names {
    let many: BTreeSet<String> = (0..300).map(|number| format!("tag {number}")).collect();
    let long = "n".repeat(600);
    let names = [
        ("sensor.1", entry("PYRO:obj_1@host:4000", &["fast"])),
        ("naïve 日本 🐍", entry("PYRO:o@h:1", &["été", "日本", ""])),
        ("e\u{301} is not é", entry("pyro:o@h:01", &[])),
        ("nul\0 and\nline", entry("PYRO:o@./u:/run/s", &["a\0b"])),
        ("quote'\"; --", entry("PYRONAME:sensor.1", &["%", "_"])),
        ("", entry("PYRO:empty@h:1", &["x"])),
        ("Sensor.1", entry("PYRO:another@h:1", &[])),
        (&long, entry("PYRO:long@h:1", &[])),
    ];
    let mut names: Names = names
        .into_iter()
        .map(|(name, entry)| (name.to_owned(), entry))
        .collect();
    let uri = "PYRO:many@h:1".to_owned();
    names.insert("many tags".to_owned(), Entry { uri, tags: many });
    names
}

fn register(mut client: Client, names: &Names) {
    for (name, entry) in names {
        client.register(name, entry).unwrap();
    }
}

fn client(server: &Server) -> Client {
    Client::connect(server.port()).unwrap()
}

/// Makes one change of every kind, here and on the server.
fn change(mut client: Client, names: &mut Names) {
    let tags = BTreeSet::from(["new".to_owned()]);
    client.set_metadata("many tags", &tags).unwrap();
    names.get_mut("many tags").unwrap().tags = tags;
    client.remove("Sensor.1").unwrap();
    names.remove("Sensor.1");
    let moved = entry("PYRO:moved@h:2", &["fast", "moved"]);
    client.register("sensor.1", &moved).unwrap();
    names.insert("sensor.1".to_owned(), moved);
    for _ in 0..2 {
        client
            .register("back", &entry("PYRO:b@h:1", &["b"]))
            .unwrap();
        client.remove("back").unwrap();
    }
    client
        .register("back", &entry("PYRO:b@h:2", &["c"]))
        .unwrap();
    names.insert("back".to_owned(), entry("PYRO:b@h:2", &["c"]));
}

fn start(storage: &str) -> Server {
    start_node(&["-n", "127.0.0.1", "-p", "0", "-s", storage])
}

fn stop(server: Server) {
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
}

fn file_in(dir: &tempfile::TempDir) -> (PathBuf, String) {
    let file = dir.path().join("names.sqlite");
    let storage = format!("sql:{}", file.display());
    (file, storage)
}

fn check_integrity(file: &Path) {
    let file = Connection::open(file).unwrap();
    let check = |pragma| {
        let mut statement = file.prepare(pragma).unwrap();
        let mut rows = statement.query([]).unwrap();
        rows.next()
            .unwrap()
            .map(|row| row.get::<_, String>(0).unwrap())
    };
    assert_eq!(check("PRAGMA integrity_check").as_deref(), Some("ok"));
    assert_eq!(check("PRAGMA foreign_key_check"), None);
}

#[test]
fn a_file_goes_from_server_to_server_and_back() {
    let python = python();
    for family in FAMILIES {
        let dir = tempfile::tempdir().unwrap();
        let (file, storage) = file_in(&dir);
        let mut names = names();
        let original = Original::start(&python, family, &storage);
        register(original.client(), &names);
        drop(original);

        let server = start(&storage);
        assert_eq!(client(&server).list().unwrap(), names, "{family:?}");
        let banner = format!(
            "Persistent store contains {} existing registrations.",
            names.len() + 1
        );
        assert!(server.printed.contains(&banner), "{:?}", server.printed);
        change(client(&server), &mut names);
        assert_eq!(client(&server).list().unwrap(), names, "{family:?}");
        stop(server);
        check_integrity(&file);

        for other in FAMILIES {
            let original = Original::start(&python, other, &storage);
            assert_eq!(
                original.client().list().unwrap(),
                names,
                "{family:?} {other:?}"
            );
        }
        let server = start(&storage);
        assert_eq!(client(&server).list().unwrap(), names, "{family:?}");
    }
}

/// Returns the names in the order of the server's list.
fn order(server: &Server) -> Vec<String> {
    let Value::Dict(names) = client(server).call("list", vec![], vec![]).unwrap() else {
        panic!("a list is a dict");
    };
    let names = names.into_iter();
    names
        .map(|(name, _)| name.as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn a_restart_keeps_the_order_and_a_stop_leaves_one_file() {
    let dir = tempfile::tempdir().unwrap();
    let (file, storage) = file_in(&dir);
    let server = start(&storage);
    let mut client = client(&server);
    for name in ["c", "a", "b", "c"] {
        client.register(name, &entry("PYRO:o@h:1", &["t"])).unwrap();
    }
    let in_order = ["Pyro.NameServer", "c", "a", "b"];
    assert_eq!(order(&server), in_order);
    stop(server);
    let files = dir.path().read_dir().unwrap();
    let files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    assert_eq!(files, [file]);
    assert_eq!(order(&start(&storage)), in_order);
}

#[test]
fn a_file_of_the_first_schema_is_upgraded() {
    let dir = tempfile::tempdir().unwrap();
    let (file, storage) = file_in(&dir);
    let old = Connection::open(&file).unwrap();
    old.execute_batch(
        "CREATE TABLE pyro_names (name nvarchar PRIMARY KEY NOT NULL, uri nvarchar NOT NULL);
         INSERT INTO pyro_names VALUES ('Pyro.NameServer', 'PYRO:Pyro.NameServer@h:1');
         INSERT INTO pyro_names VALUES ('ä', 'PYRO:o@h:1');
         INSERT INTO pyro_names VALUES (x'ff', 'PYRO:o@h:1');",
    )
    .unwrap();
    drop(old);
    let mut names = Names::from([("ä".to_owned(), entry("PYRO:o@h:1", &[]))]);
    let server = start(&storage);
    assert_eq!(client(&server).list().unwrap(), names);
    let log = server.log_so_far();
    assert!(
        log.contains("a row of pyro_names cannot be served"),
        "{log}"
    );
    names.insert("b".to_owned(), entry("PYRO:o@h:2", &["t"]));
    register(client(&server), &names);
    stop(server);
    check_integrity(&file);
    let python = python();
    // The real servers cannot list a name that is not text.
    let repaired = Connection::open(&file).unwrap();
    repaired
        .execute("DELETE FROM pyro_names WHERE name = x'ff'", [])
        .unwrap();
    drop(repaired);
    let original = Original::start(&python, Family::Pyro5, &storage);
    assert_eq!(original.client().list().unwrap(), names);
}

#[test]
#[ignore = "slow"]
fn two_servers_never_share_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let (file, storage) = file_in(&dir);
    let server = start(&storage);
    let names = names();
    register(client(&server), &names);

    // The originals wait for the lock twice.
    let start_original = |family| {
        let (python, storage) = (python(), storage.clone());
        std::thread::spawn(move || original::refused(&python, family, &storage))
    };
    let originals = FAMILIES.map(start_original);
    let began = Instant::now();
    let output = hearthd(&["-n", "127.0.0.1", "-p", "0", "-s", &storage])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("is locked by another program"), "{text}");
    assert!(text.contains(&*file.to_string_lossy()), "{text}");
    // It may be a short operation of a Pyro server, so it is waited for.
    assert!(began.elapsed() >= Duration::from_secs(4));
    for original in originals {
        let output = original.join().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(text.contains("database is locked"), "{text}");
    }
    assert_eq!(client(&server).list().unwrap(), names);
    server.kill();
    // A killed server holds no lock.
    let server = start(&storage);
    assert_eq!(client(&server).list().unwrap(), names);
}

#[test]
fn a_file_that_cannot_be_written_is_refused_at_the_start() {
    // The mount makes it read-only for root as well. It ends with its namespace.
    const READ_ONLY: &str = "exec unshare --user --map-root-user --mount sh -ec '
        mount --bind \"$FOLDER\" \"$FOLDER\" && mount -o remount,bind,ro \"$FOLDER\" && exec \"$@\"' sh \"$@\"";
    let dir = tempfile::tempdir().unwrap();
    let (file, storage) = file_in(&dir);
    // Its tables and its index are complete then.
    stop(start(&storage));
    let mut command = hearthd_by(READ_ONLY, &["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
    command.env("INVOCATION_ID", "of systemd");
    let output = command.env("FOLDER", dir.path()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    if text.starts_with("unshare") || text.starts_with("mount") {
        return hearth_test_support::skipped(
            "no namespace with a read-only mount can be made here",
        );
    }
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(output.stdout.is_empty());
    assert!(text.contains("ReadWritePaths="), "{text}");
    let reason = "this user must be able to write the file";
    assert!(
        text.contains(reason) && text.contains(&*file.to_string_lossy()),
        "{text}"
    );
}

#[test]
fn a_dbm_file_goes_to_the_real_server_and_back_without_metadata() {
    let python = python();
    let dir = tempfile::tempdir().unwrap();
    let storage = format!("dbm:{}", dir.path().join("names").display());
    let mut names = names();
    let server = start(&storage);
    assert_eq!(
        server.printed.first().map(String::as_str),
        Some("Warning: the DbmStorage doesn't support metadata.")
    );
    register(client(&server), &names);
    for entry in names.values_mut() {
        entry.tags.clear();
    }
    assert_eq!(client(&server).list().unwrap(), names);
    let refused = client(&server).with_tag("fast").unwrap_err().to_string();
    assert!(
        refused.contains("DbmStorage doesn't support metadata"),
        "{refused}"
    );
    stop(server);

    let original = Original::start(&python, Family::Pyro4, &storage);
    assert_eq!(original.client().list().unwrap(), names);
    let another = Names::from([("another".to_owned(), entry("PYRO:o@h:1", &[]))]);
    register(original.client(), &another);
    original.client().remove("sensor.1").unwrap();
    drop(original);
    names.extend(another);
    names.remove("sensor.1");
    let server = start(&storage);
    assert_eq!(client(&server).list().unwrap(), names);
}

#[test]
fn a_failed_write_ends_the_server_and_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let (file, storage) = file_in(&dir);
    let arguments = ["-n", "127.0.0.1", "-p", "0", "-s", &storage];
    // The file cannot grow beyond 128 KiB, or 256 KiB with some shells.
    let script = "trap '' XFSZ; ulimit -f 256; exec \"$@\"";
    let server = Server::run(hearthd_by(script, &arguments));
    let mut client = client(&server);
    let mut acknowledged = Names::new();
    loop {
        let name = format!("name {}", acknowledged.len());
        let entry = entry(&format!("PYRO:{}@h:1", "o".repeat(3000)), &["t"]);
        if client.register(&name, &entry).is_err() {
            break;
        }
        acknowledged.insert(name, entry);
        assert!(acknowledged.len() < 1000, "the file grows beyond its limit");
    }
    assert!(acknowledged.len() > 10, "{}", acknowledged.len());
    let (status, _, log) = server.wait();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains(&*file.to_string_lossy()), "{log}");
    check_integrity(&file);

    let server = start(&storage);
    let found = Client::connect(server.port()).unwrap().list().unwrap();
    assert!(
        acknowledged
            .iter()
            .all(|(name, entry)| found.get(name) == Some(entry))
    );
}

/// The kinds of files: the option, the files of a real server to begin with, and the ending of each.
pub(crate) const KINDS: [(&str, &str, &[&str]); 4] = [
    ("sql", "pyro4.sqlite", &[""]),
    ("dbm", "python313.dbm", &[""]),
    ("dbm", "gnu.dbm", &[""]),
    ("dbm", "dumb", &[".dir", ".dat"]),
];

/// Copies the files that a real server wrote into `folder`, and returns the storage option for them.
pub(crate) fn recorded(folder: &Path, (option, name, endings): (&str, &str, &[&str])) -> String {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/tests/compat/pyro");
    for ending in endings {
        let file = format!("{name}{ending}");
        fs::copy(from.join(&file), folder.join(&file)).unwrap();
    }
    format!("{option}:{}", folder.join(name).display())
}

/// Returns the log of a server that must not start.
fn refusal(command: std::process::Command) -> String {
    let mut server = Server::spawn(command);
    crate::support::cluster::until("the server ends", || {
        assert!(!server.has_printed_uri(), "the server has started");
        server.has_ended()
    });
    let (status, _, log) = server.wait();
    assert_eq!(status.code(), Some(1), "{log}");
    log
}

#[test]
#[ignore = "slow"]
fn no_write_is_acknowledged_into_a_file_that_was_replaced_or_removed() {
    let uri = entry("PYRO:o@h:1", &[]);
    for kind @ (_, name, endings) in KINDS {
        for ending in endings {
            for how in ["replaced", "removed", "changed"] {
                let dir = tempfile::tempdir().unwrap();
                let server = start(&recorded(dir.path(), kind));
                let file = dir.path().join(format!("{name}{ending}"));
                let copy = dir.path().join("copy");
                fs::copy(&file, &copy).unwrap();
                client(&server).register("a", &uri).unwrap();
                match how {
                    "replaced" => fs::rename(&copy, &file).unwrap(),
                    "removed" => fs::remove_file(&file).unwrap(),
                    _ => {
                        // The clock of the file system has ticks of some milliseconds.
                        std::thread::sleep(Duration::from_millis(20));
                        fs::copy(&copy, &file).unwrap();
                    }
                }
                let left = fs::read(&file).ok();
                // The first name is in memory already, and would need no write.
                let next = if how == "removed" { "a" } else { "b" };
                let written = client(&server).register(next, &uri);
                assert!(written.is_err(), "{name}{ending} was {how}");
                let (status, _, log) = server.wait();
                assert_eq!(status.code(), Some(1), "{log}");
                assert!(log.contains(&format!("another program has {how}")), "{log}");
                assert!(log.contains(&*file.to_string_lossy()), "{log}");
                assert!(fs::read(&file).ok() == left, "{name}{ending} was written");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn links_owners_and_modes_of_the_files_stay() {
    for kind @ (option, name, endings) in KINDS {
        let (real, links) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let storage = recorded(real.path(), kind);
        let files = || endings.iter().map(|ending| format!("{name}{ending}"));
        for file in files() {
            let path = real.path().join(&file);
            symlink(&path, links.path().join(&file)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
            if rustix::process::geteuid().is_root() {
                chown(&path, Some(4711), Some(4712)).unwrap();
            }
        }
        let rights = || -> Vec<_> {
            let found = files().map(|file| fs::metadata(real.path().join(file)).unwrap());
            found
                .map(|file| (file.uid(), file.gid(), file.mode()))
                .collect()
        };
        let before = rights();
        let server = start(&format!("{option}:{}", links.path().join(name).display()));
        client(&server)
            .register("new", &entry("PYRO:o@h:1", &[]))
            .unwrap();
        stop(server);
        assert!(
            files().all(|file| links.path().join(file).is_symlink()),
            "{name}"
        );
        assert_eq!(rights(), before, "{name}");
        assert_eq!(
            client(&start(&storage)).lookup("new").unwrap(),
            "PYRO:o@h:1"
        );
    }
}

#[test]
fn a_dbm_file_that_cannot_be_replaced_is_refused_at_the_start() {
    // The file alone is mounted, as by `docker run -v FILE:FILE`. Then it is writable in a directory that is not.
    const ALONE: &str = "mount --bind \"$FILE\" \"$FILE\"";
    const IN_FOREIGN: &str = "mount --bind \"$FILE\" \"$FILE\" && mount --rbind \"$FOLDER\" \"$FOLDER\" && \
        mount -o remount,bind,ro \"$FOLDER\"";
    let probe = std::process::Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "true"])
        .output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return hearth_test_support::skipped("no namespace for mounts can be made here");
    }
    for (kind, file) in [(KINDS[2], "gnu.dbm"), (KINDS[3], "dumb.dir")] {
        // The other file of `dbm.dumb` would be read-only, too.
        let cases = if file == kind.1 {
            &[ALONE, IN_FOREIGN][..]
        } else {
            &[ALONE]
        };
        for mounts in cases {
            let dir = tempfile::tempdir().unwrap();
            let storage = recorded(dir.path(), kind);
            let script = format!(
                "exec unshare --user --map-root-user --mount sh -ec '{mounts} && exec \"$@\"' sh \"$@\""
            );
            let mut command = hearthd_by(&script, &["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
            command
                .env("FOLDER", dir.path())
                .env("FILE", dir.path().join(file));
            let log = refusal(command);
            assert!(log.contains("mount the directory"), "{log}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), kind.2.len());
        }
    }
}

#[test]
fn an_unrelated_db_file_is_not_taken_for_ndbm() {
    let dir = tempfile::tempdir().unwrap();
    let storage = recorded(dir.path(), KINDS[3]);
    fs::write(dir.path().join("dumb.db"), "the file of another program").unwrap();
    let found = client(&start(&storage)).lookup("sensor.1").unwrap();
    assert_eq!(found, "PYRO:obj_1@host:4000");
}

#[test]
fn half_a_dbm_store_is_not_taken_for_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let refused = |storage: &str| refusal(hearthd(&["-n", "127.0.0.1", "-p", "0", "-s", storage]));
    let storage = recorded(dir.path(), KINDS[3]);
    let server = start(&storage);
    client(&server).remove("sensor.1").unwrap();
    client(&server)
        .register("a", &entry("PYRO:a@h:1", &[]))
        .unwrap();
    let before_last = client(&server).list().unwrap();
    client(&server)
        .register("a", &entry("PYRO:a@h:2", &[]))
        .unwrap();
    stop(server);

    fs::remove_file(path("dumb.dir")).unwrap();
    let log = refused(&storage);
    assert!(
        log.contains("dumb.dir is missing") && log.contains("dumb.bak"),
        "{log}"
    );
    assert!(!path("dumb.dir").exists());
    fs::copy(path("dumb.bak"), path("dumb.dir")).unwrap();
    assert_eq!(client(&start(&storage)).list().unwrap(), before_last);

    fs::remove_file(path("dumb.dat")).unwrap();
    assert!(refused(&storage).contains("dumb.dat is missing"));
    assert!(!path("dumb.dat").exists());

    symlink(path("not mounted"), path("link")).unwrap();
    let log = refused(&format!("dbm:{}", path("link").display()));
    assert!(
        log.contains("a link to a file that does not exist"),
        "{log}"
    );
}
