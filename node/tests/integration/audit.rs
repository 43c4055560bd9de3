//! The audit log: who asked for which change, and what became of it.

#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::client::Client;
use crate::support::cluster::until;
use crate::support::{Server, hearthd};
use hearth_wire::{Family, Value};
use serde_json::Value as Json;

/// Returns the command for a server with an audit log.
fn auditing(file: &Path) -> Command {
    let file = file.to_str().unwrap();
    hearthd(&["-n", "127.0.0.1", "-p", "0", "--audit-log", file])
}

fn lines(file: &Path) -> Vec<Json> {
    let text = fs::read_to_string(file).unwrap_or_default();
    // The last line may be incomplete.
    let complete = text.rsplit_once('\n').map_or("", |(complete, _)| complete);
    let lines = complete.lines();
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Returns the values of a line that the tests compare, as one text.
fn summary(line: &Json) -> String {
    let text = |key: &str| match &line[key] {
        Json::Null => "-".to_owned(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    let keys = [
        "via", "action", "name", "prefix", "regex", "tags", "count", "result",
    ];
    keys.map(text).join(" ")
}

#[test]
fn every_change_that_is_asked_for_has_a_line() {
    let dir = tempfile::tempdir().unwrap();
    let (file, access) = (dir.path().join("audit.log"), dir.path().join("access.toml"));
    fs::write(
        &access,
        "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write:lab.']\n",
    )
    .unwrap();
    fs::set_permissions(&access, PermissionsExt::from_mode(0o600)).unwrap();
    let mut command = auditing(&file);
    command.args(["--access", access.to_str().unwrap()]);
    let server = Server::run(command);
    let mut old = Client::connect_as(Family::Pyro4, server.port()).unwrap();
    let mut new = Client::connect(server.port()).unwrap();

    let uri = || Value::from("PYRO:obj@host:4000");
    let tags = vec![("metadata", Value::List(vec!["b".into(), "a".into()]))];
    new.call("register", vec!["lab.1".into(), uri()], tags)
        .unwrap();
    let safe = vec![("safe", Value::Bool(true))];
    old.call("register", vec!["lab.1".into(), uri()], safe)
        .unwrap_err();
    old.call("register", vec!["else".into(), uri()], vec![])
        .unwrap_err();
    let tags = Value::List(vec!["c".into()]);
    old.call("set_metadata", vec!["lab.1".into(), tags], vec![])
        .unwrap();
    // Reading leaves no line.
    new.lookup("lab.1").unwrap();
    new.call("remove", vec![], vec![("prefix", "lab.".into())])
        .unwrap();
    // Pyro4 goes on to the pattern if there is no such name.
    old.call(
        "remove",
        vec!["lab.0".into()],
        vec![("regex", "lab\\.[0-9]".into())],
    )
    .unwrap();
    let node = vec![Value::Int(3)];
    new.call_object("Hearth.Cluster", "remove", node, vec![])
        .unwrap_err();
    new.send_batch("register", vec!["lab.2".into(), uri()], 2)
        .unwrap();
    new.wait_for_bytes().unwrap();

    until("all lines are there", || lines(&file).len() >= 9);
    let found = lines(&file);
    let summaries: Vec<String> = found.iter().map(summary).collect();
    for (summary, expected) in summaries.iter().zip([
        "pyro5 register lab.1 - - [\"a\",\"b\"] - ok",
        "pyro4 register lab.1 - - - - name already registered: lab.1",
        "pyro4 register else - - - - denied: ",
        "pyro4 set_metadata lab.1 - - [\"c\"] - ok",
        "pyro5 remove - lab. - - 1 ok",
        "pyro4 remove - - lab\\.[0-9] - 0 ok",
        "pyro5 remove_node 3 - - - - denied: ",
        "pyro5 register lab.2 - - - - ok",
        "pyro5 register lab.2 - - - - ok",
    ]) {
        assert!(summary.starts_with(expected), "{summary}, not {expected}");
    }
    assert_eq!(found.len(), 9, "{summaries:#?}");
    assert_eq!(found[0]["uri"], "PYRO:obj@host:4000");
    assert!(found[0]["peer"].as_str().unwrap().starts_with("127.0.0.1:"));
    let mode = fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_log_that_is_long_enough_is_renamed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("audit.log");
    let numbered = |number| dir.path().join(format!("audit.log.{number}"));
    let mut command = auditing(&file);
    command
        .env("HEARTH_AUDIT_LOG_SIZE", "4096")
        .env("HEARTH_AUDIT_LOG_KEEP", "2");
    let server = Server::run(command);
    let mut client = Client::connect(server.port()).unwrap();
    for index in 0..100 {
        client.remove(&format!("name.{index}")).unwrap();
    }
    until("the last line is there", || {
        lines(&file)
            .last()
            .is_some_and(|line| line["name"] == "name.99")
    });
    assert!(!numbered(3).exists());
    for file in [numbered(2), numbered(1), file] {
        let len = fs::metadata(&file).unwrap().len();
        assert!(
            len <= 4096 && !lines(&file).is_empty(),
            "{}: {len}",
            file.display()
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_log_on_a_full_disk_is_an_alarm() {
    let server = Server::run(auditing(Path::new("/dev/full")));
    let mut client = Client::connect(server.port()).unwrap();
    client.remove("name").unwrap();
    until("an alarm", || {
        let health = client.call_object("Hearth.Cluster", "health", vec![], vec![]);
        format!("{health:?}").contains("the audit log /dev/full cannot be written")
    });
}

#[test]
#[ignore = "slow"]
fn a_log_that_nobody_takes_delays_no_client_and_losses_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pipe");
    let made = Command::new("mkfifo").arg(&file).status();
    assert!(made.unwrap().success());
    // Open for both, so that neither side waits for the other; nothing is read yet.
    let mut pipe = File::options().read(true).write(true).open(&file).unwrap();
    let server = Server::run(auditing(&file));
    let mut client = Client::connect(server.port()).unwrap();
    // More than the pipe and the queue hold.
    let long = "x".repeat(1000);
    for index in 0..2000 {
        client.remove(&format!("{index} {long}")).unwrap();
    }
    std::thread::spawn(move || {
        let mut buffer = [0; 65536];
        while pipe.read(&mut buffer).is_ok_and(|len| len > 0) {}
    });
    until("the log of the node says so", || {
        server
            .log_so_far()
            .contains("lines of the audit log were lost")
    });
}
