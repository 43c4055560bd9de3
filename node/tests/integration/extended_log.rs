//! What a start makes of a write-ahead log whose file is longer than the log, in this build and in the last release.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use crate::support::client::{Client, Entry};
use crate::support::load::{Load, assert_all_there, entry};
use crate::support::{Server, hearthd};
use hearth_storage::store::rocks::lost_writes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

fn server_on(folder: &Path) -> Command {
    let storage = format!("rocksdb:{}", folder.join("data").display());
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "-s", &storage]);
    command.env("HEARTH_SYNC_RECORD", folder.join("syncs"));
    command
}

/// Registers names whose URIs have `uri_len` bytes more than usual, and returns the names.
fn register(server: &Server, count: usize, uri_len: usize) -> Vec<String> {
    let mut client = Client::connect(server.port()).unwrap();
    let names: Vec<String> = (0..count).map(|it| format!("name.{it}")).collect();
    let long = Entry {
        uri: format!("PYRO:o{}@host:1", "x".repeat(uri_len)),
        ..entry("")
    };
    for name in &names {
        client.register(name, &long).unwrap();
    }
    names
}

#[test]
fn after_a_kill_the_node_warns_of_no_power_failure() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::run(server_on(folder.path()));
    let names = register(&server, 50, 0);
    server.kill();
    let server = Server::run(server_on(folder.path()));
    assert_all_there(&mut Client::connect(server.port()).unwrap(), &names);
    let (_, _, log) = server.stop();
    assert!(!log.contains("power"), "{log}");
    assert!(!folder.path().join("data/cut").exists());
}

#[test]
fn a_new_database_in_place_of_a_deleted_one_survives_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..3 {
        let server = Server::run(server_on(folder.path()));
        register(&server, 1, 0);
        server.stop();
    }
    std::fs::remove_dir_all(folder.path().join("data/rocksdb")).unwrap();
    let server = Server::run(server_on(folder.path()));
    let names = register(&server, 20, 0);
    server.kill();
    let server = Server::run(server_on(folder.path()));
    assert_all_there(&mut Client::connect(server.port()).unwrap(), &names);
}

#[test]
#[ignore = "slow"]
fn the_last_release_opens_the_directory_however_this_build_has_ended() {
    let program = hearth_test_support::last_release().join("hearthd");
    let mut random = StdRng::seed_from_u64(hearth_test_support::seed());
    // The longer URIs fill the write buffer, so that several logs are there.
    for uri_len in [0, 100_000] {
        for end in ["stop", "kill", "power"] {
            let folder = tempfile::tempdir().unwrap();
            let command = server_on(folder.path());
            let mut last_release = Command::new(&program);
            last_release.args(command.get_args()).env_clear();

            let server = Server::run(command);
            let load = Load::start(server.port(), "load");
            let own = register(&server, 60, uri_len);
            match end {
                "stop" => _ = server.stop(),
                _ => server.kill(),
            }
            let (loaded, _) = load.finish();
            if end == "power" {
                let (data, record) = (folder.path().join("data"), folder.path().join("syncs"));
                let mut below = |bound| random.random_range(0..bound);
                lost_writes::lose_pages(&data, &record, &mut below).unwrap();
            }

            let server = Server::run(last_release);
            let mut client = Client::connect(server.port()).unwrap();
            for name in own.iter().chain(&loaded) {
                let found = client.lookup(name);
                assert!(found.is_ok(), "{name} after {end}: {found:?}");
            }
            let (_, _, log) = server.stop();
            assert!(end != "stop" || !log.contains("power"), "{log}");
        }
    }
}
