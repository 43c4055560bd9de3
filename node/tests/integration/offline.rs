//! `hearthd verify`, `dump`, `recover` and `restore` as commands, in directories that others provide.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::support::client::Client;
use crate::support::cluster::{Cluster, until};
use crate::support::load::entry;
use crate::support::{Server, hearthd, start_node};

/// The user and group of a service.
const SERVICE: u32 = 54_321;

fn storage(dir: &Path) -> String {
    format!("rocksdb:{}", dir.display())
}

/// Returns the command `words` on the data directory `dir`, with nothing on its standard input.
fn on(dir: &Path, words: &[&str]) -> Command {
    let mut command = hearthd(words);
    command.args(["-s", &storage(dir)]).stdin(Stdio::null());
    command
}

/// Returns all that a command printed, and checks its exit code.
#[track_caller]
fn printed(output: std::io::Result<Output>, code: i32) -> String {
    let output = output.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// Returns everything below `dir`, with the bytes of the regular files.
fn below(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for file in fs::read_dir(dir).unwrap() {
        let file = file.unwrap();
        let (path, kind) = (file.path(), file.file_type().unwrap());
        if kind.is_dir() {
            found.append(&mut below(&path));
        }
        let bytes = kind.is_file().then(|| fs::read(&path).unwrap());
        found.insert(path, bytes.unwrap_or_default());
    }
    found
}

/// Returns the path of a snapshot with the name `kept`, made in `folder`.
fn snapshot(folder: &Path) -> String {
    let (data, saved) = (folder.join("source"), folder.join("saved"));
    let server = start_node(&["-n", "127.0.0.1", "-p", "0", "-s", &storage(&data)]);
    let mut client = Client::connect(server.port()).unwrap();
    client.register("kept", &entry("kept")).unwrap();
    drop(client);
    server.stop();
    let mut command = on(&data, &["-n", "127.0.0.1", "-p", "0"]);
    command.arg("--snapshot-dir").arg(&saved);
    let server = Server::run(command);
    let mut found = None;
    until("a snapshot", || {
        let files = fs::read_dir(&saved).into_iter().flatten();
        let mut paths = files.map(|file| file.unwrap().path().display().to_string());
        found = paths.find(|path| path.contains("/hearth-") && path.ends_with(".snapshot"));
        found.is_some()
    });
    server.stop();
    found.unwrap()
}

/// Returns a cluster of two that was killed with the name `kept`, and the data directory of its second founder.
fn dead_cluster() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::found(2);
    cluster.client(2).register("kept", &entry("kept")).unwrap();
    for id in [2, 1] {
        cluster.take(id).kill();
    }
    let command = cluster.command(2);
    let mut words = command.get_args().map(|word| word.to_str().unwrap());
    let dir = words.find_map(|word| word.strip_prefix("rocksdb:"));
    (cluster, dir.unwrap().into())
}

/// Fills `dir` with what the providers of volumes leave there. It stays root's if root runs the test.
fn furnish(dir: &Path) {
    fs::create_dir_all(dir.join("lost+found")).unwrap();
    fs::write(dir.join("lost+found/#12"), "found by fsck").unwrap();
    fs::create_dir(dir.join(".snapshot")).unwrap();
    fs::write(dir.join("aquota.user"), "quotas").unwrap();
    fs::set_permissions(dir.join("aquota.user"), Permissions::from_mode(0o600)).unwrap();
    symlink("nowhere", dir.join("..data")).unwrap();
}

#[track_caller]
fn assert_serves_kept(mut command: Command) {
    command.args(["-n", "127.0.0.1", "-p", "0"]);
    let server = Server::run(command);
    let mut client = Client::connect(server.port()).unwrap();
    assert_eq!(client.lookup("kept").unwrap(), entry("kept").uri);
    drop(client);
    server.stop();
}

#[track_caller]
fn assert_advises_one_registry(text: &str) {
    for part in [
        "on no other machine",
        "nsctl cluster apply DIR --rejoin\nby hand instead",
        "without --initial-cluster and --join",
        "empty data directories",
    ] {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
}

#[test]
fn looking_and_a_recovery_that_is_not_confirmed_change_no_byte() {
    let (_cluster, dir) = dead_cluster();
    let before = below(&dir);
    for (words, code, part) in [
        (&["verify"][..], 0, "nothing is damaged"),
        (&["dump"], 0, "kept"),
        (
            &["recover", "--force-new-cluster"],
            1,
            "nothing was changed",
        ),
    ] {
        let text = printed(on(&dir, words).output(), code);
        assert!(text.contains(part), "{text}");
        assert!(below(&dir) == before, "{words:?} has changed the directory");
    }
    let recover = ["recover", "--force-new-cluster", "--yes"];
    assert_advises_one_registry(&printed(on(&dir, &recover).output(), 0));
    let before = below(&dir);
    let text = printed(on(&dir, &recover).output(), 1);
    assert!(text.contains("only voter"), "{text}");
    assert!(below(&dir) == before, "a refusal has changed the directory");
}

#[test]
fn a_confirmed_recovery_needs_no_directory_for_temporary_files() {
    let (_cluster, dir) = dead_cluster();
    let mut command = on(&dir, &["recover", "--force-new-cluster"]);
    command.env("TMPDIR", dir.join("missing"));
    let text = printed(command.output(), 1);
    assert!(text.contains("set TMPDIR"), "{text}");
    printed(command.arg("--yes").output(), 0);
    assert_serves_kept(on(&dir, &[]));
}

#[test]
fn a_founder_of_a_cluster_that_ran_is_not_bootstrapping() {
    let (_cluster, dir) = dead_cluster();
    let text = printed(on(&dir, &["verify"]).output(), 0);
    assert!(text.contains("belongs to node 2"), "{text}");
    assert!(!text.contains("bootstrapping"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_restore_leaves_the_files_of_a_volume_alone_also_when_it_fails() {
    let folder = tempfile::tempdir().unwrap();
    let (file, dir) = (snapshot(folder.path()), folder.path().join("volume"));
    furnish(&dir);
    let before = below(&dir);
    let (bytes, cut) = (fs::read(&file).unwrap(), folder.path().join("cut"));
    fs::write(&cut, &bytes[..bytes.len() - 1]).unwrap();
    let text = printed(on(&dir, &["restore", cut.to_str().unwrap()]).output(), 1);
    assert!(text.contains(cut.to_str().unwrap()), "{text}");
    assert_eq!(below(&dir), before);

    assert_advises_one_registry(&printed(on(&dir, &["restore", &file]).output(), 0));
    assert_serves_kept(on(&dir, &[]));
    let after = below(&dir);
    assert!(
        before
            .iter()
            .all(|(path, bytes)| after.get(path) == Some(bytes))
    );
    let text = printed(on(&dir, &["restore", &file]).output(), 1);
    assert!(
        text.contains("is not empty") && text.contains("rocksdb"),
        "{text}"
    );
    assert!(below(&dir) == after, "a refusal has changed the directory");
}

#[test]
#[ignore = "slow"]
fn a_restore_reads_standard_input() {
    let folder = tempfile::tempdir().unwrap();
    let bytes = fs::read(snapshot(folder.path())).unwrap();
    let dir = folder.path().join("restored");
    let restore = |bytes: &[u8], code| {
        let mut command = on(&dir, &["restore", "-"]);
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(bytes).unwrap();
        printed(child.wait_with_output(), code)
    };
    for len in [0, bytes.len() - 1] {
        let text = restore(&bytes[..len], 1);
        assert!(text.contains("standard input: "), "{text}");
    }
    assert!(restore(&bytes, 0).contains("\n1 name, "));
    assert_serves_kept(on(&dir, &[]));
}

#[test]
#[ignore = "slow"]
fn what_root_restores_or_recovers_belongs_to_the_owner_of_the_directory() {
    if !rustix::process::geteuid().is_root() {
        return hearth_test_support::skipped("only root can give files away");
    }
    let folder = tempfile::tempdir().unwrap();
    let file = snapshot(folder.path());
    // The service may pass through this directory, but not list it.
    fs::set_permissions(folder.path(), Permissions::from_mode(0o711)).unwrap();
    let program = folder.path().join("hearthd");
    let built = env!("CARGO_BIN_EXE_hearthd");
    if fs::hard_link(built, &program).is_err() {
        assert!(
            Command::new("cp")
                .arg(built)
                .arg(&program)
                .status()
                .unwrap()
                .success()
        );
    }
    let provide = |name: &str| {
        let dir = folder.path().join(name);
        furnish(&dir);
        chown(&dir, Some(SERVICE), Some(SERVICE)).unwrap();
        dir
    };
    let as_service = |dir: &Path, words: &[&str]| {
        let mut command = Command::new(&program);
        command.args(words).args(["-s", &storage(dir)]).env_clear();
        command.uid(SERVICE).gid(SERVICE);
        command
    };

    let (volume, parent) = (provide("volume"), provide("parent"));
    for dir in [&volume, &parent.join("new")] {
        printed(on(dir, &["restore", &file]).output(), 0);
        assert_serves_kept(as_service(dir, &[]));
        printed(as_service(dir, &["verify"]).output(), 0);
    }

    let (_cluster, dead) = dead_cluster();
    let recovered = provide("recovered");
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(dead.join(".")).arg(&recovered);
    assert!(copy.status().unwrap().success());
    let outside = folder.path().join("outside");
    File::create(&outside).unwrap();
    symlink(&outside, recovered.join("rocksdb/link")).unwrap();
    let recover = ["recover", "--force-new-cluster", "--yes"];
    printed(on(&recovered, &recover).output(), 0);
    assert_serves_kept(as_service(&recovered, &[]));

    for foreign in [
        outside,
        volume.join("lost+found"),
        recovered.join("aquota.user"),
    ] {
        assert_eq!(fs::metadata(&foreign).unwrap().uid(), 0, "{foreign:?}");
    }
    let mut restore = as_service(&provide("own"), &["restore", "-"]);
    printed(restore.stdin(File::open(&file).unwrap()).output(), 0);
}
