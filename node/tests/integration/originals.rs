//! Compares hearthd with the real `pyro4-ns` and `pyro5-ns`: the same calls by the real clients
//! must have the same results (`originals/compare.py`).

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use crate::support;
use crate::support::{Server, hearthd, python};

#[test]
fn every_method_answers_as_the_originals_do() {
    compare("memory", 40);
}

#[test]
#[ignore = "slow"]
fn every_method_answers_many_random_calls_as_the_originals_do() {
    compare("memory", 400);
}

#[test]
#[ignore = "slow"]
fn every_method_answers_from_a_sqlite_file_as_from_memory() {
    compare("sql", 100);
}

#[test]
#[ignore = "slow"]
fn every_method_answers_from_a_dbm_file_as_the_original_does() {
    compare("dbm", 100);
}

/// Makes so many random calls in each format.
fn compare(storage: &str, calls: u32) {
    let python = python();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/originals/compare.py");
    let output = Command::new(python)
        .arg(script)
        .arg(env!("CARGO_BIN_EXE_hearthd"))
        .args(["--storage", storage, "--calls", &calls.to_string()])
        .args(["--seed", &hearth_test_support::seed().to_string()])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        output.status.success(),
        "hearthd differs from the originals; `compare.py --seed N` repeats a run"
    );
    assert!(text.contains("0 differ"));
}

#[test]
#[ignore = "slow"]
fn a_client_sees_the_same_effects_of_the_configuration() {
    let python = python();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/originals/effects.py");
    for variables in [
        &[
            ("PYRO_COMMTIMEOUT", "5"),
            ("PYRO_COMPRESSION", "1"),
            ("PYRO_MAX_MESSAGE_SIZE", "20000"),
            ("PYRO_NS_PORT", "4711"),
        ][..],
        &[
            ("PYRO_SERVERTYPE", "multiplex"),
            ("PYRO_SERIALIZERS_ACCEPTED", "json,serpent"),
        ],
    ] {
        let observed = |program: &Path| {
            let mut command = Command::new(program);
            for (name, _) in hearthd(&[]).get_envs() {
                command.env_remove(name);
            }
            command
                .args(["-n", "127.0.0.1", "-p", "0"])
                .env("PYTHONUNBUFFERED", "1")
                .envs(variables.iter().copied());
            let server = Server::run(command);
            let port = server.port().to_string();
            let closes = variables.iter().any(|it| it.0 == "PYRO_COMMTIMEOUT");
            let seconds = if closes { "120" } else { "1.5" };
            let output = Command::new(&python)
                .arg(&script)
                .args([&port, seconds])
                .output();
            let output = output.unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let original = Path::new(&python).with_file_name("pyro4-ns");
        let ours = observed(Path::new(env!("CARGO_BIN_EXE_hearthd")));
        assert_eq!(ours, observed(&original), "{variables:?}");
        assert_eq!(ours.lines().count(), 9, "{ours}");
    }
}

#[test]
fn messages_are_logged_on_request() {
    let mut command = hearthd(&["-p", "0"]);
    command
        .env("PYRO_LOGWIRE", "1")
        .env("PYRO_LOGLEVEL", "DEBUG")
        .env("PYRO_LOGFILE", "{stderr}");
    let server = Server::run(command);
    let mut client = support::client::Client::connect(server.port()).unwrap();
    client.count().unwrap();
    drop(client);
    let (_, _, log) = server.stop();
    for part in [
        "message received peer=127.0.0.1:",
        "kind=Invoke",
        "message sent",
    ] {
        assert!(log.contains(part), "{part} is missing in {log}");
    }
}
