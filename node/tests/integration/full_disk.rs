//! A disk that other programs fill: the node raises an alarm, reads and removals continue, refusals name the
//! remedy, and the node recovers without intervention when there is room again.
//!
//! The tests use real file systems of 64 MB, one in memory and one of ext4. They are skipped, with a message,
//! where this process may not mount.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use hearth_test_support::{reserved_addr, reserved_addrs};
use hearth_wire::Value;

use crate::pyro_files::{KINDS, recorded};
use crate::support::client::{Client, Entry};
use crate::support::cluster::{TIMING, founders, item, until};
use crate::support::load::{Load, assert_all_there, entry};
use crate::support::{PATIENCE, Server, hearthd, start_node};
use hearth_test_support::SmallDisk;

/// The free space in bytes below which a disk of 64 MB counts as nearly full.
const LOW: u64 = (64 << 20) / 10;

/// Registers `name`. Returns the text of the exception if the server refuses it.
fn register(client: &mut Client, name: &str) -> Result<(), String> {
    match client.register(name, &entry(name)) {
        Ok(()) => Ok(()),
        Err(error) => {
            // The error is an exception from the server, not a broken connection.
            assert_eq!(error.kind(), std::io::ErrorKind::Other, "{name}: {error}");
            Err(error.to_string())
        }
    }
}

fn on_each_disk(test: impl Fn(&SmallDisk)) {
    let mut tested = 0;
    for (name, disk) in [
        ("tmpfs", SmallDisk::tmpfs(64)),
        ("ext4", SmallDisk::ext4(64)),
    ] {
        match disk {
            Ok(disk) => {
                println!("on {name}");
                test(&disk);
                tested += 1;
            }
            Err(reason) => hearth_test_support::skipped(format_args!("on {name}: {reason}")),
        }
    }
    println!("tested on {tested} of 2 file systems");
}

fn server_on(disk: &SmallDisk) -> Command {
    let storage = format!("rocksdb:{}", disk.path().join("data").display());
    hearthd(&["-n", "127.0.0.1", "-p", "0", "-s", &storage])
}

fn start(disk: &SmallDisk) -> Server {
    Server::run(server_on(disk))
}

#[test]
fn a_disk_that_fills_up_is_announced_and_left_room_to_recover() {
    on_each_disk(|disk| {
        let server = start(disk);
        let mut client = Client::connect(server.port()).unwrap();
        for index in 0..200 {
            register(&mut client, &format!("before.{index}")).unwrap();
        }

        // Little room raises the alarm.
        disk.fill(LOW / 2);
        let mut refused = String::new();
        until("a registration is refused", || {
            match register(&mut client, "while.low") {
                Ok(()) => false,
                Err(text) => {
                    refused = text;
                    true
                }
            }
        });
        let folder = disk.path().join("data").display().to_string();
        for part in [
            "NamingError",
            &folder,
            "nearly full",
            " free",
            "the limit is",
        ] {
            assert!(refused.contains(part), "{part:?} in {refused}");
        }
        client
            .set_metadata("before.1", &BTreeSet::new())
            .unwrap_err();
        assert_eq!(
            client.lookup("before.7").unwrap(),
            "PYRO:before.7@host:4000"
        );
        client.remove("before.7").unwrap();
        client.lookup("before.7").unwrap_err();
        let listed = client.list().unwrap();
        assert!(listed.len() >= 199, "{} names", listed.len());

        // Once there is room again, registrations work without a restart or an operator.
        disk.clear();
        until("registrations are taken again", || {
            register(&mut client, "after.low").is_ok()
        });

        // The disk is full to the last byte. The reserve still lets names be removed.
        disk.fill(0);
        until("a registration is refused", || {
            register(&mut client, "while.full").is_err()
        });
        for index in 10..110 {
            client.remove(&format!("before.{index}")).unwrap();
        }
        assert_eq!(
            client.lookup("before.8").unwrap(),
            "PYRO:before.8@host:4000"
        );
        assert_eq!(client.with_tag("all").unwrap(), client.list().unwrap());

        disk.clear();
        until("registrations are taken again", || {
            register(&mut client, "after.full").is_ok()
        });
        let expected = client.list().unwrap();
        let (status, _, log) = server.stop();
        assert!(status.success(), "{log}");
        let server = start(disk);
        let mut client = Client::connect(server.port()).unwrap();
        assert_eq!(client.list().unwrap(), expected);
        server.stop();
    });
}

#[test]
#[ignore = "slow"]
fn a_server_starts_on_a_full_disk_if_it_has_its_reserve() {
    on_each_disk(|disk| {
        let server = start(disk);
        let mut client = Client::connect(server.port()).unwrap();
        for index in 0..200 {
            register(&mut client, &format!("before.{index}")).unwrap();
        }
        let mut expected = client.list().unwrap();
        server.kill();

        disk.fill(0);
        let server = start(disk);
        let mut client = Client::connect(server.port()).unwrap();
        assert_eq!(client.list().unwrap(), expected);
        client.remove("before.9").unwrap();
        // The space that the old log had set aside is free again, so the disk has to be filled again.
        disk.fill(0);
        until("a registration is refused", || {
            register(&mut client, "while.full").is_err()
        });
        expected = client.list().unwrap();
        server.kill();

        // The reserve is gone now. The server may start or not, but loses nothing and names the error.
        disk.fill(0);
        let mut starts = 0;
        for _ in 0..5 {
            let mut server = Server::spawn(server_on(disk));
            until("it runs, or has ended", || {
                server.has_ended() || server.has_printed_uri()
            });
            if server.has_ended() {
                let (status, _, log) = server.wait();
                assert!(
                    status.code().is_some_and(|code| code != 0),
                    "{status} {log}"
                );
                assert!(log.contains("No space left on device"), "{log}");
            } else {
                starts += 1;
                server.kill();
            }
        }
        println!("started {starts} of 5 times without a reserve");
        disk.clear();
        let server = start(disk);
        let mut client = Client::connect(server.port()).unwrap();
        assert_eq!(client.list().unwrap(), expected);
        until("registrations are taken again", || {
            register(&mut client, "after.full").is_ok()
        });
        server.stop();
    });
}

#[test]
#[ignore = "slow"]
fn the_alarm_is_logged_when_it_comes_and_when_it_goes() {
    on_each_disk(|disk| {
        let server = start(disk);
        let mut client = Client::connect(server.port()).unwrap();
        for round in 0..2 {
            disk.fill(LOW / 2);
            until("a registration is refused", || {
                register(&mut client, "probe").is_err()
            });
            disk.clear();
            until("registrations are taken again", || {
                register(&mut client, &format!("round.{round}")).is_ok()
            });
        }
        let (status, _, log) = server.stop();
        assert!(status.success(), "{log}");
        let alarms = log
            .lines()
            .filter(|line| line.contains("ERROR") && line.contains("is nearly full"));
        assert_eq!(alarms.count(), 2, "{log}");
        let ends = log.lines().filter(|line| line.contains("has room again"));
        assert_eq!(ends.count(), 2, "{log}");
    });
}

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_while_a_disk_fills_under_load() {
    on_each_disk(|disk| {
        let server = start(disk);
        let load = Load::start(server.port(), "load");
        let mut client = Client::connect(server.port()).unwrap();
        for round in 0..3 {
            // The disk fills in steps: a server cannot see changes between two of its checks.
            while disk.free() > LOW / 2 {
                disk.fill(disk.free().saturating_sub(2 << 20).max(LOW / 2));
                std::thread::sleep(Duration::from_millis(20));
            }
            until("a registration is refused", || {
                register(&mut client, "probe").is_err()
            });
            disk.clear();
            until("registrations are taken again", || {
                register(&mut client, &format!("round.{round}")).is_ok()
            });
        }
        let (names, refused) = load.finish();
        server.kill();
        let server = start(disk);
        assert_all_there(&mut Client::connect(server.port()).unwrap(), &names);
        println!("{} acknowledged, {refused} refused", names.len());
        assert!(refused > 0 && names.len() > 100);
        server.stop();
    });
}

#[test]
#[ignore = "slow"]
fn a_disk_that_is_taken_away_at_once_loses_nothing_acknowledged() {
    on_each_disk(|disk| {
        let mut names = Vec::new();
        let mut ended = 0;
        for round in ["r0", "r1", "r2", "r3"] {
            let mut server = start(disk);
            let load = Load::start(server.port(), round);
            until("the load has begun", || load.acknowledged_count() > 100);
            // The test keeps filling, so that space which the server frees is taken at once.
            let until = Instant::now() + Duration::from_millis(600);
            while Instant::now() < until {
                disk.fill(0);
            }
            names.extend(load.finish().0);
            if server.has_ended() {
                ended += 1;
                let (status, _, log) = server.wait();
                assert!(
                    status.code().is_some_and(|code| code != 0),
                    "{status} {log}"
                );
                assert!(log.contains("No space left on device"), "{log}");
            } else {
                server.kill();
            }
            disk.clear();
        }
        let server = start(disk);
        assert_all_there(&mut Client::connect(server.port()).unwrap(), &names);
        println!(
            "{} acknowledged; the server ended {ended} of 4 times",
            names.len()
        );
        assert!(names.len() > 100);
        server.stop();
    });
}

#[test]
fn a_full_disk_under_a_sqlite_file_ends_no_lookup() {
    on_each_disk(|disk| {
        let storage = format!("sql:{}", disk.path().join("names.sqlite").display());
        let server = start_node(&["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
        let mut client = Client::connect(server.port()).unwrap();
        register(&mut client, "before").unwrap();
        disk.fill(0);
        let refused = register(&mut client, "refused").unwrap_err();
        assert!(refused.contains("free some space"), "{refused}");
        assert_eq!(client.lookup("before").unwrap(), entry("before").uri);
        disk.clear();
        until("registrations are accepted again", || {
            register(&mut client, "after").is_ok()
        });
        server.kill();
        let server = start_node(&["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
        let mut client = Client::connect(server.port()).unwrap();
        assert_all_there(&mut client, &["before".to_owned(), "after".to_owned()]);
    });
}

#[test]
#[ignore = "slow"]
fn a_removal_that_has_no_room_in_a_file_is_refused_and_the_server_goes_on() {
    // sqlite keeps longer names in pages of their own, which it frees without a journal.
    let long = |index: usize| format!("name.{index:03}.{}", "n".repeat(900));
    let plain = Entry {
        uri: "PYRO:o@h:1".to_owned(),
        tags: BTreeSet::new(),
    };
    for kind @ (option, name, _) in KINDS {
        let disk = match SmallDisk::tmpfs(16) {
            Ok(disk) => disk,
            Err(reason) => return hearth_test_support::skipped(reason),
        };
        let storage = recorded(&disk.path(), kind);
        let server = start_node(&["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
        let mut client = Client::connect(server.port()).unwrap();
        for index in 0..400 {
            client.register(&long(index), &plain).unwrap();
        }
        let remove_all =
            |client: &mut Client| client.call("remove", vec![], vec![("prefix", "name.".into())]);
        // The server sees a disk with room, and gets the removal a moment after the room is gone.
        disk.fill(1_000_000);
        client.remove("absent").unwrap();
        disk.fill(300_000);
        let refused = remove_all(&mut client).unwrap_err().to_string();
        for part in ["nothing was changed", "free some space"] {
            assert!(refused.contains(part), "{name}: {refused}");
        }
        assert_eq!(client.lookup(&long(0)).unwrap(), plain.uri);
        until("the alarm is raised", || {
            server.log_so_far().contains("free some space")
        });
        // A journal has room for one name. A copy of the file has none.
        let has_journal = option == "sql" || name == "python313.dbm";
        assert_eq!(client.remove(&long(0)).is_ok(), has_journal, "{name}");
        disk.clear();
        until("the removal is accepted", || {
            remove_all(&mut client).is_ok()
        });
        client.lookup(&long(1)).unwrap_err();
        let (status, _, log) = server.stop();
        assert!(status.success(), "{log}");
    }
}

/// Returns the answer to `GET /readyz`, with its head.
fn readiness(address: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_follower_with_a_full_disk_says_why_it_cannot_answer_and_is_not_ready() {
    let disk = match SmallDisk::tmpfs(64) {
        Ok(disk) => disk,
        Err(reason) => return hearth_test_support::skipped(reason),
    };
    let (roomy, addrs, http) = (
        tempfile::tempdir().unwrap(),
        reserved_addrs(3),
        reserved_addr(),
    );
    let mut nodes = ["1", "2", "3"].map(|id| {
        let folder = if id == "3" {
            disk.path()
        } else {
            roomy.path().to_owned()
        };
        let storage = format!("rocksdb:{}", folder.join(id).display());
        let mut command = hearthd(&TIMING);
        command
            .args([
                "-n",
                "127.0.0.1",
                "-p",
                "0",
                "-s",
                &storage,
                "--reads",
                "linearizable",
            ])
            .args(["--node-id", id, "--initial-cluster", &founders(&addrs)]);
        if id == "3" {
            command.args(["--http", &http]);
        }
        Server::spawn(command)
    });
    nodes.iter_mut().for_each(Server::wait_for_uri);
    let [mut other, _, mut full] = nodes
        .each_ref()
        .map(|node| Client::connect(node.port()).unwrap());
    // A leader hands over when its disk is low.
    disk.fill(LOW / 2);
    until("another node leads", || {
        let status = other.call_object("Hearth.Cluster", "status", vec![], vec![]);
        matches!(item(&status.unwrap(), "leader"), Value::Int(1 | 2))
    });
    until("the reserve is used up", || {
        disk.fill(0);
        nodes[2].log_so_far().contains("is full")
    });
    until("the others take a write", || {
        register(&mut other, "meanwhile").is_ok()
    });
    until("the node is not ready because of its disk", || {
        let answer = readiness(&http);
        answer.starts_with("HTTP/1.1 503") && answer.contains("the disk of this node is full")
    });
    let refused = full.lookup("meanwhile").unwrap_err().to_string();
    for part in [
        "cannot answer: ",
        "is full",
        "free some space",
        "ask another node",
    ] {
        assert!(refused.contains(part), "{part:?} in {refused}");
    }
    disk.clear();
    until("it answers again", || full.lookup("meanwhile").is_ok());
    until("it is ready again", || {
        readiness(&http).starts_with("HTTP/1.1 200")
    });
}
