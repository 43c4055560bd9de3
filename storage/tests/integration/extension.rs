//! The file of the newest write-ahead log is kept ahead of the log's end. `damage.rs` and `crash.rs` show that no guarantee
//! suffers from that.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::sync::{Arc, mpsc};

use crate::leftovers::{copy, files, log_end, memory_folder, open};
use hearth_storage::{Location, LogHome, Registry, RocksOptions, RocksStore};
use hearth_test_support::SmallDisk;

/// Appends an entry, and waits until it is durable.
fn append(log: &LogHome, index: u64, payload: Vec<u8>) {
    let (tell, told) = mpsc::channel();
    let done = Box::new(move |result| tell.send(result).unwrap());
    log.append([(index, payload)], done).unwrap();
    told.recv().unwrap().unwrap();
}

#[test]
fn the_length_of_the_file_seldom_changes() {
    let folder = memory_folder();
    let store = open(folder.path()).unwrap();
    let mut lens = BTreeSet::new();
    for index in 1..=300 {
        append(&store.log(), index, vec![7; 10_000]);
        let wal = files(folder.path(), "log").pop().unwrap();
        lens.insert(fs::metadata(wal).unwrap().len());
    }
    assert!((8..16).contains(&lens.len()), "{lens:?}");
}

#[test]
fn an_extension_takes_nothing_of_a_nearly_full_disk() {
    let disk = match SmallDisk::tmpfs(4) {
        Ok(disk) => disk,
        Err(reason) => return hearth_test_support::skipped(reason),
    };
    let store = open(&disk.path()).unwrap();
    for index in 1..=3 {
        append(&store.log(), index, vec![7; 100]);
    }
    let wal = files(&disk.path(), "log").pop().unwrap();
    assert_eq!(fs::metadata(&wal).unwrap().len(), log_end(&wal));
}

#[test]
fn a_store_that_was_killed_opens_whole_and_keeps_nothing_aside() {
    let (folder, killed) = (memory_folder(), memory_folder());
    let store = open(folder.path()).unwrap();
    for index in 1..=20 {
        // The entries consist of what the extension consists of.
        append(&store.log(), index, vec![0; 5000]);
    }
    copy(folder.path(), killed.path());
    let wal = files(killed.path(), "log").pop().unwrap();
    assert!(fs::metadata(&wal).unwrap().len() > log_end(&wal));
    let entries = open(killed.path()).unwrap().log().read(..).unwrap();
    assert_eq!(entries, store.log().read(..).unwrap());
    assert!(!killed.path().join("cut").exists());
}

#[test]
fn a_clean_end_leaves_no_extension() {
    for closes in [false, true] {
        let folder = memory_folder();
        let store = open(folder.path()).unwrap();
        for index in 1..=3 {
            append(&store.log(), index, vec![7; 100]);
        }
        if closes {
            store.close().unwrap();
        }
        drop(store);
        for wal in files(folder.path(), "log") {
            assert_eq!(fs::metadata(&wal).unwrap().len(), log_end(&wal));
        }
    }
}

/// The second writer never syncs, so its batches meet extensions and changes of the log at any moment.
#[test]
fn an_extension_beside_a_running_writer_loses_nothing() {
    const COUNT: u64 = 100;
    let folder = memory_folder();
    let options = RocksOptions {
        write_buffer_len: 4 << 20,
        ..RocksOptions::default()
    };
    let store = RocksStore::open(&Location::Directory(folder.path().to_owned()), &options).unwrap();
    let registry = Registry::new(Arc::new(store.clone()));
    let value = |index: u64| vec![index as u8; (index * 7919 % 300_000) as usize];
    let mut index = 0;
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 1..=COUNT {
                let mut change = registry.begin().unwrap();
                change.put_meta(&index.to_be_bytes(), value(index));
                registry.commit(change).unwrap();
            }
        });
        while !writer.is_finished() {
            index += 1;
            append(&store.log(), index, vec![7; 100]);
        }
    });
    drop((registry, store));
    let store = open(folder.path()).unwrap();
    assert!(!folder.path().join("cut").exists());
    assert_eq!(store.log().read(..).unwrap().len() as u64, index);
    let registry = Registry::new(Arc::new(store));
    for index in 1..=COUNT {
        let found = registry.meta(&index.to_be_bytes()).unwrap();
        assert!(found == Some(value(index)), "record {index}");
    }
}

/// A write beyond `ulimit -f` ends the process with a signal. The test runs itself again under such a limit.
#[test]
fn an_extension_stays_within_the_limit_on_the_size_of_files() {
    const IS_LIMITED: &str = "HEARTH_TEST_IS_LIMITED";
    if std::env::var_os(IS_LIMITED).is_none() {
        let name = "extension::an_extension_stays_within_the_limit_on_the_size_of_files";
        // The shell counts blocks of 512 bytes.
        let output = Command::new("sh")
            .args(["-c", "ulimit -f 800; exec \"$0\" --exact \"$1\""])
            .arg(std::env::current_exe().unwrap())
            .arg(name)
            .env(IS_LIMITED, "1")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("1 passed"), "{output:?}");
        return;
    }
    let folder = memory_folder();
    let options = RocksOptions {
        // RocksDB reserves this much for a log, which tmpfs counts against the limit.
        wal_len_max: 390_000,
        ..RocksOptions::default()
    };
    let store = RocksStore::open(&Location::Directory(folder.path().to_owned()), &options).unwrap();
    for index in 1..=38 {
        append(&store.log(), index, vec![7; 10_000]);
    }
}
