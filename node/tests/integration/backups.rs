//! Snapshots on a schedule: written, verified, restored, kept and missed.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, item, until};
use crate::support::hearthd;
use crate::support::load::entry;
use hearth_node::config::{BackupConfig, Bind, NodeConfig, StorageLocation};
use hearth_node::{RunningNs, start_ns};
use hearth_wire::Value;
use tokio::runtime::Runtime;

/// A name server in this process that saves snapshots.
struct Node {
    runtime: Runtime,
    ns: RunningNs,
}

impl Node {
    fn start(data: &Path, dir: &Path, every: Duration, keep_count: usize) -> Self {
        let mut config = NodeConfig::default();
        config.listen.bind = Bind::tcp("127.0.0.1", 0);
        config.storage.location = StorageLocation::Rocks(data.to_owned());
        config.backups = Some(BackupConfig {
            dir: dir.to_owned(),
            every,
            keep_count,
        });
        let runtime = Runtime::new().unwrap();
        let ns = runtime.block_on(start_ns(config)).unwrap();
        Self { runtime, ns }
    }

    fn client(&self) -> Client {
        let (_, port) = self.ns.uri().rsplit_once(':').unwrap();
        Client::connect(port.parse().unwrap()).unwrap()
    }

    fn ask(&self, method: &str) -> Value {
        let mut client = self.client();
        let answer = client.call_object("Hearth.Cluster", method, vec![], vec![]);
        answer.unwrap()
    }

    /// Returns the alarms as one text.
    fn alarms(&self) -> String {
        format!("{:?}", item(&self.ask("health"), "alarms"))
    }

    fn stop(self) {
        self.runtime.block_on(self.ns.shutdown());
    }
}

/// Returns the files in a directory in the order of their names, which is that of their times. Leaves out the lock.
fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension().is_none_or(|kind| kind != "lock"))
        .collect()
}

fn snapshots(dir: &Path) -> BTreeSet<PathBuf> {
    let is_complete = |path: &PathBuf| path.to_string_lossy().contains("/hearth-");
    files(dir).into_iter().filter(is_complete).collect()
}

#[test]
fn the_newest_snapshots_are_kept_and_the_last_one_restores_every_name() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("backups");
    let data = folder.path().join("data");
    let node = Node::start(&data, &dir, Duration::from_secs(1), 2);
    let mut client = node.client();
    for index in 0..100 {
        let name = format!("name.{index}");
        client.register(&name, &entry(&name)).unwrap();
    }
    let mut seen = BTreeSet::new();
    until("four snapshots", || {
        let found = snapshots(&dir);
        // The new one is there before the old one goes.
        assert!(found.len() <= 3, "{found:?}");
        seen.extend(found);
        seen.len() >= 4
    });
    let status = node.ask("status");
    let Value::List(members) = item(&status, "members") else {
        panic!("no members: {status:?}");
    };
    let state_hash = item(&members[0], "state_hash").as_str().unwrap().to_owned();
    // On a busy disk, one of them may have been late.
    until("no alarm", || node.alarms() == "List([])");
    node.stop();

    let left = files(&dir);
    assert_eq!(left.len(), 2, "no drafts and no others: {left:?}");
    let newest = left.last().unwrap();
    let mode = std::fs::metadata(newest).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let storage = format!("rocksdb:{}", folder.path().join("restored").display());
    let restored = hearthd(&["restore", newest.to_str().unwrap(), "-s", &storage]).output();
    let restored = restored.unwrap();
    let text = String::from_utf8_lossy(&restored.stdout);
    assert!(restored.status.success(), "{restored:?}");
    assert!(
        text.contains(&format!("100 names, state hash {state_hash}")),
        "{text}, not {state_hash}"
    );
}

#[test]
fn a_directory_that_vanishes_is_an_alarm_until_it_is_back() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("backups");
    let data = folder.path().join("data");
    let node = Node::start(&data, &dir, Duration::from_secs(1), 3);
    until("a first snapshot", || !snapshots(&dir).is_empty());
    std::fs::rename(&dir, folder.path().join("gone")).unwrap();
    until("an alarm with the remedy", || {
        let alarms = node.alarms();
        alarms.contains("no snapshot could be saved") && alarms.contains("create the directory")
    });
    std::fs::create_dir(&dir).unwrap();
    until("another snapshot", || !snapshots(&dir).is_empty());
    until("no alarm", || node.alarms() == "List([])");
    node.stop();
}

#[test]
fn a_restart_does_not_begin_the_schedule_anew() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("backups");
    let data = folder.path().join("data");
    let every = Duration::from_secs(6);
    let node = Node::start(&data, &dir, every, 9);
    until("a first snapshot", || !snapshots(&dir).is_empty());
    node.stop();

    // A crash has left this one.
    let draft = dir.join(".hearth-20260101T000000Z-node1.snapshot");
    std::fs::write(&draft, "HEARTHSN").unwrap();
    let node = Node::start(&data, &dir, every, 9);
    until("a second snapshot", || snapshots(&dir).len() == 2);
    node.stop();
    assert!(!draft.exists());
    let found = snapshots(&dir);
    let written = |path: &PathBuf| std::fs::metadata(path).unwrap().modified().unwrap();
    let (first, second) = (found.first().unwrap(), found.last().unwrap());
    let pause = written(second).duration_since(written(first)).unwrap();
    // The time in a name has whole seconds.
    assert!(pause >= every - Duration::from_secs(2), "{pause:?}");
}

#[test]
fn a_node_without_a_majority_keeps_its_older_snapshots() {
    let folder = tempfile::tempdir().unwrap();
    let dir: &str = folder.path().display().to_string().leak();
    let mut cluster = Cluster::found_with(2, |id| match id {
        1 => vec![
            "--snapshot-dir",
            dir,
            "--snapshot-every",
            "10s",
            "--snapshot-keep",
            "2",
        ],
        _ => Vec::new(),
    });
    until("a first snapshot", || !snapshots(folder.path()).is_empty());
    cluster.client(1).register("a", &entry("a")).unwrap();
    cluster.take(2).kill();
    until("a snapshot of the new name", || {
        snapshots(folder.path()).len() == 2
    });
    let before = snapshots(folder.path());
    until("an alarm in place of a copy", || {
        let health = cluster.ask(1, "health", vec![]).unwrap();
        format!("{health:?}").contains("has its state already")
    });
    assert_eq!(snapshots(folder.path()), before);
}
