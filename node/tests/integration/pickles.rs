//! Real Pyro4 clients that use pickle, cloudpickle and dill (`pickles/clients.py`), with a server that accepts them
//! and with one that does not.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use crate::support::{Server, hearthd, python};

/// Runs the clients with a server that accepts these serializers, and returns the server's log.
fn log_after(accepted: Option<&str>, part: &str, file: &Path) -> String {
    let python = python();
    let mut command = hearthd(&["-n", "127.0.0.1", "-p", "0", "-x"]);
    command.envs(accepted.map(|list| ("PYRO_SERIALIZERS_ACCEPTED", list)));
    let server = Server::run(command);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/pickles/clients.py");
    let output = Command::new(python)
        .args(["-W", "ignore"])
        .arg(script)
        .args([part, &server.port().to_string()])
        .arg(file)
        .output()
        .unwrap();
    let (status, _, log) = server.stop();
    assert!(
        output.status.success(),
        "{}{log}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(status.success(), "{log}");
    log
}

#[test]
fn pickles_are_served_as_data_where_they_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("created");
    log_after(Some("pickle,cloudpickle,dill"), "served", &file);
    assert!(!file.exists(), "a pickle has run code");
}

#[test]
fn refused_pickles_are_logged_with_the_setting_that_accepts_them() {
    let log = log_after(None, "refused", Path::new(""));
    for name in ["pickle", "cloudpickle", "dill"] {
        let setting = format!("PYRO_SERIALIZERS_ACCEPTED=serpent,marshal,json,{name}");
        let lines: Vec<_> = log.lines().filter(|line| line.contains(&setting)).collect();
        // One client is refused when it connects, and one when it switches to pickles.
        assert_eq!(lines.len(), 2, "{log}");
        assert!(
            lines.iter().all(|line| line.contains("127.0.0.1:")),
            "{log}"
        );
    }
}
