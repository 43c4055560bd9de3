//! The files that a running node reads again, by itself and on SIGHUP: cluster keys, tokens and access rules.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use crate::support::client::Client;
use crate::support::cluster::until;
use crate::support::{Server, hearthd, hearthd_by};
use crate::text_files::{FORMS, KEY, Node, write};
use hearth_test_support::reserved_addrs;
use rustix::process::{Pid, Signal, kill_process};

fn read_again(server: &Server, said: &str, count: usize) {
    let pid = Pid::from_raw(server.id().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    until(said, || server.log_so_far().matches(said).count() >= count);
}

fn wait_for(server: &Server, said: &str) {
    until(said, || server.log_so_far().contains(said));
}

const NEW: &str = "another secret of the lab";
const MAY_READ: &str = "[[rule]]\nwho = 'anyone'\nmay = 'read'\n";
const MAY_WRITE: &str = "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write']\n";

#[test]
fn sighup_reloads_under_nohup_and_a_token_file_is_reason_enough() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    write(&file, KEY);
    for script in ["trap '' HUP; exec \"$@\"", "exec \"$@\""] {
        let mut command = hearthd_by(script, &["-n", "127.0.0.1", "-p", "0", "--http", "0"]);
        command.arg("--http-token-file").arg(&file);
        let server = Server::run(command);
        // The file has not changed, so only the signal explains the line.
        read_again(&server, "the HTTP tokens were read again", 1);
        assert!(server.stop().0.success());
    }
}

#[test]
#[ignore = "slow"]
fn keys_tokens_and_rules_follow_a_volume_of_kubernetes() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let publish = |version: &str, secret: &str, rules: &str| {
        std::fs::create_dir(at(version)).unwrap();
        for (name, content) in [("key", secret), ("token", secret), ("rules", rules)] {
            write(&at(version).join(name), content);
        }
        symlink(version, at("..data_tmp")).unwrap();
        std::fs::rename(at("..data_tmp"), at("..data")).unwrap();
    };
    publish("..1", KEY, MAY_READ);
    for name in ["key", "token", "rules"] {
        symlink(Path::new("..data").join(name), at(name)).unwrap();
    }
    let node = Node::start(dir.path());
    assert_eq!(node.put(Some(KEY), "a", br#"{"uri":"PYRO:o@h:1"}"#).0, 403);

    publish("..2", NEW, &(MAY_WRITE.replace("anyone", "key") + MAY_READ));
    std::fs::remove_dir_all(at("..1")).unwrap();
    for what in ["cluster keys", "HTTP tokens", "access rules"] {
        wait_for(&node.server, &format!("the {what} were read again"));
    }
    assert!(node.takes_key(NEW.as_bytes()) && !node.takes_key(KEY.as_bytes()));
    assert!(!node.takes_token(KEY));
    assert_eq!(node.put(Some(NEW), "a", br#"{"uri":"PYRO:o@h:1"}"#).0, 201);
    assert!(!node.server.log_so_far().contains("stay as they were"));
}

#[test]
fn a_secret_that_is_withdrawn_ends_for_those_who_are_connected() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    write(&at("key"), format!("{KEY}\n{NEW}\n"));
    write(&at("token"), format!("{KEY}\n{NEW}\n"));
    write(
        &at("rules"),
        "[[rule]]\nwho = ['key', 'cluster-key']\nmay = 'write'\n".to_owned() + MAY_READ,
    );
    let node = Node::start(dir.path());
    let [mut gone, mut kept] = [KEY, NEW].map(|key| node.administrator(key.as_bytes()).unwrap());
    let [ended, open] = [KEY, NEW].map(|token| node.events(token));
    gone.remove("a").unwrap();

    write(&at("key"), NEW);
    write(&at("token"), NEW);
    read_again(&node.server, "the HTTP tokens were read again", 1);
    wait_for(&node.server, "the cluster keys were read again");
    assert!(gone.remove("a").unwrap_err().to_string().contains("denied"));
    kept.remove("a").unwrap();
    assert_eq!(node.put(Some(NEW), "a", br#"{"uri":"PYRO:o@h:1"}"#).0, 201);
    let has_event = |stream: BufReader<_>| {
        let mut lines = stream.lines().map(Result::unwrap);
        lines.any(|line| line.contains("PYRO:o@h:1"))
    };
    assert_eq!([ended, open].map(has_event), [false, true]);
}

#[test]
#[ignore = "slow"]
fn a_file_that_is_half_written_or_bad_changes_nothing_until_it_is_mended() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    write(&at("key"), KEY);
    write(&at("token"), format!("{KEY}\n"));
    write(&at("rules"), MAY_READ);
    let node = Node::start(dir.path());
    let said = |text| wait_for(&node.server, text);
    let all_is_as_before = || node.takes_key(KEY.as_bytes()) && node.takes_token(KEY);

    write(&at("key"), &KEY[..5]);
    // As PowerShell's `>>` does it.
    let token = std::fs::File::options().append(true).open(at("token"));
    token.unwrap().write_all(&FORMS[2](NEW)).unwrap();
    write(&at("rules"), "");
    said("key seems to be cut off");
    said("token is not UTF-8");
    write(&at("token"), [KEY.as_bytes(), b"\n# Schl\xfcssel"].concat());
    said("token is no longer text");
    said("there is no [[rule]]");
    assert!(all_is_as_before());

    std::fs::remove_file(at("key")).unwrap();
    std::fs::write(at("token"), NEW).unwrap();
    std::fs::set_permissions(at("token"), PermissionsExt::from_mode(0o644)).unwrap();
    said("key: No such file");
    said("token has mode 0644");
    assert!(all_is_as_before());

    write(&at("key"), "short\n");
    std::fs::set_permissions(at("token"), PermissionsExt::from_mode(0o600)).unwrap();
    said("the cluster keys were read again");
    said("the HTTP tokens were read again");
    assert!(node.takes_key(b"short") && node.takes_token(NEW));
    let log = node.server.log_so_far();
    assert!(log.contains("only 5 bytes and could be guessed"), "{log}");
    assert_eq!(log.matches("there is no [[rule]]").count(), 1, "{log}");
}

#[test]
fn sighup_has_the_checks_and_the_warnings_of_a_start() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let rules = dir.path().join("rules");
    write(&key, KEY);
    write(&rules, MAY_READ);
    let node = Node::start(dir.path());
    write(&rules, format!("{MAY_WRITE}may_not = 'write:dome.*'\n"));
    read_again(&node.server, "rules: line 4: ", 1);
    write(&key, &KEY[..5]);
    read_again(&node.server, "the cluster keys stay as they were", 1);
    assert!(node.takes_key(KEY.as_bytes()));
    write(&key, format!("{KEY}\nsix of\n"));
    read_again(&node.server, "only 6 bytes and could be guessed", 1);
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
