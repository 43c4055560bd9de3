//! The files that a running node reads again on SIGHUP: cluster keys and access rules.

#![allow(clippy::unwrap_used)]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::client::Client;
use crate::support::cluster::until;
use crate::support::{Server, hearthd};
use hearth_ports::reserved_addrs;
use rustix::process::{Pid, Signal, kill_process};

fn write(file: &Path, keys: &str) {
    std::fs::write(file, keys).unwrap();
    std::fs::set_permissions(file, PermissionsExt::from_mode(0o600)).unwrap();
}

fn read_again(server: &Server, said: &str, count: usize) {
    let pid = Pid::from_raw(server.id().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    until(said, || server.log_so_far().matches(said).count() == count);
}

#[test]
fn a_key_that_is_added_lets_a_node_in_and_a_bad_file_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
    write(&ours, "the old key of the cluster\n");
    write(&theirs, "the new key of the cluster\n");
    let addrs = reserved_addrs(2);
    let storage = format!("rocksdb:{}", dir.path().join("data").display());
    let mut first = hearthd(&[
        "-n",
        "127.0.0.1",
        "-p",
        "0",
        "-s",
        &storage,
        "--node-id",
        "1",
    ]);
    first
        .args(["--initial-cluster", &format!("1={}", addrs[0])])
        .args(["--cluster-key-file", ours.to_str().unwrap()])
        .args(["--log-level", "info"]);
    let first = Server::run(first);
    let mut second = hearthd(&["-n", "127.0.0.1", "-p", "0", "--learner"]);
    second
        .args(["--join", &addrs[0], "--peer-addr", &addrs[1]])
        .args(["--cluster-key-file", theirs.to_str().unwrap()])
        .args(["--log-level", "info"]);
    let mut second = Server::spawn(second);
    until("it waits and says why", || {
        second.log_so_far().contains("the keys differ")
    });

    write(&ours, "\n");
    read_again(&first, "the cluster keys stay as they were", 1);
    assert!(!second.has_ended() && !second.has_printed_uri());
    // The other node accepts the new key only, so this node must prove the new one.
    write(
        &ours,
        "the new key of the cluster\nthe old key of the cluster\n",
    );
    read_again(&first, "the cluster keys were read again", 1);
    second.wait_for_uri();
    let (status, _, log) = first.stop();
    assert!(status.success(), "{log}");
}

#[test]
fn access_rules_are_read_again_and_a_file_with_mistakes_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.toml");
    write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'read'\n");
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0"]);
    command.args(["--access", file.to_str().unwrap()]);
    let server = Server::run(command);
    write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'everything'\n");
    read_again(&server, "the access rules stay as they were", 1);
    assert!(
        server
            .log_so_far()
            .contains("line 3: unknown right 'everything'")
    );
    write(&file, "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write']\n");
    read_again(&server, "the access rules were read again", 1);
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
}

#[test]
fn a_pipe_in_place_of_a_file_holds_nothing_up() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.toml");
    write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'read'\n");
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0"]);
    command.args(["--access", file.to_str().unwrap()]);
    let server = Server::run(command);
    std::fs::remove_file(&file).unwrap();
    let made = Command::new("mkfifo")
        .args(["-m", "600"])
        .arg(&file)
        .status();
    assert!(made.unwrap().success());
    read_again(&server, "the access rules stay as they were", 1);
    assert!(server.log_so_far().contains("is not a regular file"));
    let mut client = Client::connect(server.port()).unwrap();
    client.call("count", vec![], vec![]).unwrap();
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
}

#[test]
fn a_node_does_not_start_with_rules_that_it_cannot_trust() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.toml");
    let path = file.to_str().unwrap();
    let refusal_with = |storage: &str| {
        let output = hearthd(&["-p", "0", "-s", storage, "--access", path]).output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(2));
        String::from_utf8(output.stderr).unwrap()
    };
    let refusal = || refusal_with("memory");
    assert!(refusal().contains("cannot read"));
    write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'write:own'\n");
    let names = dir.path().join("names.sqlite");
    let text = refusal_with(&format!("sql:{}", names.display()));
    assert!(text.contains("write:own depends on"), "{text}");
    write(&file, "[[rule]]\nwho = 'lab7'\nmay = 'wirte'\n");
    let text = refusal();
    assert!(text.contains("line 2: unknown caller 'lab7'"), "{text}");
    assert!(text.contains("line 3: unknown right 'wirte'"), "{text}");
    write(&file, "[[rule]]\nwho = 'anyone'\nmay = 'read'\n");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o666)).unwrap();
    assert!(refusal().contains("chmod go-w"));
}

#[test]
fn the_log_level_follows_its_file_unless_an_option_sets_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("hearthd.toml");
    let path = file.to_str().unwrap();
    let start = |more: &[&str]| {
        write(&file, "log-level = 'warn'\n");
        let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--config", path]);
        command.args(more);
        Server::run(command)
    };
    let server = start(&[]);
    write(&file, "log-level = 'info'\n");
    read_again(&server, "the log level was read again", 1);
    write(&file, "log-level = '=loud='\n");
    read_again(&server, "the log level stays as it was", 1);
    write(&file, "log-level = 'info'\nhots = 'x'\n");
    read_again(&server, "the node will not start again with this file", 1);
    assert!(server.log_so_far().contains("hots: unknown key"));
    let (status, _, log) = server.stop();
    assert!(status.success(), "{log}");
    // A line at level info: the new level holds, and the bad one has changed nothing.
    assert!(log.contains("stopping"), "{log}");

    let server = start(&["--log-level", "error,hearth_node=warn"]);
    write(&file, "log-level = 'info'\n");
    read_again(&server, "because --log-level sets it", 1);
    let (_, _, log) = server.stop();
    assert!(!log.contains("stopping"), "{log}");
}

#[test]
fn a_log_file_that_was_renamed_is_begun_anew() {
    let dir = tempfile::tempdir().unwrap();
    let (file, old) = (dir.path().join("log"), dir.path().join("log.1"));
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--log-level", "info"]);
    command.args(["--log-file", file.to_str().unwrap()]);
    let server = Server::run(command);
    let text = |file: &Path| std::fs::read_to_string(file).unwrap_or_default();
    until("the first line", || {
        text(&file).contains("name server runs")
    });
    std::fs::rename(&file, &old).unwrap();
    server.signal(Signal::HUP);
    until("a new file", || {
        text(&file).contains("the log files are opened again")
    });
    assert!(!text(&old).contains("opened again"));
    let (status, _, _) = server.stop();
    assert!(status.success());
    assert!(text(&file).contains("stopping"));
}
