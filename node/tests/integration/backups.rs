//! Snapshots on a schedule: written, verified, restored, kept and missed.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, item, until};
use crate::support::load::entry;
use crate::support::{Server, hearthd};
use hearth_node::config::{BackupConfig, Bind, NodeConfig, StorageLocation};
use hearth_node::{RunningNs, start_ns};
use hearth_test_support::SmallDisk;
use hearth_wire::Value;
use tokio::runtime::Runtime;

/// A name server in this process that saves snapshots.
struct Node {
    runtime: Runtime,
    ns: RunningNs,
}

impl Node {
    fn start(data: &Path, dir: &Path, every: Duration, keep_count: usize) -> Self {
        Self::start_on(
            StorageLocation::Rocks(data.to_owned()),
            dir,
            every,
            keep_count,
        )
    }

    fn start_on(location: StorageLocation, dir: &Path, every: Duration, keep_count: usize) -> Self {
        let mut config = NodeConfig::default();
        config.listen.bind = Bind::tcp("127.0.0.1", 0);
        config.storage.location = location;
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

    fn register(&self, count: usize) {
        let mut client = self.client();
        for index in 0..count {
            let name = format!("name.{index}");
            client.register(&name, &entry(&name)).unwrap();
        }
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
    node.register(100);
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
#[ignore = "slow"]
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
    until("a second snapshot", || snapshots(&dir).len() >= 2);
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
#[ignore = "slow"]
fn a_node_without_a_majority_saves_no_snapshot() {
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
    until("the snapshot is overdue", || {
        let health = format!("{:?}", cluster.ask(1, "health", vec![]).unwrap());
        assert!(!health.contains("could be saved"), "{health}");
        health.contains("one is due every")
    });
    for path in snapshots(folder.path()) {
        let bytes = std::fs::read(&path).unwrap();
        let is_confirmed = String::from_utf8_lossy(&bytes).contains("\"confirmed\":true");
        assert!(is_confirmed, "{}", path.display());
    }
}

const SECOND: Duration = Duration::from_secs(1);

/// Returns the number of names in each snapshot, the oldest first.
fn name_counts(dir: &Path) -> Vec<u64> {
    let count = |path: PathBuf| {
        let bytes = std::fs::read(path).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let (_, rest) = text.split_once("\"names\":")?;
        rest.split(',').next()?.parse().ok()
    };
    snapshots(dir).into_iter().filter_map(count).collect()
}

/// Waits until the node has saved `count` further snapshots.
fn wait_for_snapshots(dir: &Path, count: usize) {
    let mut seen = snapshots(dir);
    let wanted = seen.len() + count;
    until("further snapshots", || {
        seen.extend(snapshots(dir));
        seen.len() >= wanted
    });
}

/// Leaves snapshots of a registry with 50 names.
fn save_fifty(location: StorageLocation, dir: &Path, keep_count: usize) {
    let node = Node::start_on(location, dir, SECOND, keep_count);
    node.register(50);
    until("their snapshot", || name_counts(dir).last() == Some(&50));
    node.stop();
}

const LOSS: &str = "began without the 50 names";

#[test]
#[ignore = "slow"]
fn a_new_store_keeps_the_snapshots_of_the_old_one_and_is_an_alarm_until_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let [dir, lost, new, restored] =
        ["backups", "lost", "new", "restored"].map(|name| folder.path().join(name));
    save_fifty(StorageLocation::Rocks(lost), &dir, 2);
    let good = snapshots(&dir);
    let newest = good.last().unwrap().to_str().unwrap();

    let node = Node::start(&new, &dir, SECOND, 2);
    until("an alarm that names the file", || {
        node.alarms().contains(newest)
    });
    // Two snapshots come due.
    std::thread::sleep(SECOND * 5 / 2);
    assert_eq!(
        snapshots(&dir),
        good,
        "the newest file is the one to restore"
    );
    node.register(1);
    wait_for_snapshots(&dir, 3);
    node.stop();
    assert!(snapshots(&dir).is_superset(&good));
    let node = Node::start(&new, &dir, SECOND, 2);
    until("the alarm after a restart", || node.alarms().contains(LOSS));
    node.stop();

    let storage = format!("rocksdb:{}", restored.display());
    let restore = hearthd(&["restore", newest, "-s", &storage])
        .output()
        .unwrap();
    assert!(restore.status.success(), "{restore:?}");
    let node = Node::start(&restored, &dir, SECOND, 2);
    until(
        "the last of each earlier registry, and two new ones",
        || name_counts(&dir) == [50, 1, 50, 50],
    );
    until("no alarm", || node.alarms() == "List([])");
    node.stop();
}

#[test]
#[ignore = "slow"]
fn restarts_in_memory_keep_the_good_snapshot_and_few_others() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    save_fifty(StorageLocation::Memory, dir, 1);
    for count in 1..=4 {
        let node = Node::start_on(StorageLocation::Memory, dir, SECOND, 1);
        node.register(count);
        until("a snapshot", || {
            name_counts(dir).last() == Some(&(count as u64))
        });
        assert!(node.alarms().contains(LOSS), "{}", node.alarms());
        node.stop();
    }
    assert_eq!(name_counts(dir), [50, 3, 4]);

    let node = Node::start_on(StorageLocation::Memory, dir, SECOND * 3600, 1);
    let note = dir.join("names-missing-node1");
    until("the way out", || {
        node.alarms()
            .contains(&format!("remove {}", note.display()))
    });
    std::fs::remove_file(note).unwrap();
    until("no alarm", || node.alarms() == "List([])");
    until("the good one stays", || name_counts(dir) == [50, 4, 0]);
    node.stop();
}

#[test]
#[ignore = "slow"]
fn restarts_on_a_file_of_pyro_are_no_alarm_and_leave_few_snapshots() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("backups");
    let location = || StorageLocation::Sql(folder.path().join("names.sqlite"));
    save_fifty(location(), &dir, 1);
    for _ in 0..3 {
        let node = Node::start_on(location(), &dir, SECOND, 1);
        wait_for_snapshots(&dir, 1);
        until("no alarm", || node.alarms() == "List([])");
        node.stop();
    }
    assert_eq!(name_counts(&dir), [50, 50]);
}

#[test]
#[ignore = "slow"]
fn keeping_fewer_snapshots_frees_a_full_disk() {
    let disk = match SmallDisk::tmpfs(16) {
        Ok(disk) => disk,
        Err(reason) => return hearth_test_support::skipped(format_args!("{reason}")),
    };
    let (data, dir) = (tempfile::tempdir().unwrap(), disk.path().join("backups"));
    let node = Node::start(data.path(), &dir, SECOND, 9);
    wait_for_snapshots(&dir, 4);
    node.stop();
    disk.fill(0);
    let newest: Vec<_> = snapshots(&dir).into_iter().rev().take(2).collect();
    let node = Node::start(data.path(), &dir, SECOND, 2);
    until("a full disk", || node.alarms().contains("keep fewer"));
    assert_eq!(snapshots(&dir), newest.into_iter().collect());
    node.stop();
}

#[test]
#[ignore = "slow"]
fn learners_in_memory_leave_no_more_files_than_one_of_them() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let cluster = Cluster::found(1);
    for _ in 0..3 {
        let before = snapshots(dir);
        let mut command = hearthd(&[
            "-n",
            "127.0.0.1",
            "-p",
            "0",
            "--learner",
            "--join",
            &cluster.addrs[0],
        ]);
        command.args(["--peer-addr", &hearth_test_support::reserved_addr()]);
        command.args(["--snapshot-every", "10s", "--snapshot-keep", "1"]);
        command.arg("--snapshot-dir").arg(dir);
        let learner = Server::run(command);
        until("its snapshot", || !snapshots(dir).is_subset(&before));
        learner.stop();
        assert_eq!(
            std::fs::read_dir(dir).unwrap().count(),
            2,
            "a snapshot and a lock"
        );
        // The next learner need not wait for the interval.
        let saved = snapshots(dir).pop_first().unwrap();
        let (_, node) = saved.to_str().unwrap().rsplit_once('-').unwrap();
        std::fs::rename(&saved, dir.join(format!("hearth-20200101T000000Z-{node}"))).unwrap();
    }
}

/// A library that sets the wall clock of a process a day ahead at each reading.
const JUMPING_CLOCK: &str = "
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    static _Atomic long days;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += 86400 * ++days;
    return result;
}
";

#[test]
#[ignore = "slow"]
fn a_jump_of_the_clock_makes_no_snapshot_overdue() {
    let dir = tempfile::tempdir().unwrap();
    let (source, library) = (dir.path().join("clock.c"), dir.path().join("clock.so"));
    std::fs::write(&source, JUMPING_CLOCK).unwrap();
    let mut compiler = std::process::Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]);
    assert!(
        compiler
            .args([&library, &source])
            .status()
            .unwrap()
            .success()
    );
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "--snapshot-every", "1h"]);
    command.arg("--snapshot-dir").arg(dir.path().join("saved"));
    command
        .env("LD_PRELOAD", &library)
        .env("HEARTH_LOG", "info");
    let server = Server::run(command);
    until("a snapshot", || {
        server.log_so_far().contains("a snapshot was saved")
    });
    let mut client = Client::connect(server.port()).unwrap();
    let health = client.call_object("Hearth.Cluster", "health", vec![], vec![]);
    let alarms = format!("{:?}", item(&health.unwrap(), "alarms"));
    assert!(!alarms.contains("snapshot"), "{alarms}");
}
