//! Tests of `nsctl import` and `nsctl export` between the real name servers, their sqlite files, JSON lines and,
//! where it has been built, `hearthd`.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::support::fake::{Reaction, healthy, reply, serve};
use crate::support::node::{Node, at, wait_until};
use crate::support::{Finished, Python, RealServer, nsctl, run};
use hearth_cli::{ConnectOptions, NameServer};
use hearth_test_support::reserved_port;
use hearth_wire::{Call, Dialect, Exception, Frame, Limits, MessageType, Serializer, Value};
use serde_json::{Value as Json, json};

const SERVERS: [&str; 2] = ["pyro4-ns", "pyro5-ns"];

/// Names, URIs and tags that are easily damaged, as `nsctl export` writes them.
const ODD: &str = concat!(
    r#"{"name":"","uri":"PYRO:o@h:1","metadata":["the empty name"]}"#,
    "\n",
    r#"{"name":" a\tb\n\"'\\ ","uri":"PYRO:o@h:1","metadata":["","\u0000","\u001b[0m"]}"#,
    "\n",
    r#"{"name":"%_","uri":"PYROMETA:a,b","metadata":[]}"#,
    "\n",
    r#"{"name":"100","uri":"PYRO:o@./u:/tmp/socket","metadata":["1","True"]}"#,
    "\n",
    r#"{"name":"A","uri":"PYRO:o@[::1]:1","metadata":[]}"#,
    "\n",
    r#"{"name":"a","uri":"pyro:o@H:01","metadata":[]}"#,
    "\n",
    "{\"name\":\"e\u{301}\",\"uri\":\"PYRONAME:other@h\",\"metadata\":[]}\n",
    "{\"name\":\"\u{e9}\",\"uri\":\"PYRO:ö@h:1\",\"metadata\":[\"ß\",\"日本\"]}\n",
    "{\"name\":\"\u{1f600}\",\"uri\":\"PYRO:o@h:65535\",\"metadata\":[\"\u{10ffff}\"]}\n",
);

/// Returns [`ODD`] with more names than one batch has, and a name with many tags.
fn registry() -> String {
    let mut lines: Vec<String> = ODD.lines().map(str::to_owned).collect();
    for number in 0..1500 {
        lines.push(format!(
            r#"{{"name":"sensor.{number:05}","uri":"PYRO:o{number}@h:1","metadata":["sensor"]}}"#
        ));
    }
    let tags: Vec<String> = (0..2000).map(|number| format!("{number:04}")).collect();
    lines.push(json_line("tagged", "PYRO:o@h:1", &tags));
    lines.sort_by_key(|line| name_of(line));
    lines.join("\n") + "\n"
}

fn json_line(name: &str, uri: &str, tags: &[String]) -> String {
    let tags = serde_json::to_string(tags).expect("texts");
    format!(r#"{{"name":"{name}","uri":"{uri}","metadata":{tags}}}"#)
}

fn name_of(line: &str) -> String {
    let line: Json = serde_json::from_str(line).expect("a line of JSON");
    line["name"].as_str().expect("a name").to_owned()
}

pub(crate) fn on(server: &RealServer, arguments: &[&str], input: &str) -> Finished {
    let port = server.port();
    let all = [&["-n", "127.0.0.1", "-p", &port], arguments].concat();
    run(&nsctl(), &all, &[], input)
}

fn path(folder: &tempfile::TempDir, name: &str) -> String {
    let path = folder.path().join(name);
    path.to_str().expect("a plain path").to_owned()
}

/// Returns the document of an import with these numbers.
pub(crate) fn counts(added: u64, equal: u64, overwritten: u64, skipped: u64, refused: u64) -> Json {
    json!({
        "added": added, "equal": equal, "overwritten": overwritten, "skipped": skipped, "conflicts": 0,
        "refused": refused, "dry_run": false,
    })
}

#[track_caller]
pub(crate) fn document(finished: &Finished) -> Json {
    serde_json::from_str(&finished.stdout).unwrap_or_else(|error| panic!("{error}: {finished:?}"))
}

#[test]
#[ignore = "slow"]
fn a_registry_survives_every_way_unchanged() {
    let python = Python::find();
    let folder = tempfile::tempdir().expect("a folder");
    let registry = registry();
    let count = registry.lines().count() as u64;
    let lines = path(&folder, "names.jsonl");
    fs::write(&lines, &registry).expect("a file");
    for program in SERVERS {
        let family = &program[..5];
        let first = RealServer::start(&python, program);
        let imported = on(&first, &["-o", "json", "import", &lines], "");
        assert_eq!(document(&imported), counts(count, 0, 0, 0, 0));
        assert_eq!((imported.code, imported.stderr.as_str()), (Some(0), ""));
        assert_eq!(on(&first, &["export"], "").done(), registry, "{program}");

        let file = path(&folder, &format!("{family}.sqlite"));
        let sql = format!("sql:{file}");
        let exported = on(&first, &["export", &sql], "").done();
        assert_eq!(exported, format!("Exported {count} names to {file}\n"));
        for other in SERVERS {
            // The real servers open the file, and list it as they list their own.
            let arguments = ["-n", "127.0.0.1", "-p", "0", "-s", &sql];
            let second = RealServer::start_with(&python, other, &arguments, &[]);
            assert_eq!(on(&second, &["export"], "").done(), registry, "{other}");
            // The file is read while its server has it open.
            let from_file = on(&first, &["-o", "json", "import", &sql], "");
            assert_eq!(document(&from_file), counts(0, count, 0, 0, 0));
            let source = format!("{}://127.0.0.1:{}", &other[..5], second.port());
            let third = RealServer::start(&python, program);
            let moved = on(&third, &["-o", "json", "import", &source], "");
            assert_eq!(document(&moved), counts(count, 0, 0, 0, 0));
            assert_eq!(on(&third, &["export"], "").done(), registry);
        }
    }
}

#[test]
fn files_of_the_first_schema_are_read() {
    let python = Python::find();
    let folder = tempfile::tempdir().expect("a folder");
    let file = path(&folder, "old.sqlite");
    python.evaluate(&format!(
        "import sqlite3; db = sqlite3.connect({file:?})\n\
         db.execute('CREATE TABLE pyro_names (name nvarchar PRIMARY KEY NOT NULL, uri nvarchar NOT NULL)')\n\
         db.execute('INSERT INTO pyro_names VALUES (?, ?)', ('Pyro.NameServer', 'PYRO:Pyro.NameServer@h:1'))\n\
         db.execute('INSERT INTO pyro_names VALUES (?, ?)', ('ä', 'PYRO:o@h:1'))\n\
         db.execute('INSERT INTO pyro_names VALUES (?, ?)', (b'x', 'PYRO:o@h:1'))\n\
         db.execute('INSERT INTO pyro_names VALUES (?, ?)', ('b', 'nonsense'))\n\
         db.commit()"
    ));
    let server = RealServer::start(&python, "pyro5-ns");
    let imported = on(
        &server,
        &["-o", "json", "import", &format!("sql:{file}")],
        "",
    );
    assert_eq!(document(&imported), counts(1, 0, 0, 0, 2));
    assert_eq!(imported.code, Some(1));
    assert_eq!(
        imported.stderr,
        "refused: row 3: Blob instead of text\nrefused: 'b': invalid uri\n"
    );
    assert_eq!(
        on(&server, &["export"], "").done(),
        "{\"name\":\"ä\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[]}\n"
    );
}

#[test]
#[ignore = "slow"]
fn the_rule_for_conflicts_decides() {
    let python = Python::find();
    let old = "{\"name\":\"a\",\"uri\":\"PYRO:old@h:1\",\"metadata\":[]}\n\
               {\"name\":\"b\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"old\"]}\n\
               {\"name\":\"c\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"t\"]}\n";
    let new = "{\"name\":\"a\",\"uri\":\"PYRO:new@h:1\",\"metadata\":[]}\n\
               {\"name\":\"b\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"new\"]}\n\
               {\"name\":\"c\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"t\"]}\n\
               {\"name\":\"d\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[]}\n";
    for program in SERVERS {
        let server = RealServer::start(&python, program);
        let import = |options: &[&str], input| {
            let arguments = [&["-o", "json", "import", "-"], options].concat();
            on(&server, &arguments, input)
        };
        assert_eq!(document(&import(&[], old)), counts(3, 0, 0, 0, 0));

        let mut dry = counts(1, 1, 0, 2, 0);
        dry["dry_run"] = json!(true);
        assert_eq!(document(&import(&["--dry-run"], new)), dry);
        let mut dry = counts(1, 1, 2, 0, 0);
        dry["dry_run"] = json!(true);
        let overwrite = ["--on-conflict", "overwrite"];
        let all = [&["--dry-run"][..], &overwrite].concat();
        assert_eq!(document(&import(&all, new)), dry);
        let failed = import(&["--dry-run", "--on-conflict", "fail"], new);
        assert_eq!(failed.code, Some(4));
        assert_eq!(document(&failed)["conflicts"], 2);
        assert_eq!(
            on(&server, &["export"], "").done(),
            old,
            "a dry run changes nothing"
        );

        // Each connection stops at its first conflict.
        let (conflicts, _) = new.split_at(new.rfind("{\"name\":\"d").expect("the last line"));
        let failed = import(&["--on-conflict", "fail"], conflicts);
        assert_eq!(failed.code, Some(4));
        assert!(
            matches!(document(&failed)["conflicts"].as_u64(), Some(1 | 2)),
            "{failed:?}"
        );
        assert!(failed.stderr.starts_with("conflict: line "), "{failed:?}");
        assert_eq!(on(&server, &["export", "-"], "").done(), old);

        assert_eq!(document(&import(&[], new)), counts(1, 1, 0, 2, 0));
        let kept = on(&server, &["export"], "").done();
        assert!(kept.starts_with(old), "{kept}");
        assert_eq!(document(&import(&overwrite, new)), counts(0, 2, 2, 0, 0));
        assert_eq!(on(&server, &["export"], "").done(), new);

        // The last of several entries of one name counts, also if it is the one that was there.
        let twice = format!("{old}{new}");
        assert_eq!(import(&overwrite, &twice).code, Some(0));
        assert_eq!(on(&server, &["export"], "").done(), new);
    }
}

#[test]
fn refused_entries_are_named_and_the_others_imported() {
    let python = Python::find();
    let input = "{\"name\":\"a\",\"uri\":\"PYRO:o@h:1\"}\n\
                 {\"name\":\"b\",\"uri\":\"http://h\"}\n\
                 \n\
                 {\"name\":\"\\ud800\",\"uri\":\"PYRO:o@h:1\"}\n\
                 not JSON\n\
                 {\"name\":\"Pyro.NameServer\",\"uri\":\"PYRO:o@h:1\"}\n\
                 {\"name\":\"c\",\"uri\":\"PYRO:o@h:1\"}";
    for program in SERVERS {
        let server = RealServer::start(&python, program);
        for (options, added, equal) in [(&["--dry-run"][..], 2, 0), (&[], 2, 0), (&[], 0, 2)] {
            let arguments = [&["import", "-"], options].concat();
            let finished = on(&server, &arguments, input);
            assert_eq!(finished.code, Some(1), "{finished:?}");
            let end =
                format!("{added} added, {equal} equal, 0 overwritten, 0 skipped, 3 refused\n");
            assert!(finished.stdout.ends_with(&end), "{finished:?}");
            let places: Vec<_> = finished
                .stderr
                .lines()
                .map(|line| line.splitn(3, ": ").take(2).collect::<Vec<_>>().join(": "))
                .collect();
            assert_eq!(
                places,
                ["refused: line 2, 'b'", "refused: line 4", "refused: line 5"]
            );
        }
        let uri = on(&server, &["lookup", "Pyro.NameServer"], "").stdout;
        assert!(uri.contains(&server.port()), "{uri}");
    }
}

#[test]
#[ignore = "slow"]
fn an_interrupted_import_is_repeated() {
    let python = Python::find();
    let folder = tempfile::tempdir().expect("a folder");
    let registry = registry();
    let count = registry.lines().count() as u64;
    let port = reserved_port().to_string();
    let sql = format!("sql:{}", path(&folder, "names.sqlite"));
    let arguments = ["-n", "127.0.0.1", "-p", &port, "-s", &sql];
    let server = RealServer::start_with(&python, "pyro5-ns", &arguments, &[]);
    let mut import = Command::new(nsctl())
        .args(["-n", "127.0.0.1", "-p", &port, "import", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("nsctl starts");
    let mut input = import.stdin.take().expect("standard input is piped");
    let (first, rest) = registry.split_at(registry.len() / 2);
    input.write_all(first.as_bytes()).expect("nsctl reads");
    wait_until("some names are registered", || {
        let count = on(&server, &["count"], "").stdout;
        count.trim().parse::<u64>().is_ok_and(|count| count > 1)
    });
    drop(server);
    // The import may have noticed already. The input stays open: the import ends because of the server.
    let _ = input.write_all(rest.as_bytes());
    let output = import.wait_with_output().expect("nsctl ends");
    drop(input);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(5), "{stderr}");
    assert!(stderr.contains("repeat it to import the rest"), "{stderr}");

    let server = RealServer::start_with(&python, "pyro5-ns", &arguments, &[]);
    let again = on(&server, &["-o", "json", "import", "-"], &registry);
    let document = document(&again);
    let number = |key: &str| document[key].as_u64().expect("a number");
    assert!(number("equal") > 0, "{document}");
    assert_eq!(number("equal") + number("added"), count, "{again:?}");
    assert_eq!(on(&server, &["export"], "").done(), registry);
}

#[test]
#[ignore = "slow"]
fn an_import_waits_while_pyros_database_is_locked() {
    let python = Python::find();
    let lines = ["new", "old"].map(|name| json_line(name, "PYRO:o@h:1", &[]) + "\n");
    let import = |program: &str, options: &[&str]| {
        let folder = tempfile::tempdir().expect("a folder");
        let file = path(&folder, "names.sqlite");
        let (port, sql) = (reserved_port().to_string(), format!("sql:{file}"));
        let arguments = ["-n", "127.0.0.1", "-p", &port, "-s", &sql];
        let server = RealServer::start_with(&python, program, &arguments, &[]);
        on(&server, &["import", "-"], &lines[1]).done();
        let writer = rusqlite::Connection::open(&file).expect("the database");
        writer.execute_batch("BEGIN EXCLUSIVE").expect("the lock");
        thread::spawn(move || {
            // Pyro gives up after five seconds.
            thread::sleep(Duration::from_secs(8));
            drop(writer);
        });
        let arguments = [&["-o", "json", "import", "-"], options].concat();
        let finished = on(&server, &arguments, &lines.concat());
        let mut expected = counts(1, 1, 0, 0, 0);
        expected["dry_run"] = json!(!options.is_empty());
        assert_eq!(document(&finished), expected, "{program}: {finished:?}");
    };
    thread::scope(|scope| {
        for program in SERVERS {
            // An import begins with registrations, and a dry run with lookups.
            for options in [&[][..], &["--dry-run"]] {
                scope.spawn(move || import(program, options));
            }
        }
    });
}

#[test]
fn existing_files_and_unusable_places_are_refused() {
    let python = Python::find();
    let folder = tempfile::tempdir().expect("a folder");
    let server = RealServer::start(&python, "pyro4-ns");
    let file = path(&folder, "names");
    fs::write(&file, "mine").expect("a file");
    for target in [file.clone(), format!("sql:{file}")] {
        let refused = on(&server, &["export", &target], "");
        assert_eq!(refused.code, Some(4), "{refused:?}");
        assert_eq!(fs::read(&file).expect("the file"), b"mine");
    }
    on(&server, &["--yes", "export", &file], "").done();
    assert_eq!(fs::read(&file).expect("the file"), b"");
    assert_eq!(fs::read_dir(folder.path()).expect("the folder").count(), 1);

    for (source, code) in [
        ("dbm:/nowhere/names", 1),
        ("rocksdb:names", 2),
        ("pyro4://h:x", 2),
        ("/nowhere/names.jsonl", 1),
        ("sql:/nowhere/names.sqlite", 1),
        (&format!("sql:{file}"), 1),
        (&format!("pyro4://127.0.0.1:{}", reserved_port()), 5),
    ] {
        let refused = on(&server, &["import", source], "");
        assert_eq!(refused.code, Some(code), "{refused:?}");
    }
}

#[test]
fn the_original_tools_have_no_such_commands() {
    let folder = tempfile::tempdir().expect("a folder");
    for program in ["pyro4-nsc", "pyro5-nsc"] {
        let tool = folder.path().join(program);
        std::os::unix::fs::symlink(nsctl(), &tool).expect("a link");
        for command in ["import", "export"] {
            let refused = run(&tool, &[command, "x"], &[], "");
            assert_eq!(refused.code, Some(2), "{refused:?}");
        }
    }
}

#[test]
fn a_lab_moves_to_hearth_and_back() {
    let python = Python::find();
    let node = Node::start(&[]);
    let at_node = |arguments: &[&str], input: &str| at(&node.address, arguments, input);
    let registry = registry();
    let count = registry.lines().count() as u64;
    let old = RealServer::start(&python, "pyro4-ns");
    assert_eq!(on(&old, &["import", "-"], &registry).code, Some(0));
    let source = format!("pyro4://127.0.0.1:{}", old.port());
    for expected in [counts(count, 0, 0, 0, 0), counts(0, count, 0, 0, 0)] {
        let moved = at_node(&["-o", "json", "import", &source], "");
        assert_eq!(document(&moved), expected, "{}", moved.stderr);
    }
    assert_eq!(at_node(&["export"], "").done(), registry);
    let folder = tempfile::tempdir().expect("a folder");
    let sql = format!("sql:{}", path(&folder, "names.sqlite"));
    at_node(&["export", &sql], "").done();
    let arguments = ["-n", "127.0.0.1", "-p", "0", "-s", &sql];
    let back = RealServer::start_with(&python, "pyro4-ns", &arguments, &[]);
    assert_eq!(on(&back, &["export"], "").done(), registry);
}

/// A `hearthd` that answers, and a directory in which commands run.
pub(crate) struct Bench {
    _node: Node,
    pub(crate) port: String,
    folder: tempfile::TempDir,
}

impl Bench {
    /// Starts the server. `FOLDER` in an option stands for the directory.
    pub(crate) fn start(options: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let in_folder = |option: &&str| option.replace("FOLDER", &path(&folder, ""));
        let options: Vec<String> = options.iter().map(in_folder).collect();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let _node = Node::spawn(reserved_port(), &options);
        let bench = Self {
            port: _node.port.clone(),
            _node,
            folder,
        };
        wait_until("hearthd answers", || {
            bench.sh("ns register --replace a PYRO:o@h:1").code == Some(0)
        });
        bench
    }

    /// Kills the server, and returns the directory.
    pub(crate) fn stop(self) -> tempfile::TempDir {
        self.folder
    }

    /// Runs a shell script in which `ns` is `nsctl` for this server.
    pub(crate) fn sh(&self, script: &str) -> Finished {
        let script = format!(
            "cd '{}'; ns() {{ '{}' -n 127.0.0.1 -p {} \"$@\"; }}; {script}",
            self.folder.path().display(),
            nsctl().display(),
            self.port
        );
        run(Path::new("/bin/sh"), &["-ec", &script], &[], "")
    }

    pub(crate) fn file(&self, name: &str) -> std::path::PathBuf {
        self.folder.path().join(name)
    }
}

#[test]
#[ignore = "slow"]
fn an_import_waits_for_a_server_that_limits_calls() {
    let bench = Bench::start(&["--limit-calls", "1000"]);
    let lines = |uri: &str| -> String {
        let line = |number| json_line(&format!("n{number:04}"), uri, &[]) + "\n";
        (0..2000).map(line).collect()
    };
    for (uri, expected) in [
        ("PYRO:o@h:1", counts(2000, 0, 0, 0, 0)),
        ("PYRO:o@h:2", counts(0, 0, 2000, 0, 0)),
    ] {
        fs::write(bench.file("lines"), lines(uri)).expect("a file");
        let imported = bench.sh("ns -o json import --on-conflict overwrite lines");
        assert_eq!(document(&imported), expected);
        assert!(bench.sh("ns export").done().ends_with(&lines(uri)));
    }
}

#[test]
fn a_snapshot_goes_through_standard_output_pipes_and_links() {
    let bench = Bench::start(&[]);
    let holds_it = |file: &str| {
        let status = bench.sh(&format!("ns snapshot status - < {file}")).done();
        assert!(status.starts_with("Holds 1 name"), "{file}: {status}");
    };
    let saved = bench.sh("ns -v snapshot save - > dash");
    assert!(saved.stderr.contains("Saved 1 name"), "{saved:?}");
    assert!(!bench.file("-").exists());
    holds_it("dash");

    // A link like /dev/stdout, to a file and to a pipe.
    symlink("/dev/fd/1", bench.file("out")).expect("a link");
    let saved = bench.sh(
        "ns -o json snapshot save out > direct; ns snapshot save out 2> /dev/null | cat > piped",
    );
    assert!(saved.stderr.contains("\"names\""), "{saved:?}");
    assert!(bench.file("out").is_symlink());
    holds_it("direct");
    holds_it("piped");

    bench
        .sh("mkfifo pipe; timeout 60 cat pipe > read & ns snapshot save pipe; wait")
        .done();
    assert!(fs::metadata(bench.file("pipe")).is_ok_and(|pipe| pipe.file_type().is_fifo()));
    holds_it("read");

    // The link leads nowhere at first, and to the file afterwards.
    symlink("real", bench.file("link")).expect("a link");
    for _ in 0..2 {
        bench.sh("umask 022; ns snapshot save link").done();
        assert!(bench.file("link").is_symlink());
        let mode = fs::metadata(bench.file("real"))
            .expect("a file")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        holds_it("real");
    }

    let refused = bench.sh("mkdir folder; ns snapshot save folder");
    assert!(
        refused.code == Some(1) && refused.stderr.contains("a directory"),
        "{refused:?}"
    );
    // The only reader has gone before the first byte.
    let unread = bench.sh("exec 3<> pipe 4> pipe 3<&-; ns snapshot save - >&4");
    assert_eq!(unread.code, Some(1), "{unread:?}");
}

#[test]
fn an_export_goes_through_pipes_and_links_and_keeps_the_mode() {
    let bench = Bench::start(&[]);
    let lines = bench.sh("ns export").done();
    symlink("/dev/fd/1", bench.file("out")).expect("a link");
    assert_eq!(bench.sh("ns --yes export out").done(), lines);
    bench
        .sh("mkfifo pipe; timeout 60 cat pipe > read & ns export pipe; wait")
        .done();
    bench
        .sh("echo old > real; chmod 640 real; ln -s real link; ns --yes export link")
        .done();
    for file in ["read", "real"] {
        assert_eq!(
            fs::read_to_string(bench.file(file)).ok().as_ref(),
            Some(&lines)
        );
    }
    let mode = fs::metadata(bench.file("real"))
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o640);
    for target in ["sql:pipe", "sql:-"] {
        let refused = bench.sh(&format!("ns --yes export {target}"));
        assert!(
            refused.stderr.contains("needs a regular file"),
            "{refused:?}"
        );
    }
    bench.sh("test -p pipe; test -L link; test -L out").done();
}

#[test]
fn a_file_that_is_served_is_not_replaced() {
    let bench = Bench::start(&["-s", "sql:FOLDER/names"]);
    for command in ["export sql:names", "export names", "snapshot save names"] {
        let refused = bench.sh(&format!("ns --yes {command}"));
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert!(
            refused.stderr.contains("has locked this file"),
            "{refused:?}"
        );
    }
    bench.sh("ns register b PYRO:o@h:1").done();
    bench
        .sh("touch other other-journal; ns --yes export sql:other; test ! -e other-journal")
        .done();
}

#[test]
fn a_certificate_is_renewed_behind_its_link() {
    let bench = Bench::start(&[]);
    let renewed = bench.sh(
        "ns certs init; ns certs node neptune; mv neptune.pem real; cp real old; chmod 640 real; ln -s real neptune.pem
         ns certs renew neptune.pem; test -L neptune.pem",
    );
    assert_eq!(renewed.code, Some(0), "{renewed:?}");
    assert_ne!(
        fs::read(bench.file("real")).ok(),
        fs::read(bench.file("old")).ok()
    );
    let mode = fs::metadata(bench.file("real"))
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o640);
}

/// Answers a call of `list` as a server that refuses lists of more than two names.
fn short_lists_only(frame: &Frame, names: &[&str]) -> Reaction {
    if frame.kind != MessageType::Invoke {
        return healthy(frame, &Value::None);
    }
    let dialect = Dialect::new(frame.family, Serializer::Serpent);
    let (call, _) = Call::decode(dialect, &frame.payload, &Limits::default()).expect("a call");
    let Value::Dict(kwargs) = call.kwargs else {
        panic!("no arguments: {:?}", call.kwargs);
    };
    let text = |key: &str| {
        let found = kwargs.iter().find(|(name, _)| name.as_str() == Some(key));
        found.and_then(|(_, value)| value.as_str())
    };
    let is_listed = |name: &str| match (text("prefix"), text("regex")) {
        (Some(prefix), _) => name.starts_with(prefix),
        (None, Some(regex)) => {
            let prefix = regex
                .strip_suffix(r"(?:\Z|[^ -~])")
                .expect("a known pattern");
            let rest = name.strip_prefix(&prefix.replace('\\', ""));
            rest.is_some_and(|rest| {
                rest.is_empty() || !rest.starts_with(|c| (' '..='~').contains(&c))
            })
        }
        (None, None) => true,
    };
    let entry = |name: &str| {
        let entry = Value::Tuple(vec!["PYRO:o@h:1".into(), Value::List(vec![])]);
        (Value::from(name), entry)
    };
    let listed: Vec<_> = names.iter().filter(|name| is_listed(name)).collect();
    if listed.len() <= 2 {
        let list = listed.into_iter().map(|name| entry(name)).collect();
        return Reaction::Send(reply(frame, MessageType::Result, &Value::Dict(list)));
    }
    let refusal = Value::Exception(Box::new(Exception::naming("list too long")));
    let mut refused = reply(frame, MessageType::Result, &refusal);
    refused.flags.exception = true;
    Reaction::Send(refused)
}

/// Other clients wait behind the entries that are under way. An entry that gets no answer counts as under way for good.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_has_one_round_under_way_and_begins_none_after_a_failure() {
    #[derive(Default)]
    struct Seen {
        received: usize,
        answered: usize,
        most_under_way: usize,
    }
    let seen = Arc::new(Mutex::new(Seen::default()));
    let shared = Arc::clone(&seen);
    let script = move |frame: &Frame| {
        if !frame.flags.batch {
            return healthy(frame, &Value::None);
        }
        let count = String::from_utf8_lossy(&frame.payload)
            .matches("PYRO:o@h:1")
            .count();
        let mut seen = shared.lock().expect("no panic");
        seen.received += count;
        seen.most_under_way = seen.most_under_way.max(seen.received - seen.answered);
        if seen.answered > 3000 {
            return Reaction::Close;
        }
        seen.answered += count;
        let mut results = reply(
            frame,
            MessageType::Result,
            &Value::List(vec![Value::None; count]),
        );
        results.flags.batch = true;
        Reaction::Send(results)
    };
    let address = serve("127.0.0.1", script).await.to_string();
    let line = |number| json_line(&format!("n{number}"), "PYRO:o@h:1", &[]) + "\n";
    let folder = tempfile::tempdir().expect("a folder");
    let file = path(&folder, "lines");
    fs::write(&file, String::from_iter((0..12_000).map(line))).expect("a file");
    let finished = run(
        &nsctl(),
        &["--endpoints", &address, "import", &file],
        &[],
        "",
    );
    let seen = seen.lock().expect("no panic");
    assert!(seen.answered > 3000, "{finished:?}");
    assert!(seen.received > seen.answered, "{finished:?}");
    assert!(seen.most_under_way <= 511, "{}", seen.most_under_way);
}

#[tokio::test]
async fn a_list_that_is_too_long_is_fetched_in_parts() {
    let names = [
        "a", "a\n", "a.b", "a.b.1", "a.b.2", "a.b.ü", "a.bö", "b", "ä",
    ];
    let address = serve("127.0.0.1", move |frame| short_lists_only(frame, &names)).await;
    let options = ConnectOptions::default();
    let mut server = NameServer::connect(&address, &options)
        .await
        .expect("a server");
    let listing = server.list_all().await.expect("all parts");
    assert_eq!(listing.keys().collect::<Vec<_>>(), names);
}

#[tokio::test]
async fn a_server_that_refuses_every_list_is_given_up() {
    let names = ["a"; 3];
    let address = serve("127.0.0.1", move |frame| short_lists_only(frame, &names)).await;
    let options = ConnectOptions::default();
    let mut server = NameServer::connect(&address, &options)
        .await
        .expect("a server");
    let error = server
        .list_all()
        .await
        .expect_err("no part is short enough");
    assert_eq!(error.to_string(), "list too long");
}

#[test]
#[ignore = "slow"]
fn an_import_reads_lines_as_windows_and_python_save_them() {
    let bench = Bench::start(&[]);
    let text = "\u{feff}{\"name\":\"büro\",\"uri\":\"PYRO:o@h:1\",\"metadata\":null}\r\n\r\n\
        {\"name\":\"\u{10a}\",\"uri\":\"PYRO:o@h:2\",\"metadata\":[\"t\"]}\r\n";
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    };
    let plain = json_line("büro", "PYRO:o@h:1", &[])
        + "\n"
        + &json_line("\u{10a}", "PYRO:o@h:2", &["t".into()]);
    fs::write(bench.file("names"), plain).expect("a file");
    assert_eq!(bench.sh("ns import names").code, Some(0));
    for bytes in [
        text.into(),
        utf16(text, u16::to_le_bytes),
        utf16(text, u16::to_be_bytes),
    ] {
        fs::write(bench.file("names"), bytes).expect("a file");
        for script in ["ns -o json import names", "ns -o json import - < names"] {
            assert_eq!(document(&bench.sh(script)), counts(0, 2, 0, 0, 0));
        }
    }
    fs::write(
        bench.file("names"),
        b"\n{\"name\":\"b\xfcro\",\"uri\":\"PYRO:o@h:1\"}\n",
    )
    .expect("a file");
    let told = bench.sh("ns import names 2>&1");
    assert!(told.stdout.contains("line 2: not UTF-8"), "{told:?}");
}

#[test]
fn access_rules_are_checked_in_utf16_and_another_encoding_is_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = path(&folder, "rules");
    let check = |bytes: &[u8]| {
        fs::write(&file, bytes).expect("a file");
        let arguments = ["access", "check", "--access", &file, "unix", "read"];
        run(&nsctl(), &arguments, &[], "")
    };
    let rules = "\u{feff}[[rule]]\r\nwho = 'unix'\r\nmay = 'read'\r\n".encode_utf16();
    let allowed = check(&rules.flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    assert_eq!(allowed.code, Some(0), "{allowed:?}");
    let told = check(b"# B\xfcro\n").stderr;
    assert!(
        told.contains(&format!("--access: {file}: line 1 is not UTF-8")),
        "{told}"
    );
}
