//! Tests of `nsctl import` with what real programs write, and with sources that it must not take.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use hearth_admin::snapshot::{Section, SnapshotWriter};
use hearth_records::format::seal;
use hearth_records::model::{Entry, Revision};
use hearth_records::snapshot::{Meta, encode_header, write_entry};
use hearth_records::sums::{Sums, entry_hash};
use hearth_test_support::reserved_port;

use crate::support::{Finished, Python, RealServer};
use crate::transfer::{Bench, counts, document, on};

/// The names in the files of `storage/tests/compat/pyro`, as `nsctl export` writes them, without their URIs.
const STORED: [(&str, &str); 4] = [
    ("naïve 日本 🐍", r#"["été"]"#),
    ("quote'\"\\ \n", "[]"),
    ("sensor.1", "[]"),
    ("sensor.2", r#"["fast","indoor"]"#),
];

/// Starts a `hearthd` without names.
fn empty_bench(options: &[&str]) -> Bench {
    let bench = Bench::start(options);
    clear(&bench);
    bench
}

fn clear(bench: &Bench) {
    bench.sh("ns --yes removematching '(?s).*'").done();
}

fn compat() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/tests/compat")
}

/// Checks that there is one error with one hint, and that it has this text.
#[track_caller]
fn assert_one_message(finished: &Finished, code: i32, text: &str) {
    let found = (
        finished.code,
        finished.stdout.as_str(),
        finished.stderr.lines().count(),
    );
    assert_eq!(found, (Some(code), "", 2), "{finished:?}");
    assert!(finished.stderr.contains(text), "{finished:?}");
}

#[test]
fn the_files_of_real_servers_are_recognised_and_stay_as_they_are() {
    let bench = empty_bench(&[]);
    bench
        .sh(&format!(
            "mkdir old; cp '{}'/pyro/* old",
            compat().display()
        ))
        .done();
    let state = || bench.sh("ls -l --full-time old; cat old/* | cksum").done();
    let before = state();
    // Pyro holds such a lock during each call.
    let held = File::open(bench.file("old/gnu.dbm")).expect("a file");
    held.lock().expect("a lock");
    for source in [
        "old/pyro4.sqlite",
        "sql:old/pyro5.sqlite",
        "- < old/pyro5.sqlite",
        "old/gnu.dbm",
        "dbm:old/gnu.dbm",
        "- < old/gnu.dbm",
        "old/dumb",
        "old/dumb.dat",
        "dbm:old/dumb",
        "dbm:old/dumb.dir",
        "old/python313.dbm",
        "dbm:old/python313.dbm",
    ] {
        let imported = bench.sh(&format!("ns import {source}")).done();
        assert!(imported.starts_with("4 added"), "{source}: {imported}");
        let exported = bench.sh("ns export").done();
        for (line, (name, tags)) in exported.lines().zip(STORED) {
            let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let tags = if source.contains("sqlite") {
                tags
            } else {
                "[]"
            };
            assert_eq!(
                (line["name"].as_str(), line["metadata"].to_string().as_str()),
                (Some(name), tags)
            );
        }
        clear(&bench);
    }
    assert_eq!(state(), before);
}

#[test]
#[ignore = "slow"]
fn a_sqlite_file_is_read_as_of_its_last_commit_whoever_holds_it() {
    let served = Bench::start(&["-s", "sql:FOLDER/names"]);
    let bench = empty_bench(&[]);
    let source = served.file("names");
    bench.sh(&format!("ns import {}", source.display())).done();
    assert_eq!(bench.sh("ns export").done(), served.sh("ns export").done());
    served
        .sh("ns register b PYRO:o@h:1; ns export sql:other")
        .done();

    // With so small a cache, a part of the open transaction is in the file itself.
    let writer = rusqlite::Connection::open(served.file("other")).expect("a file");
    let unfinished = "PRAGMA cache_size = 1; BEGIN; DELETE FROM pyro_names;
        WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
        INSERT INTO pyro_names(name, uri) SELECT 'n' || i, 'PYRO:o@h:2' FROM n";
    writer.execute_batch(unfinished).expect("a transaction");
    let imported = bench.sh(&format!(
        "ns -o json import {}",
        served.file("other").display()
    ));
    assert_eq!(document(&imported), counts(1, 1, 0, 0, 0));
    writer
        .execute_batch("COMMIT")
        .expect("the writer is not disturbed");
}

#[test]
#[ignore = "slow"]
fn the_outputs_of_real_tools_are_imported() {
    let python = Python::find();
    let http = format!("127.0.0.1:{}", reserved_port());
    let bench = empty_bench(&["--http", &http]);
    let names = concat!(
        r#"{"name":"a --> b c","uri":"PYRO:o@./u:/tmp/a b","metadata":["a, b","it's","été"]}"#,
        "\n",
        r#"{"name":"name","uri":"PYRO:o@h:1","metadata":[]}"#,
        "\n",
        r#"{"name":"names","uri":"PYROMETA:a,b","metadata":["t"]}"#,
        "\n",
        r#"{"name":"uri","uri":"PYRO:o@h:3","metadata":[]}"#,
        "\n",
    );
    let import = |text: &str| {
        clear(&bench);
        fs::write(bench.file("saved.txt"), text).expect("a file");
        bench.sh("ns import saved.txt").done();
        assert_eq!(bench.sh("ns export").done(), names, "{text}");
    };
    for (family, locate) in [
        ("pyro4", "Pyro4.locateNS"),
        ("pyro5", "Pyro5.api.locate_ns"),
    ] {
        let old = RealServer::start(&python, &format!("{family}-ns"));
        on(&old, &["import", "-"], names).done();
        let (port, nsc) = (old.port(), python.program(&format!("{family}-nsc")));
        import(
            &bench
                .sh(&format!("{} -v -n 127.0.0.1 -p {port} list", nsc.display()))
                .done(),
        );
        import(&on(&old, &["list"], "").done());
        import(&on(&old, &["-o", "json", "list"], "").done());
        for write in [
            "json.dump(names, sys.stdout, default=list)",
            "json.dump(names, sys.stdout, default=str, indent=2)",
            "csv.writer(sys.stdout).writerows([('Name', 'URI', 'Tags')] + [(name, *names[name]) for name in names])",
        ] {
            import(&python.evaluate(&format!(
                "import csv, json, sys, Pyro4, Pyro5.api\n\
                 names = {locate}('127.0.0.1', {port}).list(return_metadata=True)\n{write}"
            )));
        }
    }
    let page = |query: &str| {
        python.evaluate(&format!(
            "import urllib.request as r\n\
             print(r.build_opener(r.ProxyHandler({{}})).open('http://{http}/api/v1/names{query}').read().decode())"
        ))
    };
    import(&page(""));
    fs::write(bench.file("page"), page("?limit=3")).expect("a file");
    let part = bench.sh("ns -o json import page");
    let mut expected = counts(0, 3, 0, 0, 0);
    expected["incomplete"] = true.into();
    assert_eq!((part.code, document(&part)), (Some(1), expected));
    assert!(
        part.stderr
            .starts_with("incomplete: page: this is one page"),
        "{part:?}"
    );
}

#[test]
fn unknown_keys_and_repeated_names_are_warnings() {
    let bench = empty_bench(&[]);
    let text = "name,uri,room\na,PYRO:o@h:1,7\nb,PYRO:o@h:1,7\na,PYRO:o@h:2,7\nb,PYRO:o@h:1,7\n";
    fs::write(bench.file("names"), text).expect("a file");
    let imported = bench.sh("ns -o json import names");
    assert_eq!(
        (imported.code, document(&imported)),
        (Some(0), counts(2, 1, 0, 1, 0))
    );
    let warnings: Vec<_> = imported.stderr.lines().collect();
    assert!(
        matches!(warnings[..], [room, twice] if room.starts_with("warning: the column 'room'")
            && twice.starts_with("warning: line 4, 'a': the source has this name already")),
        "{imported:?}"
    );
    // `nsctl export` writes nothing for an empty registry.
    let empty = bench.sh("ns import /dev/null");
    assert_eq!(
        (empty.code, empty.stderr.lines().count()),
        (Some(0), 1),
        "{empty:?}"
    );
}

#[test]
#[ignore = "slow"]
fn other_files_get_one_message_and_change_nothing() {
    let bench = empty_bench(&[]);
    let other = rusqlite::Connection::open(bench.file("other")).expect("a new file");
    other
        .execute_batch("CREATE TABLE cookies (name, uri)")
        .expect("a table");
    let prepare = format!(
        "cp '{0}'/pyro/dumb.dat half.dat; cp '{0}'/pyro/dumb.dir short.dir; echo > short.dat; touch n.pag n.dir; mkdir folder
         head -c 5000 '{0}'/pyro/pyro4.sqlite > cut.sqlite; head -c 5000 '{0}'/pyro/gnu.dbm > cut.dbm
         echo \"'key', (0, 5)\" > shelf.dir; echo value > shelf.dat; echo '[{{\"a\": 1}}, {{\"a\": 2}}]' > json",
        compat().display()
    );
    bench.sh(&prepare).done();
    for (source, text) in [
        ("other", "its tables are 'cookies'"),
        ("sql:json", "without sql:"),
        ("json", "expected the keys name and uri"),
        ("cut.sqlite", "damaged"),
        ("cut.dbm", "damaged"),
        ("half", "one of its two parts"),
        ("short", "shorter than its .dir file says"),
        ("shelf", "none of its values is a Pyro URI"),
        ("- < short.dir", "FILE.dat beside it"),
        ("dbm:n", "pyro4-ns -n localhost"),
        ("n.dir", "pyro4-ns -n localhost"),
        ("folder", "a directory"),
        ("missing", "No such file"),
        (&format!("'{}/v2'", compat().display()), "hearthd dump"),
    ] {
        assert_one_message(&bench.sh(&format!("ns import {source}")), 1, text);
    }
    assert_eq!(bench.sh("ns export").done(), "");
}

#[test]
#[ignore = "slow"]
fn a_snapshot_brings_names_back_into_a_running_server() {
    let python = Python::find();
    let bench = empty_bench(&[]);
    let ns = format!(
        "import Pyro5.api; ns = Pyro5.api.locate_ns('127.0.0.1', {})\n",
        bench.port
    );
    python.evaluate(&format!("{ns}for i in range(200): ns.register(f'n{{i * 77 % 200}}', f'PYRO:o@h:{{i}}', metadata=['t'])"));
    let in_order = || python.evaluate(&format!("{ns}print(ns.list(return_metadata=True))"));
    let before = in_order();
    bench.sh("ns snapshot save backup").done();

    let lines = bench.sh("ns export").done();
    bench.sh("ns --yes removematching 'n1'").done();
    assert_eq!(
        document(&bench.sh("ns -o json import backup")),
        counts(111, 89, 0, 0, 0)
    );
    assert_eq!(bench.sh("ns export").done(), lines);

    clear(&bench);
    assert_eq!(
        document(&bench.sh("cat backup | ns -o json import -")),
        counts(200, 0, 0, 0, 0)
    );
    assert_eq!(in_order(), before);
}

/// Returns a snapshot with an entry in each layout, in a chunk of its own. The header announces `missing` more entries.
fn snapshot_of_all_layouts(missing: u64) -> Vec<u8> {
    let entries = [
        ("first", Revision::new(3, 0), None),
        ("second", Revision::new(2, 1), None),
        ("third", Revision::new(1, 0), Some("10.0.0.1".to_owned())),
    ];
    let mut sums = Sums {
        entry_count: 3 + missing,
        ..Sums::default()
    };
    let chunks = entries.map(|(name, revision, owner)| {
        let entry = Entry {
            uri: "PYRO:o@h:1".into(),
            tags: [name.to_owned()].into(),
            revision,
            created: revision,
            owner,
        };
        sums.hash = sums.hash.wrapping_add(entry_hash(name, &entry));
        let mut records = Vec::new();
        write_entry(&mut records, name, &entry);
        Section::Chunk(seal(&records))
    });
    let about = br#"{"cluster": "c", "cluster_id": "00", "node": 2, "last_applied": 7, "names": 3, "state_hash": "ff",
        "confirmed": false}"#;
    let head = [
        Section::About(about.to_vec()),
        Section::Header(encode_header(sums, &Meta::new())),
    ];
    let (mut writer, mut bytes) = (SnapshotWriter::default(), Vec::new());
    for section in head.iter().chain(&chunks) {
        writer
            .section(section, &mut bytes)
            .expect("a short section");
    }
    writer.end(&mut bytes);
    bytes
}

#[test]
fn a_snapshot_is_verified_before_anything_is_registered() {
    let bench = empty_bench(&[]);
    let import = |bytes: &[u8]| {
        fs::write(bench.file("backup"), bytes).expect("a file");
        bench.sh("ns import - < backup")
    };
    let whole = snapshot_of_all_layouts(0);
    let (mut flipped, mut later) = (whole.clone(), whole.clone());
    flipped[whole.len() - 50] ^= 1;
    later[8] = 9;
    for (bytes, text) in [
        (&whole[..whole.len() - 1], "ends early"),
        (&flipped, "checksum"),
        (&later, "version 9"),
        (&whole.repeat(2), "follow its end"),
        (&snapshot_of_all_layouts(1), "should hold 4 entries"),
    ] {
        assert_one_message(&import(bytes), 1, text);
        assert_eq!(bench.sh("ns export").done(), "");
    }
    let imported = import(&whole);
    assert_eq!(imported.code, Some(0));
    for warning in ["no majority confirmed", "1 of these names had one"] {
        assert!(imported.stderr.contains(warning), "{imported:?}");
    }
    let line = |name| {
        format!("{{\"name\":\"{name}\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"{name}\"]}}\n")
    };
    assert_eq!(
        bench.sh("ns export").done(),
        ["first", "second", "third"].map(line).concat()
    );
}

#[test]
#[ignore = "slow"]
fn a_server_is_not_imported_into_itself() {
    let python = Python::find();
    let (bench, twin) = (Bench::start(&[]), Bench::start(&[]));
    for host in ["127.0.0.1", "localhost"] {
        let refused = bench.sh(&format!("ns import pyro4://{host}:{}", bench.port));
        assert_one_message(&refused, 2, "the source is the target itself");
    }
    bench
        .sh(&format!("ns import pyro5://127.0.0.1:{}", twin.port))
        .done();
    for (program, other, own) in [
        ("pyro4-ns", "pyro5", "pyro4"),
        ("pyro5-ns", "pyro4", "pyro5"),
    ] {
        let old = RealServer::start(&python, program);
        let source = |scheme| format!("{scheme}://localhost:{}", old.port());
        assert_one_message(
            &on(&old, &["import", &source(own)], ""),
            2,
            "the source is the target itself",
        );
        let advised = bench.sh(&format!("ns import {}", source(other)));
        assert_ne!(advised.code, Some(0));
        assert!(
            advised.stderr.contains(&format!("import {}", source(own))),
            "{advised:?}"
        );
    }
}

#[test]
fn names_come_back_from_a_copy_of_the_data_directory() {
    let first = Bench::start(&["-s", "rocksdb:FOLDER/data"]);
    first.sh("ns register lost PYRO:o@h:1").done();
    let folder = first.stop();
    let storage = |name| format!("rocksdb:{}", folder.path().join(name).display());
    let copy = std::process::Command::new("cp")
        .args(["-r", "data", "copy"])
        .current_dir(&folder)
        .status();
    assert!(copy.is_ok_and(|status| status.success()));
    let [live, copy] = ["data", "copy"].map(|name| Bench::start(&["-s", &storage(name)]));
    live.sh("ns remove lost").done();
    let imported = live.sh(&format!(
        "ns -o json import pyro4://127.0.0.1:{}",
        copy.port
    ));
    assert_eq!(document(&imported), counts(1, 1, 0, 0, 0));
}
