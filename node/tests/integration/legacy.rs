//! `hearthd` under the names of Pyro's own programs, beside the real ones: the same command lines and environments must
//! have the same texts, streams and exit codes, and real clients must be served.

#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support;
use crate::support::{Server, hearthd, hearthd_by, python};
use rustix::process::Signal;

/// An original, and `hearthd` under its name.
struct Pair {
    python: String,
    original: PathBuf,
    ours: PathBuf,
    dir: tempfile::TempDir,
}

impl Pair {
    fn new(name: &str) -> Self {
        let python = python();
        let dir = tempfile::tempdir().unwrap();
        let ours = dir.path().join(name);
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_hearthd"), &ours).unwrap();
        Self {
            original: Path::new(&python).with_file_name(name),
            python,
            ours,
            dir,
        }
    }

    /// Returns the commands of the original and of ours, in an environment with only these of Pyro's variables.
    fn commands(&self, words: &[&str], variables: &[(&str, &str)]) -> [Command; 2] {
        [&self.original, &self.ours].map(|program| {
            let mut command = Command::new(program);
            for (name, _) in hearthd(&[]).get_envs() {
                command.env_remove(name);
            }
            command
                .args(words)
                .envs(variables.iter().copied())
                .env("PYTHONUNBUFFERED", "1")
                .env("COLUMNS", "80");
            command
        })
    }

    /// Runs both to their end and compares everything that they leave.
    fn compare_ends(&self, words: &[&str], variables: &[(&str, &str)]) {
        let [expected, found] = self.commands(words, variables).map(|mut command| {
            let output = command.output().unwrap();
            let text = |bytes| String::from_utf8(bytes).unwrap();
            (
                text(output.stdout),
                last_line(&text(output.stderr)),
                output.status.code(),
            )
        });
        assert_eq!(found, expected, "{words:?} {variables:?}");
    }

    /// Starts both, compares their lines, lets real clients use ours, and interrupts both.
    fn compare_starts(&self, words: &[&str], variables: &[(&str, &str)]) {
        let servers = self.commands(words, variables).map(Server::run);
        if let Some((_, port)) = servers[1].location().rsplit_once(':')
            && !servers[1].location().starts_with("./u:")
        {
            self.use_names(port, variables, true);
        }
        let [expected, found] = servers.map(|server| {
            let port = server.location().rsplit(':').next().unwrap().to_owned();
            server.signal(Signal::INT);
            let (status, lines, log) = server.wait();
            let lines =
                lines.iter().map(
                    |line| match line.strip_prefix("Broadcast server running on ") {
                        Some(place) => place.split(':').next().unwrap().to_owned(),
                        None => line.replace(&port, "PORT"),
                    },
                );
            (lines.collect::<Vec<_>>(), last_line(&log), status.code())
        });
        assert_eq!(found, expected, "{words:?} {variables:?}");
    }

    /// Registers and finds a name with the real client library of the program's family. `is_ordered` is false
    /// for a server that lists names in any order.
    fn use_names(&self, port: &str, variables: &[(&str, &str)], is_ordered: bool) {
        let key = variables.iter().find(|(name, _)| *name == "PYRO_HMAC_KEY");
        let key = key.map_or(String::new(), |(_, key)| format!(", hmac_key='{key}'"));
        let locate = if self.original.ends_with("pyro4-ns") {
            "import Pyro4; ns = Pyro4.locateNS"
        } else {
            "import Pyro5.api; ns = Pyro5.api.locate_ns"
        };
        let names = if is_ordered {
            "ns.list()"
        } else {
            "sorted(ns.list())"
        };
        let script = format!(
            "{locate}('127.0.0.1', {port}{key}); ns.register('a', 'PYRO:a@h:1'); print(*{names})"
        );
        let output = Command::new(&self.python).args(["-c", &script]).output();
        let output = output.unwrap();
        let names = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(names, "Pyro.NameServer a\n", "{output:?}");
    }
}

/// Returns the part of standard error that a script can depend on: of a traceback or a warning, the text without the
/// places in Python's files.
fn last_line(errors: &str) -> String {
    if let Some((_, warning)) = errors.split_once("UserWarning: ") {
        return warning.lines().next().unwrap_or_default().to_owned();
    }
    match errors.strip_prefix("Traceback (most recent call last):\n") {
        Some(frames) => format!("traceback: {}", frames.lines().last().unwrap_or_default()),
        None => errors.to_owned(),
    }
}

/// Command lines that end both programs.
const ENDS: &[&[&str]] = &[
    &["-p", "x"],
    &["--bogus"],
    &["-p", "99999"],
    &["-p", "-5"],
    &["-s", "bogus"],
    &["-s", "sql:"],
    &["-s", "memory:x"],
    &["-s", "sql::memory:"],
    &["--natport", "5"],
    &["--nathost", "x", "-u", "/nonexistent/socket"],
    &["-u", "/nonexistent/socket"],
    &["-n", "192.0.2.1", "-p", "0"],
    &["-n", "nosuch.invalid", "-p", "0"],
];

/// Variables that end both programs.
const WRONG_VARIABLES: &[(&str, &str)] = &[
    ("PYRO_NS_PORT", "abc"),
    ("PYRO_COMMTIMEOUT", "soon"),
    ("PYRO_LOGWIRE", "Maybe"),
    ("PYRO_LOGLEVEL", "LOUD"),
    ("PYRO_SERVERTYPE", "fork"),
    ("PYRO_NS_AUTOCLEAN", "2"),
];

fn ends_are_equal(pair: &Pair) {
    if pair.original.ends_with("pyro4-ns")
        || (10..13).contains(&hearth_test_support::python_minor())
    {
        pair.compare_ends(&["--help"], &[]);
        pair.compare_ends(&["-xh", "word"], &[]);
    } else {
        hearth_test_support::skipped("this Python writes help texts in another layout");
    }
    for words in ENDS {
        pair.compare_ends(words, &[]);
    }
    for variable in WRONG_VARIABLES {
        pair.compare_ends(&["-n", "127.0.0.1", "-p", "0"], &[*variable]);
    }
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    pair.compare_ends(&["-n", "127.0.0.1", "-p", &port], &[]);
}

fn starts_are_equal(pair: &Pair) {
    let socket = pair.dir.path().join("ns.sock");
    // Each program removes the socket at its end.
    let socket = socket.to_str().unwrap();
    for words in [
        &["-p", "0"][..],
        &["-n127.0.0.1", "--po=0", "--nob", "-s", "memory"],
        &["-n", "0.0.0.0", "-p", "0", "--bcport", "0"],
        &["-p0", "--nathost=outside", "--natport", "0x1f"],
        &["-p0", "--nathost=outside"],
    ] {
        if words.contains(&"0x1f") && pair.original.ends_with("pyro5-ns") {
            continue;
        }
        pair.compare_starts(words, &[]);
    }
    let lines = pair.commands(&["-u", socket], &[]).map(|command| {
        let server = Server::run(command);
        // The original prints its URI a moment before it can be interrupted. It can when it closes this connection.
        let mut client = UnixStream::connect(socket).unwrap();
        client.write_all(&[b'x'; 64]).unwrap();
        let _ = client.read_to_end(&mut Vec::new());
        server.signal(Signal::INT);
        server.wait().1
    });
    assert_eq!(lines[0], lines[1]);
}

/// The original writes a file, ours continues with it, and the original takes it back.
fn a_file_is_passed_on(pair: &Pair, kind: &str) {
    let storage = format!("{kind}:{}", pair.dir.path().join(kind).display());
    let words = ["-n", "127.0.0.1", "-p", "0", "-s", &storage];
    let run = |command: Command| {
        // The original lists the names of a GNU dbm file in the order of their hashes.
        let is_ordered = kind != "dbm" || command.get_program() == pair.ours;
        let server = Server::run(command);
        let port = server.location().rsplit(':').next().unwrap().to_owned();
        pair.use_names(&port, &[], is_ordered);
        server.signal(Signal::INT);
        let (status, lines, _) = server.wait();
        let lines = lines.iter().map(|line| line.replace(&port, "PORT"));
        (status.code(), lines.collect::<Vec<_>>())
    };
    let [original, ours] = pair.commands(&words, &[]);
    run(original);
    let found = run(ours);
    let [original, _] = pair.commands(&words, &[]);
    assert_eq!(found, run(original), "{storage}");
}

#[test]
#[ignore = "slow"]
fn pyro4_ns_ends_as_the_original() {
    let pair = Pair::new("pyro4-ns");
    ends_are_equal(&pair);
    let key = [("PYRO_HMAC_KEY", "k")];
    pair.compare_ends(&["-k", "k"], &key);
    pair.compare_ends(
        &["-n", "127.0.0.1", "-p", "0"],
        &[("PYRO_SERIALIZERS_ACCEPTED", "serpent,yaml")],
    );
}

#[test]
#[ignore = "slow"]
fn pyro5_ns_ends_as_the_original() {
    let pair = Pair::new("pyro5-ns");
    ends_are_equal(&pair);
    pair.compare_ends(&["-p", "0", "word"], &[]);
    pair.compare_ends(&["-s", "dbm:file"], &[]);
    pair.compare_ends(&["-p", "0"], &[("PYRO_HMAC_KEY", "k")]);
}

#[test]
#[ignore = "slow"]
fn pyro4_ns_serves_as_the_original() {
    let pair = Pair::new("pyro4-ns");
    starts_are_equal(&pair);
    let words = ["-n", "127.0.0.1", "-p", "0"];
    pair.compare_starts(&[&words[..], &["a", "stray", "word"]].concat(), &[]);
    pair.compare_starts(&words, &[("PYRO_HMAC_KEY", "k"), ("PYRO_UNHEARD_OF", "1")]);
    pair.compare_starts(
        &words,
        &[("PYRO_NS_PORT", "1_0"), ("PYRO_THREADPOOL_SIZE", "9")],
    );
    a_file_is_passed_on(&pair, "sql");
    a_file_is_passed_on(&pair, "dbm");
}

#[test]
fn pyro5_ns_serves_as_the_original() {
    let pair = Pair::new("pyro5-ns");
    starts_are_equal(&pair);
    a_file_is_passed_on(&pair, "sql");
}

#[test]
fn names_on_disk_and_ignored_signals_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let ours = dir.path().join("pyro5-ns-3.11");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_hearthd"), &ours).unwrap();
    let storage = format!("rocksdb:{}", dir.path().join("data").display());
    let script = format!("trap '' INT; shift; exec {} \"$@\"", ours.display());
    let start = || Server::run(hearthd_by(&script, &["-p", "0", "-s", &storage]));
    let server = start();
    let mut client = support::client::Client::connect(server.port()).unwrap();
    let entry = support::client::Entry {
        uri: "PYRO:o@h:1".to_owned(),
        tags: Default::default(),
    };
    server.signal(Signal::INT);
    client.register("kept", &entry).unwrap();
    drop(client);
    assert!(server.stop().0.success());
    let server = start();
    let existing = "Persistent store contains 2 existing registrations.";
    assert!(server.printed.iter().any(|line| line == existing));
}

#[test]
fn check_config_prints_the_configuration() {
    for name in ["pyro4-check-config", "pyro5-check-config"] {
        let pair = Pair::new(name);
        let variables = [
            ("PYRO_NS_PORT", "4711"),
            ("PYRO_SERIALIZERS_ACCEPTED", "json"),
        ];
        let variables = if name.starts_with("pyro4") {
            &variables[..]
        } else {
            &variables[..1]
        };
        let [expected, found] = pair.commands(&["ignored"], variables).map(|mut command| {
            let output = command.output().unwrap();
            assert!(
                output.status.success() && output.stderr.is_empty(),
                "{output:?}"
            );
            let text = String::from_utf8(output.stdout).unwrap();
            // The lines before name the places of Python.
            let start = text.find("Protocol version").unwrap();
            text[start..].to_owned()
        });
        assert_eq!(found, expected);
        pair.compare_ends(&[], &[("PYRO_NS_PORT", "abc")]);
    }
}

#[test]
fn messages_are_logged_on_request() {
    let mut command = hearthd(&["-p", "0"]);
    command
        .env("PYRO_LOGWIRE", "1")
        .env("PYRO_LOGLEVEL", "DEBUG")
        .env("PYRO_LOGFILE", "{stderr}");
    let server = Server::run(command);
    let mut client = crate::support::client::Client::connect(server.port()).unwrap();
    client.count().unwrap();
    drop(client);
    let (_, _, log) = server.stop();
    for part in [
        "message received peer=127.0.0.1:",
        "kind=Invoke",
        "message sent",
    ] {
        assert!(log.contains(part), "{part} is missing in {log}");
    }
}
