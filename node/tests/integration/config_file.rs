//! A directory with a configuration file and the files that it names, used from another working directory.

#![allow(clippy::unwrap_used)]

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use crate::support::client::Client;
use crate::support::cluster::until;
use crate::support::load::entry;
use crate::support::{Server, hearthd, hearthd_by};
use crate::text_files::{KEY, write};
use hearth_test_support::reserved_addr;
use rustix::process::Signal;

const LINE: &str = "paths-relative-to = 'file'\n";
const MAY_WRITE: &str = "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write']\n";

/// Writes `node/hearthd.toml` below `top`, and the files that it names.
fn directory(top: &Path, line: &str) {
    let dir = top.join("node");
    std::fs::create_dir(&dir).unwrap();
    let (peer, http) = (reserved_addr(), reserved_addr());
    let text = format!(
        "{line}host = '127.0.0.1'\nport = 0\nhttp = '{http}'\nstorage = 'rocksdb:data'\nsnapshot-dir = 'saved'\n\
         cluster-key-file = 'key'\naccess = 'rules'\ncluster-name = 'lab'\nnode-id = 7\ninitial-cluster = '7={peer}'\n"
    );
    write(&dir.join("hearthd.toml"), text);
    write(&dir.join("key"), KEY);
    write(&dir.join("rules"), MAY_WRITE);
}

fn command(top: &Path, words: &[&str]) -> Command {
    let mut command = hearthd(words);
    command.args(["--config", "node/hearthd.toml"]);
    command.current_dir(top);
    command
}

/// Returns all that a command printed, and checks its exit code.
#[track_caller]
fn printed(top: &Path, words: &[&str], code: i32) -> String {
    let output = command(top, words).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[test]
#[ignore = "slow"]
fn starts_reloads_and_offline_commands_find_the_files_beside_it() {
    let top = tempfile::tempdir().unwrap();
    let (top, dir) = (top.path(), top.path().join("node"));
    directory(top, LINE);
    let report = printed(top, &["--check-config"], 0);
    assert!(report.contains("/node/data\""), "{report}");
    assert!(printed(top, &["probe"], 1).contains("no answer"));

    let server = Server::run(command(top, &[]));
    let mut client = Client::connect(server.port()).unwrap();
    client.register("kept", &entry("kept")).unwrap();
    assert!(printed(top, &["probe"], 0).starts_with("ready"));
    write(&dir.join("rules"), MAY_WRITE.replace(", 'write'", ""));
    server.signal(Signal::HUP);
    until("the new rules hold", || {
        client.register("kept", &entry("kept")).is_err()
    });
    drop(client);
    server.stop();

    assert!(printed(top, &["verify"], 0).contains("nothing is damaged"));
    assert!(printed(top, &["dump"], 0).contains("\"kept\""));
    let text = printed(top, &["recover", "--force-new-cluster", "--yes"], 1);
    assert!(
        text.contains("node/data: node 7 is the only voter"),
        "{text}"
    );

    // A start without a snapshot saves one.
    std::fs::remove_dir_all(dir.join("saved")).unwrap();
    let server = Server::run(command(top, &[]));
    let mut snapshot = None;
    until("a snapshot", || {
        let files = std::fs::read_dir(dir.join("saved")).into_iter().flatten();
        let mut paths = files.map(|file| file.unwrap().path().display().to_string());
        snapshot = paths.find(|path| path.contains("/hearth-") && path.ends_with(".snapshot"));
        snapshot.is_some()
    });
    server.stop();
    std::fs::remove_dir_all(dir.join("data")).unwrap();
    let text = printed(top, &["restore", &snapshot.unwrap()], 0);
    assert!(text.starts_with("node 7 "), "{text}");
    let server = Server::run(command(top, &[]));
    let mut client = Client::connect(server.port()).unwrap();
    client.lookup("kept").unwrap();
    assert_eq!(std::fs::read_dir(top).unwrap().count(), 1);
}

#[test]
fn missing_parents_are_created_only_if_the_file_asks_for_it() {
    let top = tempfile::tempdir().unwrap();
    let (top, file) = (top.path(), top.path().join("node/hearthd.toml"));
    directory(top, "");
    let text = "port = 0\nstorage = 'rocksdb:a/b/data'\nsnapshot-dir = 'c/d/saved'\n";
    write(&file, text);
    printed(top, &[], 1);
    write(
        &file,
        format!("{text}create-parents = true\naudit-log = 'e/f/audit'"),
    );
    printed(top, &["--check-config"], 0);
    assert!(!top.join("a").exists() && !top.join("c").exists());
    let _server = Server::run(command(top, &[]));
    until("a directory of snapshots", || {
        top.join("c/d/saved").exists()
    });
    assert!(top.join("e/f/audit").exists());
}

#[test]
fn a_data_directory_that_the_user_cannot_enter_may_hold_a_cluster() {
    let top = tempfile::tempdir().unwrap();
    let closed = top.path().join("closed");
    DirBuilder::new().mode(0o400).create(&closed).unwrap();
    let script = match rustix::process::getuid().is_root() {
        true => "exec setpriv --bounding-set=-dac_override,-dac_read_search \"$@\"",
        false => "exec \"$@\"",
    };
    let storage = format!("rocksdb:{}/data", closed.display());
    let words = ["--check-config", "--peer-addr", "localhost", "-s", &storage];
    let output = hearthd_by(script, &words).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn without_the_line_the_error_names_it() {
    let top = tempfile::tempdir().unwrap();
    directory(top.path(), "");
    let text = printed(top.path(), &[], 2);
    for part in [
        "cannot read key",
        "node/key exists",
        "paths-relative-to = \"file\"",
    ] {
        assert!(text.contains(part), "{part} is missing in {text}");
    }
}

#[test]
fn offline_commands_refuse_a_file_without_a_data_directory_or_with_mistakes() {
    let top = tempfile::tempdir().unwrap();
    directory(top.path(), "");
    for (text, part) in [
        ("port = 1", "names no data directory"),
        ("Storage = 'rocksdb:d'", "write storage"),
    ] {
        write(&top.path().join("node/hearthd.toml"), text);
        assert!(printed(top.path(), &["dump"], 2).contains(part), "{text}");
    }
}

#[test]
fn a_unix_socket_is_announced_and_probed_at_its_absolute_path() {
    let top = tempfile::tempdir().unwrap();
    directory(top.path(), "");
    let text = format!("{LINE}unixsocket = 'ns.sock'");
    write(&top.path().join("node/hearthd.toml"), text);
    printed(top.path(), &["probe"], 1);
    let server = Server::run(command(top.path(), &[]));
    Client::connect_unix(server.location().strip_prefix("./u:").unwrap()).unwrap();
    printed(top.path(), &["probe"], 0);
}

#[test]
fn a_file_that_shows_a_secret_to_other_users_is_refused() {
    let top = tempfile::tempdir().unwrap();
    let top = top.path();
    std::fs::create_dir(top.join("node")).unwrap();
    let file = top.join("node/hearthd.toml");
    let open = |file: &Path| {
        std::fs::set_permissions(file, PermissionsExt::from_mode(0o644)).unwrap();
    };
    write(&file, "port = 0\nkey = ''");
    open(&file);
    printed(top, &["--check-config"], 0);

    for key in ["key", "tls-key-password"] {
        write(&file, format!("port = 0\n{key} = 'sesame'"));
        open(&file);
        // The option hides the file's key from the server, but not from other users.
        let text = printed(top, &["--check-config", "-k", "other"], 2);
        let mistake = format!("{key}: node/hearthd.toml has mode 0644");
        assert!(text.contains(&mistake), "{text}");
        assert!(text.contains("run chmod 600 node/hearthd.toml"), "{text}");
    }
    write(&file, "port = 0\nkey = 'sesame'");
    printed(top, &["--check-config"], 0);

    write(&top.join("password"), "sesame");
    open(&top.join("password"));
    let words = ["--check-config", "--tls-key-password-file", "password"];
    let text = printed(top, &words, 2);
    assert!(text.contains("password has mode 0644"), "{text}");
}
